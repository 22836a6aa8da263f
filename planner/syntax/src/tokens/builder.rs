//! Turns the lexemes of a text into sqlparser's tokens, each with its line and column.

use std::iter::Peekable;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::lexer::{Lexeme, LexemeKind, Lexer, quoted_pieces, split_number};
use meridian_planner_base::supervision::checkpoint;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::DollarQuotedString;
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use super::escapes::{decode_escaped, decode_unicode};
use super::operators::{first_operator, punctuation_token};
use crate::leniency::SyntaxExtension;

pub(super) fn build_tokens(text: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    let mut builder = TokenBuilder {
        text,
        lexemes: Lexer::new(text).peekable(),
        tokens: Vec::new(),
        offset: 0,
        location: Location::new(1, 1),
    };

    while let Some(lexeme) = builder.lexemes.next() {
        builder.add(lexeme).map_err(|error| error.with_position(text[..lexeme.start].chars().count() + 1))?;
    }
    Ok(builder.tokens)
}

struct TokenBuilder<'a> {
    text: &'a str,
    lexemes: Peekable<Lexer<'a>>,
    tokens: Vec<TokenWithSpan>,
    /// The byte at which `location` lies.
    offset: usize,
    location: Location,
}

impl TokenBuilder<'_> {
    fn add(&mut self, lexeme: Lexeme) -> Result<(), SqlError> {
        let written = lexeme.text(self.text);
        let token = match lexeme.kind {
            LexemeKind::Word => Token::make_word(written, None),
            LexemeKind::QuotedName => Token::make_word(&unquote(written), Some('"')),
            LexemeKind::PlainString => Token::SingleQuotedString(unquote(written)),
            LexemeKind::UnicodeName => return self.add_unicode(lexeme),
            LexemeKind::OtherString if written.starts_with(['u', 'U']) => return self.add_unicode(lexeme),
            LexemeKind::OtherString => string_token(written)?,
            LexemeKind::DollarString => Token::DollarQuotedString(split_dollar_string(written)),
            LexemeKind::Number => Token::Number(written.to_owned(), false),
            LexemeKind::OtherNumber => return self.add_other_number(lexeme),
            LexemeKind::Parameter | LexemeKind::NamedParameter => Token::Placeholder(written.to_owned()),
            LexemeKind::Operator => {
                self.add_operators(lexeme);
                return Ok(());
            }
            LexemeKind::Punctuation => punctuation_token(written),
            LexemeKind::Unterminated => return Err(unterminated(written)),
        };
        self.push(token, lexeme.start, lexeme.end);
        Ok(())
    }

    fn add_operators(&mut self, lexeme: Lexeme) {
        let mut start = lexeme.start;
        while start < lexeme.end {
            let (token, length) = first_operator(&self.text[start..lexeme.end]);
            self.push(token, start, start + length);
            start += length;
        }
    }

    /// Released versions take `1_000`, `1L`, and `1a` for `1 AS a`. They would misread the `0x1F` of PostgreSQL 16.
    fn add_other_number(&mut self, lexeme: Lexeme) -> Result<(), SqlError> {
        let written = lexeme.text(self.text);
        let (number, letters) = split_number(written);

        let has_stray_underscore = matches!(letters.as_bytes(), [b'_', ..] | [b'e' | b'E', b'_', ..]);
        let names_radix = match letters.as_bytes() {
            [b'x', ..] | [b'b' | b'B' | b'o' | b'O'] => true,
            [b'X', digit, ..] => digit.is_ascii_hexdigit(),
            [b'b' | b'B' | b'o' | b'O', next, ..] => next.is_ascii_digit() || *next == b'_',
            _ => false,
        };
        if has_stray_underscore || (number == "0" && names_radix) {
            return Err(error_near("trailing junk after numeric literal", written));
        }
        SyntaxExtension::OtherSpelling.note();

        if letters.is_empty() || letters == "L" {
            self.push(Token::Number(number.to_owned(), letters == "L"), lexeme.start, lexeme.end);
            return Ok(());
        }
        let border = lexeme.start + number.len();
        self.push(Token::Number(number.to_owned(), false), lexeme.start, border);
        self.push(Token::make_word(letters, None), border, lexeme.end);
        Ok(())
    }

    /// Adds a string or a name with `U&`. Its token includes the clause UESCAPE.
    fn add_unicode(&mut self, lexeme: Lexeme) -> Result<(), SqlError> {
        let text = self.text;
        let mut escape = b'\\';
        let mut end = lexeme.end;
        if self.lexemes.next_if(|next| next.text(text).eq_ignore_ascii_case("uescape")).is_some() {
            let Some(string) = self.lexemes.next() else { return Err(escape_expected()) };
            escape = escape_character(string, text)?;
            end = string.end;
        }

        let value = decode_unicode(&unquote(&lexeme.text(text)["U&".len()..]), escape)?;
        let token = match lexeme.kind {
            LexemeKind::UnicodeName => Token::make_word(&value, Some('"')),
            _ => Token::UnicodeStringLiteral(value),
        };
        self.push(token, lexeme.start, end);
        Ok(())
    }

    fn push(&mut self, token: Token, start: usize, end: usize) {
        checkpoint();
        let span = Span::new(self.advance_to(start), self.advance_to(end));
        self.tokens.push(TokenWithSpan::new(token, span));
    }

    /// Lines end at line feeds, and columns count characters.
    fn advance_to(&mut self, offset: usize) -> Location {
        let mut passed = &self.text[self.offset..offset];
        while let Some((_, next_lines)) = passed.split_once('\n') {
            self.location = Location::new(self.location.line + 1, 1);
            passed = next_lines;
        }

        self.location.column += passed.chars().count() as u64;
        self.offset = offset;
        self.location
    }
}

/// The text within quotes, in which each doubled quote becomes a single one.
fn unquote(quoted: &str) -> String {
    let quote = char::from(quoted.as_bytes()[0]);
    let mut value = String::with_capacity(quoted.len());
    for mut piece in quoted_pieces(quoted, false) {
        while let Some(at) = piece.find(quote) {
            value.push_str(&piece[..=at]);
            piece = &piece[at + 2..];
        }
        value.push_str(piece);
    }
    value
}

/// The token of a string that has a prefix of one letter, or several pieces.
fn string_token(written: &str) -> Result<Token, SqlError> {
    let quoted = &written[1..];
    Ok(match written.as_bytes()[0].to_ascii_lowercase() {
        b'e' => Token::EscapedStringLiteral(decode_escaped(quoted_pieces(quoted, true))?),
        b'b' => Token::SingleQuotedByteStringLiteral(unquote(quoted)),
        b'x' => Token::HexStringLiteral(unquote(quoted)),
        b'n' => Token::NationalStringLiteral(unquote(quoted)),
        _ => Token::SingleQuotedString(unquote(written)),
    })
}

fn split_dollar_string(written: &str) -> DollarQuotedString {
    let tag = written[1..].split('$').next().unwrap_or_default();
    let border = tag.len() + 2;
    let value = written[border..written.len() - border].to_owned();
    DollarQuotedString { value, tag: if tag.is_empty() { None } else { Some(tag.to_owned()) } }
}

/// The character that the string after UESCAPE names.
fn escape_character(string: Lexeme, text: &str) -> Result<u8, SqlError> {
    let written = string.text(text);
    let value = match string.kind {
        LexemeKind::PlainString => unquote(written),
        LexemeKind::DollarString => split_dollar_string(written).value,
        LexemeKind::OtherString if written.starts_with(['e', 'E']) => {
            decode_escaped(quoted_pieces(&written[1..], true))?
        }
        _ => return Err(escape_expected()),
    };

    match value.as_bytes() {
        [byte] if !byte.is_ascii_hexdigit() && !byte.is_ascii_whitespace() && !b"+'\"".contains(byte) => Ok(*byte),
        _ => Err(error_near("invalid Unicode escape character", written)),
    }
}

fn escape_expected() -> SqlError {
    SqlError::new(SYNTAX_ERROR, "UESCAPE must be followed by a simple string literal")
}

fn unterminated(written: &str) -> SqlError {
    let what = match written.as_bytes() {
        [b'/', ..] => "unterminated /* comment",
        [b'$', ..] => "unterminated dollar-quoted string",
        [b'"', ..] | [_, b'&', b'"', ..] if !written.starts_with('\'') => "unterminated quoted identifier",
        [b'b' | b'B', ..] => "unterminated bit string literal",
        [b'x' | b'X', ..] => "unterminated hexadecimal string literal",
        _ => "unterminated quoted string",
    };
    error_near(what, written)
}

fn error_near(what: &str, written: &str) -> SqlError {
    SqlError::new(SYNTAX_ERROR, format!("{what} at or near \"{written}\""))
}
