//! The names of types, with their modifiers and array bounds.

use sqlparser::ast::{
    ArrayElemTypeDef, CharacterLength, DataType, DateTimeField, ExactNumberInfo, IntervalFields, TimezoneInfo,
    TypeModifier,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::{Parsed, Parser};
use crate::leniency::SyntaxExtension;

/// Most dimensions of an array in PostgreSQL.
const DIMENSIONS_MAX: usize = 6;

impl Parser<'_> {
    pub(crate) fn data_type(&mut self) -> Parsed<DataType> {
        let mut data_type = self.element_type()?;
        let mut dimension_count = 0;
        while self.is(&Token::LBracket) {
            dimension_count += 1;
            let bound = self.array_bound()?;
            // Any number of brackets means the same type, and passes over the tree recurse into each pair.
            if dimension_count <= DIMENSIONS_MAX {
                data_type = DataType::Array(ArrayElemTypeDef::SquareBracket(Box::new(data_type), bound));
            }
        }
        if self.keyword() != K::ARRAY {
            return Ok(data_type);
        }

        if dimension_count > 0 {
            self.require(SyntaxExtension::OtherSpelling)?;
        }
        self.skip(1);
        if *self.token_at(1) == Token::RBracket && self.is(&Token::LBracket) {
            self.require(SyntaxExtension::EmptyList)?;
        }
        let bound = if self.is(&Token::LBracket) { self.array_bound()? } else { None };
        Ok(DataType::Array(ArrayElemTypeDef::Qualified(Box::new(data_type), bound)))
    }

    fn array_bound(&mut self) -> Parsed<Option<u64>> {
        self.expect(&Token::LBracket)?;
        let bound = if self.is(&Token::RBracket) { None } else { Some(self.integer()?) };
        self.expect(&Token::RBracket)?;
        Ok(bound)
    }

    /// A type without array bounds.
    pub(super) fn element_type(&mut self) -> Parsed<DataType> {
        let keyword = if *self.token_at(1) == Token::Period { K::NoKeyword } else { self.keyword() };
        if let Some(data_type) = type_of_word(keyword, self.opens_at(1)) {
            self.skip(1);
            return Ok(data_type);
        }

        let start = self.position();
        self.skip(1);
        Ok(match keyword {
            K::DOUBLE if self.keyword() == K::PRECISION => {
                self.skip(1);
                DataType::DoublePrecision
            }
            K::FLOAT => DataType::Float(self.precision()?.map_or(ExactNumberInfo::None, ExactNumberInfo::Precision)),
            K::NUMERIC => DataType::Numeric(self.numeric_limits()?),
            K::DECIMAL => DataType::Decimal(self.numeric_limits()?),
            K::DEC => DataType::Dec(self.numeric_limits()?),
            K::BIT if self.keyword() == K::VARYING => {
                self.skip(1);
                DataType::BitVarying(self.precision()?)
            }
            K::BIT => DataType::Bit(self.precision()?),
            K::VARBIT => DataType::VarBit(self.precision()?),
            K::VARCHAR => DataType::Varchar(self.character_length()?),
            K::CHAR | K::CHARACTER | K::NCHAR => self.character_type(keyword)?,
            K::NATIONAL if matches!(self.keyword(), K::CHAR | K::CHARACTER) => {
                self.skip(1);
                self.character_type(K::CHARACTER)?
            }
            K::TIMESTAMP => DataType::Timestamp(self.precision()?, self.time_zone()?),
            K::TIME => DataType::Time(self.precision()?, self.time_zone()?),
            K::TIMESTAMPTZ => DataType::Timestamp(self.precision()?, TimezoneInfo::Tz),
            K::TIMETZ => DataType::Time(self.precision()?, TimezoneInfo::Tz),
            K::INTERVAL => self.interval_type()?,
            _ => {
                self.move_to(start);
                let name = self.routine_name()?;
                let modifiers = if self.opens_at(0) { self.parenthesized_list(Self::modifier)? } else { Vec::new() };
                DataType::Custom(name, modifiers)
            }
        })
    }

    fn modifier(&mut self) -> Parsed<TypeModifier> {
        if let Some(text) = self.string() {
            return Ok(TypeModifier::String(text));
        }
        match self.token() {
            Token::Word(_) => self.column_name().map(TypeModifier::Identifier),
            _ => self.signed_integer().map(|number| TypeModifier::Number(number.to_string(), false)),
        }
    }

    fn numeric_limits(&mut self) -> Parsed<ExactNumberInfo> {
        if !self.opens_at(0) {
            return Ok(ExactNumberInfo::None);
        }
        self.parenthesized(|parser| {
            let precision = parser.integer()?;
            if parser.eat(&Token::Comma) {
                return Ok(ExactNumberInfo::PrecisionAndScale(precision, parser.signed_integer()?));
            }
            Ok(ExactNumberInfo::Precision(precision))
        })
    }

    fn character_type(&mut self, keyword: K) -> Parsed<DataType> {
        let is_varying = self.eat_keyword(K::VARYING);
        let length = self.character_length()?;
        Ok(match (keyword, is_varying) {
            (K::CHAR, false) => DataType::Char(length),
            (K::CHAR, true) => DataType::CharVarying(length),
            (_, false) => DataType::Character(length),
            (_, true) => DataType::CharacterVarying(length),
        })
    }

    fn character_length(&mut self) -> Parsed<Option<CharacterLength>> {
        if !self.eat(&Token::LParen) {
            return Ok(None);
        }
        let length = self.integer()?;
        if !self.eat_extension(&["characters"], SyntaxExtension::OtherSpelling) && self.eat_keyword(K::OCTETS) {
            self.reject_unless_legacy("a length in OCTETS")?;
        }
        self.expect(&Token::RParen)?;
        Ok(Some(CharacterLength::IntegerLength { length, unit: None }))
    }

    fn time_zone(&mut self) -> Parsed<TimezoneInfo> {
        let zone = match (self.keyword(), self.keyword_at(1)) {
            (K::WITH, K::TIME) => TimezoneInfo::WithTimeZone,
            (K::WITHOUT, K::TIME) => TimezoneInfo::WithoutTimeZone,
            _ => return Ok(TimezoneInfo::None),
        };
        self.skip(2);
        self.expect_keyword(K::ZONE)?;
        Ok(zone)
    }

    fn interval_type(&mut self) -> Parsed<DataType> {
        let Some(first) = self.interval_field() else {
            return Ok(DataType::Interval { fields: None, precision: self.precision()? });
        };
        let last = self.last_interval_field(&first)?;
        let precision = self.precision_of_field(last.as_ref().unwrap_or(&first))?;
        Ok(DataType::Interval { fields: interval_fields(&first, last.as_ref()), precision })
    }

    pub(super) fn interval_field(&mut self) -> Option<DateTimeField> {
        let field = field_of_word(self.keyword())?;
        self.skip(1);
        Some(field)
    }

    /// `TO field`, if the first field can begin a range.
    pub(super) fn last_interval_field(&mut self, first: &DateTimeField) -> Parsed<Option<DateTimeField>> {
        if matches!(first, DateTimeField::Month | DateTimeField::Second) || !self.eat_keyword(K::TO) {
            return Ok(None);
        }
        let last = field_of_word(self.keyword());
        if last.is_none() || interval_fields(first, last.as_ref()).is_none() {
            return Err(self.error());
        }
        self.skip(1);
        Ok(last)
    }

    /// In PostgreSQL only seconds have digits.
    pub(super) fn precision_of_field(&mut self, field: &DateTimeField) -> Parsed<Option<u64>> {
        if self.opens_at(0) && *field != DateTimeField::Second {
            self.require(SyntaxExtension::IdleClause)?;
        }
        self.precision()
    }

    fn precision(&mut self) -> Parsed<Option<u64>> {
        if self.opens_at(0) { self.parenthesized(Self::integer).map(Some) } else { Ok(None) }
    }

    pub(super) fn integer(&mut self) -> Parsed<u64> {
        let Token::Number(digits, _) = self.token() else { return Err(self.error()) };
        let number = digits.parse::<u64>().map_err(|_| self.error())?;
        self.skip(1);
        Ok(number)
    }

    fn signed_integer(&mut self) -> Parsed<i64> {
        let is_negative = !self.eat(&Token::Plus) && self.eat(&Token::Minus);
        let number = i64::try_from(self.integer()?).unwrap_or(i64::MAX);
        Ok(if is_negative { -number } else { number })
    }
}

/// The built-in type that one word names. Those that are no keywords of PostgreSQL may be written with modifiers.
fn type_of_word(keyword: K, has_modifiers: bool) -> Option<DataType> {
    Some(match keyword {
        K::INT => DataType::Int(None),
        K::INTEGER => DataType::Integer(None),
        K::SMALLINT => DataType::SmallInt(None),
        K::BIGINT => DataType::BigInt(None),
        K::REAL => DataType::Real,
        K::BOOLEAN => DataType::Boolean,
        _ if has_modifiers => return None,
        K::INT2 => DataType::Int2(None),
        K::INT4 => DataType::Int4(None),
        K::INT8 => DataType::Int8(None),
        K::FLOAT4 => DataType::Float4,
        K::FLOAT8 => DataType::Float8,
        K::BOOL => DataType::Bool,
        K::TEXT => DataType::Text,
        K::BYTEA => DataType::Bytea,
        K::DATE => DataType::Date,
        K::UUID => DataType::Uuid,
        K::JSON => DataType::JSON,
        K::JSONB => DataType::JSONB,
        K::REGCLASS => DataType::Regclass,
        K::TRIGGER => DataType::Trigger,
        K::TSVECTOR => DataType::TsVector,
        K::TSQUERY => DataType::TsQuery,
        _ => return None,
    })
}

fn field_of_word(keyword: K) -> Option<DateTimeField> {
    Some(match keyword {
        K::YEAR => DateTimeField::Year,
        K::MONTH => DateTimeField::Month,
        K::DAY => DateTimeField::Day,
        K::HOUR => DateTimeField::Hour,
        K::MINUTE => DateTimeField::Minute,
        K::SECOND => DateTimeField::Second,
        _ => return None,
    })
}

/// `None` for two fields that form no range.
fn interval_fields(first: &DateTimeField, last: Option<&DateTimeField>) -> Option<IntervalFields> {
    use DateTimeField::{Day, Hour, Minute, Month, Second, Year};
    Some(match (first, last) {
        (Year, None) => IntervalFields::Year,
        (Month, None) => IntervalFields::Month,
        (Day, None) => IntervalFields::Day,
        (Hour, None) => IntervalFields::Hour,
        (Minute, None) => IntervalFields::Minute,
        (Second, None) => IntervalFields::Second,
        (Year, Some(Month)) => IntervalFields::YearToMonth,
        (Day, Some(Hour)) => IntervalFields::DayToHour,
        (Day, Some(Minute)) => IntervalFields::DayToMinute,
        (Day, Some(Second)) => IntervalFields::DayToSecond,
        (Hour, Some(Minute)) => IntervalFields::HourToMinute,
        (Hour, Some(Second)) => IntervalFields::HourToSecond,
        (Minute, Some(Second)) => IntervalFields::MinuteToSecond,
        _ => return None,
    })
}
