//! The mount options of JuiceFS that `farshore mount` does not have, each with what to write instead. No option is ignored.

use std::ffi::OsString;

/// Names, separated by spaces, and the advice for them.
const INSTEAD: &[(&str, &str)] = &[
    (
        "writeback-threshold-size max-stage-write upload-delay upload-hours",
        "--writeback uploads everything at once and in order; bound it with --writeback-size and --writeback-time",
    ),
    ("writeback-cache", "the mount collects small writes itself; leave it out, or size that buffer with --buffer-size"),
    ("get-timeout put-timeout io-retries", "calls wait until the bucket answers; to make them fail instead, write --soft 30s"),
    (
        "max-downloads prefetch max-readahead",
        "reading ahead adapts to the program and the link; write --download-limit, or set `bucket.limits` in the topology",
    ),
    ("max-deletes", "set `bucket.limits` in the topology, or write --no-bgjob to keep this mount from deleting blocks"),
    ("backup-meta backup-skip-trash", "the nodes make the backups; set `backup` in the topology"),
    ("heartbeat", "set `session_lease` under [clients] in the topology"),
    ("storage", "the scheme of a bucket's URL names its kind; write for example --bucket s3://NAME"),
    ("storage-class", "set `bucket.storage_class` in the topology"),
    ("tag", "objects get no tags; leave it out"),
    ("check-storage", "a mount always checks its first bucket; leave it out, and run `farshore doctor` for a full check"),
    (
        "enable-xattr enable-cap enable-selinux enable-ioctl enable-acl",
        "extended attributes, ACLs and file flags need no option; leave it out",
    ),
    ("all-squash", "only root can be mapped to another user; write --root-squash UID:GID, or use a token with --subdir"),
    ("umask", "each program's own umask applies; set it there, or give the directory a default ACL"),
    ("non-default-permission", "the kernel always checks permissions; leave it out"),
    ("allow-root", "write --allow-other"),
    ("force nonempty", "a mount needs an empty directory; if a volume is mounted there, run `farshore umount` first"),
    ("foreground", "a mount stays in the foreground unless you write --background; leave it out"),
    ("hide-internal prefix-internal", "a mount has no internal files; leave it out, and use `farshore stats` for its figures"),
    ("max-fuse-io max-read max-write", "requests of the kernel always have up to 1 MiB; leave it out"),
    ("disable-transparent-hugepage", "leave it out, and set /sys/kernel/mm/transparent_hugepage/enabled on the machine"),
    (
        "skip-dir-nlink skip-dir-mtime",
        "changes in one directory do not conflict, so its attributes are always exact; leave it out",
    ),
    ("sort-dir", "directories are always listed in the order of their names; leave it out"),
    ("fast-statfs", "statfs reads one counter of the cluster; leave it out"),
    ("network-interfaces", "a member of a cache group announces the address of --group-listen"),
    (
        "negative-entry-cache readdir-cache",
        "the kernel caches neither missing names nor listings; write --entry-cache for the names that exist",
    ),
    ("open-cache-limit", "--open-cache keeps at most 10,000 files; leave it out"),
    ("cache-mode", "only the user who mounts can read the cache; leave it out"),
    (
        "cache-items cache-eviction cache-expire cache-scan-interval",
        "the cache evicts the blocks that were used least recently; limit it with --cache-size and --free-space",
    ),
    ("cache-partial-only", "the disk cache holds whole blocks; write --cache-size 0 to cache in memory only"),
    ("verify-cache-checksum", "every read from the cache is verified; leave it out"),
    ("custom-labels consul", "write --metrics ADDR, and name that address and its labels in the configuration of Prometheus"),
    ("no-usage-report no-agent pyroscope", "a mount reports no usage and has no profiling agent; leave it out"),
    ("no-syslog no-color log-id", "a mount logs plain text to stderr or to a file; write --log FILE"),
    ("verbose debug trace quiet", "set the variable RUST_LOG, for example to `debug` or `warn`"),
];

/// Why an option is refused, and what to write instead. `option` is `NAME` or `NAME=VALUE`, without dashes in front.
pub fn advice(option: &str) -> Option<String> {
    let name = option.split_once('=').map_or(option, |(name, _)| name).replace('_', "-");
    let (_, instead) = INSTEAD.iter().find(|(names, _)| names.split(' ').any(|known| known == name))?;
    Some(format!("Farshore does not have this option of JuiceFS: {instead}"))
}

/// The message for the first such option among the arguments of `farshore mount`. It shows no value.
pub fn refusal(arguments: &[OsString]) -> Option<String> {
    arguments.iter().take_while(|word| *word != "--").find_map(|word| {
        let name = match word.to_str()? {
            "-v" => "verbose",
            "-q" => "quiet",
            "-f" => "foreground",
            word => word.strip_prefix("--")?.split('=').next()?,
        };
        Some(format!("--{name}: {}\n", advice(name)?))
    })
}

#[cfg(test)]
mod tests {
    use crate::args::parse_from;
    use crate::mounting::options::expand;
    use std::ffi::OsString;

    /// The long options of `juicefs mount` in release 1.4.1 that take a value, and those that take none.
    const WITH_VALUE: &str = "log root-squash all-squash max-fuse-io umask subdir backup-meta heartbeat atime-mode skip-dir-nlink \
        skip-dir-mtime network-interfaces attr-cache entry-cache dir-entry-cache negative-entry-cache open-cache open-cache-limit storage \
        bucket storage-class tag get-timeout put-timeout io-retries max-uploads max-downloads max-stage-write max-deletes upload-limit \
        download-limit buffer-size max-readahead prefetch writeback-threshold-size upload-delay upload-hours cache-dir cache-mode \
        cache-size cache-items free-space-ratio verify-cache-checksum cache-eviction cache-scan-interval cache-expire metrics \
        custom-labels consul log-id pyroscope";
    const SWITCHES: &str = "background no-syslog force hide-internal update-fstab disable-transparent-hugepage enable-xattr enable-cap \
        enable-selinux enable-ioctl prefix-internal backup-skip-trash read-only no-bgjob sort-dir fast-statfs readdir-cache \
        check-storage writeback cache-partial-only cache-large-write no-usage-report verbose debug quiet trace no-agent no-color";

    #[test]
    fn law_30_every_option_of_juicefs_is_taken_or_refused_with_advice() {
        let value = |name| match name {
            "root-squash" => "1:1",
            "atime-mode" => "relatime",
            "metrics" => "127.0.0.1:9567",
            _ => "10",
        };
        let with_value = WITH_VALUE.split(' ').map(|name| format!("{name}={}", value(name)));
        for option in with_value.chain(SWITCHES.split(' ').map(str::to_owned)) {
            for word in [format!("--{option}"), format!("-o{option}")] {
                let words = ["farshore", "mount", "v", "dir", &word].map(OsString::from).to_vec();
                let refused = parse_from(expand(words)).err().map(|error| error.to_string());
                match super::advice(&option) {
                    Some(advice) => assert!(refused.as_ref().is_some_and(|said| said.contains(&advice)), "{word}: {refused:?}"),
                    None => assert_eq!(refused, None, "{word}"),
                }
            }
        }
    }
}
