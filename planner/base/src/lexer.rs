//! Finds the lexemes of SQL text by PostgreSQL's rules (<https://www.postgresql.org/docs/15/sql-syntax-lexical.html>).
//!
//! The parser's tokens, the shapes of cached statements and the texts of logs all come from here, so they agree on
//! where a string or a comment ends. The lexer reads any text in linear time, and neither allocates nor fails.
//! Its steps are always inlined, since an INSERT calls it for each of thousands of short cells.

use memchr::{memchr, memchr2, memmem};

/// A part of a text, in bytes. Blanks and comments lie between lexemes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lexeme {
    pub kind: LexemeKind,
    pub start: usize,
    pub end: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LexemeKind {
    /// A keyword, or a name without quotes.
    Word,
    QuotedName,
    /// `U&"..."`
    UnicodeName,
    /// `'...'`, without a prefix and in one piece.
    PlainString,
    /// A string with a prefix such as `E`, or one that continues on later lines.
    OtherString,
    DollarString,
    Number,
    /// A number with underscores, or with letters directly behind it. PostgreSQL 15 rejects both.
    OtherNumber,
    /// A dollar sign and digits.
    Parameter,
    /// A dollar sign and any other word.
    NamedParameter,
    Operator,
    /// `::`, `:=`, `..`, or any other single character.
    Punctuation,
    /// A string, name or comment that reaches to the end of the text.
    Unterminated,
}

#[derive(Clone)]
pub struct Lexer<'a> {
    bytes: &'a [u8],
    at: usize,
    /// End of the signs that were cut off the last operator. Reading them again for each one would be quadratic.
    signs_end: usize,
}

impl<'a> Lexer<'a> {
    #[must_use]
    pub fn new(text: &'a str) -> Self {
        Self { bytes: text.as_bytes(), at: 0, signs_end: 0 }
    }

    /// Stops before a comment that has no end.
    #[inline(always)]
    fn skip_blanks(&mut self) {
        loop {
            match self.bytes[self.at..] {
                [byte, ..] if is_blank(byte) => self.at += 1,
                [b'-', b'-', ..] => self.at = end_of_line(self.bytes, self.at),
                [b'/', b'*', ..] => match end_of_comment(self.bytes, self.at) {
                    Some(end) => self.at = end,
                    None => return,
                },
                _ => return,
            }
        }
    }

    /// The kind and the end of the lexeme at `start`; `None` if it is unterminated.
    #[inline(always)]
    fn scan(&mut self, start: usize) -> Option<(LexemeKind, usize)> {
        let bytes = self.bytes;
        Some(match bytes[start..] {
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => scan_number(bytes, start),
            [b'\'', ..] => {
                let first_end = end_of_quoted(bytes, start, false)?;
                match continuation(bytes, first_end) {
                    Some(next) => (LexemeKind::OtherString, end_of_string(bytes, next, false)?),
                    None => (LexemeKind::PlainString, first_end),
                }
            }
            [b'"', ..] => (LexemeKind::QuotedName, end_of_quoted(bytes, start, false)?),
            [b'e' | b'E', b'\'', ..] => (LexemeKind::OtherString, end_of_string(bytes, start + 1, true)?),
            [b'b' | b'B' | b'n' | b'N' | b'x' | b'X', b'\'', ..] => {
                (LexemeKind::OtherString, end_of_string(bytes, start + 1, false)?)
            }
            [b'u' | b'U', b'&', b'\'', ..] => (LexemeKind::OtherString, end_of_string(bytes, start + 2, false)?),
            [b'u' | b'U', b'&', b'"', ..] => (LexemeKind::UnicodeName, end_of_quoted(bytes, start + 2, false)?),
            [first, ..] if is_letter(first) => (LexemeKind::Word, end_of_word(bytes, start)),
            [b'$', ..] => scan_dollar(bytes, start)?,
            [b':', b':' | b'=', ..] | [b'.', b'.', ..] => (LexemeKind::Punctuation, start + 2),
            [b'/', b'*', ..] => return None,
            [first, ..] if is_operator(first) => (LexemeKind::Operator, self.end_of_operator(start)),
            _ => (LexemeKind::Punctuation, start + 1),
        })
    }

    /// An operator ends before a comment. It ends in a sign only if it has a character that SQL's own operators lack.
    fn end_of_operator(&mut self, start: usize) -> usize {
        if start < self.signs_end {
            return start + 1;
        }

        let mut end = start + 1;
        loop {
            match self.bytes[end..] {
                [b'-', b'-', ..] | [b'/', b'*', ..] => break,
                [byte, ..] if is_operator(byte) => end += 1,
                _ => break,
            }
        }

        let operator = &self.bytes[start..end];
        if operator.iter().any(|byte| b"~!@#%^&|`?".contains(byte)) {
            return end;
        }
        self.signs_end = end;
        let last_kept = operator.iter().rposition(|byte| !matches!(byte, b'+' | b'-'));
        start + last_kept.unwrap_or(0) + 1
    }
}

impl Iterator for Lexer<'_> {
    type Item = Lexeme;

    #[inline(always)]
    fn next(&mut self) -> Option<Lexeme> {
        self.skip_blanks();
        let start = self.at;
        if start == self.bytes.len() {
            return None;
        }

        let (kind, end) = self.scan(start).unwrap_or((LexemeKind::Unterminated, self.bytes.len()));
        self.at = end;
        Some(Lexeme { kind, start, end })
    }
}

impl Lexeme {
    #[must_use]
    #[inline]
    pub fn text<'a>(&self, whole: &'a str) -> &'a str {
        &whole[self.start..self.end]
    }
}

/// The texts between the quotes of a string or a name, one for each line that it continues on. `quoted` is the lexeme
/// without its prefix.
pub fn quoted_pieces(quoted: &str, has_escapes: bool) -> impl Iterator<Item = &str> {
    let mut next = Some(0);
    std::iter::from_fn(move || {
        let start = next?;
        let end = end_of_quoted(quoted.as_bytes(), start, has_escapes)?;
        next = continuation(quoted.as_bytes(), end);
        Some(&quoted[start + 1..end - 1])
    })
}

/// Splits a [`LexemeKind::OtherNumber`] into the number and the letters behind it.
#[must_use]
pub fn split_number(lexeme: &str) -> (&str, &str) {
    lexeme.split_at(end_of_number(lexeme.as_bytes(), 0, end_of_grouped_digits))
}

#[inline(always)]
fn scan_number(bytes: &[u8], start: usize) -> (LexemeKind, usize) {
    let end = end_of_number(bytes, start, end_of_digits);
    if !bytes.get(end).copied().is_some_and(is_letter) {
        return (LexemeKind::Number, end);
    }

    let end = end_of_number(bytes, start, end_of_grouped_digits);
    let has_letters = bytes.get(end).copied().is_some_and(is_letter);
    (LexemeKind::OtherNumber, if has_letters { end_of_word(bytes, end) } else { end })
}

#[inline(always)]
fn end_of_number(bytes: &[u8], start: usize, skip_digits: impl Fn(&[u8], usize) -> usize) -> usize {
    let mut end = skip_digits(bytes, start);

    // In `1..9` the dots are those of a range.
    if bytes.get(end) == Some(&b'.') && bytes.get(end + 1) != Some(&b'.') {
        end = skip_digits(bytes, end + 1);
    }

    match bytes[end..] {
        [b'e' | b'E', b'0'..=b'9', ..] => skip_digits(bytes, end + 1),
        [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => skip_digits(bytes, end + 2),
        _ => end,
    }
}

#[inline]
fn end_of_digits(bytes: &[u8], start: usize) -> usize {
    end_of(bytes, start, |byte| byte.is_ascii_digit())
}

/// The end of digits with single underscores between them.
fn end_of_grouped_digits(bytes: &[u8], start: usize) -> usize {
    let mut end = end_of_digits(bytes, start);
    while end > start && matches!(bytes[end..], [b'_', b'0'..=b'9', ..]) {
        end = end_of_digits(bytes, end + 1);
    }
    end
}

fn scan_dollar(bytes: &[u8], start: usize) -> Option<(LexemeKind, usize)> {
    let end = end_of(bytes, start + 1, |byte| is_letter(byte) || byte.is_ascii_digit());
    if bytes.get(end) == Some(&b'$') {
        let tag = &bytes[start..=end];
        let length = memmem::find(&bytes[end + 1..], tag)?;
        return Some((LexemeKind::DollarString, end + 1 + length + tag.len()));
    }

    let is_number = end > start + 1 && end == end_of_digits(bytes, start + 1);
    Some((if is_number { LexemeKind::Parameter } else { LexemeKind::NamedParameter }, end))
}

fn end_of_string(bytes: &[u8], start: usize, has_escapes: bool) -> Option<usize> {
    let mut end = end_of_quoted(bytes, start, has_escapes)?;
    while let Some(next) = continuation(bytes, end) {
        end = end_of_quoted(bytes, next, has_escapes)?;
    }
    Some(end)
}

/// The position behind the quote that closes the one at `start`. A doubled quote is a part of the text.
#[inline(always)]
fn end_of_quoted(bytes: &[u8], start: usize, has_escapes: bool) -> Option<usize> {
    let quote = bytes[start];
    let mut at = start + 1;
    loop {
        let rest = bytes.get(at..)?;
        at += if has_escapes { memchr2(quote, b'\\', rest)? } else { memchr(quote, rest)? };
        if bytes[at] == quote && bytes.get(at + 1) != Some(&quote) {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The position of the quote with which a string goes on after a line's end. A comment in `/* */` ends the string.
#[inline(always)]
fn continuation(bytes: &[u8], mut at: usize) -> Option<usize> {
    let mut has_line_end = false;
    loop {
        match bytes[at..] {
            [b'\'', ..] if has_line_end => return Some(at),
            [b'-', b'-', ..] => at = end_of_line(bytes, at),
            [byte, ..] if is_blank(byte) => {
                has_line_end |= matches!(byte, b'\n' | b'\r');
                at += 1;
            }
            _ => return None,
        }
    }
}

/// The end of a comment, which may hold other comments.
fn end_of_comment(bytes: &[u8], start: usize) -> Option<usize> {
    let mut depth = 1_usize;
    let mut at = start + 2;
    while depth > 0 {
        match bytes[at..] {
            [] => return None,
            [b'/', b'*', ..] => {
                depth += 1;
                at += 2;
            }
            [b'*', b'/', ..] => {
                depth -= 1;
                at += 2;
            }
            _ => at += 1,
        }
    }
    Some(at)
}

fn end_of_line(bytes: &[u8], start: usize) -> usize {
    memchr2(b'\n', b'\r', &bytes[start..]).map_or(bytes.len(), |length| start + length)
}

#[inline]
fn end_of_word(bytes: &[u8], start: usize) -> usize {
    end_of(bytes, start, |byte| is_letter(byte) || byte.is_ascii_digit() || byte == b'$')
}

#[inline]
fn end_of(bytes: &[u8], start: usize, belongs: impl Fn(u8) -> bool) -> usize {
    start + bytes[start..].iter().take_while(|byte| belongs(**byte)).count()
}

/// All characters beyond ASCII are letters.
#[inline]
fn is_letter(byte: u8) -> bool {
    byte.is_ascii_alphabetic() || byte == b'_' || byte >= 0x80
}

/// PostgreSQL takes the vertical tab from version 16 on.
#[inline]
fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

#[inline]
fn is_operator(byte: u8) -> bool {
    matches!(byte, b'+' | b'-' | b'*' | b'/' | b'<' | b'>' | b'=')
        || matches!(byte, b'~' | b'!' | b'@' | b'#' | b'%' | b'^' | b'&' | b'|' | b'`' | b'?')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lexemes(text: &str) -> Vec<&str> {
        Lexer::new(text).map(|lexeme| lexeme.text(text)).collect()
    }

    #[test]
    fn lexemes_end_where_postgresqls_do() {
        let cases: [(&str, &[&str]); 12] = [
            ("a$1.é/* /* */ */\"b\"\"\" -- c\r$2", &["a$1", ".", "é", "\"b\"\"\"", "$2"]),
            ("'a''b' 'c'\n'd' -- e\n 'f' /**/\n'g'", &["'a''b'", "'c'\n'd' -- e\n 'f'", "'g'"]),
            ("E'a\\'b'\n'\\'' '\\' x", &["E'a\\'b'\n'\\''", "'\\'", "x"]),
            ("x'\\' u&'a' U&\"b\" u &'c'", &["x'\\'", "u&'a'", "U&\"b\"", "u", "&", "'c'"]),
            ("$a$ $$ $b$ $a$$$$$", &["$a$ $$ $b$ $a$", "$$$$"]),
            ("1..9 1.e3 .5e-3 1.2.3", &["1", "..", "9", "1.e3", ".5e-3", "1.2", ".3"]),
            ("1_000.5_0e1_0 0x1F 1e+", &["1_000.5_0e1_0", "0x1F", "1e", "+"]),
            ("v>=-5*-+-5", &["v", ">=", "-", "5", "*", "-", "+", "-", "5"]),
            ("v|-5->-5", &["v", "|-", "5", "->", "-", "5"]),
            ("a||--b\nc>/*d*/e", &["a", "||", "c", ">", "e"]),
            ("a::b:=c[1:2]", &["a", "::", "b", ":=", "c", "[", "1", ":", "2", "]"]),
            ("(r)._a", &["(", "r", ")", ".", "_a"]),
        ];
        for (text, expected) in cases {
            assert_eq!(lexemes(text), expected, "{text}");
        }
    }

    #[test]
    fn what_has_no_end_takes_the_rest_of_the_text() {
        for rest in ["'a", "'a'\n'b", "E'a\\'", "E'a\\", "\"a\"\"", "U&\"a", "$a$ b $$", "/* /* */", "/*/"] {
            let text = format!("x {rest}");
            let expected = Lexeme { kind: LexemeKind::Unterminated, start: 2, end: text.len() };
            assert_eq!(Lexer::new(&text).nth(1), Some(expected), "{text}");
        }
    }

    #[test]
    fn every_part_of_a_text_is_cut_between_characters() {
        let text = r#"é'ü', e'\ü', $ü$ü$ü$, $ü, $0, 1ü, .5, U&"ü""" /*ü*/ +-ü --ü"#;
        for (at, _) in text.char_indices() {
            for part in [&text[..at], &text[at..]] {
                assert!(lexemes(part).iter().all(|lexeme| !lexeme.is_empty()));
            }
        }
    }

    #[test]
    fn a_long_run_of_signs_is_read_once() {
        assert_eq!(Lexer::new(&"+-".repeat(500_000)).count(), 1_000_000);
    }
}
