//! Checks a session's stream against its client's token: at the handshake, and again before each frame in either direction.

use super::refuse::refused;
use crate::node::Node;
use crate::serve::access::{self, Principal};
use farshore_types::{Access, BlockKey, Grant, Ino, LogTime, Op, Query, Rank, Role};
use farshore_wire::accept::Caller;
use farshore_wire::v1::{Hello, Refused, hello::Kind, refused::Kind as Why};

/// Returns the rights of a client, or refuses it. `seen` is the newest epoch that it claims to know. `names_bucket`: it wants to upload.
pub fn authenticate(node: &Node, caller: Caller, hello: &Hello, seen: Rank, names_bucket: bool) -> Result<Principal, Refused> {
    let (secret, now) = (hello.header.as_ref().map_or(&[][..], |header| &header.token), LogTime(node.host.wall_us()));
    let principal = match node.state.read(|kv| access::authenticate(kv, caller, secret, now))? {
        Ok(principal) => principal,
        Err(why) => {
            // A client fails its calls when it is denied. So only a cluster that would serve the client denies it: any other cluster may
            // not have the token yet.
            let tenure = node.state.tenure()?;
            let is_open = node.closed(tenure.rank).is_none();
            let serves =
                (tenure.role == Role::Primary && is_open) || (tenure.role == Role::Mirror && hello.kind() != Kind::Writer);
            return Err(refused(if serves && seen <= tenure.rank { Why::Denied } else { Why::NotReady }, why));
        }
    };
    match hello.kind() {
        Kind::Writer if names_bucket => check_writes(&principal.grant).map(|()| principal),
        Kind::Worker => check_background_jobs(&principal.grant).map(|()| principal),
        Kind::Writer | Kind::Reader => Ok(principal),
    }
}

/// The networks to which a client's token is restricted.
pub fn networks(node: &Node, principal: &Principal) -> Result<Vec<String>, Refused> {
    let Some(id) = principal.token else { return Ok(Vec::new()) };
    let token = node.state.read(|kv| farshore_meta::token(kv, id))?;
    token.map(|token| token.from).ok_or_else(|| refused(Why::NotReady, format!("token {id} was just revoked")))
}

/// Refuses what would change the volume if the token is read-only. Such a token has a writer's session only for its locks.
pub fn check_writes(grant: &Grant) -> Result<(), Refused> {
    if grant.access == Access::ReadOnly { Err(refused(Why::Denied, "the token is read-only")) } else { Ok(()) }
}

pub fn check_background_jobs(grant: &Grant) -> Result<(), Refused> {
    if grant.may_work() {
        Ok(())
    } else {
        Err(refused(Why::Denied, "a worker needs a read-write token of the whole volume, with background jobs"))
    }
}

/// Refuses a client whose token was revoked or has expired since its handshake.
pub fn check_valid(node: &Node, principal: &Principal) -> Result<(), Refused> {
    let Some(token) = principal.token else { return Ok(()) };
    let now = LogTime(node.host.wall_us());
    node.state.read(|kv| access::lapse(kv, token, now))?.map_or(Ok(()), |why| Err(refused(Why::Denied, why)))
}

/// Whether a client may reach an inode. A client must get no invalidations for other inodes, because invalidations carry names, and must
/// not keep such inodes from being purged.
pub fn reaches(node: &Node, grant: &Grant, ino: Ino) -> Result<bool, Refused> {
    Ok(!grant.is_confined() || node.state.read(|kv| farshore_meta::is_within(kv, ino, grant.root))?)
}

/// As [`reaches`]. A client may also ask for an inode that has left the zone, and is then told where it has gone.
pub async fn may_ask(node: &Node, grant: &Grant, ino: Ino) -> Result<bool, Refused> {
    if reaches(node, grant, ino)? {
        return Ok(true);
    }
    // Another zone may have named an inode that a replaced leader lacks.
    if node.state.header()?.zones.is_some() {
        node.consensus.prove_lead().await.map_err(|error| refused(Why::NotReady, error.to_string()))?;
    }
    learn_decision(node).await?;
    Ok(node
        .state
        .read(|kv| Ok(farshore_meta::forward_of(kv, ino)?.is_some() || farshore_meta::is_within(kv, ino, grant.root)?))?)
}

/// Lets the inodes arrive that another zone has given up.
pub async fn learn_decision(node: &Node) -> Result<(), Refused> {
    node.shared_log.link.learn_decision(&node.shared_log).await.map_err(|error| refused(Why::NotReady, error.to_string()))
}

/// Those of the inodes that a client may reach.
pub fn reached(node: &Node, grant: &Grant, inos: &[u64]) -> Result<Vec<u64>, Refused> {
    inos.iter().filter_map(|ino| reaches(node, grant, Ino(*ino)).map(|reaches| reaches.then_some(*ino)).transpose()).collect()
}

/// Whether a client may hold open the inode that an operation creates. The client may choose the inode number, and could name another
/// file's.
pub fn may_open(node: &Node, grant: &Grant, op: &Op) -> Result<bool, Refused> {
    let (Op::MakeAs { ino: Some(ino), .. }, true) = (op, grant.is_confined()) else { return Ok(true) };
    let is_new = node.state.read(|kv| farshore_meta::query(kv, &Query::GetAttr { ino: *ino }))?.is_err();
    Ok(is_new || reaches(node, grant, *ino)?)
}

/// Filters the lost blocks that a client reports: drops the blocks of files that the client cannot reach.
pub fn own_blocks<T>(node: &Node, grant: &Grant, reported: Vec<(BlockKey, T)>) -> Result<Vec<(BlockKey, T)>, Refused> {
    if !grant.is_confined() {
        return Ok(reported);
    }
    let mut own = vec![];
    for (block, kind) in reported {
        let owners = node.state.read(|kv| farshore_meta::slice_owners(kv, block.slice))?;
        let mut reached = owners.iter().map(|(ino, _)| reaches(node, grant, *ino)).filter(|reached| reached != &Ok(false));
        if reached.next().transpose()?.unwrap_or(owners.is_empty()) {
            own.push((block, kind));
        }
    }
    Ok(own)
}
