//! Times as loggers and file names spell them, such as `20180101:0000` and `2005-06-03-15.42.50.675872`, and dates with
//! the Chinese, Japanese or Korean words for their parts.

use super::numbers::split_digits;

/// The words that follow the hour, the minute and the second.
const CLOCK_WORDS: [&[&str]; 3] = [&["時", "时", "시"], &["分", "분"], &["秒", "초"]];

/// The digits of a time that begins with its year, and that PostgreSQL's parser rejects or misreads.
pub(super) struct MachineTime<'a> {
    date: [&'a [u8]; 3],
    /// Hour, minute, second and fraction. The later ones may be empty, and all are for a date.
    clock: [&'a [u8]; 4],
}

impl<'a> MachineTime<'a> {
    pub(super) fn of(value: &'a [u8]) -> Option<Self> {
        let (first, rest) = split_digits(value);
        let (date, date_mark, rest) = match (first.len(), rest) {
            (8, _) if matches!(first, [b'1', b'9', ..] | [b'2', b'0', ..]) => {
                ([&first[..4], &first[4..6], &first[6..]], None, rest)
            }
            (4, [mark, b'0' | b'1', b'0'..=b'9', again, b'0'..=b'3', b'0'..=b'9', after @ ..])
                if mark == again && b"-/.:_".contains(mark) =>
            {
                ([first, &rest[1..3], &rest[4..6]], Some(*mark), after)
            }
            (4, [128..=255, ..]) => return Self::of_words(value),
            _ => return None,
        };
        let (joint, rest) = rest.split_first().filter(|(joint, _)| b" T:-_".contains(joint))?;
        let is_spaced = matches!(joint, b' ' | b'T');

        let (digits, tail) = split_digits(rest);
        let clock: [&[u8]; 4] = match (digits.len(), tail) {
            (2, []) if is_spaced => [digits, &[], &[], &[]],
            // Digits after a dash are likelier the number of an order.
            (4, []) if is_spaced || *joint == b':' => [&digits[..2], &digits[2..], &[], &[]],
            (6 | 9, []) if *joint != b'-' => [&digits[..2], &digits[2..4], &digits[4..6], &digits[6..]],
            (1 | 2, [b':', ..]) if is_spaced && matches!(date_mark, Some(b'-' | b'/' | b'.')) => return None,
            (1 | 2, [mark @ (b':' | b'.' | b'-' | b'_'), after @ ..]) => {
                // Without seconds, `2024-01-31-05:00` is a date with a zone, and `2024-01-31 08-09` a period.
                let needs_second = *mark != b':' || *joint == b'-' && date_mark.is_some();
                split_clock(digits, *mark, after).filter(|clock| !needs_second || !clock[2].is_empty())?
            }
            _ => return None,
        };
        Some(Self { date, clock })
    }

    /// Reads `2020年1月2日`, `2020年1月2日 9:30` and `2020년 1월 2일 9시 30분`.
    fn of_words(value: &'a [u8]) -> Option<Self> {
        let (year, rest) = split_worded(value, 4, &["年", "년"])?;
        let (month, rest) = split_worded(rest, 2, &["月", "월"])?;
        let (day, mut rest) = split_worded(rest, 2, &["日", "일"])?;
        let date = [year, month, day];

        if let (hour @ ([_] | [_, _]), [b':', after @ ..]) = split_digits(rest) {
            return Some(Self { date, clock: split_clock(hour, b':', after)? });
        }

        let mut clock: [&[u8]; 4] = [&[]; 4];
        for (part, words) in clock.iter_mut().zip(CLOCK_WORDS) {
            if !rest.is_empty() {
                (*part, rest) = split_worded(rest, 2, words)?;
            }
        }
        rest.is_empty().then_some(Self { date, clock })
    }

    pub(super) fn to_iso(&self) -> Vec<u8> {
        let [year, month, day] = self.date;
        let [hour, minute, second, fraction] = self.clock;
        let mut iso = year.to_vec();
        let separators: &[u8] = if hour.is_empty() { b"--" } else { b"-- ::" };
        for (separator, digits) in separators.iter().zip([month, day, hour, minute, second]) {
            iso.push(*separator);
            iso.extend_from_slice(&b"00"[digits.len()..]);
            iso.extend_from_slice(digits);
        }
        if !fraction.is_empty() {
            iso.push(b'.');
            iso.extend_from_slice(fraction);
        }
        iso
    }
}

/// `rest` follows the hour and its `mark`.
fn split_clock<'a>(hour: &'a [u8], mark: u8, rest: &'a [u8]) -> Option<[&'a [u8]; 4]> {
    let (minute, rest) = split_digits(rest);
    let (second, rest) = if rest.is_empty() { (rest, rest) } else { split_digits(rest.strip_prefix(&[mark])?) };
    let fraction = match rest {
        [] => rest,
        [b'.' | b',', fraction @ ..] if fraction.iter().all(u8::is_ascii_digit) => fraction,
        _ => return None,
    };
    (minute.len() == 2 && matches!(second.len(), 0 | 2)).then_some([hour, minute, second, fraction])
}

/// The digits before one of the words, and what follows that word and its spaces.
fn split_worded<'a>(value: &'a [u8], digits_max: usize, words: &[&str]) -> Option<(&'a [u8], &'a [u8])> {
    let (digits, rest) = split_digits(value);
    let rest = words.iter().find_map(|word| rest.strip_prefix(word.as_bytes()))?;
    (1..=digits_max).contains(&digits.len()).then_some((digits, rest.trim_ascii_start()))
}
