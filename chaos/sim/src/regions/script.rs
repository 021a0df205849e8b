//! Scripts: the mounts of a world, and its faults in their order.
//!
//! [`Script::drawn`] draws its faults. Each of the others leads to one situation, in which a rule of the streams, the promises or the
//! deletion is all that keeps a program from seeing something wrong.

use super::scenes::Scene;
use crate::dice::Dice;
use crate::nodes::{AP, EU, US};
use farshore_client::internal::streams::Consistency;
use farshore_types::ClusterId;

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

/// Times are milliseconds. A fault lasts until the next [`Step::Heal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Wait(u64),
    /// Ends all faults, and starts the killed nodes and mounts again.
    Heal,
    KillLeader(ClusterId),
    /// Holds back all messages of a cluster's leader.
    PauseLeader(ClusterId),
    /// Cuts a leader off from its own cluster only.
    DeposeLeader(ClusterId),
    TransferLead(ClusterId),
    /// Cuts the link between two regions.
    Cut(ClusterId, ClusterId),
    /// Cuts it only for the nodes.
    Separate(ClusterId, ClusterId),
    /// Delays the changelog on its way to a cluster.
    Late(ClusterId, u64),
    /// Delays the messages within a cluster.
    SlowPeers(ClusterId, u64),
    /// Lets a cluster's disks flush only once in this time.
    SlowDisks(ClusterId, u64),
    /// Lets the mounts' connections to the primary break often while a request is unanswered.
    BreakLines,
    PauseMounts(ClusterId),
    /// Cuts off the mounts of [`Role::Rereader`], whose programs run on. They hear of no recall and of no new leader.
    CutOffReaders,
    KillMounts(ClusterId),
    /// Starts a further mount.
    Mount(Client),
    /// Plays a scene to its end, with a reader in this region.
    Play(Scene, ClusterId),
    /// These three end when the handover has.
    Switchover(ClusterId),
    Failover(ClusterId),
    Failback(ClusterId),
    /// Waits until all mounts read in their own regions.
    AwaitReturn,
}

impl Step {
    /// Whether the fault may keep a mount or a mirror from saying which files are open.
    pub(super) fn silences(self) -> bool {
        matches!(
            self,
            Step::KillLeader(_)
                | Step::PauseLeader(_)
                | Step::DeposeLeader(_)
                | Step::Cut(..)
                | Step::Separate(..)
                | Step::PauseMounts(_)
                | Step::CutOffReaders
        )
    }
}

/// A kind of world.
#[derive(Clone, Debug)]
pub struct Script {
    pub name: &'static str,
    pub clients: Vec<Client>,
    /// The chance in 1000 that a mount reads a file when its writer announces a change.
    pub attention: u64,
    /// Whether the mounts also read at random, and whether they hold files open.
    pub browses: bool,
    pub holds: bool,
    pub steps: Vec<Step>,
}

/// Until then the writers have made their files, and the regions have their promises.
const WARM: Step = Step::Wait(5_000);
/// Until then no leader frees an unlinked file.
const PAST_GRACE: Step = Step::Wait(11_000);
/// The number of episodes of [`Script::drawn`], each with one or two faults.
const EPISODES: usize = 5;

pub(super) fn strict(region: ClusterId, role: Role) -> Client {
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
fn everybody() -> Vec<Client> {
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

fn any_fault(dice: &Dice) -> Step {
    let (at, mirror) = (dice.below(3) as u8, ClusterId(1 + dice.below(2) as u8));
    let (cluster, other) = (ClusterId(at), ClusterId((at + 1) % 3));
    match dice.below(14) {
        0 => Step::KillLeader(US),
        1 => Step::KillLeader(mirror),
        2 => Step::PauseLeader(cluster),
        3 => Step::DeposeLeader(cluster),
        4 => Step::TransferLead(cluster),
        5 => Step::Cut(cluster, other),
        6 => Step::Separate(US, mirror),
        7 => Step::Late(mirror, dice.between(100, 700)),
        8 => Step::Late(mirror, dice.between(700, 3_000)),
        9 => Step::SlowDisks(cluster, dice.between(50, 400)),
        10 => Step::BreakLines,
        11 => Step::PauseMounts(cluster),
        _ => Step::KillMounts(cluster),
    }
}

impl Script {
    /// The script of this name. Only `drawn` depends on the seed.
    pub fn named(name: &str, seed: u64) -> Option<Script> {
        std::iter::once(Script::drawn(seed)).chain(Script::directed()).find(|script| script.name == name)
    }

    fn directed() -> [Script; 22] {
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

    fn new(name: &'static str, clients: &[Client], steps: &[Step]) -> Script {
        Script { name, clients: clients.to_vec(), attention: 1000, browses: true, holds: false, steps: steps.to_vec() }
    }

    /// Every kind of mount, and faults that the seed draws.
    pub fn drawn(seed: u64) -> Script {
        let (dice, mut steps) = (Dice::new(!seed), vec![WARM]);
        for _ in 0..EPISODES {
            steps.push(any_fault(&dice));
            if dice.chance(500) {
                steps.extend([Step::Wait(dice.below(700)), any_fault(&dice)]);
            }
            let lasts = if dice.chance(600) { dice.between(300, 1_700) } else { dice.between(2_000, 8_000) };
            steps.extend([Step::Wait(lasts), Step::Heal, Step::Wait(dice.between(2_000, 9_000))]);
        }
        Script { attention: 300, holds: true, ..Script::new("drawn", &everybody(), &steps) }
    }

    /// The primary applies changes while it proves its lead for a new promise. The mirror has the promise before it has applied them.
    pub fn races() -> Script {
        let steps = [Step::Wait(1_000), Step::SlowPeers(US, 25), Step::SlowDisks(EU, 150), Step::Wait(24_000)];
        Script { browses: false, ..Script::new("races", &[strict(US, Role::Writer), strict(EU, Role::Probe)], &steps) }
    }

    /// Answers wait for a mirror that is a little late, and their connections break meanwhile.
    pub fn broken_lines() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Writer), strict(EU, Role::Probe)];
        Script::new("broken_lines", &clients, &[WARM, Step::Late(EU, 300), Step::BreakLines, Step::Wait(8_000)])
    }

    /// A mount writes into a directory that a late mirror takes for missing.
    pub fn new_path() -> Script {
        Script::late_in("new_path", Scene::NewPath)
    }

    pub fn moved_path() -> Script {
        Script::late_in("moved_path", Scene::MovedPath)
    }

    fn late_in(name: &'static str, scene: Scene) -> Script {
        let steps = [WARM, Step::Late(EU, 250), Step::Play(scene, EU)];
        Script { browses: false, ..Script::new(name, &[strict(US, Role::Writer)], &steps) }
    }

    /// A mirror is late enough for its mounts to leave it, and not late enough to lose its promises.
    pub fn giving_up() -> Script {
        let clients = [strict(EU, Role::Writer), strict(EU, Role::Writer), strict(EU, Role::Writer), strict(EU, Role::Probe)];
        Script::new("giving_up", &clients, &[WARM, Step::Late(EU, 650), Step::Wait(3_000)])
    }

    /// A mirror is seconds late. Its promises expire, and its mounts turn to the primary and come back.
    pub fn late_region() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Writer), strict(EU, Role::Reader), strict(EU, Role::Probe)];
        Script::new("late_region", &clients, &[WARM, Step::Late(EU, 3_000), Step::Wait(12_000), Step::Heal, Step::AwaitReturn])
    }

    /// The mirror's old leader keeps its clients, while a later mount of the region writes through the new one.
    pub fn deposed_region() -> Script {
        let clients = [regional(EU, Role::Writer), regional(EU, Role::Probe), strict(EU, Role::Reader)];
        let later = Step::Mount(regional(EU, Role::Writer));
        Script::new("deposed_region", &clients, &[WARM, Step::DeposeLeader(EU), Step::Wait(2_000), later, Step::Wait(7_000)])
    }

    /// The primary's old leader keeps its stream to the mirror, while the new one answers writers.
    pub fn deposed_primary() -> Script {
        let clients = [strict(US, Role::Writer), strict(EU, Role::Probe)];
        Script::new("deposed_primary", &clients, &[WARM, Step::DeposeLeader(US), Step::Wait(9_000)])
    }

    /// The primary gets new leaders while a late mirror has the promises of the last one.
    pub fn new_leaders() -> Script {
        let clients = [strict(US, Role::Writer), strict(US, Role::Writer), strict(EU, Role::Probe)];
        let mut steps = vec![Step::Wait(2_000), Step::Late(EU, 500)];
        steps.extend([Step::Wait(4_000), Step::TransferLead(US)].repeat(4));
        steps.extend([Step::Wait(4_000), Step::KillLeader(US), Step::Wait(3_000)]);
        Script::new("new_leaders", &clients, &steps)
    }

    /// Files change and lose their names while they are open at a mirror, which is first up to date and then late.
    pub fn open_files() -> Script {
        let clients = [strict(US, Role::Writer), strict(EU, Role::Reader), regional(EU, Role::Reader)];
        let steps = [PAST_GRACE, WARM, Step::Late(EU, 2_000), Step::Wait(14_000)];
        Script { attention: 200, holds: true, ..Script::new("open_files", &clients, &steps) }
    }

    /// The mirror gets new leaders, which hear only after a while what its mounts hold open.
    pub fn new_region_leaders() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Reader)];
        let episode = [Step::PauseMounts(EU), Step::TransferLead(EU), Step::Wait(1_800), Step::Heal, Step::Wait(3_000)];
        let steps =
            [vec![PAST_GRACE], episode.repeat(3), vec![Step::KillLeader(EU), Step::Wait(2_000), Step::Heal, WARM]].concat();
        Script { attention: 200, holds: true, ..Script::new("new_region_leaders", &clients, &steps) }
    }

    /// A mirror's mount reads on for longer than a lease after the primary has dropped the blocks. Then the mirror catches up at once.
    pub fn long_separation() -> Script {
        let clients = [strict(US, Role::Writer), regional(EU, Role::Reader)];
        let steps = [WARM, Step::Separate(US, EU), Step::Wait(16_000), Step::Heal, Step::Wait(8_000)];
        Script { attention: 200, holds: true, ..Script::new("long_separation", &clients, &steps) }
    }

    /// Each region becomes the primary in turn, so each mount goes from two streams to one and back.
    pub fn switchovers() -> Script {
        let turns = [EU, US, AP, US].map(|to| [Step::Switchover(to), Step::Wait(4_000)]);
        Script {
            attention: 300,
            holds: true,
            ..Script::new("switchovers", &everybody(), &[&[WARM][..], turns.as_flattened()].concat())
        }
    }

    /// A mirror that lacks entries takes over. The third region keeps the lost history for a while, and its mounts reach the new primary.
    pub fn failover() -> Script {
        let clients =
            [strict(US, Role::Writer), regional(EU, Role::Reader), regional(AP, Role::Writer), strict(AP, Role::Reader)];
        Script { attention: 500, ..Script::new("failover", &promising(&clients), &Script::lose_the_primary()) }
    }

    fn lose_the_primary() -> Vec<Step> {
        let behind = [WARM, Step::Separate(US, EU), Step::Wait(5_000)];
        let lost = [Step::Cut(US, EU), Step::Cut(US, AP), Step::Separate(EU, AP), Step::Failover(EU), Step::Wait(9_000)];
        [&behind[..], &lost[..], &[Step::Heal, Step::Failback(US)][..]].concat()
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
    pub fn write_back() -> Script {
        let killed = |region| [Step::KillMounts(region), Step::Wait(1_000), Step::Heal, Step::Wait(4_000)];
        let paused = [Step::PauseMounts(US), Step::Wait(7_000), Step::Heal, Step::Wait(3_000)];
        let steps = [&[Step::Wait(10_000)][..], &killed(EU)[..], &killed(US)[..], &paused[..]].concat();
        Script { attention: 500, ..Script::new("write_back", &Script::write_back_clients(), &steps) }
    }

    /// A failover loses a part of what write-back mounts have committed.
    pub fn write_back_failover() -> Script {
        Script {
            attention: 500,
            ..Script::new("write_back_failover", &Script::write_back_clients()[..4], &Script::lose_the_primary())
        }
    }
}

/// Mounts that read under promises of their own.
impl Script {
    /// A mount has promises on the directories of several writers. It is cut off, and then `event` happens.
    fn cut_off(name: &'static str, before: Step, event: Step) -> Script {
        let writer = strict(US, Role::Writer);
        // It comes after the writers have made their directories, so that it keeps its promise for the root.
        let reader = Step::Mount(strict(US, Role::Rereader));
        let steps =
            [before, reader, Step::Wait(2_000), Step::CutOffReaders, event, Step::Wait(1_800), Step::Heal, Step::Wait(1_000)];
        Script { browses: false, attention: 300, ..Script::new(name, &[writer; 3], &steps) }
    }

    /// The mount opens files, which change and lose their names.
    pub fn cut_off_holder() -> Script {
        Script { holds: true, ..Script::cut_off("cut_off_holder", Step::Wait(7_000), Step::Wait(500)) }
    }

    pub fn holder_and_new_leader() -> Script {
        Script::cut_off("holder_and_new_leader", Step::Wait(1_000), Step::TransferLead(US))
    }

    pub fn holder_and_switchover() -> Script {
        Script::cut_off("holder_and_switchover", Step::Wait(1_000), Step::Switchover(EU))
    }

    /// Mounts get promises from the primary for directories whose last changes their region lacks.
    pub fn holder_in_a_late_region() -> Script {
        let mut steps = vec![Step::Late(EU, 250)];
        steps.extend(
            [
                Step::Mount(strict(US, Role::Writer)),
                Step::Wait(2_000),
                Step::KillMounts(EU),
                Step::Mount(strict(EU, Role::Rereader)),
            ]
            .repeat(3),
        );
        steps.push(Step::Wait(3_000));
        Script::new("holder_in_a_late_region", &[strict(EU, Role::Rereader)], &steps)
    }

    /// Mounts get promises for directories on which a journal has leases.
    pub fn holder_and_write_back() -> Script {
        let writer = strict(US, Role::WriteBack);
        let steps = [WARM, Step::Mount(strict(US, Role::Rereader)), Step::Mount(regional(EU, Role::Rereader)), WARM];
        Script::new("holder_and_write_back", &[writer, writer], &steps)
    }

    /// Each [`Scene`] of a client's promise, first with a reader beside the primary and then with a far one.
    pub fn holder_in_scenes() -> Script {
        let scenes = [Scene::SecondName, Scene::Subdirectory, Scene::KeptRename, Scene::DeletedSnapshot];
        let steps = [US, EU].map(|region| scenes.map(|scene| Step::Play(scene, region)));
        Script { browses: false, ..Script::new("holder_in_scenes", &[strict(US, Role::Writer)], steps.as_flattened()) }
    }
}
