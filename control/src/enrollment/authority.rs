//! Gives every host the CA's key, so that any of them can make tokens and invitations when the others are lost.

use super::calls::HostCall;
use crate::Error;
use crate::deployment::{Directory, tls};
use farshore_disk::text;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::authority::{Authority, LIFETIME_MAX};
use farshore_wire::tls::{Holder, Identity, Material};

pub(super) fn own_key(dir: &Directory) -> Option<String> {
    text::read(&dir.tls().join(tls::AUTHORITY_KEY)).ok()
}

fn has_own_key(authority: &Authority) -> bool {
    authority.issue(Holder::Client, "probe", LIFETIME_MAX).is_ok_and(|probe| Identity::fixed(probe).is_ok())
}

/// The key, if the caller is a node that its CA has certified. `trusted` is the answering node's material from its start, because a
/// connection outlives the trust in its CA. While two CAs are trusted, one of them may be stolen, so nobody gets a key.
pub(super) fn key_for(caller: Holder, trusted: &Material, key: Option<String>) -> Result<Option<String>, Error> {
    if caller != Holder::Node {
        return Err(Error::refused("only nodes get the CA's key", ""));
    }
    let is_sole = trusted.authority.matches("BEGIN CERTIFICATE").count() == 1;
    let authority = key.map(|key| Authority { world: trusted.world.clone(), certificate: trusted.authority.clone(), key });
    Ok(authority.filter(|authority| is_sole && has_own_key(authority)).map(|authority| authority.key))
}

/// Takes the key from the host at `address`, unless this host has one. A host that does not answer, or whose key is not that of this host's
/// CA, is passed over: the node keeps asking the others.
pub(super) async fn fetch_key(client: &AdminClient, address: &str, dir: &Directory) -> Result<(), Error> {
    let (None, Ok(certificate)) = (own_key(dir), text::read(&dir.tls().join(tls::AUTHORITY))) else { return Ok(()) };
    let Ok(Some(key)) = HostCall::Authority.send::<Option<String>>(client, address).await else { return Ok(()) };
    let authority = Authority { world: client.identity().material().world.clone(), certificate, key };
    if has_own_key(&authority) {
        tls::write(&dir.tls().join(tls::AUTHORITY_KEY), &authority.key)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_goes_only_to_nodes_and_only_from_one_that_has_trusted_no_other_authority() {
        let [old, new] = [(); 2].map(|()| Authority::create("w").unwrap());
        let given = |caller, trusted: &[&Authority]| {
            let authority = trusted.iter().map(|it| it.certificate.as_str()).collect();
            let own = Material { authority, ..new.issue(Holder::Node, "n", LIFETIME_MAX).unwrap() };
            key_for(caller, &own, Some(new.key.clone())).map(|key| key.is_some()).ok()
        };
        assert_eq!(given(Holder::Node, &[&new]), Some(true));
        for trusted in [&[&old][..], &[&old, &new], &[&new, &old]] {
            assert_eq!(given(Holder::Node, trusted), Some(false));
        }
        assert_eq!([Holder::Operator, Holder::Client].map(|caller| given(caller, &[&new])), [None, None]);
    }
}
