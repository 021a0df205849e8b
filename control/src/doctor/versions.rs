//! Judges a bucket's versioning. With it, the data of removed files is never freed, and each renewal of a witness's lease adds a version.

use super::Report;
use farshore_objects::{BucketError, BucketUrl, OldVersions};
use farshore_types::BucketKind;
use farshore_wire::doctor::Severity;

const CHECK: &str = "versioning";

/// What Farshore keeps in a bucket.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Holds {
    Blocks,
    Witness,
}

pub fn check(report: &mut Report, url: &str, volume: &str, holds: Holds, found: Result<OldVersions, BucketError>) {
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
    fn a_rule_is_enough_for_blocks_but_not_for_a_witness() {
        use {OldVersions::*, Severity::Warning};
        let judged = |holds| {
            let mut report = Report::about(String::new());
            for found in [Dropped, Expire { days: 1 }, Kept, KeptUnlessRule, Unknown] {
                check(&mut report, "s3://shore/prod", "demo", holds, Ok(found));
            }
            assert!(report.findings[2].mend.ends_with("noncurrent versions below `prod/demo/`"), "{:?}", report.findings);
            report.findings.iter().map(|finding| finding.severity).collect::<Vec<_>>()
        };
        assert_eq!(judged(Holds::Blocks), [Severity::Ok, Severity::Ok, Warning, Severity::Unknown, Severity::Unknown]);
        assert_eq!(judged(Holds::Witness), [Severity::Ok, Warning, Warning, Warning, Severity::Unknown]);
    }
}
