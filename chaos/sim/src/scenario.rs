//! The parameters of a world. Each seed draws the rate of each fault within these bounds.

/// A kind of world.
#[derive(Clone, Debug)]
pub struct Scenario {
    pub name: &'static str,
    /// Steps under faults; each takes 50 to 350 virtual milliseconds.
    pub steps: u64,
    pub writers: u64,
    /// The clients whose history must be linearizable, the longest pause of one between two operations in microseconds, and
    /// whether the oracle checks the invariants as well.
    pub callers: u64,
    pub caller_pace_us: u64,
    pub judged: bool,
    /// Longest pause of a writer between two operations, in microseconds.
    pub pace_us: u64,
    /// Chance before each operation of a writer, in 1000, that it first sleeps for longer than a session lease.
    pub sleeps: u64,
    /// Chances per step, in 1000.
    pub kills: u64,
    pub power_losses: u64,
    /// Chances of a log that loses acknowledged entries, of a replaced disk, and of a failing flush.
    pub lost_logs: u64,
    pub lost_disks: u64,
    pub failed_flushes: u64,
    /// Chance that a bit flips in the state of a running node.
    pub flipped_rows: u64,
    pub partitions: u64,
    pub isolations: u64,
    /// Chances that a node of the primary's cluster is cut off from all other nodes but not from its clients, and that it is
    /// paused.
    pub peer_partitions: u64,
    pub pauses: u64,
    pub bucket_outages: u64,
    pub damages: u64,
    pub trims: u64,
    pub purges: u64,
    pub rewinds: u64,
    /// Lost messages, and messages with a flipped bit, per 1000.
    pub loss: u64,
    pub flips: u64,
    /// Bytes a second that a stream between the regions may carry; 0 means any number.
    pub line_rate: u64,
    /// Chances per world, in 1000, that a round trip between the regions takes up to 200 ms instead of 40, and that a further writer
    /// overwrites one page without pause.
    pub long_links: u64,
    pub hot_pages: u64,
    /// Whether copies fail.
    pub failing_copies: bool,
    /// Virtual microseconds between full syncs.
    pub full_sync_every_us: u64,
    /// Whether one node knows one version of the state machine less than the others, until it is upgraded at the end (law 4).
    pub older: bool,
    /// Whether each cluster has a hot standby node, which takes the place of a voter that is lost.
    pub standby: bool,
    /// Whether idle groups rest. The world then begins with a time without clients.
    pub rests: bool,
}

impl Scenario {
    /// A world without faults.
    pub fn calm() -> Self {
        Scenario {
            name: "calm",
            steps: 40,
            writers: 2,
            callers: 0,
            caller_pace_us: 20_000,
            judged: true,
            pace_us: 60_000,
            sleeps: 0,
            kills: 0,
            power_losses: 0,
            lost_logs: 0,
            lost_disks: 0,
            failed_flushes: 0,
            flipped_rows: 0,
            partitions: 0,
            isolations: 0,
            peer_partitions: 0,
            pauses: 0,
            bucket_outages: 0,
            damages: 0,
            trims: 0,
            purges: 0,
            rewinds: 0,
            loss: 0,
            flips: 0,
            line_rate: 0,
            long_links: 0,
            hot_pages: 0,
            failing_copies: false,
            full_sync_every_us: 3_600_000_000,
            older: false,
            standby: false,
            rests: false,
        }
    }

    /// A world in which every kind of fault occurs.
    pub fn mixed() -> Self {
        Scenario {
            name: "mixed",
            steps: 100,
            writers: 3,
            sleeps: 3,
            kills: 35,
            power_losses: 15,
            lost_logs: 8,
            lost_disks: 4,
            failed_flushes: 8,
            flipped_rows: 10,
            partitions: 25,
            isolations: 15,
            bucket_outages: 15,
            damages: 10,
            trims: 30,
            purges: 25,
            rewinds: 20,
            loss: 10,
            flips: 2,
            long_links: 500,
            hot_pages: 400,
            failing_copies: true,
            full_sync_every_us: 20_000_000,
            ..Scenario::calm()
        }
    }

    /// Callers at the primary, whose leader is killed, paused and cut off. The rates are low enough that the cluster usually
    /// has a leader.
    pub fn linear() -> Self {
        Scenario {
            name: "linear",
            steps: 140,
            writers: 1,
            sleeps: 0,
            callers: 6,
            kills: 12,
            power_losses: 4,
            partitions: 10,
            isolations: 6,
            peer_partitions: 16,
            pauses: 8,
            bucket_outages: 5,
            purges: 10,
            trims: 10,
            rewinds: 0,
            damages: 0,
            flipped_rows: 0,
            long_links: 0,
            hot_pages: 0,
            ..Scenario::mixed()
        }
    }

    /// Disks lose acknowledged entries, on one node of a cluster at a time, while other nodes are killed and cut off. Bits flip
    /// in the states of all nodes, and callers check the answers to their queries.
    pub fn rotting() -> Self {
        Scenario {
            name: "rotting",
            kills: 40,
            power_losses: 15,
            lost_logs: 60,
            lost_disks: 40,
            failed_flushes: 60,
            flipped_rows: 80,
            callers: 2,
            caller_pace_us: 200_000,
            isolations: 40,
            flips: 10,
            purges: 60,
            ..Scenario::mixed()
        }
    }

    /// One node of the two clusters is older than the others, and every kind of fault occurs at a low rate.
    pub fn upgrade() -> Self {
        Scenario { name: "upgrade", steps: 60, writers: 2, rewinds: 0, flipped_rows: 0, older: true, ..Scenario::mixed() }
    }

    /// Each cluster loses a voter, whose place its standby node takes among all other faults.
    pub fn standby() -> Self {
        Scenario {
            name: "standby",
            writers: 2,
            callers: 2,
            caller_pace_us: 200_000,
            flipped_rows: 0,
            standby: true,
            ..Scenario::mixed()
        }
    }

    /// Groups rest, and faults and clients wake them. Callers pause for so long that followers rest in between.
    pub fn resting() -> Self {
        Scenario { name: "resting", writers: 0, callers: 2, caller_pace_us: 8_000_000, rests: true, ..Scenario::linear() }
    }

    /// The mirror is cut off while the primary purges its log. The mirror must take snapshots, and so must nodes that were down. The
    /// line is so slow that it often breaks before a snapshot has arrived.
    pub fn cut_off() -> Self {
        Scenario {
            name: "cut_off",
            kills: 25,
            power_losses: 15,
            partitions: 120,
            purges: 250,
            trims: 20,
            rewinds: 10,
            line_rate: 48 << 10,
            ..Scenario::mixed()
        }
    }
}
