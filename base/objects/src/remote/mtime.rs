//! The modification time of an object's source, as text in the object's metadata. The name and the formats are those of rclone, so each
//! program understands the other's objects.

use crate::ObjectMeta;
use farshore_types::Timestamp;

/// The name in the metadata.
pub const MTIME: &str = "mtime";
const NANOS: i128 = 1_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeFormat {
    /// Seconds since 1970 with a fraction, for S3.
    Seconds,
    /// For Azure and Google.
    Rfc3339,
}

impl TimeFormat {
    /// The entry of the metadata; `None` without a time, and for a year that the format cannot express.
    pub fn entry(self, time: Option<Timestamp>) -> Option<(String, String)> {
        let Timestamp { secs, nanos } = time?;
        let text = match self {
            TimeFormat::Seconds => {
                let all = i128::from(secs) * NANOS + i128::from(nanos);
                format!("{}{}.{:09}", if all < 0 { "-" } else { "" }, all.abs() / NANOS, all.abs() % NANOS)
            }
            TimeFormat::Rfc3339 => jiff::Timestamp::new(secs, nanos.try_into().ok()?).ok()?.to_string(),
        };
        Some((MTIME.to_owned(), text))
    }
}

/// Takes both formats, because one service can be reached by several protocols.
fn parse(text: &str) -> Option<Timestamp> {
    let seconds = || {
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        format!("{whole}{fraction:0<9.9}").parse::<i128>().ok().filter(|_| !whole.is_empty())
    };
    let all = seconds().or_else(|| Some(text.parse::<jiff::Timestamp>().ok()?.as_nanosecond()))?;
    Some(Timestamp { secs: all.div_euclid(NANOS).try_into().ok()?, nanos: all.rem_euclid(NANOS) as u32 })
}

impl ObjectMeta {
    /// Adds the time that the metadata has under [`MTIME`]. A text that is no time counts as none.
    pub fn with_mtime(self, text: Option<&str>) -> ObjectMeta {
        ObjectMeta { mtime: text.and_then(parse), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_the_texts_of_rclone_and_comes_back() {
        for (secs, nanos, seconds, date) in [
            (1_700_000_000, 123_456_789, "1700000000.123456789", "2023-11-14T22:13:20.123456789Z"),
            (0, 0, "0.000000000", "1970-01-01T00:00:00Z"),
            (-1, 750_000_000, "-0.250000000", "1969-12-31T23:59:59.75Z"),
        ] {
            let time = Some(Timestamp { secs, nanos });
            for (format, text) in [(TimeFormat::Seconds, seconds), (TimeFormat::Rfc3339, date)] {
                assert_eq!((format.entry(time), parse(text)), (Some(("mtime".to_owned(), text.to_owned())), time));
            }
        }
        for (text, nanos) in [("7", 0), ("7.5", 500_000_000), ("7.0000000019", 1), ("1970-01-01T01:00:07+01:00", 0)] {
            assert_eq!(parse(text), Some(Timestamp { secs: 7, nanos }), "{text}");
        }
        assert_eq!(["", ".", "soon", "1.x", "1.2.3", "99999999999999999999"].map(parse), [None; 6]);
    }
}
