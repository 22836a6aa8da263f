//! Character encodings of clients and files. Internally, all text is UTF-8.

use std::borrow::Cow;

use meridian_proto::sqlstate::{FEATURE_NOT_SUPPORTED, INVALID_PARAMETER_VALUE, UNTRANSLATABLE_CHARACTER};

use crate::error::ValueError;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TextEncoding {
    #[default]
    Utf8,
    /// All text is treated as UTF-8, without any conversion.
    SqlAscii,
    Latin1,
    Win1252,
}

/// PostgreSQL's other encodings, in lower case and without punctuation.
const UNSUPPORTED: [&str; 41] = [
    "big5",
    "eucjis2004",
    "eucjp",
    "euccn",
    "euckr",
    "euctw",
    "gb18030",
    "gbk",
    "iso88592",
    "iso88593",
    "iso88594",
    "iso88595",
    "iso88596",
    "iso88597",
    "iso88598",
    "iso88599",
    "johab",
    "koi8",
    "koi8r",
    "koi8u",
    "latin10",
    "latin2",
    "latin3",
    "latin4",
    "latin5",
    "latin6",
    "latin7",
    "latin8",
    "latin9",
    "shiftjis2004",
    "sjis",
    "uhc",
    "win1250",
    "win1251",
    "win1253",
    "win1254",
    "win1255",
    "win1256",
    "win1257",
    "win1258",
    "win874",
];

/// Characters of WIN1252 from 0x80 to 0x9f. `'\0'` marks an undefined byte.
const WIN1252_HIGH: [char; 32] = [
    '€', '\0', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\0', 'Ž', '\0', '\0', '‘', '’', '“', '”', '•',
    '–', '—', '˜', '™', 'š', '›', 'œ', '\0', 'ž', 'Ÿ',
];

impl TextEncoding {
    /// Finds an encoding by name. Case, quotes and punctuation are ignored. `invalid`: the message for a name that
    /// PostgreSQL does not know.
    pub fn parse(name: &str, invalid: impl FnOnce() -> String) -> Result<Self, ValueError> {
        let plain: String = name.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
        match plain.as_str() {
            "utf8" | "unicode" => Ok(Self::Utf8),
            "sqlascii" => Ok(Self::SqlAscii),
            "latin1" | "iso88591" => Ok(Self::Latin1),
            "win1252" | "windows1252" => Ok(Self::Win1252),
            known if UNSUPPORTED.contains(&known.replace("windows", "win").as_str()) => {
                Err(ValueError::new(FEATURE_NOT_SUPPORTED, format!("encoding \"{name}\" is not supported"))
                    .with_hint("Use UTF8, LATIN1 or WIN1252."))
            }
            plain => {
                let rejected = ValueError::new(INVALID_PARAMETER_VALUE, invalid());
                Err(match plain.starts_with("utf16") || plain.starts_with("ucs2") {
                    true => rejected.with_hint(UTF16_HINT),
                    false => rejected,
                })
            }
        }
    }

    /// The name in PostgreSQL.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Utf8 => "UTF8",
            Self::SqlAscii => "SQL_ASCII",
            Self::Latin1 => "LATIN1",
            Self::Win1252 => "WIN1252",
        }
    }

    /// Whether text needs no conversion.
    #[must_use]
    pub fn is_utf8(self) -> bool {
        matches!(self, Self::Utf8 | Self::SqlAscii)
    }

    /// Converts text from this encoding to UTF-8. Text that is declared as UTF-8 is not checked.
    pub fn decode(self, text: &[u8]) -> Result<Cow<'_, [u8]>, ValueError> {
        if self.is_utf8() || text.is_ascii() {
            return Ok(Cow::Borrowed(text));
        }
        let mut decoded = Vec::with_capacity(text.len() + text.len() / 8);
        self.decode_into(text, &mut decoded)?;
        Ok(Cow::Owned(decoded))
    }

    /// Like [`Self::decode`], but appends to `out`. After an error, `out` has the text before the invalid byte.
    pub(crate) fn decode_into(self, text: &[u8], out: &mut Vec<u8>) -> Result<(), ValueError> {
        if self.is_utf8() || text.is_ascii() {
            out.extend_from_slice(text);
            return Ok(());
        }
        for &byte in text {
            let character = match byte {
                0x80..=0x9f if self == Self::Win1252 => WIN1252_HIGH[usize::from(byte - 0x80)],
                byte => char::from(byte),
            };
            if character == '\0' && byte != 0 {
                return Err(no_equivalent(&[byte], self, Self::Utf8));
            }
            out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        Ok(())
    }

    /// Converts text from UTF-8 to this encoding.
    pub fn encode(self, text: &str) -> Result<Cow<'_, [u8]>, ValueError> {
        if self.is_utf8() || text.is_ascii() {
            return Ok(Cow::Borrowed(text.as_bytes()));
        }
        let one = |character: char| {
            self.byte_of(character)
                .ok_or_else(|| no_equivalent(character.encode_utf8(&mut [0; 4]).as_bytes(), Self::Utf8, self))
        };
        text.chars().map(one).collect::<Result<Vec<u8>, _>>().map(Cow::Owned)
    }

    /// Like [`Self::encode`], but replaces missing characters by question marks.
    #[must_use]
    pub fn encode_lossy(self, text: &str) -> Cow<'_, [u8]> {
        if self.is_utf8() || text.is_ascii() {
            return Cow::Borrowed(text.as_bytes());
        }
        Cow::Owned(text.chars().map(|character| self.byte_of(character).unwrap_or(b'?')).collect())
    }

    fn byte_of(self, character: char) -> Option<u8> {
        let byte = u8::try_from(u32::from(character)).ok();
        match (self, byte) {
            (Self::Win1252, None | Some(0x80..=0x9f)) => {
                let place = WIN1252_HIGH.iter().position(|high| *high == character)?;
                u8::try_from(place + 0x80).ok()
            }
            (_, byte) => byte,
        }
    }
}

/// Hint for clients that ask for UTF-16 or send it.
pub(crate) const UTF16_HINT: &str = "UTF-16 cannot be read. Save the text as UTF-8.";

fn no_equivalent(bytes: &[u8], from: TextEncoding, to: TextEncoding) -> ValueError {
    let shown: Vec<String> = bytes.iter().map(|byte| format!("0x{byte:02x}")).collect();
    let (shown, from, to) = (shown.join(" "), from.name(), to.name());
    let message =
        format!("character with byte sequence {shown} in encoding \"{from}\" has no equivalent in encoding \"{to}\"");
    ValueError::new(UNTRANSLATABLE_CHARACTER, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(name: &str) -> Result<TextEncoding, &'static str> {
        TextEncoding::parse(name, || "invalid".to_owned()).map_err(|error| error.sqlstate)
    }

    #[test]
    fn names_are_known_in_any_spelling() {
        for name in ["UTF8", "'utf-8'", "Utf_8", "UNICODE"] {
            assert_eq!(parse(name), Ok(TextEncoding::Utf8), "{name}");
        }
        assert_eq!((parse("latin-1"), parse("ISO_8859_1")), (Ok(TextEncoding::Latin1), Ok(TextEncoding::Latin1)));
        assert_eq!(
            (parse("windows-1252"), parse("sql_ascii")),
            (Ok(TextEncoding::Win1252), Ok(TextEncoding::SqlAscii))
        );
        assert_eq!((parse("WINDOWS-1251"), parse("utf16"), parse("")), (Err("0A000"), Err("22023"), Err("22023")));
    }

    #[test]
    fn every_defined_byte_round_trips() {
        for encoding in [TextEncoding::Latin1, TextEncoding::Win1252] {
            for byte in 1..=255_u8 {
                let text = [byte];
                let Ok(decoded) = encoding.decode(&text) else {
                    assert!(encoding == TextEncoding::Win1252 && [0x81, 0x8d, 0x8f, 0x90, 0x9d].contains(&byte));
                    continue;
                };
                assert_eq!(*encoding.encode(std::str::from_utf8(&decoded).unwrap()).unwrap(), text);
            }
        }
    }

    #[test]
    fn unmappable_characters_are_rejected() {
        assert_eq!(*TextEncoding::Win1252.encode("5 €, ü").unwrap(), *b"5 \x80, \xfc");
        let rejected = TextEncoding::Latin1.encode("€").unwrap_err();
        assert_eq!(rejected.sqlstate, "22P05");
        let expected = "character with byte sequence 0xe2 0x82 0xac in encoding \"UTF8\" has no equivalent in encoding \
                        \"LATIN1\"";
        assert_eq!(rejected.message, expected);
        assert_eq!(*TextEncoding::Latin1.encode_lossy("5 €"), *b"5 ?");
        assert!(TextEncoding::Win1252.encode("\u{81}").is_err());
    }
}
