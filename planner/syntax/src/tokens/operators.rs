//! sqlparser's tokens for operators and punctuation.

use sqlparser::tokenizer::Token;

/// The `..` of a range in PL/pgSQL. sqlparser has no token for it, and no rule of SQL takes this one.
pub(crate) const DOT_DOT: Token = Token::Char('…');

/// Length of the longest operator that [`closed_operator`] knows.
const CLOSED_BYTES_MAX: usize = 4;

pub(super) fn punctuation_token(text: &str) -> Token {
    match text {
        "(" => Token::LParen,
        ")" => Token::RParen,
        "[" => Token::LBracket,
        "]" => Token::RBracket,
        "{" => Token::LBrace,
        "}" => Token::RBrace,
        "," => Token::Comma,
        ";" => Token::SemiColon,
        "." => Token::Period,
        ".." => DOT_DOT,
        ":" => Token::Colon,
        "::" => Token::DoubleColon,
        ":=" => Token::Assignment,
        "\\" => Token::Backslash,
        other => Token::Char(other.chars().next().unwrap_or_default()),
    }
}

/// The first token of an operator's lexeme, with its length in bytes.
///
/// PostgreSQL reads `2^-1` and `a!=-1` with one operator, and finds none of that name. Released versions take the
/// second character for a sign, which is the only meaning that it can have.
pub(super) fn first_operator(text: &str) -> (Token, usize) {
    if let Some(token) = open_operator(text) {
        return (token, text.len());
    }

    for length in (1..=text.len().min(CLOSED_BYTES_MAX)).rev() {
        if let Some(token) = closed_operator(&text[..length]) {
            return (token, length);
        }
    }
    (Token::CustomBinaryOperator(text.to_owned()), text.len())
}

/// The operators that further characters turn into another operator.
fn open_operator(text: &str) -> Option<Token> {
    Some(match text {
        "-" => Token::Minus,
        "->" => Token::Arrow,
        "->>" => Token::LongArrow,
        "%" => Token::Mod,
        "<" => Token::Lt,
        "<=" => Token::LtEq,
        "<>" => Token::Neq,
        "<=>" => Token::Spaceship,
        "<<" => Token::ShiftLeft,
        "<<|" => Token::ShiftLeftVerticalBar,
        "<->" => Token::TwoWayArrow,
        "<^" => Token::LeftAngleBracketCaret,
        "<@" => Token::ArrowAt,
        ">" => Token::Gt,
        ">=" => Token::GtEq,
        ">>" => Token::ShiftRight,
        ">^" => Token::RightAngleBracketCaret,
        "|" => Token::Pipe,
        "||" => Token::StringConcat,
        "|/" => Token::PGSquareRoot,
        "||/" => Token::PGCubeRoot,
        "|&>" => Token::VerticalBarAmpersandRightAngleBracket,
        "|>>" => Token::VerticalBarShiftRight,
        "&" => Token::Ampersand,
        "&&" => Token::Overlap,
        "&<" => Token::AmpersandLeftAngleBracket,
        "~" => Token::Tilde,
        "~*" => Token::TildeAsterisk,
        "~=" => Token::TildeEqual,
        "~~" => Token::DoubleTilde,
        "~~*" => Token::DoubleTildeAsterisk,
        "#" => Token::Sharp,
        "##" => Token::DoubleSharp,
        "#-" => Token::HashMinus,
        "#>" => Token::HashArrow,
        "#>>" => Token::HashLongArrow,
        _ => return None,
    })
}

/// The operators behind which further characters begin the next token.
fn closed_operator(text: &str) -> Option<Token> {
    Some(match text {
        "+" => Token::Plus,
        "*" => Token::Mul,
        "/" => Token::Div,
        "^" => Token::Caret,
        "^@" => Token::CaretAt,
        "=" => Token::Eq,
        "==" => Token::DoubleEq,
        "=>" => Token::RArrow,
        "!" => Token::ExclamationMark,
        "!!" => Token::DoubleExclamationMark,
        "!=" => Token::Neq,
        "!~" => Token::ExclamationMarkTilde,
        "!~*" => Token::ExclamationMarkTildeAsterisk,
        "!~~" => Token::ExclamationMarkDoubleTilde,
        "!~~*" => Token::ExclamationMarkDoubleTildeAsterisk,
        "&>" => Token::AmpersandRightAngleBracket,
        "&<|" => Token::AmpersandLeftAngleBracketVerticalBar,
        "@" => Token::AtSign,
        "@@" => Token::AtAt,
        "@>" => Token::AtArrow,
        "@?" => Token::AtQuestion,
        "@-@" => Token::AtDashAt,
        "?" => Token::Question,
        "?|" => Token::QuestionPipe,
        "?||" => Token::QuestionMarkDoubleVerticalBar,
        "?&" => Token::QuestionAnd,
        "?-" => Token::QuestionMarkDash,
        "?-|" => Token::QuestionMarkDashVerticalBar,
        "?#" => Token::QuestionMarkSharp,
        "`" => Token::Char('`'),
        _ => return None,
    })
}
