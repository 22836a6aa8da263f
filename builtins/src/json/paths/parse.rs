//! Reads the text of a SQL/JSON path.

use std::cmp::Ordering;
use std::ops::RangeInclusive;

use datafusion::common::{DataFusionError, Result};
use meridian_types::numeric::{Numeric, NumericError};
use meridian_types::sqlstate::{
    FEATURE_NOT_SUPPORTED, INVALID_TEXT_REPRESENTATION, STATEMENT_TOO_COMPLEX, SYNTAX_ERROR,
};

use super::item::{JsonItem, number};
use super::reach::PathReach;
use crate::failures::function_error;
use crate::formatting::standard_times::StandardTemplate;
use crate::json::value::QuotedString;
use crate::text::regexp::{PgRegex, RegexOptions};

/// Most operators, steps and parentheses around a part of a path. Paths are read and evaluated recursively.
const DEPTH_MAX: usize = 100;
/// The level `last` of `.**`.
pub(super) const LAST_LEVEL: usize = usize::MAX;

pub(super) struct ParsedJsonPath {
    pub is_strict: bool,
    pub value: PathExpr,
    pub reach: PathReach,
}

pub(super) enum PathExpr {
    Root,
    Current,
    Last,
    Variable(String),
    Constant(JsonItem<'static>),
    Step(Box<PathExpr>, PathAccessor),
    Signed(Box<PathExpr>, char),
    Arithmetic(Box<[PathExpr; 2]>, char, PathArithmetic),
    Predicate(Box<PathPredicate>),
}

pub(super) type PathArithmetic = fn(&Numeric, &Numeric) -> std::result::Result<Numeric, NumericError>;

pub(super) enum PathAccessor {
    Member(QuotedString<'static>),
    Members,
    /// Single subscripts, and ranges with both ends.
    Subscripts(Vec<(PathExpr, Option<PathExpr>)>),
    Elements,
    Descendants(RangeInclusive<usize>),
    Filter(Box<PathPredicate>),
    Method(PathMethod, &'static str),
    /// `.datetime()`. Without a template it reads the forms of ISO 8601.
    Time(Option<StandardTemplate>),
    /// `.keyvalue()`.
    Pairs,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PathMethod {
    Type,
    Size,
    Double,
    Ceiling,
    Floor,
    Abs,
}

pub(super) enum PathPredicate {
    And(Box<[PathPredicate; 2]>),
    Or(Box<[PathPredicate; 2]>),
    Not(Box<PathPredicate>),
    IsUnknown(Box<PathPredicate>),
    Exists(PathExpr),
    /// Two values, and the orders for which the comparison holds.
    Compare([PathExpr; 2], &'static [Ordering]),
    StartsWith([PathExpr; 2]),
    LikeRegex(PathExpr, PgRegex),
}

const COMPARISONS: [(&str, &[Ordering]); 7] = [
    ("==", &[Ordering::Equal]),
    ("!=", &[Ordering::Less, Ordering::Greater]),
    ("<>", &[Ordering::Less, Ordering::Greater]),
    ("<=", &[Ordering::Less, Ordering::Equal]),
    (">=", &[Ordering::Greater, Ordering::Equal]),
    ("<", &[Ordering::Less]),
    (">", &[Ordering::Greater]),
];
const SUMS: &[(char, PathArithmetic)] = &[('+', Numeric::plus), ('-', Numeric::minus)];
const PRODUCTS: &[(char, PathArithmetic)] =
    &[('*', Numeric::times), ('/', Numeric::divided_by), ('%', Numeric::modulo)];
const METHODS: [(&str, PathMethod); 6] = [
    ("type", PathMethod::Type),
    ("size", PathMethod::Size),
    ("double", PathMethod::Double),
    ("ceiling", PathMethod::Ceiling),
    ("floor", PathMethod::Floor),
    ("abs", PathMethod::Abs),
];

pub(super) fn parse(text: &str) -> Result<ParsedJsonPath> {
    if text.trim().is_empty() {
        return Err(function_error(
            INVALID_TEXT_REPRESENTATION,
            format!("invalid input syntax for type jsonpath: \"{text}\""),
        ));
    }
    let mut parser = Parser {
        rest: text.trim_start(),
        depth: 0,
        is_in_filter: false,
        is_in_subscript: false,
        reach: PathReach::Members(Vec::new()),
    };
    let is_strict = !parser.eat_word("lax") && parser.eat_word("strict");
    let value = parser.disjunction()?;
    if parser.rest.is_empty() {
        Ok(ParsedJsonPath { is_strict, value, reach: parser.reach })
    } else {
        Err(parser.error())
    }
}

struct Parser<'a> {
    /// The text from the next token on.
    rest: &'a str,
    depth: usize,
    is_in_filter: bool,
    is_in_subscript: bool,
    reach: PathReach,
}

impl<'a> Parser<'a> {
    fn take(&mut self, bytes: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest.trim_start();
        taken
    }

    fn eat(&mut self, mark: &str) -> bool {
        self.rest.starts_with(mark) && !self.take(mark.len()).is_empty()
    }

    fn expect(&mut self, mark: &str) -> Result<()> {
        if self.eat(mark) { Ok(()) } else { Err(self.error()) }
    }

    fn word(&self) -> &'a str {
        let is_end = |next: char| next.is_whitespace() || "?%$.[]{}()|&!=<>@#,*:-+/\\\"".contains(next);
        self.rest.split(is_end).next().unwrap_or_default()
    }

    fn eat_word(&mut self, word: &str) -> bool {
        self.word().eq_ignore_ascii_case(word) && !self.take(word.len()).is_empty()
    }

    fn error(&self) -> DataFusionError {
        let message = match (self.word(), self.rest.chars().next()) {
            (_, None) => "syntax error at end of jsonpath input".to_owned(),
            ("", Some(mark)) => format!("syntax error at or near \"{mark}\" of jsonpath input"),
            (word, _) => format!("syntax error at or near \"{word}\" of jsonpath input"),
        };
        function_error(SYNTAX_ERROR, message)
    }

    fn deepen(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            Err(function_error(STATEMENT_TOO_COMPLEX, "stack depth limit exceeded"))
        } else {
            Ok(())
        }
    }

    fn predicate(&self, value: PathExpr) -> Result<PathPredicate> {
        if let PathExpr::Predicate(predicate) = value { Ok(*predicate) } else { Err(self.error()) }
    }

    fn disjunction(&mut self) -> Result<PathExpr> {
        self.deepen()?;
        self.joined("||", PathPredicate::Or, |parser| parser.joined("&&", PathPredicate::And, Self::condition))
    }

    fn joined(
        &mut self,
        mark: &str,
        join: fn(Box<[PathPredicate; 2]>) -> PathPredicate,
        operand: fn(&mut Self) -> Result<PathExpr>,
    ) -> Result<PathExpr> {
        let mut left = operand(self)?;
        while self.eat(mark) {
            self.deepen()?;
            let depth = self.depth;
            let right = operand(self)?;
            left = PathExpr::Predicate(Box::new(join(Box::new([self.predicate(left)?, self.predicate(right)?]))));
            self.depth = depth;
        }
        Ok(left)
    }

    fn condition(&mut self) -> Result<PathExpr> {
        if self.eat("!") {
            let inner = self.primary()?;
            return Ok(PathExpr::Predicate(Box::new(PathPredicate::Not(Box::new(self.predicate(inner)?)))));
        }
        let left = self.sum()?;
        let predicate = if let Some((_, orders)) = COMPARISONS.iter().find(|(mark, _)| self.eat(mark)) {
            PathPredicate::Compare([left, self.sum()?], orders)
        } else if self.eat_word("starts") && self.eat_word("with") {
            PathPredicate::StartsWith([left, self.primary()?])
        } else if self.eat_word("like_regex") {
            PathPredicate::LikeRegex(left, self.regex()?)
        } else if self.eat_word("is") && self.eat_word("unknown") {
            PathPredicate::IsUnknown(Box::new(self.predicate(left)?))
        } else {
            return Ok(left);
        };
        Ok(PathExpr::Predicate(Box::new(predicate)))
    }

    fn regex(&mut self) -> Result<PgRegex> {
        let (pattern, mut options) = (self.string()?, RegexOptions { stops_at_lines: true, ..RegexOptions::default() });
        for flag in if self.eat_word("flag") { self.string()? } else { String::new() }.chars() {
            match flag {
                'i' => options.ignores_case = true,
                's' => options.stops_at_lines = false,
                'm' => options.anchors_at_lines = true,
                'q' => options.is_literal = true,
                'x' => {
                    return Err(function_error(FEATURE_NOT_SUPPORTED, "the flag \"x\" of like_regex is not supported"));
                }
                _ => return Err(function_error(SYNTAX_ERROR, "invalid input syntax for type jsonpath")),
            }
        }
        PgRegex::try_new(&pattern, options)
    }

    fn sum(&mut self) -> Result<PathExpr> {
        self.arithmetic(SUMS, |parser| parser.arithmetic(PRODUCTS, Self::signed))
    }

    fn arithmetic(
        &mut self,
        all: &[(char, PathArithmetic)],
        operand: fn(&mut Self) -> Result<PathExpr>,
    ) -> Result<PathExpr> {
        let mut left = operand(self)?;
        while let Some((mark, operation)) = all.iter().find(|(mark, _)| self.eat(&mark.to_string())) {
            self.deepen()?;
            left = PathExpr::Arithmetic(Box::new([left, operand(self)?]), *mark, *operation);
        }
        Ok(left)
    }

    fn signed(&mut self) -> Result<PathExpr> {
        if let Some(sign) = ['+', '-'].into_iter().find(|sign| self.eat(&sign.to_string())) {
            self.deepen()?;
            return Ok(PathExpr::Signed(Box::new(self.signed()?), sign));
        }
        let mut value = self.primary()?;
        // The keys that follow a `$`, until another step comes.
        let mut keys = matches!(value, PathExpr::Root).then(Vec::new);
        while let Some(step) = self.step()? {
            self.deepen()?;
            match (&mut keys, &step) {
                (Some(keys), PathAccessor::Member(key)) => keys.push(key.clone()),
                (keys, _) => keys.take().into_iter().for_each(|keys| self.reach.add(&keys)),
            }
            value = PathExpr::Step(Box::new(value), step);
        }

        if let Some(keys) = keys {
            self.reach.add(&keys);
        }
        Ok(value)
    }

    fn primary(&mut self) -> Result<PathExpr> {
        let misplaced = |message: &str| Err(function_error(SYNTAX_ERROR, message));
        Ok(match self.rest.as_bytes() {
            [b'(', ..] => self.parenthesized()?,
            [b'"', ..] => PathExpr::Constant(JsonItem::Text(self.string()?.into())),
            [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => self.number()?,
            [b'$', ..] => self.variable()?,
            [b'@', ..] if !self.is_in_filter => return misplaced("@ is not allowed in root expressions"),
            _ if self.eat("@") => PathExpr::Current,
            _ if self.eat_word("last") => match self.is_in_subscript {
                true => PathExpr::Last,
                false => return misplaced("LAST is allowed only in array subscripts"),
            },
            _ if self.eat_word("exists") => PathExpr::Predicate(Box::new(PathPredicate::Exists(self.parenthesized()?))),
            _ if self.eat_word("null") => PathExpr::Constant(JsonItem::Null),
            _ if self.eat_word("true") => PathExpr::Constant(JsonItem::Bool(true)),
            _ if self.eat_word("false") => PathExpr::Constant(JsonItem::Bool(false)),
            _ => return Err(self.error()),
        })
    }

    fn parenthesized(&mut self) -> Result<PathExpr> {
        self.expect("(")?;
        let inner = self.disjunction()?;
        self.expect(")").map(|()| inner)
    }

    fn variable(&mut self) -> Result<PathExpr> {
        self.rest = &self.rest[1..];
        let is_named = self.rest.starts_with('"') || !self.word().is_empty();
        self.take(0);
        Ok(if is_named { PathExpr::Variable(self.name()?) } else { PathExpr::Root })
    }

    fn name(&mut self) -> Result<String> {
        match self.word() {
            "" => self.string(),
            word => Ok(self.take(word.len()).to_owned()),
        }
    }

    fn number(&mut self) -> Result<PathExpr> {
        let bytes = self.rest.as_bytes();
        let after_digits = |from: usize| from + bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        let mut end = after_digits(0);
        if bytes.get(end) == Some(&b'.') {
            end = after_digits(end + 1);
        }
        end = match bytes[end..] {
            [b'e' | b'E', b'+' | b'-', ..] => after_digits(end + 2),
            [b'e' | b'E', ..] => after_digits(end + 1),
            _ => end,
        };
        let value = number(&self.rest[..end]).ok_or_else(|| self.error())?;
        self.take(end);
        Ok(PathExpr::Constant(JsonItem::Number(value)))
    }

    fn string(&mut self) -> Result<String> {
        let mut characters = self.rest.strip_prefix('"').ok_or_else(|| self.error())?.chars();
        let mut units: Vec<u16> = Vec::new();
        loop {
            let character = match characters.next().ok_or_else(|| self.error())? {
                '"' => break,
                '\\' => match characters.next().ok_or_else(|| self.error())? {
                    mark @ ('u' | 'x') => {
                        let digits: String = characters.by_ref().take(if mark == 'u' { 4 } else { 2 }).collect();
                        units.push(u16::from_str_radix(&digits, 16).map_err(|_| self.error())?);
                        continue;
                    }
                    other => "btnvfr".find(other).map_or(other, |place| char::from(8 + place as u8)),
                },
                other => other,
            };
            units.extend_from_slice(character.encode_utf16(&mut [0; 2]));
        }
        let text = String::from_utf16(&units).ok().filter(|text| !text.contains('\0')).ok_or_else(|| self.error())?;
        self.rest = characters.as_str().trim_start();
        Ok(text)
    }

    fn step(&mut self) -> Result<Option<PathAccessor>> {
        Ok(Some(if self.eat("?") {
            let outer = std::mem::replace(&mut self.is_in_filter, true);
            let condition = self.parenthesized()?;
            self.is_in_filter = outer;
            PathAccessor::Filter(Box::new(self.predicate(condition)?))
        } else if self.eat("[") {
            let step = if self.eat("*") { PathAccessor::Elements } else { self.subscripts()? };
            self.expect("]").map(|()| step)?
        } else if !self.eat(".") {
            return Ok(None);
        } else if self.eat("**") {
            PathAccessor::Descendants(if self.eat("{") { self.levels()? } else { 0..=LAST_LEVEL })
        } else if self.eat("*") {
            PathAccessor::Members
        } else {
            self.member()?
        }))
    }

    fn member(&mut self) -> Result<PathAccessor> {
        let name = self.name()?;
        if !self.eat("(") {
            return Ok(PathAccessor::Member(QuotedString::new(&name)));
        }
        match METHODS.iter().find(|(known, _)| known.eq_ignore_ascii_case(&name)) {
            Some((name, method)) => self.expect(")").map(|()| PathAccessor::Method(*method, name)),
            None if name.eq_ignore_ascii_case("keyvalue") => self.expect(")").map(|()| PathAccessor::Pairs),
            None if name.eq_ignore_ascii_case("datetime") => {
                if self.eat(")") {
                    return Ok(PathAccessor::Time(None));
                }
                let template = StandardTemplate::try_new(&self.string()?)?;
                self.expect(")").map(|()| PathAccessor::Time(Some(template)))
            }
            None => Err(self.error()),
        }
    }

    fn subscripts(&mut self) -> Result<PathAccessor> {
        self.deepen()?;
        let (outer, mut all) = (std::mem::replace(&mut self.is_in_subscript, true), Vec::new());
        while all.is_empty() || self.eat(",") {
            all.push((self.sum()?, self.eat_word("to").then(|| self.sum()).transpose()?));
        }
        self.is_in_subscript = outer;
        Ok(PathAccessor::Subscripts(all))
    }

    fn levels(&mut self) -> Result<RangeInclusive<usize>> {
        let level = |parser: &mut Self| match parser.eat_word("last") {
            true => Ok(LAST_LEVEL),
            false => parser.name()?.parse().map_err(|_| parser.error()),
        };
        let first = level(self)?;
        let last = if self.eat_word("to") { level(self)? } else { first };
        self.expect("}").map(|()| first..=last)
    }
}
