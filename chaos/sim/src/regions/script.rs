//! The kinds of mounts, and the scripts for them. Each script leads to one situation, in which a rule of the streams, the promises or the
//! deletion is all that keeps a program from seeing something wrong.

use super::scenes::Scene;
use crate::nodes::{AP, EU, US};
use crate::scripted::script::Step::{self, *};
use crate::scripted::script::{MountStep, REGIONS, Script};
use farshore_client::internal::streams::Consistency;
use farshore_types::ClusterId;
use farshore_wire::handover::At::Metadata;

/// What a mount's programs do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// They write and read.
    Writer,
    /// They only write, and the mount keeps their changes back.
    WriteBack,
    Reader,
    /// They read all files again and again.
    Rereader,
    /// They only read, and the mount asks its region however late that is. A real mount would turn to the primary, and so hide a mirror
    /// that breaks law 34.
    Probe,
}

/// A mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Client {
    pub region: ClusterId,
    pub consistency: Consistency,
    pub role: Role,
    /// Without promises every read tests a cluster.
    pub takes_promises: bool,
}

/// Until then the writers have made their files, and the regions have their promises.
const WARM: Step = Wait(5_000);
/// Until then no leader frees an unlinked file.
const PAST_GRACE: Step = Wait(11_000);

pub fn strict(region: ClusterId, role: Role) -> Client {
    Client { region, consistency: Consistency::CloseToOpen, role, takes_promises: role == Role::Rereader }
}

fn regional(region: ClusterId, role: Role) -> Client {
    Client { consistency: Consistency::Region, ..strict(region, role) }
}

/// Lets the mounts take promises, as they do by default.
fn promising(clients: &[Client]) -> Vec<Client> {
    clients.iter().map(|client| Client { takes_promises: client.role != Role::Probe, ..*client }).collect()
}

/// Mounts of every kind, in all regions.
pub fn everybody() -> Vec<Client> {
    promising(&[
        strict(US, Role::Writer),
        strict(EU, Role::Writer),
        regional(EU, Role::Reader),
        strict(EU, Role::Probe),
        strict(EU, Role::WriteBack),
        regional(AP, Role::Writer),
        strict(AP, Role::Reader),
    ])
}

fn mount(client: Client) -> Step {
    Mounts(MountStep::Start(client))
}

/// One zone on three nodes in each region.
fn script(name: &'static str, mounts: &[Client], steps: &[Step]) -> Script {
    Script { replicated: REGIONS.into(), zones: 1, last_zones: 1, mounts: mounts.to_vec(), ..Script::new(name, steps.to_vec()) }
}

impl Script {
    pub(crate) fn of_mounts() -> [Script; 22] {
        [
            Script::races(),
            Script::broken_lines(),
            Script::new_path(),
            Script::moved_path(),
            Script::giving_up(),
            Script::late_region(),
            Script::deposed_region(),
            Script::deposed_primary(),
            Script::new_leaders(),
            Script::open_files(),
            Script::new_region_leaders(),
            Script::long_separation(),
            Script::switchovers(),
            Script::failover(),
            Script::write_back(),
            Script::write_back_failover(),
            Script::cut_off_holder(),
            Script::holder_and_new_leader(),
            Script::holder_and_switchover(),
            Script::holder_in_a_late_region(),
            Script::holder_and_write_back(),
            Script::holder_in_scenes(),
        ]
    }

    /// The primary applies changes while it proves its lead for a new promise. The mirror has the promise before it has applied them.
    fn races() -> Script {
        let scene = Mounts(MountStep::Play(Scene::RacingMark, EU));
        let steps = [WARM, SlowPeers(US.into(), 25), SlowDisks(EU.into(), 150), scene, Wait(8_000)];
        Script { browses: false, ..script("races", &[strict(US, Role::Writer), strict(EU, Role::Probe)], &steps) }
    }

    /// Answers wait for a mirror that is a little late, and their connections break meanwhile.
    fn broken_lines() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Writer), strict(EU, Role::Probe)];
        script("broken_lines", &clients, &[WARM, LateFeed(EU, 300), Mounts(MountStep::BreakLines), Wait(8_000)])
    }

    /// A mount writes into a directory that a late mirror takes for missing.
    fn new_path() -> Script {
        Script::late_in("new_path", Scene::NewPath)
    }

    fn moved_path() -> Script {
        Script::late_in("moved_path", Scene::MovedPath)
    }

    fn late_in(name: &'static str, scene: Scene) -> Script {
        let steps = [WARM, LateFeed(EU, 250), Mounts(MountStep::Play(scene, EU))];
        Script { browses: false, ..script(name, &[strict(US, Role::Writer)], &steps) }
    }

    /// A mirror is late enough for its mounts to leave it, and not late enough to lose its promises.
    fn giving_up() -> Script {
        let clients = [strict(EU, Role::Writer), strict(EU, Role::Writer), strict(EU, Role::Writer), strict(EU, Role::Probe)];
        script("giving_up", &clients, &[WARM, LateFeed(EU, 650), Wait(3_000)])
    }

    /// A mirror is seconds late. Its promises expire, and its mounts turn to the primary and come back.
    fn late_region() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Writer), strict(EU, Role::Reader), strict(EU, Role::Probe)];
        script("late_region", &clients, &[WARM, LateFeed(EU, 3_000), Wait(12_000), Heal, Mounts(MountStep::AwaitReturn)])
    }

    /// The mirror's old leader keeps its clients, while a later mount of the region writes through the new one.
    fn deposed_region() -> Script {
        let clients = [regional(EU, Role::Writer), regional(EU, Role::Probe), strict(EU, Role::Reader)];
        let later = mount(regional(EU, Role::Writer));
        script("deposed_region", &clients, &[WARM, Depose(EU.into(), 0), Wait(2_000), later, Wait(7_000)])
    }

    /// The primary's old leader keeps its stream to the mirror, while the new one answers writers.
    fn deposed_primary() -> Script {
        let clients = [strict(US, Role::Writer), strict(EU, Role::Probe)];
        script("deposed_primary", &clients, &[WARM, Depose(US.into(), 0), Wait(9_000)])
    }

    /// The primary gets new leaders while a late mirror has the promises of the last one.
    fn new_leaders() -> Script {
        let clients = [strict(US, Role::Writer), strict(US, Role::Writer), strict(EU, Role::Probe)];
        let mut steps = vec![Wait(2_000), LateFeed(EU, 500)];
        steps.extend([Wait(4_000), TransferLead(US.into())].repeat(4));
        steps.extend([Wait(4_000), KillLeader(US.into()), Wait(3_000)]);
        script("new_leaders", &clients, &steps)
    }

    /// Files change and lose their names while they are open at a mirror, which is first up to date and then late.
    fn open_files() -> Script {
        let clients = [strict(US, Role::Writer), strict(EU, Role::Reader), regional(EU, Role::Reader)];
        let steps = [PAST_GRACE, WARM, LateFeed(EU, 2_000), Wait(14_000)];
        Script { attention: 200, holds: true, ..script("open_files", &clients, &steps) }
    }

    /// The mirror gets new leaders, which hear only after a while what its mounts hold open.
    fn new_region_leaders() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Reader)];
        let episode = [Mounts(MountStep::Pause(EU)), TransferLead(EU.into()), Wait(1_800), Heal, Wait(3_000)];
        let steps = [vec![PAST_GRACE], episode.repeat(3), vec![KillLeader(EU.into()), Wait(2_000), Heal, WARM]].concat();
        Script { attention: 200, holds: true, ..script("new_region_leaders", &clients, &steps) }
    }

    /// A mirror's mount reads on for longer than a lease after the primary has dropped the blocks. Then the mirror catches up at once.
    fn long_separation() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Reader)];
        let steps = [WARM, Sever(US, EU), Wait(16_000), Heal, Wait(8_000)];
        Script { attention: 200, holds: true, ..script("long_separation", &clients, &steps) }
    }

    /// Each region becomes the primary in turn, so each mount goes from two streams to one and back.
    fn switchovers() -> Script {
        let turns = [EU, US, AP, US].map(|to| [Freeze(to, Metadata), AwaitPrimary(to), Wait(4_000)]);
        Script {
            attention: 300,
            holds: true,
            ..script("mounts_in_switchovers", &everybody(), &[&[WARM][..], turns.as_flattened()].concat())
        }
    }

    /// A mirror that lacks entries takes over. The third region keeps the lost history for a while, and its mounts reach the new primary.
    fn failover() -> Script {
        let clients =
            [strict(US, Role::Writer), regional(EU, Role::Reader), regional(AP, Role::Writer), strict(AP, Role::Reader)];
        Script { attention: 500, ..script("mounts_in_a_failover", &promising(&clients), &Script::lose_the_primary()) }
    }

    fn lose_the_primary() -> Vec<Step> {
        let behind = [WARM, Sever(US, EU), Wait(5_000)];
        let lost = [Cut(US, EU), Cut(US, AP), Sever(EU, AP), Promote(EU, Metadata), AwaitPrimary(EU), Wait(9_000)];
        [&behind[..], &lost[..], &[Heal, Failback][..]].concat()
    }

    fn write_back_clients() -> [Client; 5] {
        [
            strict(US, Role::WriteBack),
            strict(EU, Role::WriteBack),
            strict(EU, Role::Reader),
            regional(AP, Role::Reader),
            strict(AP, Role::Probe),
        ]
    }

    /// Write-back mounts are killed, and are paused until they lose their leases. The next mounts adopt their journals.
    fn write_back() -> Script {
        let killed = |region| [Mounts(MountStep::Kill(region)), Wait(1_000), Heal, Wait(4_000)];
        let paused = [Mounts(MountStep::Pause(US)), Wait(7_000), Heal, Wait(3_000)];
        let steps = [&[Wait(10_000)][..], &killed(EU)[..], &killed(US)[..], &paused[..]].concat();
        Script { attention: 500, ..script("write_back", &Script::write_back_clients(), &steps) }
    }

    /// A failover loses a part of what write-back mounts have committed.
    fn write_back_failover() -> Script {
        Script {
            attention: 500,
            ..script("write_back_failover", &Script::write_back_clients()[..4], &Script::lose_the_primary())
        }
    }
}

/// Mounts that read under promises of their own.
impl Script {
    /// A mount has promises on the directories of several writers. It is cut off, and then `event` happens.
    fn cut_off(name: &'static str, before: Step, event: Step) -> Script {
        let writer = strict(US, Role::Writer);
        // It comes after the writers have made their directories, so that it keeps its promise for the root.
        let reader = mount(strict(US, Role::Rereader));
        let steps = [before, reader, Wait(2_000), Mounts(MountStep::CutOffReaders), event, Wait(1_800), Heal, Wait(1_000)];
        Script { browses: false, attention: 300, ..script(name, &[writer; 3], &steps) }
    }

    /// The mount opens files, which change and lose their names.
    fn cut_off_holder() -> Script {
        Script { holds: true, ..Script::cut_off("cut_off_holder", Wait(7_000), Wait(500)) }
    }

    fn holder_and_new_leader() -> Script {
        Script::cut_off("holder_and_new_leader", Wait(1_000), TransferLead(US.into()))
    }

    fn holder_and_switchover() -> Script {
        Script::cut_off("holder_and_switchover", Wait(1_000), Freeze(EU, Metadata))
    }

    /// Mounts get promises from the primary for directories whose last changes their region lacks.
    fn holder_in_a_late_region() -> Script {
        let mut steps = vec![LateFeed(EU, 250)];
        steps.extend(
            [mount(strict(US, Role::Writer)), Wait(2_000), Mounts(MountStep::Kill(EU)), mount(strict(EU, Role::Rereader))]
                .repeat(3),
        );
        steps.push(Wait(3_000));
        script("holder_in_a_late_region", &[strict(EU, Role::Rereader)], &steps)
    }

    /// Mounts get promises for directories on which a journal has leases.
    fn holder_and_write_back() -> Script {
        let writer = strict(US, Role::WriteBack);
        let steps = [WARM, mount(strict(US, Role::Rereader)), mount(regional(EU, Role::Rereader)), WARM];
        script("holder_and_write_back", &[writer, writer], &steps)
    }

    /// Each [`Scene`] of a client's promise, first with a reader beside the primary and then with a far one.
    fn holder_in_scenes() -> Script {
        let scenes = [Scene::SecondName, Scene::Subdirectory, Scene::KeptRename, Scene::DeletedSnapshot];
        let steps = [US, EU].map(|region| scenes.map(|scene| Mounts(MountStep::Play(scene, region))));
        Script { browses: false, ..script("holder_in_scenes", &[strict(US, Role::Writer)], steps.as_flattened()) }
    }
}
