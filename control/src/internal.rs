//! What only Farshore's own crates use. It may change in any release, and so may the hidden items of the public modules.

pub use crate::buckets::is_stored_whole;
pub use crate::caller::Caller;
pub use crate::doctor::bucket::flaw_of_signatures;
pub use crate::error::{io_error, io_failed};
pub use crate::volume_error::{volume_error, with_quota};
pub use crate::zones::trees::Subtree;

pub mod clones {
    pub use crate::clones::{Cloned, clone_tree};
}

pub mod connect {
    pub use crate::connect::{
        ClientOptions, GivenBucket, beside, config, connect, declared_keys, for_metadata, hostname, primary, weakest_consistency,
        without_key,
    };
}

pub mod credentials {
    pub use crate::credentials::Source;
}

pub mod deployment {
    pub use crate::deployment::{
        DEFAULT_TOPOLOGY, SCHEME, dir, exposed, record, rewritten, running, secrets, steps, storage, tls,
    };
    pub use crate::setup::{bootstrap, hosts};
}

pub mod drafts {
    pub use crate::drafts::{DRAFT, Drafts, draft_name, is_abandoned};
}

pub mod enrollment {
    pub use crate::enrollment::{Host, HostService, Invitation, KEYS_SUFFIX, NewBucket, key_copies, key_origins};
}

pub mod exit {
    pub use crate::exit::{EXIT_DONE, EXIT_FAILED, EXIT_USAGE, exit_code};
}

pub mod journals {
    pub use crate::journals::{ROWS_MAX, RUNBOOK, table};
}

pub mod observe {
    pub use crate::caller::{CALL_DEADLINE, all_addresses, member_addresses};
    pub use crate::observe::{
        HEARD_SECONDS_MAX, Observer, RegionProbe, RegionReplication, ReplicationStatus, VolumeSummary, has_only_time, is_broken,
        leaderless_zones, merge_status, overall, region_verdicts, unknown, why_not_serving,
    };
}

pub mod periodic {
    pub use crate::periodic::repeat;
}

pub mod silence {
    pub use crate::silence::{Silence, cause, check_token, checked_volumes};
}

pub mod text {
    pub use crate::text::*;
}

pub mod wait {
    pub use crate::wait::Wait;
}

pub mod workers {
    pub use crate::observe::nobody_copies;
    pub use crate::workers::DECLARED;
}
