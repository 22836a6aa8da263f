//! Literals that follow the name of their type, such as `date '2024-01-01'` and `INTERVAL '5' MINUTE`.

use sqlparser::ast::{CastKind, DataType, DateTimeField, Expr, Ident, Interval, TimezoneInfo, TypedString};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::names::is_string;
use super::nodes::new_cast;
use super::{Parsed, Parser, TextOrigin};
use crate::grammar::is_legacy;
use crate::keywords::{WordClass, follows_operand};
use crate::leniency::SyntaxExtension;
use crate::types::sql_type;

impl Parser<'_> {
    /// `None` if the words are a column or a call. No token is read then.
    pub(super) fn typed_literal(&mut self) -> Parsed<Option<Expr>> {
        if !self.may_begin_typed_literal() {
            return Ok(None);
        }

        let start = self.position();
        let written = if self.is_strict { self.element_type() } else { self.data_type() };
        if let Ok(data_type) = written
            && self.has_typed_value(&data_type)
            && let Some(value) = self.constant()
        {
            // Earlier releases read neither kind of type before a literal, and they may read the printed tree.
            let needs_cast = matches!(
                data_type,
                DataType::Custom(..) | DataType::Time(_, TimezoneInfo::Tz) | DataType::Interval { .. }
            );
            return Ok(Some(match needs_cast {
                true => new_cast(CastKind::Cast, Expr::Value(value), data_type),
                false => Expr::TypedString(TypedString { data_type, value, uses_odbc_syntax: false }),
            }));
        }
        self.move_to(start);
        Ok(None)
    }

    /// A look at a few tokens, which rules out nearly all columns and calls.
    fn may_begin_typed_literal(&self) -> bool {
        let mut ahead = self.name_length();
        if self.opens_at(ahead) && matches!(self.token_at(ahead + 1), Token::Number(..)) {
            ahead += 2;
            while matches!(self.token_at(ahead), Token::Number(..) | Token::Comma | Token::Minus) {
                ahead += 1;
            }
            if *self.token_at(ahead) != Token::RParen {
                return false;
            }
            ahead += 1;
        }

        let may_follow = match self.token_at(ahead) {
            Token::Word(next) if matches!(next.keyword, K::WITH | K::WITHOUT) => self.keyword_at(ahead + 1) == K::TIME,
            Token::Word(next) => matches!(next.keyword, K::PRECISION | K::VARYING | K::CHAR | K::CHARACTER),
            Token::Number(..) | Token::Placeholder(_) => !self.is_strict,
            Token::LBracket => !self.is_strict && *self.token_at(ahead + 1) == Token::RBracket,
            other => is_string(other),
        };
        may_follow && matches!(self.token(), Token::Word(first) if WordClass::of(first) != WordClass::Reserved)
    }

    fn has_typed_value(&mut self, data_type: &DataType) -> bool {
        let is_plain = is_string(self.token());
        match data_type {
            // Released versions take `count(1) 'total'` for a call with a label.
            DataType::Custom(_, modifiers) => is_plain && (modifiers.is_empty() || sql_type(data_type).is_ok()),
            DataType::Array(_) => is_plain && self.accepts(SyntaxExtension::OtherSpelling),
            _ if is_plain => true,
            _ => {
                matches!(self.token(), Token::Number(..) | Token::Placeholder(_))
                    && self.accepts(SyntaxExtension::TypedValue)
            }
        }
    }

    /// The word INTERVAL as the start of a literal, or as a column.
    pub(super) fn interval_form(&mut self) -> Parsed<Expr> {
        if self.opens_at(1)
            && is_string(self.token_at(4))
            && let Some(literal) = self.typed_literal()?
        {
            return Ok(literal);
        }

        let is_standard = is_string(self.token_at(1));
        if !is_standard && !self.has_interval_value() {
            // The quotes keep the name a name for earlier releases, which may read the printed tree.
            let column = Ident::with_quote_and_span('"', self.span(), "interval");
            self.skip(1);
            return Ok(Expr::Identifier(column));
        }

        self.skip(1);
        let value = self.nested(Self::atom)?;
        let interval = self.interval_of(value)?;
        if !is_standard && is_other_unit(self.keyword()) {
            return Err(self.error());
        }
        Ok(interval)
    }

    /// Whether INTERVAL begins an extension such as `INTERVAL 5 DAY` or `INTERVAL $1`.
    fn has_interval_value(&mut self) -> bool {
        let has_value = match self.token_at(1) {
            Token::Number(..) | Token::Placeholder(_) | Token::LParen | Token::NationalStringLiteral(_) => true,
            Token::Word(next) if follows_operand(next) => false,
            Token::Word(_) if self.origin == TextOrigin::Printed => return self.is_printed_keyword(),
            Token::Word(_) => is_legacy() || !(self.item_start == Some(self.position()) && self.ends_item(2)),
            _ => false,
        };
        has_value && self.accepts(SyntaxExtension::TypedValue)
    }

    /// A printed tree has its keywords in upper case, and the names that look like them in lower case or in quotes.
    pub(super) fn is_printed_keyword(&self) -> bool {
        matches!(self.token(), Token::Word(word) if !word.value.bytes().any(|byte| byte.is_ascii_lowercase()))
    }

    /// The fields after the value of an interval.
    pub(super) fn interval_of(&mut self, value: Expr) -> Parsed<Expr> {
        let mut interval = Interval {
            value: Box::new(value),
            leading_field: None,
            leading_precision: None,
            last_field: None,
            fractional_seconds_precision: None,
        };
        let Some(first) = self.interval_field() else { return Ok(Expr::Interval(interval)) };

        // Of `SECOND (2, 3)`, only the digits of the fraction count.
        if first == DateTimeField::Second && self.opens_at(0) && *self.token_at(2) == Token::Comma {
            self.require(SyntaxExtension::IdleClause)?;
            interval.leading_precision = self.parenthesized_list(Self::integer)?.pop();
        } else {
            interval.leading_precision = self.precision_of_field(&first)?;
        }
        interval.last_field = self.last_interval_field(&first)?;
        if interval.last_field == Some(DateTimeField::Second) {
            interval.fractional_seconds_precision = self.precision_of_field(&DateTimeField::Second)?;
        }
        interval.leading_field = Some(first);
        Ok(Expr::Interval(interval))
    }

    /// ODBC's `{fn f(x)}`, `{d '...'}`, `{t '...'}` and `{ts '...'}`.
    pub(super) fn odbc_escape(&mut self) -> Parsed<Expr> {
        self.expect(&Token::LBrace)?;
        let types = [
            ("d", DataType::Date),
            ("t", DataType::Time(None, TimezoneInfo::None)),
            ("ts", DataType::Timestamp(None, TimezoneInfo::None)),
        ];
        let escaped = match types.into_iter().find(|(word, _)| self.eat_word(word)) {
            Some((_, data_type)) => {
                let value = self.constant().ok_or_else(|| self.error())?;
                Expr::TypedString(TypedString { data_type, value, uses_odbc_syntax: false })
            }
            None => {
                self.expect_keyword(K::FN)?;
                let name = self.routine_name()?;
                Expr::Function(self.call(name)?)
            }
        };
        self.expect(&Token::RBrace)?;
        Ok(escaped)
    }
}

/// The units that other databases allow. As a label, such a word would leave `INTERVAL 5 DAYS` five seconds long.
fn is_other_unit(word: K) -> bool {
    matches!(word, K::YEARS | K::MONTHS | K::WEEK | K::WEEKS | K::DAYS | K::HOURS | K::MINUTES | K::SECONDS)
        || matches!(word, K::QUARTER | K::DECADE | K::CENTURY | K::MILLENNIUM | K::MILLISECOND | K::MILLISECONDS)
        || matches!(word, K::MICROSECOND | K::MICROSECONDS | K::NANOSECOND | K::NANOSECONDS)
}
