//! Gives every host the CA's key, so that any of them can make tokens and invitations when the others are lost.

use super::calls::HostCall;
use crate::Error;
use crate::deployment::{Directory, tls};
use farshore_disk::text;
use farshore_wire::admin_client::AdminClient;
use farshore_wire::authority::{Authority, LIFETIME_MAX};
use farshore_wire::tls::{Holder, Identity};

pub(super) fn own_key(dir: &Directory) -> Option<String> {
    text::read(&dir.tls().join(tls::AUTHORITY_KEY)).ok()
}

/// Takes the key from the host at `address`, unless this host has one. A host that does not answer, or whose key is not that of this host's
/// CA, is passed over: the node keeps asking the others.
pub(super) async fn fetch_key(client: &AdminClient, address: &str, dir: &Directory) -> Result<(), Error> {
    let (None, Ok(certificate)) = (own_key(dir), text::read(&dir.tls().join(tls::AUTHORITY))) else { return Ok(()) };
    let Ok(Some(key)) = HostCall::Authority.send::<Option<String>>(client, address).await else { return Ok(()) };
    let authority = Authority { world: client.identity().material().world.clone(), certificate, key };
    if authority.issue(Holder::Client, "probe", LIFETIME_MAX).is_ok_and(|probe| Identity::fixed(probe).is_ok()) {
        tls::write(&dir.tls().join(tls::AUTHORITY_KEY), &authority.key)?;
    }
    Ok(())
}
