//! Keeps the figures of each region on disk: an hour at a point a second, and a week at a point a minute.
//!
//! Each region has a file of a fixed size with two rings. A point's offset follows from its time, so nothing is ever searched or removed.
//! Nothing is flushed either: a point that a crash has torn fails its checksum, and reads as a gap (law 26).
//!
//! ```text
//! header  "FSHHIST" 1
//! point   time u64 | samples u32 | five f32 | CRC-32C of these bytes      little-endian; NaN is unknown
//! ```

use serde::Serialize;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

const HEADER: &[u8; 8] = b"FSHHIST\x01";
const POINT_BYTES: usize = 36;
/// The figures of a point. A minute keeps the maximum of the first [`PEAKS`] figures, so that no spike is lost, and the mean of the rates.
pub const SERIES: [&str; 5] = ["metadata_seconds", "data_seconds", "owed_bytes", "in_bytes_per_second", "out_bytes_per_second"];
const PEAKS: usize = 3;

struct Ring {
    /// Its first point in the file, the number of its points, and the seconds between two.
    first: u64,
    points: u64,
    step: u64,
}

const SECONDS: Ring = Ring { first: 0, points: 3600, step: 1 };
const MINUTES: Ring = Ring { first: SECONDS.points, points: 7 * 24 * 60, step: 60 };
const FILE_BYTES: u64 = HEADER.len() as u64 + (MINUTES.first + MINUTES.points) * POINT_BYTES as u64;

impl Ring {
    fn offset(&self, time: u64) -> u64 {
        HEADER.len() as u64 + (self.first + time / self.step % self.points) * POINT_BYTES as u64
    }
}

pub type Figures = [Option<f64>; SERIES.len()];

#[derive(Clone, Copy)]
struct Point {
    /// Seconds since 1970 at the beginning of its step.
    time: u64,
    samples: u32,
    figures: [f32; SERIES.len()],
}

impl Point {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = [&self.time.to_le_bytes()[..], &self.samples.to_le_bytes()].concat();
        bytes.extend(self.figures.iter().flat_map(|figure| figure.to_le_bytes()));
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }

    /// `None` unless the bytes are a whole point of this time.
    fn decode(bytes: &[u8], time: u64) -> Option<Point> {
        let (body, sum) = bytes.split_last_chunk::<4>()?;
        let (stored, rest) = body.split_first_chunk::<8>().filter(|(stored, _)| u64::from_le_bytes(**stored) == time)?;
        let [samples, figures @ ..] = <[[u8; 4]; 1 + SERIES.len()]>::try_from(rest.as_chunks().0).ok()?;
        let point = Point {
            time: u64::from_le_bytes(*stored),
            samples: u32::from_le_bytes(samples),
            figures: figures.map(f32::from_le_bytes),
        };
        (crc32c::crc32c(body) == u32::from_le_bytes(*sum)).then_some(point)
    }

    fn add(mut self, figures: &[f32; SERIES.len()]) -> Point {
        self.samples = self.samples.saturating_add(1);
        for (at, (kept, new)) in self.figures.iter_mut().zip(figures).enumerate() {
            // `max` ignores a NaN, which is an unknown figure.
            let is_peak = at < PEAKS || kept.is_nan() || new.is_nan();
            *kept = if is_peak { kept.max(*new) } else { *kept + (new - *kept) / self.samples as f32 };
        }
        self
    }
}

/// Points at equal distances, as columns. A gap is `null`.
#[derive(Debug, Default, PartialEq, Serialize)]
pub struct Series {
    /// Seconds since 1970 of the first point, and between two.
    pub from: u64,
    pub step: u64,
    pub columns: std::collections::BTreeMap<&'static str, Vec<Option<f32>>>,
}

/// The files of all regions. Every call blocks.
#[derive(Clone)]
pub struct History(PathBuf);

impl History {
    pub fn new(directory: &Path) -> History {
        History(directory.to_owned())
    }

    /// Opens a region's file. Resets a file that is damaged or of another version, because a running console matters more than its history.
    fn open(&self, region: &str) -> io::Result<File> {
        let path = self.0.join(format!("{region}.history"));
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path)?;
        let mut header = [0; HEADER.len()];
        if file.metadata()?.len() != FILE_BYTES || file.read_exact_at(&mut header, 0).is_err() || header != *HEADER {
            file.set_len(0)?;
            file.write_all_at(HEADER, 0)?;
            file.set_len(FILE_BYTES)?;
        }
        Ok(file)
    }

    /// Records a region's figures at a second since 1970.
    pub fn record(&self, region: &str, time: u64, figures: &Figures) -> io::Result<()> {
        let (file, figures) = (self.open(region)?, figures.map(|figure| figure.map_or(f32::NAN, |figure| figure as f32)));
        for ring in [SECONDS, MINUTES] {
            let (time, mut bytes) = (time - time % ring.step, [0; POINT_BYTES]);
            file.read_exact_at(&mut bytes, ring.offset(time))?;
            let point = Point::decode(&bytes, time).map_or(Point { time, samples: 1, figures }, |point| point.add(&figures));
            file.write_all_at(&point.encode(), ring.offset(time))?;
        }
        Ok(())
    }

    /// The last `seconds` up to `now` (inclusive), at most a week of them.
    pub fn read(&self, region: &str, now: u64, seconds: u64) -> io::Result<Series> {
        let ring = if seconds <= SECONDS.points { SECONDS } else { MINUTES };
        let mut bytes = vec![0; ring.points as usize * POINT_BYTES];
        self.open(region)?.read_exact_at(&mut bytes, ring.offset(0))?;
        let (count, last) = (seconds.div_ceil(ring.step).clamp(1, ring.points), now / ring.step);
        let first = (last + 1).saturating_sub(count);
        let point = |number: u64| {
            Point::decode(&bytes[(number % ring.points) as usize * POINT_BYTES..][..POINT_BYTES], number * ring.step)
        };
        let points: Vec<Option<Point>> = (first..=last).map(point).collect();
        let column = |at: usize| points.iter().map(|point| point.map(|it| it.figures[at]).filter(|it| it.is_finite())).collect();
        Ok(Series { from: first * ring.step, step: ring.step, columns: SERIES.into_iter().zip((0..).map(column)).collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WEEK: u64 = 7 * 86_400;
    const START: u64 = 1_800_000_000;

    #[test]
    fn an_hour_of_seconds_and_a_week_of_minutes_stay_in_a_file_that_does_not_grow() {
        let directory = tempfile::tempdir().unwrap();
        let record =
            |time, lag: f64| History::new(directory.path()).record("r", time, &[Some(lag), None, None, Some(lag), None]).unwrap();
        (0..WEEK + 600).step_by(60).for_each(|at| record(START + at, at as f64));
        let now = START + WEEK + 600;
        [(0, 1.0), (1, 8.0), (3, 3.0)].into_iter().for_each(|(at, lag)| record(now + at, lag));
        let history = History::new(directory.path());
        let seconds = history.read("r", now + 3, 4).unwrap();
        assert_eq!((seconds.from, &seconds.columns[SERIES[0]][..]), (now, &[Some(1.0), Some(8.0), None, Some(3.0)][..]));
        assert_eq!(seconds.columns[SERIES[1]], [None; 4], "unknown is not 0");
        assert_eq!(
            history.read("r", now + 3, 3600).unwrap().columns[SERIES[0]].iter().flatten().count(),
            59 + 3,
            "none of an earlier hour"
        );
        let week = history.read("r", now + 3, 2 * WEEK).unwrap();
        let (peaks, means) = (&week.columns[SERIES[0]], &week.columns[SERIES[3]]);
        assert_eq!((week.step, peaks.len(), peaks[0], peaks.iter().flatten().count()), (60, 10_080, Some(660.0), 10_080));
        assert_eq!((peaks.last(), means.last()), (Some(&Some(8.0)), Some(&Some(4.0))));
        assert_eq!(std::fs::metadata(directory.path().join("r.history")).unwrap().len(), 492_488);
    }

    #[test]
    fn law_26_a_point_has_golden_bytes_and_no_other_bytes_are_a_point() {
        let golden = Point { time: 60, samples: 2, figures: [1.0, 2.0, f32::NAN, 0.0, 0.5] }.encode();
        assert_eq!(golden[..32], farshore_mutate::unhex("3c00000000000000020000000000803f000000400000c07f000000000000003f"));
        assert!(Point::decode(&golden, 60).is_some() && Point::decode(&golden, 0).is_none());
        assert!(
            farshore_mutate::mutations(&golden)
                .take(farshore_mutate::count())
                .all(|bytes| bytes == golden || Point::decode(&bytes, 60).is_none())
        );
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("r.history"), "of another version").unwrap();
        assert_eq!(History::new(directory.path()).read("r", START, 1).unwrap().columns[SERIES[0]], [None]);
    }
}
