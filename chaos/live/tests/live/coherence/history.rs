//! The history of programs on mounts, and its checker. Each subject has a number that only grows, such as the records of a file.

use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The subject has got this value.
    Write,
    /// A call that must see all completed writes has found this value.
    Read,
    /// A program has had the subject's lock.
    Hold,
    /// A call has failed with this errno.
    Failure,
}

#[derive(Clone, Debug)]
pub struct Event {
    pub kind: Kind,
    pub subject: String,
    pub value: u64,
    /// Nanoseconds on the machine's monotonic clock.
    began: u64,
    ended: u64,
}

impl Event {
    pub fn parse(line: &str) -> Event {
        let json: Value = serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"));
        let kind = match json["kind"].as_str() {
            Some("write") => Kind::Write,
            Some("read") => Kind::Read,
            Some("hold") => Kind::Hold,
            _ => Kind::Failure,
        };
        let [value, began, ended] = ["value", "began", "ended"].map(|key| json[key].as_u64().unwrap());
        Event { kind, subject: json["subject"].as_str().unwrap().to_owned(), value, began, ended }
    }
}

/// Returns a sentence for each event that contradicts another one, and for each failure.
pub fn check(history: &[Event]) -> Vec<String> {
    let finding = |(at, event): (usize, &Event)| {
        let Event { subject, value, began, ended, .. } = event;
        let of_kind = |events, kind| <[Event]>::iter(events).filter(move |other| other.kind == kind && other.subject == *subject);
        match event.kind {
            Kind::Write => None,
            Kind::Read => {
                let newest = of_kind(history, Kind::Write).filter(|write| write.ended < *began).map(|write| write.value).max()?;
                (*value < newest).then(|| format!("{subject}: a read has found {value} after the write of {newest} had returned"))
            }
            Kind::Hold => of_kind(&history[..at], Kind::Hold)
                .any(|other| other.began < *ended && *began < other.ended)
                .then(|| format!("{subject}: two programs have held it at once")),
            Kind::Failure => Some(format!("{subject}: a call has failed: {}", std::io::Error::from_raw_os_error(*value as i32))),
        }
    };
    history.iter().enumerate().filter_map(finding).collect()
}

#[test]
fn the_checker_finds_each_planted_fault() {
    let event = |kind, value, began, ended| Event { kind, subject: "file".to_owned(), value, began, ended };
    let right =
        [event(Kind::Write, 2, 10, 20), event(Kind::Read, 1, 15, 30), event(Kind::Read, 2, 21, 22), event(Kind::Hold, 0, 1, 5)];
    assert_eq!(check(&right), [""; 0]);
    let faults = [
        (event(Kind::Read, 1, 21, 22), "has found 1 after the write of 2"),
        (event(Kind::Hold, 0, 4, 9), "at once"),
        (event(Kind::Failure, libc::ESTALE as u64, 0, 1), "Stale file handle"),
    ];
    for (fault, said) in faults {
        let found = check(&[&right[..], &[fault]].concat());
        assert!(found.len() == 1 && found[0].contains(said), "{found:?}");
    }
}
