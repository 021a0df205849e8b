//! One fixed interleaving, which needs too many coincidences to be left to seeds (law 22; decision 0089).

use super::world::World;
use super::{Checked, Report};
use farshore_types::{Control, Ino, NewNode, Op, Sequence, SessionRequest, SharedBody};
use farshore_wire::handover::{At, Failover};

/// Enough steps for a leader without faults to record a tail and start an epoch.
const STEPS: usize = 8;

/// Cluster 0 commits an operation whose answer is lost, and the client repeats it at cluster 1 after a failover. Cluster 0 expires the
/// session and is promoted again, with or without having been fenced.
pub fn repeat_and_expire(is_fenced: bool) -> Checked<Report> {
    let mut world = World::new(0, None);
    world.format()?;
    world.open_session(0, 0);
    world.converge()?;
    let session = *world.oracle.opened.first().ok_or("no session has opened")?;
    // Nobody hears an answer.
    world.clients[0] = None;
    let batch = || {
        let op = Op::Make { parent: Ino::ROOT, name: b"f".to_vec(), node: NewNode::File, mode: 0o644, uid: 0, gid: 0 };
        SharedBody::Batch(vec![SessionRequest {
            session,
            sequence: Sequence(1),
            acknowledged: Sequence(0),
            at: None,
            op: op.into(),
        }])
    };
    world.propose_shared(0, batch());
    world.commit_all(0)?;
    promote(&mut world, 1)?;
    world.propose_shared(1, batch());
    world.commit_all(1)?;
    world.propose_control(0, Control::Expire { session });
    world.commit_all(0)?;
    if is_fenced {
        world.act(1, World::gossip)?;
        lead(&mut world, 0)?;
    }
    promote(&mut world, 0)?;
    world.converge()?;
    world.check_converged()?;
    Ok(world.report)
}

fn promote(world: &mut World, at: usize) -> Checked {
    world.clusters[at].leader.order = Some(Failover { at: At::Metadata, above: world.oracle.winner.rank });
    lead(world, at)
}

fn lead(world: &mut World, at: usize) -> Checked {
    for _ in 0..STEPS {
        world.act(at, World::lead)?;
        world.commit_all(at)?;
    }
    Ok(())
}
