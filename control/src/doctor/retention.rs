//! Judges what a bucket does with removed objects. With versioning, the data of removed files is never freed, and each renewal of a witness's
//! lease adds a version. Locks, soft delete and classes with a least duration keep that data, or its price, for a time.

use super::Report;
use farshore_objects::{BucketError, BucketUrl, Hold, OldVersions, Retention};
use farshore_types::{BucketKind, counted};
use farshore_wire::doctor::Severity;

const CHECK: &str = "versioning";

/// What Farshore keeps in a bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Holds {
    Blocks,
    Witness,
}

pub fn check(report: &mut Report, url: &str, volume: &str, holds: Holds, found: Result<Retention, BucketError>) {
    check_versions(report, url, volume, holds, found.as_ref().map(|found| found.versions));
    found.iter().flat_map(|found| &found.holds).for_each(|hold| check_hold(report, holds, hold));
}

fn check_hold(report: &mut Report, holds: Holds, hold: &Hold) {
    let each = match holds {
        Holds::Blocks => "each block that is removed",
        Holds::Witness => "each state of the witness, which changes every few seconds,",
    };
    match hold {
        Hold::Locked { setting, days } => {
            let time = days.map_or("while that lasts".to_owned(), |days| format!("until it is {} old", counted(days, "day")));
            let found = format!("because of the bucket's {setting}, {each} stays and is billed {time}");
            report.add("lock", Severity::Warning, found, "use a bucket that does not lock new objects, unless you want that");
        }
        Hold::SoftDelete { days } => {
            let found = format!("{each} is billed for another {}", counted(*days, "day"));
            let fix = "turn soft delete off, unless you want it; the volume's trash, snapshots and backups do not need it";
            report.add("soft delete", Severity::Warning, found, fix);
        }
        Hold::LeastDuration { class, days } => {
            let found = format!("new objects get the class {class}, in which {each} is billed until it is {days} days old");
            let fix = "give the bucket a `storage_class` without a least duration, unless its objects seldom change";
            report.add("storage class", Severity::Warning, found, fix);
        }
        Hold::Unread { setting, right } => {
            let fix = format!("look it up yourself, or give the credentials {right}");
            report.add("retention", Severity::Unknown, format!("the setting for {setting} cannot be read"), &fix);
        }
    }
}

fn check_versions(report: &mut Report, url: &str, volume: &str, holds: Holds, found: Result<OldVersions, &BucketError>) {
    let harm = match holds {
        Holds::Blocks => "the data of removed files stays in it",
        Holds::Witness => "the witness adds a version every few seconds",
    };
    let (severity, found) = match found {
        Ok(OldVersions::Dropped) => (Severity::Ok, String::new()),
        Ok(OldVersions::Expire { days }) if holds == Holds::Blocks => {
            (Severity::Ok, format!("a rule removes old versions after {days} day{}", if days == 1 { "" } else { "s" }))
        }
        Ok(OldVersions::KeptUnlessRule) if holds == Holds::Blocks => (
            Severity::Unknown,
            format!("the bucket has versioning, and its rules cannot be read; unless one removes old versions, {harm}"),
        ),
        Ok(OldVersions::Unknown) => (Severity::Unknown, "the service does not tell whether it keeps old versions".to_owned()),
        Ok(_) => (Severity::Warning, format!("the bucket has versioning, so {harm}")),
        Err(error) => (Severity::Unknown, error.to_string()),
    };
    report.add(CHECK, severity, found, &fix(url, volume, holds));
}

/// A rule is enough for blocks. A witness makes tens of thousands of versions of one object before a rule removes the first.
fn fix(url: &str, volume: &str, holds: Holds) -> String {
    let url = BucketUrl::parse(url).ok();
    let below = format!("{}{volume}/", url.as_ref().map_or("", BucketUrl::prefix));
    let rule = format!("add a lifecycle rule that expires noncurrent versions below `{below}`");
    let fix = match holds {
        Holds::Blocks => rule,
        Holds::Witness => format!("suspend the bucket's versioning, and {rule}"),
    };
    let Some(bucket) = url.as_ref().filter(|url| url.kind() == BucketKind::S3 && !url.is_cloud()).map(BucketUrl::bucket) else {
        return fix;
    };
    let suspend = if holds == Holds::Witness { format!("mc version suspend ALIAS/{bucket} && ") } else { String::new() };
    let prefix = below.replace('\'', r"'\''");
    format!(
        "{fix}; with MinIO: `{suspend}mc ilm rule add ALIAS/{bucket} --prefix '{prefix}' --noncurrent-expire-days 1 --expire-delete-marker`"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_that_removes_old_versions_does_not_hide_what_else_keeps_removed_blocks() {
        let holds = vec![
            Hold::Locked { setting: "Object Lock", days: Some(365) },
            Hold::SoftDelete { days: 7 },
            Hold::LeastDuration { class: "Cold".to_owned(), days: 90 },
        ];
        let (mut report, versions) = (Report::about(String::new()), OldVersions::Expire { days: 1 });
        check(&mut report, "s3://shore", "demo", Holds::Blocks, Ok(Retention { versions, holds }));
        assert_eq!(report.findings.len(), 4);
        for (finding, time) in report.findings[1..].iter().zip(["365 days", "7 days", "90 days"]) {
            assert!(finding.severity == Severity::Warning && finding.found.contains(time), "{finding:?}");
        }
    }

    #[test]
    fn a_rule_is_enough_for_blocks_but_not_for_a_witness() {
        use {OldVersions::*, Severity::Warning};
        let judged = |holds| {
            let mut report = Report::about(String::new());
            for found in [Dropped, Expire { days: 1 }, Kept, KeptUnlessRule, Unknown] {
                check(&mut report, "s3://shore/prod", "demo", holds, Ok(found.into()));
            }
            assert!(report.findings[2].mend.ends_with("noncurrent versions below `prod/demo/`"), "{:?}", report.findings);
            report.findings.iter().map(|finding| finding.severity).collect::<Vec<_>>()
        };
        assert_eq!(judged(Holds::Blocks), [Severity::Ok, Severity::Ok, Warning, Severity::Unknown, Severity::Unknown]);
        assert_eq!(judged(Holds::Witness), [Severity::Ok, Warning, Warning, Warning, Severity::Unknown]);
    }
}
