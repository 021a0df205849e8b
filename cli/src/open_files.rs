//! The limit of open files. The usual soft limit of 1024 is there for old programs, which `select` on their files. A mount needs a
//! connection for each read that waits, and a node one for each client.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Enough for any service. A higher hard limit only makes programs slow that close every possible file.
const WANTED: u64 = 1 << 20;

/// Raises the soft limit of this process, as far as the hard limit allows.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    let wanted = limit.maximum.map_or(WANTED, |most| most.min(WANTED));
    if limit.current.is_some_and(|current| current < wanted) {
        // If this fails, the old limit stays.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_is_as_high_as_the_hard_one_allows() {
        raise_limit();
        let limits = std::fs::read_to_string("/proc/self/limits").unwrap();
        let line = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
        let limits: Vec<_> = line.split_whitespace().take(2).map(|limit| limit.parse().unwrap_or(libc::RLIM_INFINITY)).collect();
        assert!(limits[0] >= WANTED.min(limits[1]), "{line}");
    }
}
