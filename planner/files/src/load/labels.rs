//! What the label of a column says about its values.

use meridian_pgtypes::date_style::DateOrder;

use super::options::{EpochUnit, parse_zone};

const TIME_WORDS: [&str; 9] = ["time", "timestamp", "datetime", "date", "day", "datum", "epoch", "unix", "ts"];
/// Words that make a time a length of time, as in `response_time`.
const DURATION_WORDS: [&str; 14] = [
    "cpu",
    "duration",
    "elapsed",
    "exec",
    "execution",
    "idle",
    "lap",
    "latency",
    "processing",
    "response",
    "run",
    "total",
    "travel",
    "wait",
];
/// Words that make a day the period of an amount, as in `bytes_per_day`.
const AMOUNT_WORDS: [&str; 6] = ["amount", "bytes", "count", "per", "size", "volume"];
const ID_WORDS: [&str; 8] = ["id", "code", "key", "no", "nr", "sku", "zip", "zipcode"];

/// The zone that a label states for its times.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LabelZone {
    /// Seconds east of UTC.
    Offset(i32),
    /// An offset such as `UTC+5.3`, which has several readings.
    Unclear,
}

/// Whether the numbers of a column are points in time.
pub(super) fn is_time_label(label: &str) -> bool {
    let words = words_of(label);
    let has = |known: &[&str]| words.iter().any(|word| known.contains(&word.as_str()));
    let is_measured = has(&DURATION_WORDS) || has(&AMOUNT_WORDS) && has(&["day"]);
    if is_measured && !has(&["timestamp", "datetime", "date", "epoch", "unix", "ts", "at", "start", "end"]) {
        return false;
    }
    has(&TIME_WORDS)
        || words.len() == 1 && has(&["t", "dt", "created", "updated"])
        || matches!(&words[..], [_, .., last] if last == "at")
}

/// Whether a label like `starttime` or `created_utc` hints at points in time, without a word of [`is_time_label`].
pub(super) fn hints_at_time(label: &str) -> bool {
    let stem = words_of(label).concat();
    let has_hint = ["time", "stamp", "date", "utc"].into_iter().any(|end| stem.ends_with(end))
        || ["timestamp", "unix", "epoch"].into_iter().any(|start| stem.starts_with(start));
    has_hint && !DURATION_WORDS.into_iter().chain(["uptime", "lifetime"]).any(|word| stem.contains(word))
}

/// Whether the numbers of a column name things, as in `InvoiceNo`, and measure nothing.
pub(super) fn is_id_label(label: &str) -> bool {
    let words = words_of(label);
    // `NO` alone is nitric oxide.
    words != ["no"] && words.last().is_some_and(|last| ID_WORDS.contains(&last.as_str()))
}

/// The zone in a label such as `TimeUTC`, `Date Time, GMT-04:00` or `Time (+02:00)`.
pub(super) fn zone_of(label: &str) -> Option<LabelZone> {
    let lower = label.to_lowercase().replace(['−', '–'], "-");
    for (at, sign) in lower.match_indices(['+', '-']) {
        let before = lower[..at].trim_end();
        let rest = lower[at + 1..].trim_start();
        let after = rest.trim_start_matches(|letter: char| letter.is_ascii_digit() || ":.,".contains(letter));
        let size = rest[..rest.len() - after.len()].trim_end_matches([':', '.', ',']);
        let name = before.trim_end_matches([' ', '_', '(', '[']);
        let follows_name = name.ends_with("utc") || name.ends_with("gmt");
        let has_minutes = size.contains(':') || size.len() == "0200".len();
        let is_bracketed = before.ends_with(['(', '[']) && after.starts_with([')', ']']) && has_minutes;
        if size.is_empty() || !(follows_name || is_bracketed) {
            continue;
        }

        if amends_offset(after) {
            return Some(LabelZone::Unclear);
        }
        let Some(east_s) = parse_zone(&format!("{sign}{size}")).and_then(|zone| zone.fixed_offset_s()) else {
            return Some(LabelZone::Unclear);
        };
        // The zones of the tz database that are named like `Etc/GMT+5` count west.
        return Some(LabelZone::Offset(if before.ends_with("etc/gmt") { -east_s } else { east_s }));
    }
    names_utc(label).then_some(LabelZone::Offset(0))
}

/// Whether the text after an offset may have its minutes, as in `UTC+5h30`, or the offset of summer.
fn amends_offset(after: &str) -> bool {
    let next = after.trim_start_matches(['h', '_', ' ']);
    let has_minutes = ["30", "45", "½"].into_iter().any(|minutes| next.starts_with(minutes));
    has_minutes || has_offset(after) || words_of(after).iter().any(|word| word == "dst")
}

fn has_offset(text: &str) -> bool {
    text.as_bytes().windows(2).any(|pair| matches!(pair, [b'+' | b'-', b'0'..=b'9']))
}

/// Whether a label says that its times are in UTC, as `TimeUTC` does, and `Time (GMT+2)` does not.
fn names_utc(label: &str) -> bool {
    let is_utc = |word: &String| word.starts_with("utc") || word.ends_with("utc") || word.starts_with("gmt");
    words_of(label).iter().any(is_utc) && !has_offset(label)
}

/// The unit at the end of a label such as `time_ms`.
pub(super) fn unit_of(label: &str) -> Option<EpochUnit> {
    match words_of(label).last()?.as_str() {
        "s" | "sec" | "secs" | "seconds" => Some(EpochUnit::Seconds),
        "ms" | "msec" | "millis" | "milliseconds" => Some(EpochUnit::Milliseconds),
        "us" | "usec" | "micros" | "microseconds" => Some(EpochUnit::Microseconds),
        "ns" | "nsec" | "nanos" | "nanoseconds" => Some(EpochUnit::Nanoseconds),
        _ => None,
    }
}

/// The order that a label such as `Date (MM/DD/YYYY)` states.
pub(super) fn order_of(label: &str) -> Option<DateOrder> {
    words_of(label).windows(3).find_map(|words| match [&words[0][..], &words[1], &words[2]] {
        ["dd", "mm", "yy" | "yyyy"] => Some(DateOrder::Dmy),
        ["mm", "dd", "yy" | "yyyy"] => Some(DateOrder::Mdy),
        ["yy", "mm", "dd"] => Some(DateOrder::Ymd),
        _ => None,
    })
}

/// `Wind Speed (m/s)` becomes `wind_speed_m_s`.
pub(super) fn sql_name(label: &str) -> String {
    let words = label.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_").to_lowercase()
}

/// The words in lowercase. `openTime` has the same ones as `open_time`.
pub(super) fn words_of(label: &str) -> Vec<String> {
    let mut words = vec![String::new()];
    let mut is_after_lowercase = false;
    for letter in label.chars() {
        if !letter.is_alphanumeric() || is_after_lowercase && letter.is_uppercase() {
            words.push(String::new());
        }
        if letter.is_alphanumeric()
            && let Some(word) = words.last_mut()
        {
            word.extend(letter.to_lowercase());
        }
        is_after_lowercase = letter.is_lowercase();
    }
    words.retain(|word| !word.is_empty());
    words
}
