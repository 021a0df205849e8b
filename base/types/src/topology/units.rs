//! Durations, sizes and rates as people write them. Flags and the topology share these grammars, which docs/reference/VALUES.md describes.
//!
//! jiff reads the durations. Sizes have a reader of their own, because `G` must be 2^30 as in JuiceFS while `GB` is 10^9.

use crate::ByteCount;
use jiff::SpanRelativeTo;
use jiff::fmt::friendly::SpanParser;
use std::time::Duration;

/// Longest accepted duration: ten years. A longer one is a typing error.
const DURATION_MAX: Duration = Duration::from_secs(3650 * 86_400);
/// The units that take no fraction in jiff, with their hours.
const LONG_UNITS: [(&[&str], u32); 3] =
    [(&["d", "day", "days"], 24), (&["w", "wk", "wks", "week", "weeks"], 7 * 24), (&["y", "yr", "year", "years"], 365 * 24)];
/// The prefixes of sizes, by rising power.
const PREFIXES: [char; 5] = ['k', 'm', 'g', 't', 'p'];

/// Reads `90s`, `1.5h`, `1h30m`, `7 days` or `1w`. A day has 24 hours, and a year 365 days. Months are refused, because `m` means minutes.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    // jiff would take the time of day `14:00:00` for 14 hours, and `1,000s` for one second.
    let has_decimal_comma = text.as_bytes().windows(2).any(|pair| pair[0].is_ascii_digit() && pair[1] == b',');
    if text.contains(':') || has_decimal_comma {
        return None;
    }
    let (number, unit) = split(&text);
    let duration = match LONG_UNITS.iter().find(|(names, _)| names.contains(&unit)) {
        Some((_, hours)) => span(&format!("{number}h"))?.checked_mul(*hours)?,
        None => span(&text)?,
    };
    (duration <= DURATION_MAX).then_some(duration)
}

/// `None` also for a negative span.
fn span(text: &str) -> Option<Duration> {
    let span = SpanParser::new().parse_span(text).ok()?;
    span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.try_into().ok()
}

/// Reads `4096`, `1.5GiB`, `100G` or `100 GB`, in either case. `G`, `Gi` and `GiB` are 2^30, and `GB` is 10^9. A bare number counts bytes.
pub fn parse_size(text: &str) -> Option<ByteCount> {
    if let Ok(bytes) = text.trim().parse::<u64>() {
        return Some(ByteCount(bytes));
    }
    let (number, unit) = split(text.trim());
    let unit = unit.to_ascii_lowercase();
    let scale = match unit.strip_suffix("bytes").or(unit.strip_suffix("byte")).or(unit.strip_suffix('b')) {
        Some(prefix) => scale(prefix, 1000)?,
        None => scale(&unit, 1024)?,
    };
    scaled(number, scale).map(ByteCount)
}

/// Reads a number of things: `5000`, `100k` or `1.5M`, whose `M` is 10^6.
pub fn parse_count(text: &str) -> Option<u64> {
    let (number, unit) = split(text.trim());
    scaled(number, scale(&unit.to_ascii_lowercase(), 1000)?)
}

/// Reads bytes a second: a size with or without `/s`, or bits such as `100Mbps`, `1Gb/s` and `1Gbit/s`, whose `M` is 10^6. Refuses `mb/s`,
/// which some write for bits and others for bytes.
pub fn parse_rate(text: &str) -> Option<ByteCount> {
    let text = text.trim();
    let amount = text.strip_suffix("ps").unwrap_or(text.trim_end_matches("/s"));
    let (number, unit) = split(amount.trim());
    let lower = unit.to_ascii_lowercase();
    let prefix = match lower.strip_suffix("bits").or(lower.strip_suffix("bit")) {
        Some(prefix) => prefix,
        None if !unit.ends_with('b') => return parse_size(amount),
        None if unit == lower && !text.ends_with("ps") => return None,
        None => lower.strip_suffix('b')?,
    };
    Some(ByteCount(scaled(number, scale(prefix, 1000)?)? / 8))
}

/// The number at the beginning of a text, and the unit after it.
fn split(text: &str) -> (&str, &str) {
    let unit = text.trim_start_matches(|letter: char| letter.is_ascii_digit() || letter == '.');
    (&text[..text.len() - unit.len()], unit.trim_start())
}

/// The factor of a prefix in lower case. One that ends in `i` is a power of 1024, any other a power of `base`.
fn scale(prefix: &str, base: u64) -> Option<u64> {
    let mut letters = prefix.chars();
    let Some(first) = letters.next() else { return Some(1) };
    let power = (1..).zip(PREFIXES).find(|(_, known)| *known == first)?.0;
    match letters.as_str() {
        "" => Some(base.pow(power)),
        "i" => Some(1024_u64.pow(power)),
        _ => None,
    }
}

/// A decimal number times `scale`, rounded down. A fraction needs a prefix, because there is no half byte.
fn scaled(number: &str, scale: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits = [whole, fraction].concat().parse::<u128>().ok().filter(|_| scale > 1 || whole == number)?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(scale.into())? / divisor).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_and_slips_are_not() {
        const HOUR: u64 = 3_600_000;
        let taken: [(&[&str], u64); 8] = [
            (&["0s", "0d"], 0),
            (&["250ms", "0.25s"], 250),
            (&["10 s", " 10sec ", "10  seconds", "010s", "10000ms"], 10_000),
            (&["30m", "30min", "0.5h"], HOUR / 2),
            (&["1.5h", "1h30m", "1h 30m", "1 hour, 30 minutes", "90m"], 3 * HOUR / 2),
            (&["2.5 d", "2d12h", "60h"], 60 * HOUR),
            (&["7d", "7 days", "1w", "1 week"], 168 * HOUR),
            (&["3650d", "10y", "10 years", "315360000000ms", "315360000s"], 87_600 * HOUR),
        ];
        for (texts, millis) in taken {
            texts.iter().for_each(|text| assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)), "{text}"));
        }
        let large = ["3651d", "11y", "99999999999d", "18446744073709551615h"];
        for wrong in ["", "10", "s", "d", "-1s", "2h ago", "1mo", "1M", "14:00:00", "1,000s", "1.2.3d"].iter().chain(&large) {
            assert_eq!(parse_duration(wrong), None, "{wrong} was taken");
        }
    }

    #[test]
    fn counts_are_decimal() {
        assert_eq!(["5000", "100k", "1.5M", " 2 G"].map(parse_count), [5000, 100_000, 1_500_000, 2_000_000_000].map(Some));
        assert_eq!(["", "M", "1.5", "-1", "1MB", "1,000"].map(parse_count), [None; 6]);
    }

    #[test]
    fn sizes_are_binary_unless_their_unit_is_a_decimal_one() {
        let taken: [(&[&str], u64); 7] = [
            (&["100G", "100g", "100Gi", "100GiB", "100 gib"], 100 << 30),
            (&["100GB", "100 GB", "100gb", "0.1TB"], 100_000_000_000),
            (&["1.5GiB", "1536M"], 3 << 29),
            (&["1T", "1TiB"], 1 << 40),
            (&["65536", "65536B", "65536 bytes", "64k", "64KiB"], 65_536),
            (&["0.1KiB"], 102),
            (&["18446744073709551615B"], u64::MAX),
        ];
        for (texts, bytes) in taken {
            texts.iter().for_each(|text| assert_eq!(parse_size(text), Some(ByteCount(bytes)), "{text}"));
        }
        for wrong in ["", "MiB", ".M", "-1B", "1.5", "0.5B", "1.2.3M", "1,000M", "4iB", "4X", "4Mbit", "4MiB/s", "99999999TiB"] {
            assert_eq!(parse_size(wrong), None, "{wrong} was taken");
        }
    }

    #[test]
    fn rates_tell_bits_from_bytes() {
        let taken: [(&[&str], u64); 6] = [
            (&["100MB/s", "100MB", "100 MBps"], 100_000_000),
            (&["100M", "100m/s", "100MiB/s", "100MiB"], 100 << 20),
            (&["100Mbps", "100mbps", "100Mb/s", "100 Mbit/s", "100mbit"], 12_500_000),
            (&["1Gb/s", "1Gbps"], 125_000_000),
            (&["8Mib/s"], 1 << 20),
            (&["100", "100/s", "100 B/s", "800bps"], 100),
        ];
        for (texts, bytes) in taken {
            texts.iter().for_each(|text| assert_eq!(parse_rate(text), Some(ByteCount(bytes)), "{text}"));
        }
        for wrong in ["", "/s", "fast", "100mb/s", "100mb", "100MB/h", "-1M"] {
            assert_eq!(parse_rate(wrong), None, "{wrong} was taken");
        }
    }
}
