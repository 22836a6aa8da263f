//! Finds the columns that together are the time of a file. Their labels and first values suggest them, and a pass over
//! all rows confirms them.

use meridian_pgtypes::date_style::DateOrder;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::time::{US_PER_DAY, US_PER_SECOND};

use super::labels::{hints_at_time, is_id_label, words_of};
use super::options::{EpochUnit, LoadOptions, bad_file};
use super::profile::{ColumnProfile, ValueClass, ValueSpelling, widen};
use super::rows::FileCopy;
use super::target::TargetColumn;
use super::time_parts::{DerivedTime, TimePart, TimeParts, parse_span_us};
use super::time_recipe::TimeRecipe;
use super::time_text::{YEARS, parse_clock_us, parse_period_us, parse_whole};
use super::wide_tables::LabelKind;

const YEAR: &[&str] = &["year", "yr", "yyyy", "yy", "jahr", "año", "ano", "anno", "année", "annee"];
const QUARTER: &[&str] = &["quarter", "qtr", "quartal", "trimestre"];
const MONTH: &[&str] = &["month", "mo", "mon", "mm", "monat", "mes", "mois"];
const WEEK: &[&str] = &["week", "wk", "isoweek", "weekofyear", "woche", "semana", "semaine"];
const DAY: &[&str] = &["day", "dy", "dd", "da", "dom", "dayofmonth", "dateofmonth", "date", "dia", "día", "jour"];
const DAY_OF_YEAR: &[&str] = &["doy", "dayofyear", "jday", "yday", "julianday"];
const HOUR: &[&str] = &["hour", "hr", "hh", "hourofday", "hourending", "stunde", "hora", "heure"];
const MINUTE: &[&str] = &["minute", "min", "mi", "mn", "mm"];
const SECOND: &[&str] = &["second", "sec", "ss"];
const CLOCK: &[&str] = &["time", "clock", "timeofday", "hhmm", "hhmmss", "hrmn", "uhrzeit", "zeit", "hora", "heure"];
/// Loggers also name a clock after its zone.
const ZONES: &[&str] = &["utc", "gmt", "lst", "est", "cst", "mst", "pst", "cet"];
const PERIOD: &[&str] = &["date", "time", "period", "timeperiod", "month", "yearmonth", "yyyymm", "quarter", "week"];
/// Words before `year` that make it a unit, as in `hours_per_year`, or a year that does not begin in January.
const OTHER_YEARS: &[&str] = &["per", "of", "academic", "financial", "fiscal", "school", "water"];

/// A column as a possible part of a time.
#[derive(Clone)]
struct PartColumn<'a> {
    name: &'a str,
    /// The label without case, separators and units.
    stem: String,
    lacks_label: bool,
    /// Whether `--type` says what its values are.
    has_given_type: bool,
    sql_type: &'a SqlType,
    profile: &'a ColumnProfile,
    /// Its first value, if it is a text or a time of day.
    example: &'a str,
}

/// The possible recipes for the time of a file, the finest first. A column of dates alone needs none.
pub(super) fn suggest_recipes(copy: &FileCopy, options: &LoadOptions) -> Vec<TimeRecipe> {
    let columns = part_columns(copy, options);
    let day = find_label_time(copy)
        .map(|label| vec![label])
        .or_else(|| find_packed_date(copy, &columns, options))
        .or_else(|| find_finest_day(&columns, options))
        .or_else(|| find_epoch(&columns))
        .or_else(|| find_prefixed_day(&columns, options))
        .or_else(|| find_qualified_period(&columns))
        .or_else(|| find_unlabeled_day(&columns));
    let Some(day) = day else { return Vec::new() };
    let last = day[day.len() - 1].0;

    let mut recipes = Vec::new();
    if last.is_day() {
        let clocks = find_clocks(&columns, &day);
        recipes.extend(clocks.into_iter().map(|clock| [day.clone(), clock].concat()));
    }
    if last != TimePart::Date {
        recipes.push(day);
    }
    recipes
}

/// The column with the dates or periods in the header of a wide table. Other dates describe a whole row of that table.
pub(super) fn find_label_time(copy: &FileCopy) -> Option<(TimePart, String)> {
    let wide = copy.file.layout.as_ref()?.wide.as_ref()?;
    let part = match wide.kind {
        LabelKind::Date => TimePart::Date,
        LabelKind::Period => TimePart::Period,
        LabelKind::Hour | LabelKind::Clock | LabelKind::Month => return None,
    };
    let column = copy.file.columns.iter().position(|column| column.position == wide.label_position())?;
    Some((part, copy.conversions[column].target.name.clone()))
}

/// Computes the time of every row. `is_guess` also rejects numbers that only might be clocks.
pub(super) fn try_recipe(
    copy: &FileCopy,
    recipe: &TimeRecipe,
    target: &TargetColumn,
    is_guess: bool,
    options: &LoadOptions,
) -> Result<DerivedTime, SqlError> {
    let locate = |(part, name): &(TimePart, String)| {
        let column = copy.conversions.iter().position(|conversion| conversion.target.name == *name);
        Ok((*part, column.ok_or_else(|| bad_file(format!("{} has no column {name}", copy.file.input.name)))?))
    };
    let parts = TimeParts(recipe.iter().map(locate).collect::<Result<_, SqlError>>()?);

    let mut range_us = None;
    let mut has_hours = false;
    copy.for_records(&parts.columns(), options, |_, record| {
        let local_us = parts.local_us(&copy.conversions, record, options);
        let local_us = local_us.map_err(|reason| copy.file.bad_value(record.line, &target.name, &reason))?;
        widen(&mut range_us, local_us);
        has_hours |= local_us.rem_euclid(US_PER_DAY) >= 3600 * US_PER_SECOND;
        Ok(true)
    })?;

    let is_packed = recipe.iter().any(|(part, _)| matches!(part, TimePart::HourMinute | TimePart::HourMinuteSecond));
    if is_guess && is_packed && !has_hours {
        return Err(bad_file(format!("the numbers of {} are too small for clocks", recipe[recipe.len() - 1].1)));
    }
    Ok(DerivedTime { target: target.clone(), parts, range_us, earlier_rows: Vec::new() })
}

fn part_columns<'a>(copy: &'a FileCopy, options: &LoadOptions) -> Vec<PartColumn<'a>> {
    let mut columns = Vec::new();
    for (column, conversion) in copy.file.columns.iter().zip(&copy.conversions) {
        let TargetColumn { name, sql_type, .. } = &conversion.target;
        let label = if column.label.is_empty() { name } else { &column.label };
        let stem = words_of(label.split(['(', '[']).next().unwrap_or_default()).concat();
        let first =
            column.profile.classes.iter().find(|(class, ..)| matches!(class, ValueClass::Text | ValueClass::Time));
        let example = first.map_or("", |(.., first)| first.value.trim_matches('"'));
        if !column.has_nulls {
            columns.push(PartColumn {
                name,
                stem,
                lacks_label: column.label.is_empty(),
                has_given_type: column.given_type(options).is_some(),
                sql_type,
                profile: &column.profile,
                example,
            });
        }
    }
    columns
}

/// A count since 1970 in a column like `starttime`, or in the first of a file without a header, as exchanges and
/// loggers write it. It might be an id, so it stays.
fn find_epoch(columns: &[PartColumn]) -> Option<TimeRecipe> {
    let unit_of = |column: &PartColumn| {
        let (min, max) = column.profile.number_range?;
        EpochUnit::of_range(min as f64, max as f64)
    };
    let is_hinted = |column: &&PartColumn| hints_at_time(&column.stem) && !column.has_given_type;
    // The ids of an exchange's trades look like seconds, and a later column has their milliseconds.
    let has_finer = columns.iter().filter_map(unit_of).any(|unit| unit != EpochUnit::Seconds);
    let is_first = |column: &&PartColumn| {
        let may_be_id = has_finer && unit_of(column) == Some(EpochUnit::Seconds) && !column.profile.has_fractions();
        column.name == "column1" && !may_be_id
    };

    let counts = || columns.iter().filter(|column| unit_of(column).is_some());
    let column = counts().find(is_hinted).or(counts().find(is_first))?;
    Some(vec![(TimePart::Epoch, column.name.to_owned())])
}

/// Digits like `20240131` in every row are a date under any label, and finer than a year or a month beside them.
fn find_finest_day(columns: &[PartColumn], options: &LoadOptions) -> Option<TimeRecipe> {
    let named = find_day(columns, options);
    if named.iter().flatten().any(|(part, _)| part.is_day() || *part == TimePart::Span) {
        return named;
    }

    let is_compact = |column: &&PartColumn| {
        let PartColumn { name, profile, has_given_type, .. } = column;
        let has_only_dates = profile.classes.len() == 1 && !profile.has_spelling(ValueSpelling::NotCompact);
        has_only_dates && profile.number_range.is_some() && !has_given_type && !is_id_label(name)
    };
    let Some(column) = columns.iter().find(is_compact) else { return named };
    let has_clock = column.profile.number_range.is_some_and(|(_, max)| max >= 100_000_000);
    Some(vec![(if has_clock { TimePart::CompactTime } else { TimePart::CompactDate }, column.name.to_owned())])
}

/// The parts whose labels begin alike, such as `obs_year` and `obs_month`, if the file has only one such year.
fn find_prefixed_day(columns: &[PartColumn], options: &LoadOptions) -> Option<TimeRecipe> {
    let years = columns.iter().filter(|column| has_years(column));
    let prefixes: Vec<_> = years.filter_map(|column| column.stem.strip_suffix("year")).collect();
    let [prefix] = prefixes[..] else { return None };
    if OTHER_YEARS.iter().any(|word| prefix.ends_with(word)) {
        return None;
    }

    let mut parts = Vec::new();
    for column in columns {
        if let Some(stem) = column.stem.strip_prefix(prefix) {
            parts.push(PartColumn { stem: stem.to_owned(), ..column.clone() });
        }
    }
    let recipe = find_day(&parts, options)?;

    // A year alone, such as `birth_year`, seldom is the time of its row. The letter of `iyear` only names a type.
    (recipe.len() > 1 || prefix.len() <= 1).then_some(recipe)
}

/// Periods below a label with further words, such as `REF_DATE`.
fn find_qualified_period(columns: &[PartColumn]) -> Option<TimeRecipe> {
    let is_period = |column: &&PartColumn| {
        let is_named = words_of(column.name).iter().any(|word| [PERIOD, MONTH].concat().contains(&word.as_str()));
        is_named && parse_period_us(column.example).is_some()
    };
    let column = columns.iter().find(is_period)?;
    Some(vec![(TimePart::Period, column.name.to_owned())])
}

/// Without a header, the columns after one of years show what they are by running through all months, days and hours.
fn find_unlabeled_day(columns: &[PartColumn]) -> Option<TimeRecipe> {
    const CYCLES: [(TimePart, (i64, i64)); 3] =
        [(TimePart::Month, (1, 12)), (TimePart::Day, (1, 31)), (TimePart::Hour, (0, 23))];
    let mut from_year = columns.iter().filter(|column| column.lacks_label).skip_while(|column| !has_years(column));

    let mut parts = vec![(TimePart::Year, from_year.next()?.name.to_owned())];
    for (column, (part, range)) in from_year.zip(CYCLES) {
        if column.profile.number_range != Some(range) {
            break;
        }
        parts.push((part, column.name.to_owned()));
    }
    (parts.len() > 1).then_some(parts)
}

fn has_years(column: &PartColumn) -> bool {
    column.profile.number_range.is_some_and(|(min, max)| YEARS.contains(&min) && YEARS.contains(&max))
}

/// A column `date` with digits that end in the year, if `--datestyle` or its values leave one order of day and month.
fn find_packed_date(copy: &FileCopy, columns: &[PartColumn], options: &LoadOptions) -> Option<TimeRecipe> {
    if columns.iter().any(|column| *column.sql_type == SqlType::Date) {
        return None;
    }
    let column = columns.iter().find(|column| column.stem == "date")?;
    let target = TargetColumn::new(column.name, SqlType::Date);

    let mut fitting = Vec::new();
    for (order, part) in [(DateOrder::Mdy, TimePart::MonthDayYear), (DateOrder::Dmy, TimePart::DayMonthYear)] {
        let recipe = vec![(part, column.name.to_owned())];
        let is_allowed = options.date_order.is_none_or(|given| given == order);
        if is_allowed && try_recipe(copy, &recipe, &target, true, options).is_ok() {
            fitting.push(recipe);
        }
    }
    if fitting.len() == 1 { fitting.pop() } else { None }
}

/// The parts down to the day, or as far as the file has them.
fn find_day(columns: &[PartColumn], options: &LoadOptions) -> Option<TimeRecipe> {
    let only = |part: TimePart, column: &PartColumn| vec![(part, column.name.to_owned())];
    if let Some(date) = columns.iter().find(|column| *column.sql_type == SqlType::Date) {
        return Some(only(TimePart::Date, date));
    }
    if let Some(span) = columns.iter().find(|column| parse_span_us(column.example, options).is_some()) {
        return Some(only(TimePart::Span, span));
    }

    let mut parts = Vec::new();
    let has_year = add_part(&mut parts, TimePart::Year, YEAR, columns);
    let has_month = has_year && add_part(&mut parts, TimePart::Month, MONTH, columns);
    let has_day = has_month && add_part(&mut parts, TimePart::Day, DAY, columns);
    // Without a month, two digits are as likely an age.
    let is_short = |column: &PartColumn| column.profile.number_range.is_some_and(|(_, max)| max < 100);
    if has_month && columns.iter().any(|column| column.name == parts[0].1 && is_short(column)) {
        parts[0].0 = TimePart::ShortYear;
    }
    if has_year && !has_day {
        let mut by_ordinal = parts[..1].to_vec();
        if add_part(&mut by_ordinal, TimePart::DayOfYear, DAY_OF_YEAR, columns) {
            return Some(by_ordinal);
        }
    }

    let is_named =
        |column: &&PartColumn| PERIOD.contains(&column.stem.as_str()) || YEAR.contains(&column.stem.as_str());
    let may_be_period = |column: &&PartColumn| is_named(column) || column.lacks_label;
    let periods = || columns.iter().filter(|column| parse_period_us(column.example).is_some() && !is_season(column));
    // `2016-W05` and `2016-Q2` need no label, unlike `2010/11`, which may be a season.
    let is_evident = |column: &&PartColumn| !has_month && column.example.contains(['W', 'Q']);
    let period = periods().find(may_be_period).or_else(|| periods().find(is_evident));
    match period {
        Some(period) if !has_day => Some(only(TimePart::Period, period)),
        _ if has_month => Some(parts),
        _ if has_year => {
            let has_week =
                columns.iter().any(|column| WEEK.contains(&column.stem.as_str()) && column.example.is_empty());
            let (part, labels) = if has_week { (TimePart::Week, WEEK) } else { (TimePart::Quarter, QUARTER) };
            add_part(&mut parts, part, labels, columns);
            Some(parts)
        }
        // Numbers like 2016 and 195803, and the values of Parquet, have no example.
        _ => {
            let may_be_number = |column: &&PartColumn| {
                let is_small = column.profile.number_range.is_some_and(|(min, _)| min < YEARS.start);
                column.example.is_empty() && !is_small && !["quarter", "week"].contains(&column.stem.as_str())
            };
            let period = columns.iter().filter(is_named).find(may_be_number)?;
            // Beside a clock, 190105 is a day in 2019 rather than a month in 1901.
            let is_clock = |column: &PartColumn| column.name != period.name && CLOCK.contains(&column.stem.as_str());
            let may_be_day = period.stem == "date" && columns.iter().any(is_clock);
            if may_be_day { None } else { Some(only(TimePart::Period, period)) }
        }
    }
}

/// Whether a column of years has values like `2001/02`, which end with the next year and not with a month.
fn is_season(column: &PartColumn) -> bool {
    let Some((first, second)) = column.example.split_once(['/', '-']) else { return false };
    let next_year = parse_whole(first).map(|year| (year + 1) % 100);
    YEAR.contains(&column.stem.as_str()) && next_year == parse_whole(second)
}

/// The readings of the columns that may have the time of day.
fn find_clocks(columns: &[PartColumn], day: &TimeRecipe) -> Vec<TimeRecipe> {
    let is_free = |column: &&PartColumn| day.iter().all(|(_, name)| name != column.name);
    let is_named = |column: &&PartColumn| {
        let stem = column.stem.as_str();
        let is_local = stem
            .strip_suffix("time")
            .or(stem.strip_prefix("time"))
            .is_some_and(|rest| rest == "local" || ZONES.contains(&rest));
        is_local || [CLOCK, ZONES, HOUR].iter().any(|words| words.contains(&stem))
    };
    let is_clock = |column: &&PartColumn| *column.sql_type == SqlType::Time || parse_clock_us(column.example).is_some();
    let clocks: Vec<_> = columns.iter().filter(is_free).filter(is_clock).collect();
    let mut from_day = columns.iter().skip_while(|column| column.name != day[day.len() - 1].1);
    let twin =
        from_day.next().filter(|column| column.stem.contains("date")).map(|column| column.stem.replace("date", "time"));
    let is_twin = |clock: &&PartColumn| twin.as_ref().is_some_and(|twin| clock.stem.starts_with(twin));
    // A clock of another name must follow the date, and be the only one, unlike `sunrise` and `sunset`.
    let next = from_day.next();
    let follows_day = |clock: &&PartColumn| clocks.len() == 1 && next.is_some_and(|next| next.name == clock.name);
    let all = || clocks.iter().copied();
    if let Some(clock) = all().find(is_twin).or(all().find(is_named)).or(all().find(follows_day)) {
        return vec![vec![(TimePart::Clock, clock.name.to_owned())]];
    }

    let mut readings = Vec::new();
    let mut parts = day.clone();
    if add_part(&mut parts, TimePart::Hour, HOUR, columns) {
        if add_part(&mut parts, TimePart::Minute, MINUTE, columns) {
            add_part(&mut parts, TimePart::Second, SECOND, columns);
        }
        readings.push(parts.split_off(day.len()));
    }
    // Without a header, a midnight of zeros shows that the digits after a date are its clock.
    let has_midnight = |column: &&PartColumn| {
        let PartColumn { profile, lacks_label, .. } = column;
        *lacks_label && profile.has(ValueClass::Code) && profile.number_range.is_some_and(|(min, _)| min == 0)
    };
    if let Some(column) = columns.iter().filter(is_free).find(is_named).or(next.filter(has_midnight)) {
        for part in [TimePart::HourMinute, TimePart::HourMinuteSecond, TimePart::Clock] {
            readings.push(vec![(part, column.name.to_owned())]);
        }
    }
    readings
}

/// Adds the first unused column that has one of these labels. Returns whether there is one.
fn add_part(parts: &mut TimeRecipe, part: TimePart, labels: &[&str], columns: &[PartColumn]) -> bool {
    let is_unused = |column: &&PartColumn| parts.iter().all(|(_, name)| name != column.name);
    let fits = |column: &&PartColumn| {
        let is_other = match part {
            TimePart::Day => parse_period_us(column.example).is_some(),
            TimePart::Minute => is_measurement(column, columns),
            _ => false,
        };
        labels.contains(&column.stem.as_str()) && !is_other
    };
    let Some(column) = columns.iter().filter(is_unused).find(fits) else { return false };
    parts.push((part, column.name.to_owned()));
    true
}

/// `min` is a minimum beside `max`, and `mm` is millimetres except beside `hh`.
fn is_measurement(column: &PartColumn, columns: &[PartColumn]) -> bool {
    let has = |stem: &str| columns.iter().any(|other| other.stem == stem);
    match column.stem.as_str() {
        "min" => has("max"),
        "mm" => !has("hh"),
        _ => false,
    }
}
