//! Recognizes the encodings of Chinese, Japanese and Korean. Few other files are valid in them, whereas the encodings
//! with one byte for each letter accept any file. A wrong guess among those would change values silently.

use std::io::{self, BufRead, Read};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{BIG5, EUC_JP, EUC_KR, Encoding, GBK, SHIFT_JIS};

/// Bytes of text beyond ASCII that decide. More would only slow the detector, which tries some thirty encodings.
const SAMPLE_BYTES_MAX: usize = 64 << 10;
/// Fewest letters beyond ASCII for a guess. A word or two is often valid in several of the encodings.
const LETTERS_MIN: usize = 20;

/// The encoding of a file that is no UTF-8, if its text clearly has two bytes for each letter.
pub(super) fn find_east_asian(contents: impl BufRead) -> io::Result<Option<&'static Encoding>> {
    let sample = sample_lines(contents)?;
    // Damaged UTF-8 can be valid GBK.
    let lines = || sample.split_inclusive(|byte| *byte == b'\n');
    if lines().filter(|line| str::from_utf8(line).is_ok()).count() * 2 >= lines().count() {
        return Ok(None);
    }

    let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
    detector.feed(&sample, false);
    let encoding = detector.guess(None, Utf8Detection::Deny);
    let is_east_asian = [SHIFT_JIS, EUC_JP, EUC_KR, GBK, BIG5].contains(&encoding);
    Ok((is_east_asian && has_foreign_words(&encoding.decode_without_bom_handling(&sample).0)).then_some(encoding))
}

/// The first lines that are not all ASCII.
fn sample_lines(mut contents: impl BufRead) -> io::Result<Vec<u8>> {
    let mut sample = Vec::new();
    while sample.len() < SAMPLE_BYTES_MAX {
        let start = sample.len();
        if contents.by_ref().take(SAMPLE_BYTES_MAX as u64).read_until(b'\n', &mut sample)? == 0 {
            break;
        }
        if sample[start..].is_ascii() {
            sample.truncate(start);
        }
    }
    Ok(sample)
}

/// Whether the letters beyond ASCII stand together. Single ones are likelier damaged accents and apostrophes.
fn has_foreign_words(text: &str) -> bool {
    let words = || text.split(|letter: char| letter.is_ascii()).filter(|word| !word.is_empty());
    let letter_count: usize = words().map(|word| word.chars().count()).sum();
    letter_count >= LETTERS_MIN && letter_count >= 2 * words().count()
}
