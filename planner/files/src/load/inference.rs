//! Decides the type of a column and the reading of its values. Its own values decide first, then its file, then all.

use std::collections::BTreeSet;

use meridian_pgtypes::date_style::DateOrder;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;

use super::dates::{DATE_ORDERS, is_time_name};
use super::file::{FileColumn, LoadFile, is_instant};
use super::numbers::NumberKind;
use super::options::{EpochUnit, LoadOptions, bad_file};
use super::profile::{DECIMAL_MARKS, ExampleValue, PossibleReadings, ValueClass};
use super::rows::{ColumnConversion, TargetColumn};

/// The readings that the columns of numbers and of dates exclude.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadingEvidence {
    marks: u8,
    orders: u8,
}

pub(super) struct ColumnInference<'a> {
    pub file: &'a LoadFile,
    pub column: &'a FileColumn,
    /// Of this file, and of all files.
    pub evidence: [ReadingEvidence; 2],
    pub options: &'a LoadOptions,
    pub notes: &'a mut BTreeSet<String>,
}

impl ReadingEvidence {
    pub(super) fn of(files: &[LoadFile]) -> Self {
        let profiles = files.iter().flat_map(|file| &file.columns).map(|column| &column.profile);
        profiles.filter(|profile| profile.classes.len() == 1).fold(Self::default(), |sum, profile| Self {
            marks: sum.marks | profile.marks.excluded,
            orders: sum.orders | profile.orders.excluded,
        })
    }
}

impl ColumnInference<'_> {
    /// `None` for a column without values.
    pub(super) fn sql_type(&mut self) -> Result<Option<SqlType>, SqlError> {
        let FileColumn { profile, declared, .. } = self.column;
        let given = self.options.types.iter().find(|(name, _)| self.column.is_named(name)).map(|(_, given)| given);
        if let Some(known) = given.or(declared.as_ref()) {
            return Ok(Some(known.clone()));
        }
        let Some((class, count, _)) = profile.classes.iter().max_by_key(|(_, count, _)| *count) else {
            return Ok(None);
        };
        if profile.has(ValueClass::Nested) {
            return Ok(Some(SqlType::Jsonb));
        }
        if let Some((_, _, stray)) = profile.classes.iter().find(|(other, ..)| other != class) {
            self.check_strays(*class, *count, stray)?;
            return Ok(Some(SqlType::Text));
        }
        Ok(Some(match class {
            ValueClass::Boolean => SqlType::Bool,
            ValueClass::Number => self.number_type()?,
            ValueClass::Date if profile.has_clock => SqlType::Timestamptz,
            ValueClass::Date => SqlType::Date,
            ValueClass::Time => SqlType::Time,
            ValueClass::Uuid => SqlType::Uuid,
            ValueClass::Nested | ValueClass::Code | ValueClass::Text => SqlType::Text,
        }))
    }

    pub(super) fn conversion(&mut self, target: TargetColumn) -> Result<ColumnConversion, SqlError> {
        let FileColumn { position, profile, .. } = self.column;
        let (mut mark, mut order, mut epoch) = (b'.', DateOrder::Mdy, None);
        let is_number = matches!(target.sql_type, SqlType::Numeric(_)) || target.sql_type.arrow().is_numeric();
        if is_number || is_instant(&target.sql_type) {
            mark = DECIMAL_MARKS[self.mark()?];
        }
        if is_instant(&target.sql_type) {
            (order, epoch) = (self.order()?, self.epoch());
            epoch.into_iter().for_each(|unit| self.note(&format!("numbers are {}", unit.description())));
            if let Some((_, _, number)) = profile.classes.iter().find(|(class, ..)| *class == ValueClass::Number)
                && epoch.is_none()
                && !self.has_compact_dates()
            {
                return Err(self.reject(number, "is not a time: --epoch names the unit of numbers"));
            }
            if profile.has_nanoseconds {
                self.note("times are rounded to microseconds");
            }
        }
        if profile.lacks_zone && target.sql_type == SqlType::Timestamptz {
            self.note(&format!("times without a zone are in {} (--timezone)", self.options.format.time_zone.name()));
        }
        match &profile.marker {
            Some(marker) if target.sql_type.arrow().is_string() => self.note(&format!("{marker} stays text (--null)")),
            Some(marker) => self.note(&format!("{marker} means NULL")),
            None => {}
        }
        Ok(ColumnConversion { position: *position, target, mark, order, epoch })
    }

    pub(super) fn epoch(&self) -> Option<EpochUnit> {
        let range = self.column.profile.number_range;
        self.options.epoch.or_else(|| range.and_then(|(min, max)| EpochUnit::of_range(min as f64, max as f64)))
    }

    /// A few values of another kind are mistakes, and would turn a column of measurements into text.
    fn check_strays(&mut self, class: ValueClass, count: u64, stray: &ExampleValue) -> Result<(), SqlError> {
        let FileColumn { name, profile, .. } = self.column;
        let kind = match class {
            ValueClass::Number if !profile.has(ValueClass::Code) => "a number",
            ValueClass::Date => "a date",
            ValueClass::Boolean => "a boolean",
            _ => return Ok(()),
        };
        if count > 1 && profile.value_count() - count <= count.div_ceil(100) {
            let flags = format!("correct it, or use --null, --skip-footer or --type {name}=text");
            return Err(self.reject(stray, &format!("is not {kind}, unlike the other values: {flags}")));
        }
        self.note(&format!("text, since {} in line {} is not {kind} (--null, --type)", stray.value, stray.line));
        Ok(())
    }

    fn number_type(&mut self) -> Result<SqlType, SqlError> {
        let FileColumn { name, profile, .. } = self.column;
        let kinds = profile.number_kinds[self.mark()?];
        let has = |kind: NumberKind| kinds & (1 << kind as u8) != 0;
        let is_chosen = self.options.time_column.as_ref().is_some_and(|chosen| self.column.is_named(chosen));
        let is_likely = is_time_name(&name.to_lowercase());
        let is_within = |low: i64, high: i64| profile.number_range.is_some_and(|(min, max)| low <= min && max <= high);
        let has_unit =
            profile.number_range.is_some_and(|(min, max)| EpochUnit::of_range(min as f64, max as f64).is_some());
        if (is_chosen || is_likely) && self.has_compact_dates() && self.options.epoch.is_none() {
            return Ok(SqlType::Date);
        }
        if is_chosen || (is_likely && has_unit) {
            return Ok(SqlType::Timestamptz);
        }
        if is_likely && is_within(25_569, 60_000) {
            self.note(&format!("if these are dates of a spreadsheet, use --time {name} --epoch spreadsheet"));
        }
        Ok(match (has(NumberKind::Numeric), has(NumberKind::Float)) {
            (false, false) => SqlType::Int8,
            (false, true) if !has(NumberKind::WideInteger) => SqlType::Float8,
            _ => SqlType::Numeric(None),
        })
    }

    /// Dates like 20240131.
    fn has_compact_dates(&self) -> bool {
        let is_date = |of: i64| matches!((of / 10_000, of / 100 % 100, of % 100), (1700..=2100, 1..=12, 1..=31));
        let profile = &self.column.profile;
        profile.marks.first.is_none() && profile.number_range.is_some_and(|(min, max)| is_date(min) && is_date(max))
    }

    /// A position in [`DECIMAL_MARKS`].
    fn mark(&mut self) -> Result<usize, SqlError> {
        let readings = &self.column.profile.marks;
        let Some(delimiter) = self.file.layout.as_ref().and_then(|layout| layout.delimiter) else { return Ok(0) };
        if let Some(given) = self.options.decimal_mark {
            return Ok(usize::from(given == b','));
        }
        // Only files with semicolons are likely to have points between thousands.
        let has_point = delimiter != b';' && readings.first.as_ref().is_some_and(|first| first.value.contains('.'));
        let evidence = [self.evidence[0].marks, self.evidence[1].marks, u8::from(has_point) << 1];
        let mark = self.decide(
            readings,
            DECIMAL_MARKS.len(),
            &evidence,
            "decimal mark: use --decimal point or --decimal comma",
        )?;
        if DECIMAL_MARKS[mark] == b',' {
            self.note("the decimal mark is a comma");
        }
        Ok(mark)
    }

    fn order(&mut self) -> Result<DateOrder, SqlError> {
        let (readings, evidence) = (&self.column.profile.orders, self.evidence.map(|evidence| evidence.orders));
        if self.options.date_order.is_some() || readings.first.is_none() {
            return Ok(self.options.date_order.unwrap_or_default());
        }
        let order =
            self.decide(readings, DATE_ORDERS.len(), &evidence, "order of dates: use --datestyle dmy, mdy or ymd")?;
        self.note(&format!("dates begin with the {}", ["month", "day", "year"][order]));
        Ok(DATE_ORDERS[order])
    }

    fn decide(
        &self,
        readings: &PossibleReadings,
        count: usize,
        evidence: &[u8],
        question: &str,
    ) -> Result<usize, SqlError> {
        let Some(first) = &readings.first else { return Ok(0) };
        if let Some(conflict) = &readings.conflict {
            return Err(self.reject(conflict, &format!("and the values before it differ in their {question}")));
        }
        let mut left =
            [0].iter().chain(evidence).map(|excluded| !(readings.excluded | excluded) & ((1u8 << count) - 1));
        let decided = left.find(|left| left.count_ones() == 1).map(|left| left.trailing_zeros() as usize);
        decided.ok_or_else(|| self.reject(first, &format!("is ambiguous, and no other value shows the {question}")))
    }

    fn note(&mut self, note: &str) {
        self.notes.insert(format!("{}: {note}", self.column.name));
    }

    fn reject(&self, ExampleValue { line, value }: &ExampleValue, reason: &str) -> SqlError {
        bad_file(format!("{}, line {line}, column {}: {value} {reason}", self.file.input.name, self.column.name))
    }
}
