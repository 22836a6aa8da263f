//! Decides the type of a column and the reading of its values. Its own values decide first, then its file, then all.

use std::collections::BTreeSet;

use meridian_pgtypes::date_style::DateOrder;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::time::US_PER_DAY;

use super::conversion::ColumnConversion;
use super::dates::{DATE_ORDERS, LIKELY_SPREADSHEET_DAYS, spell_offset};
use super::file::{FileColumn, LoadFile, is_instant, may_spell_times};
use super::labels::{LabelZone, is_id_label, is_time_label, order_of, unit_of, zone_of};
use super::numbers::NumberKind;
use super::options::{AllowedLoss, EpochUnit, LoadOptions, bad_file, show_value};
use super::profile::{DECIMAL_MARKS, ExampleValue, PossibleReadings, ValueClass, ValueSpelling};
use super::target::TargetColumn;
use super::time_text::YEARS;

/// The readings that the columns of numbers and of dates exclude.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadingEvidence {
    marks: u8,
    orders: u8,
}

pub(super) struct ColumnInference<'a> {
    pub file: &'a LoadFile,
    pub column: &'a FileColumn,
    /// Evidence from this file, and from all files.
    pub evidence: [ReadingEvidence; 2],
    pub options: &'a LoadOptions,
    pub notes: &'a mut BTreeSet<String>,
}

impl ReadingEvidence {
    pub(super) fn of<'a>(files: impl IntoIterator<Item = &'a LoadFile>) -> Self {
        // The spelling of a path says nothing about that of the values within its file.
        let columns = files.into_iter().flat_map(|file| &file.columns).filter(|column| column.key.is_none());
        let profiles = columns.map(|column| &column.profile);
        profiles.filter(|profile| profile.classes.len() == 1 && !profile.has(ValueClass::QuotedNumber)).fold(
            Self::default(),
            |sum, profile| Self {
                marks: sum.marks | profile.marks.excluded,
                orders: sum.orders | profile.orders.excluded,
            },
        )
    }
}

impl ColumnInference<'_> {
    /// `None` for a column without values.
    pub(super) fn sql_type(&mut self) -> Result<Option<SqlType>, SqlError> {
        if let Some(given) = self.column.given_type(self.options).or(self.column.annotated.as_ref()) {
            return Ok(Some(given.clone()));
        }
        let inferred = self.type_of_values()?;
        Ok(match &self.column.declared {
            Some(declared) if !inferred.as_ref().is_some_and(is_instant) => Some(declared.clone()),
            _ => inferred,
        })
    }

    fn type_of_values(&mut self) -> Result<Option<SqlType>, SqlError> {
        let profile = &self.column.profile;
        let Some((class, count, _)) = profile.classes.iter().max_by_key(|(_, count, _)| *count) else {
            return Ok(None);
        };
        if profile.has(ValueClass::Nested) {
            return Ok(Some(SqlType::Jsonb));
        }
        if profile.has_offsets_like_periods() {
            return Ok(Some(SqlType::Timestamptz));
        }
        if let Some((_, _, stray)) = profile.classes.iter().find(|(other, ..)| other != class) {
            self.check_strays(*class, *count, stray)?;
            return Ok(Some(SqlType::Text));
        }
        Ok(Some(match class {
            ValueClass::Boolean => SqlType::Bool,
            ValueClass::Number => {
                let number = self.number_type()?;
                self.check_no_codes(&number)?;
                number
            }
            ValueClass::QuotedNumber if self.has_quoted_times() => {
                Some(self.number_type()?).filter(is_instant).unwrap_or(SqlType::Text)
            }
            ValueClass::QuotedNumber if self.column.declared.is_none() => {
                self.note("text, since the file has these numbers as strings (--type)");
                SqlType::Text
            }
            ValueClass::Text if profile.has_boolean_letters() => SqlType::Bool,
            ValueClass::Date if profile.has_spelling(ValueSpelling::Clock) => SqlType::Timestamptz,
            ValueClass::Date => SqlType::Date,
            ValueClass::Time => SqlType::Time,
            ValueClass::Uuid => SqlType::Uuid,
            ValueClass::QuotedNumber | ValueClass::Nested | ValueClass::Code | ValueClass::Text => SqlType::Text,
        }))
    }

    pub(super) fn conversion(&mut self, target: TargetColumn) -> Result<ColumnConversion, SqlError> {
        let FileColumn { position, profile, declared, .. } = self.column;
        let (mut mark, mut order, mut epoch) = (b'.', None, None);
        let is_number = matches!(target.sql_type, SqlType::Numeric(_)) || target.sql_type.arrow().is_numeric();
        let is_verbatim = declared.as_ref().is_some_and(|own| !(is_instant(&target.sql_type) && may_spell_times(own)));
        if is_number || is_instant(&target.sql_type) {
            mark = DECIMAL_MARKS[self.mark()?];
        }
        if is_instant(&target.sql_type) && !is_verbatim {
            self.check_no_periods()?;
            (order, epoch) = (self.order()?, self.epoch());
            match (profile.first_number(), epoch) {
                (None, _) => {}
                (_, Some(unit)) => self.note(&format!("numbers are {}", unit.description())),
                _ if self.has_compact_times() => self.note("the digits of numbers begin with year, month and day"),
                (Some(number), _) => {
                    return Err(self.reject(number, "is not a time: --epoch names the unit of numbers"));
                }
            }
        }
        let key = self.column.key.clone();
        let label_offset_s = self.label_offset_s(&target.sql_type)?;
        let adds_offset = label_offset_s.is_some() && target.sql_type == SqlType::Timestamptz;
        let is_plain = key.is_none() && !adds_offset && self.is_plain(&target.sql_type, mark);
        let conversion = ColumnConversion {
            position: *position,
            key,
            is_verbatim,
            is_plain,
            mark,
            order,
            epoch,
            keeps_spaces: false,
            label_offset_s,
            spans_clock_change: target.sql_type == SqlType::Timestamptz
                && !adds_offset
                && self.has_local_clocks(epoch)
                && self.spans_clock_change(),
            earlier_rows: Vec::new(),
            nanos: None,
            target,
        };
        self.note_changes(&conversion, is_number);
        Ok(conversion)
    }

    /// Whether a column of this type takes all values as they are.
    fn is_plain(&self, sql_type: &SqlType, mark: u8) -> bool {
        let profile = &self.column.profile;
        let has_only = |class: ValueClass| {
            !profile.has_spelling(ValueSpelling::NotPlain) && profile.classes.iter().all(|(own, ..)| *own == class)
        };
        let integers = (1 << NumberKind::Integer as u8) | (1 << NumberKind::WideInteger as u8);
        match sql_type {
            SqlType::Text => true,
            SqlType::Bool => has_only(ValueClass::Boolean),
            SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => {
                has_only(ValueClass::Number) && profile.number_kinds[0] & !integers == 0
            }
            SqlType::Float4 | SqlType::Float8 | SqlType::Numeric(None) => has_only(ValueClass::Number) && mark == b'.',
            SqlType::Timestamp | SqlType::Timestamptz => has_only(ValueClass::Date),
            _ => false,
        }
    }

    /// Tells each way in which a stored value differs from its spelling in the file.
    fn note_changes(&mut self, conversion: &ColumnConversion, is_number: bool) {
        let (profile, sql_type) = (&self.column.profile, &conversion.target.sql_type);
        let has = |spelling| profile.has_spelling(spelling);
        let is_string = matches!(sql_type, SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_));
        let (lacks_zone, has_zone) = match conversion.epoch.filter(|_| profile.first_number().is_some()) {
            Some(unit) => (unit == EpochUnit::SpreadsheetDays, unit != EpochUnit::SpreadsheetDays),
            None => (self.has_compact_times(), false),
        };
        let zone = if let Some(east_s) = conversion.label_offset_s {
            format!("times without a zone have the offset {}, as the label says", spell_offset(east_s))
        } else {
            format!("times without a zone are in {} (--timezone)", self.options.format.time_zone.name())
        };
        let is_time = sql_type.innermost().arrow().is_temporal();
        let other_mark =
            if conversion.mark == b'.' { ValueSpelling::GroupedByComma } else { ValueSpelling::GroupedByPoint };
        let is_grouped = has(other_mark) || has(ValueSpelling::GroupedOtherwise);
        let notes = [
            ((lacks_zone || has(ValueSpelling::NoZone)) && *sql_type == SqlType::Timestamptz, zone.as_str()),
            (has_zone && *sql_type == SqlType::Timestamp, "the type timestamp gets these times in UTC"),
            (conversion.spans_clock_change, "clocks change within these times, so the order of the rows counts"),
            (
                has(ValueSpelling::Abbreviation) && is_time,
                "zones like CST mean what pg_timezone_abbrevs says, or --timezone",
            ),
            (
                *sql_type == SqlType::Timestamp
                    && has(ValueSpelling::NoZone)
                    && !self.options.format.time_zone.rules().is_utc(),
                "--timezone has no effect on the type timestamp (--type)",
            ),
            (is_grouped && is_number, "separators between thousands are removed (--type)"),
            (
                has(ValueSpelling::ShortYear) && is_time && self.options.first_year.is_none(),
                "years of two digits begin with 1970 (--first-year)",
            ),
            (
                profile.first_period.is_some() && is_time,
                "in times like 08:00-09:00, the second part is read as the zone",
            ),
            (has(ValueSpelling::AccountantMinus) && is_number, "numbers like (5) and 5- are negative"),
        ];
        notes.into_iter().filter(|(applies, _)| *applies).for_each(|(_, note)| self.note(note));
        for marker in profile.markers.iter().filter(|_| !conversion.is_verbatim) {
            let is_json = matches!(sql_type, SqlType::Json | SqlType::Jsonb);
            let is_kept = is_string || is_json && (self.delimiter().is_none() || marker == b"null");
            let effect = if is_kept { "stays text (--null)" } else { "means NULL" };
            self.note(&format!("{} {effect}", show_value(marker)));
        }
    }

    /// The offset that the label gives to local times. `--timezone` overrides it, unless another column needs that.
    fn label_offset_s(&self, sql_type: &SqlType) -> Result<Option<i32>, SqlError> {
        let FileColumn { name, label, profile, declared, .. } = self.column;
        let Some(zone) = zone_of(label) else { return Ok(None) };
        let has_own_zones = profile.has_spelling(ValueSpelling::Zone) && !profile.has_spelling(ValueSpelling::NoZone);
        if has_own_zones || *declared == Some(SqlType::Timestamptz) || *sql_type == SqlType::Timestamp {
            return Ok(None);
        }

        if self.options.has_given_zone() {
            let is_local = |other: &FileColumn| {
                let has = |spelling| other.profile.has_spelling(spelling);
                let is_apart = zone_of(&other.label).is_none_or(|own| own != zone && own != LabelZone::Offset(0));
                has(ValueSpelling::NoZone) && has(ValueSpelling::Clock) && is_apart
            };
            return Ok(match zone {
                LabelZone::Offset(east_s) if self.file.columns.iter().any(is_local) => Some(east_s),
                _ => None,
            });
        }

        let stop = |reason: &str| Err(bad_file(format!("{}, column {name}: {reason}", self.file.input.name)));
        let has_times = is_time_label(label) || profile.has(ValueClass::Date) || profile.has(ValueClass::Time);
        // An expression reads clocks and strings in the zone of the load.
        let may_be_misread = has_times && self.options.time_expression.is_some() && *sql_type != SqlType::Timestamptz;
        match zone {
            LabelZone::Offset(0) => Ok(None),
            LabelZone::Offset(east_s) if may_be_misread => stop(&format!(
                "--time-expression would ignore the offset in its label: use --timezone {}",
                spell_offset(east_s)
            )),
            LabelZone::Offset(east_s) => Ok(Some(east_s)),
            LabelZone::Unclear if has_times => stop("the offset in its label is unclear: name it with --timezone"),
            LabelZone::Unclear => Ok(None),
        }
    }

    fn has_local_clocks(&self, epoch: Option<EpochUnit>) -> bool {
        let FileColumn { profile, declared, .. } = self.column;
        let has_local_numbers = match epoch {
            Some(unit) => unit == EpochUnit::SpreadsheetDays,
            None => self.has_compact_times(),
        };
        has_local_numbers
            || *declared == Some(SqlType::Timestamp)
            || profile.has_spelling(ValueSpelling::NoZone) && profile.has_spelling(ValueSpelling::Clock)
    }

    /// Whether the zone's offset changes between the earliest and the latest time, or within a day of them.
    fn spans_clock_change(&self) -> bool {
        const STEPS_MAX: usize = 10_000;
        let zone = &self.options.format.time_zone;
        let Some((first, last)) = self.column.profile.time_range_us else { return zone.fixed_offset_s().is_none() };
        let offset = |day: i64| zone.rules().offset_s_at(day * (US_PER_DAY / 1_000_000));
        let (first, last) = (first.div_euclid(US_PER_DAY) - 1, last.div_euclid(US_PER_DAY) + 2);
        zone.fixed_offset_s().is_none()
            && (first..last).step_by(7).take(STEPS_MAX).chain([last]).any(|day| offset(day) != offset(first))
    }

    /// Rejects times like `08:00-09:00`, unless other values of the column show that their end is an offset.
    fn check_no_periods(&self) -> Result<(), SqlError> {
        let profile = &self.column.profile;
        let Some(period) = &profile.first_period else { return Ok(()) };
        if profile.has_offsets_like_periods() || self.options.allows(AllowedLoss::Offsets) {
            return Ok(());
        }
        let flags = format!("use --time-expression, or {} if it ends with a zone", AllowedLoss::Offsets.flag());
        Err(self.reject(period, &format!("may be a period: {flags}")))
    }

    /// Rejects numbers that may be codes, such as `+49` and `12E3`. A minus or a fraction shows that they are none.
    fn check_no_codes(&self, number: &SqlType) -> Result<(), SqlError> {
        let FileColumn { name, profile, declared, .. } = self.column;
        let Some(code) = &profile.first_possible_code else { return Ok(()) };
        let has_minus = profile.number_range.is_some_and(|(min, _)| min < 0);
        if declared.is_some() || is_instant(number) || has_minus || profile.marks.first.is_some() {
            return Ok(());
        }
        let flags = format!("use --type {name}=text or --type {name}={}", spell_type(number));
        Err(self.reject(code, &format!("may be a code or a number: {flags}")))
    }

    /// Whether strings of digits are the times of a column.
    fn has_quoted_times(&self) -> bool {
        self.column.is_time_column(self.options)
            || is_time_label(&self.column.label) && (self.likely_epoch().is_some() || self.has_compact_times())
    }

    /// `--epoch` is about the column of `--time`, or about a spreadsheet's days. Others keep the unit that they show.
    fn epoch(&self) -> Option<EpochUnit> {
        let likely = self.likely_epoch();
        let is_other = (self.options.time_column.is_some() || self.options.epoch == Some(EpochUnit::SpreadsheetDays))
            && !self.column.is_time_column(self.options);
        if is_other && (likely.is_some() || self.has_compact_times()) { likely } else { self.options.epoch.or(likely) }
    }

    fn likely_epoch(&self) -> Option<EpochUnit> {
        let (min, max) = self.column.profile.number_range.filter(|_| !self.has_compact_times())?;
        let likely = EpochUnit::of_range(min as f64, max as f64)?;
        // 812000000 in a column `time_ns` is no count of seconds.
        unit_of(&self.column.label).is_none_or(|named| named == likely).then_some(likely)
    }

    fn delimiter(&self) -> Option<u8> {
        self.file.layout.as_ref()?.delimiter()
    }

    /// A few values of another kind are mistakes, and would turn a column of measurements into text.
    fn check_strays(&mut self, class: ValueClass, count: u64, stray: &ExampleValue) -> Result<(), SqlError> {
        let FileColumn { name, label, profile, .. } = self.column;
        let kind = match class {
            ValueClass::Number if !profile.has(ValueClass::Code) => "a number",
            ValueClass::Date => "a date",
            ValueClass::Boolean => "a boolean",
            _ => return Ok(()),
        };
        let is_id = class == ValueClass::Number && is_id_label(label);
        if !is_id && count > 1 && profile.value_count() - count <= count.div_ceil(100) {
            let flags = format!("correct it, or use --null, --skip, --skip-footer or --type {name}=text");
            return Err(self.reject(stray, &format!("is not {kind}, unlike the other values: {flags}")));
        }
        self.note(&format!("text, since {} in line {} is not {kind} (--null, --type)", stray.value, stray.line));
        Ok(())
    }

    fn number_type(&mut self) -> Result<SqlType, SqlError> {
        let FileColumn { name, label, profile, .. } = self.column;
        let kinds = profile.number_kinds[self.mark()?];
        let has = |kind: NumberKind| kinds & (1 << kind as u8) != 0;
        let plain = match (has(NumberKind::Numeric), has(NumberKind::Float)) {
            (false, false) => SqlType::Int8,
            (false, true) if !has(NumberKind::WideInteger) => SqlType::Float8,
            _ => SqlType::Numeric(None),
        };
        let is_chosen = self.column.is_time_column(self.options);
        let Some((min, max)) = profile.number_range.filter(|_| is_chosen || is_time_label(label)) else {
            return Ok(plain);
        };
        let may_be_days = LIKELY_SPREADSHEET_DAYS.contains(&min) && LIKELY_SPREADSHEET_DAYS.contains(&max);
        match self.epoch() {
            None if self.has_compact_times() => {
                Ok(if max < 100_000_000 { SqlType::Date } else { SqlType::Timestamptz })
            }
            Some(EpochUnit::SpreadsheetDays) if is_chosen || may_be_days => {
                Ok(if plain == SqlType::Int8 { SqlType::Date } else { SqlType::Timestamptz })
            }
            None if YEARS.contains(&min) && YEARS.contains(&max) => Ok(plain),
            _ if is_chosen || self.likely_epoch().is_some() => Ok(SqlType::Timestamptz),
            None if may_be_days && self.column.declared.is_none() && !self.has_other_time() => {
                let flags = format!("use --epoch spreadsheet, or --type {name}={}", spell_type(&plain));
                Err(self.reject(&profile.classes[0].2, &format!("may be a date of a spreadsheet: {flags}")))
            }
            _ => Ok(plain),
        }
    }

    /// Whether the file spells times in another way, which a spreadsheet's dates would share.
    fn has_other_time(&self) -> bool {
        self.file.columns.iter().any(|column| {
            let unit = column.profile.number_range.and_then(|(min, max)| EpochUnit::of_range(min as f64, max as f64));
            column.key.is_none()
                && (column.profile.has(ValueClass::Date) || unit.is_some() && is_time_label(&column.label))
        })
    }

    /// Whether all numbers are times like 20240131.
    fn has_compact_times(&self) -> bool {
        self.column.profile.number_range.is_some() && !self.column.profile.has_spelling(ValueSpelling::NotCompact)
    }

    /// A position in [`DECIMAL_MARKS`].
    fn mark(&mut self) -> Result<usize, SqlError> {
        let readings = &self.column.profile.marks;
        let delimiter = if self.column.key.is_some() { None } else { self.delimiter() };
        if delimiter.is_none() && !self.column.profile.has(ValueClass::QuotedNumber) {
            return Ok(0);
        }
        if let Some(given) = self.options.decimal_mark {
            return Ok(usize::from(given == b','));
        }
        // Only files with semicolons are likely to have points between thousands.
        let has_point =
            delimiter != Some(b';') && readings.first.as_ref().is_some_and(|first| first.value.contains('.'));
        let [of_file, of_all] = self.evidence.map(|evidence| evidence.marks);
        let evidence = match delimiter {
            // The numbers of JSON say nothing about its strings.
            None => [0, 0, u8::from(has_point) << 1],
            // Between commas, a column of values like "1,2" is as likely to hold lists.
            Some(b',') if has_point && [of_file, of_all].into_iter().find(|marks| *marks != 0) == Some(1) => [0; 3],
            Some(_) => [of_file, of_all, u8::from(has_point) << 1],
        };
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

    fn order(&mut self) -> Result<Option<DateOrder>, SqlError> {
        let readings = &self.column.profile.orders;
        let exclude_others = |known: Option<DateOrder>| {
            DATE_ORDERS.iter().position(|order| Some(*order) == known).map_or(0, |position| !(1u8 << position))
        };
        let stated = exclude_others(order_of(&self.column.label));
        let [of_file, of_all] = self.evidence.map(|evidence| evidence.orders);
        let evidence = [stated, of_file, of_all, exclude_others(self.order_of_months())];
        if self.options.date_order.is_some() || readings.first.is_none() {
            return Ok(self.options.date_order);
        }
        let order =
            self.decide(readings, DATE_ORDERS.len(), &evidence, "order of dates: use --datestyle dmy, mdy or ymd")?;
        self.note(&format!("dates begin with the {}", ["month", "day", "year"][order]));
        Ok(Some(DATE_ORDERS[order]))
    }

    /// The order in which dates are the first days of all months or quarters. In the other one they would be the same
    /// few days in January of several years. The first of January is the same in both.
    fn order_of_months(&self) -> Option<DateOrder> {
        const SPAN_US_MIN: i64 = 2 * 365 * US_PER_DAY;
        const FIRST: u32 = 1 << 1;
        const QUARTERS: u32 = FIRST | (1 << 4) | (1 << 7) | (1 << 10);
        const MONTHS: u32 = QUARTERS | (QUARTERS << 1) | (QUARTERS << 2);
        // A quarter may be named by any of its months.
        let is_cycle = |months: u32| [MONTHS, QUARTERS, QUARTERS << 1, QUARTERS << 2].contains(&months);

        let profile = &self.column.profile;
        let (first, last) = profile.time_range_us?;
        let is_long = last.saturating_sub(first) >= SPAN_US_MIN;
        match profile.date_parts {
            _ if profile.has_spelling(ValueSpelling::ShortYear) => None,
            [months, FIRST] if is_long && (months == FIRST || is_cycle(months)) => Some(DateOrder::Mdy),
            [FIRST, months] if is_long && is_cycle(months) => Some(DateOrder::Dmy),
            _ => None,
        }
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
        self.file.bad_value(*line, &self.column.name, &format!("{value} {reason}"))
    }
}

/// The type of a number in one word, for a flag.
fn spell_type(number: &SqlType) -> String {
    if *number == SqlType::Float8 { "float8".to_owned() } else { number.to_string() }
}
