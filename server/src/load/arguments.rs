//! The flags of `meridian load`.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{BoolishValueParser, PossibleValuesParser, TypedValueParser};
use meridian_pgtypes::date_style::DateOrder;
use meridian_pgtypes::{FormatSettings, TimeZone};
use meridian_planner_files::load::{AllowedLoss, ClockChoice, EpochUnit, LoadOptions, TextDialect, parse_zone};
use meridian_proto::SqlType;

use super::kept_flags::KeptFlags;

const MARKS: [(&str, u8); 2] = [("point", b'.'), ("comma", b',')];
const ORDERS: [(&str, DateOrder); 3] = [("dmy", DateOrder::Dmy), ("mdy", DateOrder::Mdy), ("ymd", DateOrder::Ymd)];
const DIALECTS: [(&str, TextDialect); 3] =
    [("csv", TextDialect::Csv), ("spark", TextDialect::Spark), ("text", TextDialect::Text)];
const CHOICES: [(&str, ClockChoice); 2] = [("earlier", ClockChoice::Earlier), ("later", ClockChoice::Later)];
const ACTIONS: [(&str, ConflictAction); 2] = [("skip", ConflictAction::Skip), ("update", ConflictAction::Update)];
const UNITS: [(&str, EpochUnit); 5] = [
    ("s", EpochUnit::Seconds),
    ("ms", EpochUnit::Milliseconds),
    ("us", EpochUnit::Microseconds),
    ("ns", EpochUnit::Nanoseconds),
    ("spreadsheet", EpochUnit::SpreadsheetDays),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConflictAction {
    Skip,
    Update,
}

#[derive(Debug, Args)]
pub struct LoadArgs {
    /// Parquet, CSV, TSV, JSON or line protocol; plain, or with gzip, zstd or Brotli; directories, pipes, or - (stdin)
    #[arg(value_name = "FILE", required = true)]
    pub(super) files: Vec<PathBuf>,
    /// An access node
    #[arg(
        long,
        value_name = "URL",
        env = "MERIDIAN_TO",
        hide_env_values = true,
        default_value = "postgresql://meridian@127.0.0.1:5433/meridian"
    )]
    pub(super) to: String,
    /// The table for all files, as SQL names it [default: one for each argument, by its name]
    #[arg(long, value_name = "NAME")]
    pub(super) table: Option<String>,
    /// Print the CREATE TABLE, without connecting
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Also load files that were already loaded into the table
    #[arg(long)]
    pub(super) again: bool,
    /// Load only the rows that the table lacks, by comparing all their values
    #[arg(long, conflicts_with_all = ["again", "on_conflict"])]
    pub(super) missing: bool,
    /// What a row does whose key the table has [default: fail]
    #[arg(long, value_name = "ACTION", value_parser = one_of(&ACTIONS))]
    pub(super) on_conflict: Option<ConflictAction>,
    /// The time column of a new hypertable [default: the first with a time in every row]
    #[arg(long, value_name = "COLUMN")]
    time: Option<String>,
    /// SQL that computes the time from the other columns, for the column of --time or a new one
    #[arg(long, value_name = "SQL")]
    time_expression: Option<String>,
    /// Create a plain table
    #[arg(long, conflicts_with = "time")]
    plain: bool,
    /// The type of a new column; may be repeated
    #[arg(long = "type", value_name = "COLUMN=TYPE", value_parser = parse_type)]
    types: Vec<(String, SqlType)>,
    /// A value that means NULL in every column; may be repeated
    #[arg(long = "null", value_name = "TEXT", allow_hyphen_values = true)]
    nulls: Vec<String>,
    /// One character, or `tab`
    #[arg(long, value_name = "CHARACTER", value_parser = parse_delimiter)]
    delimiter: Option<u8>,
    /// The decimal mark
    #[arg(long, value_name = "MARK", value_parser = one_of(&MARKS))]
    decimal: Option<u8>,
    /// The order of dates like 01/02/2024
    #[arg(long, value_name = "ORDER", ignore_case = true, value_parser = one_of(&ORDERS))]
    datestyle: Option<DateOrder>,
    /// The first of the hundred years that two digits stand for
    #[arg(long, value_name = "YEAR", value_parser = clap::value_parser!(u16).range(1000..=9900))]
    first_year: Option<u16>,
    /// The unit of times that are numbers
    #[arg(long, value_name = "UNIT", value_parser = one_of(&UNITS))]
    epoch: Option<EpochUnit>,
    /// The zone of times that name none: a name, or an offset such as -04:00 [default: UTC]
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true, value_parser = parse_time_zone)]
    timezone: Option<(String, TimeZone)>,
    /// The reading of a time that a change of clocks repeats or skips, where the order of the rows does not tell
    #[arg(long, value_name = "READING", value_parser = one_of(&CHOICES))]
    clock_change: Option<ClockChoice>,
    /// An encoding that is not detected, such as windows-1251
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
    /// Whether the first row names the columns: yes or no
    #[arg(long, value_name = "ANSWER", value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    header: Option<bool>,
    /// Read quotes as ordinary characters
    #[arg(long)]
    no_quotes: bool,
    /// Read values as COPY's CSV, as Spark's CSV with backslashes, or as COPY's text format
    #[arg(long, value_name = "NAME", value_parser = one_of(&DIALECTS))]
    dialect: Option<TextDialect>,
    /// Remove the spaces around strings without quotes
    #[arg(long)]
    trim: bool,
    /// Lines above the header
    #[arg(long, value_name = "COUNT")]
    skip: Option<u64>,
    /// Rows between the header and the data, such as units
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    skip_after_header: u16,
    /// Rows below the data, such as totals
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
    skip_footer: u16,
    /// Where the rows are within a JSON document, such as data.records
    #[arg(long, value_name = "PATH")]
    rows: Option<String>,
    /// Load a JSON document as one row, even if it holds a table
    #[arg(long, conflicts_with = "rows")]
    whole_objects: bool,
    /// Make no columns of directories like pump=p1
    #[arg(long)]
    pub(super) no_path_keys: bool,
    /// Make a row of each value in the columns that are named by dates, years, periods, months or hours
    #[arg(long)]
    unpivot: bool,
    /// Go on in spite of this difference between the file and the table; may be repeated
    #[arg(long, value_name = "LOSS", value_delimiter = ',', value_parser = one_of(&AllowedLoss::NAMES))]
    allow: Vec<AllowedLoss>,
    /// Go on although an earlier load of the table had other flags, such as --timezone
    #[arg(long)]
    pub(super) new_flags: bool,
}

impl LoadArgs {
    /// A given flag that would change the table or the values, and has no meaning for line protocol.
    pub(super) fn flag_for_other_formats(&self) -> Option<&'static str> {
        let flags = [
            (self.time.is_some(), "--time"),
            (self.time_expression.is_some(), "--time-expression"),
            (self.plain, "--plain"),
            (!self.types.is_empty(), "--type"),
            (!self.nulls.is_empty(), "--null"),
            (self.missing, "--missing"),
            (self.unpivot, "--unpivot"),
            (self.epoch == Some(EpochUnit::SpreadsheetDays), "--epoch spreadsheet"),
        ];
        flags.into_iter().find(|(is_given, _)| *is_given).map(|(_, flag)| flag)
    }

    /// The given flags without which a later run could read the same rows in another way.
    pub(super) fn kept_flags(&self) -> KeptFlags {
        let mut flags = KeptFlags::default();
        flags.add("--timezone", self.timezone.as_ref().map(|(name, _)| name));
        flags.add("--datestyle", name_of(&ORDERS, self.datestyle));
        flags.add("--decimal", name_of(&MARKS, self.decimal));
        flags.add("--first-year", self.first_year);
        flags.add("--epoch", name_of(&UNITS, self.epoch));
        flags.add("--time-expression", self.time_expression.as_ref());
        for null in &self.nulls {
            flags.add("--null", Some(null));
        }

        flags.add("--encoding", self.encoding.as_ref());
        flags.add("--delimiter", self.delimiter.map(char::from));
        flags.add("--dialect", name_of(&DIALECTS, self.dialect));
        flags.add("--header", self.header.map(|has_header| if has_header { "yes" } else { "no" }));
        flags.add("--skip", self.skip);
        flags.add("--skip-after-header", Some(self.skip_after_header).filter(|count| *count > 0));
        flags.add("--skip-footer", Some(self.skip_footer).filter(|count| *count > 0));
        flags.add("--rows", self.rows.as_ref());
        flags.add("--no-quotes", self.no_quotes.then_some(""));
        flags.add("--trim", self.trim.then_some(""));
        flags.add("--no-path-keys", self.no_path_keys.then_some(""));
        flags
    }

    pub(super) fn options(&self) -> LoadOptions {
        let mut format = FormatSettings::default();
        if let Some((_, zone)) = &self.timezone {
            format.time_zone = zone.clone();
        }
        LoadOptions {
            time_column: self.time.clone(),
            time_expression: self.time_expression.clone(),
            is_plain: self.plain,
            dialect: self.dialect,
            trims: self.trim,
            clock_choice: self.clock_change,
            table_columns: Vec::new(),
            types: self.types.clone(),
            nulls: self.nulls.clone(),
            delimiter: self.delimiter,
            decimal_mark: self.decimal,
            date_order: self.datestyle,
            first_year: self.first_year,
            epoch: self.epoch,
            encoding: self.encoding.clone(),
            has_header: self.header,
            has_no_quotes: self.no_quotes,
            lines_before_header: self.skip,
            rows_after_header: self.skip_after_header.into(),
            footer_rows: self.skip_footer.into(),
            rows_path: self.rows.clone(),
            has_whole_objects: self.whole_objects,
            unpivots: self.unpivot,
            allowed_losses: self.allow.clone(),
            format,
        }
    }
}

fn one_of<T: Copy + Send + Sync + 'static>(choices: &'static [(&'static str, T)]) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(choices.iter().map(|(name, _)| *name)).try_map(move |given| {
        choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(&given)).map(|(_, value)| *value).ok_or("unknown")
    })
}

fn name_of<T: Copy + PartialEq>(choices: &[(&'static str, T)], given: Option<T>) -> Option<&'static str> {
    choices.iter().find(|(_, value)| Some(*value) == given).map(|(name, _)| *name)
}

fn parse_type(text: &str) -> Result<(String, SqlType), &'static str> {
    let (column, name) = text.rsplit_once('=').ok_or("expected COLUMN=TYPE")?;
    Ok((column.to_owned(), SqlType::parse(name).ok_or("this is no built-in type")?))
}

fn parse_delimiter(text: &str) -> Result<u8, &'static str> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Ok(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Ok(*byte),
        _ => Err("expected one ASCII character other than a quote"),
    }
}

/// Also returns the text, since the zone's own name of an offset has SQL's sign.
fn parse_time_zone(text: &str) -> Result<(String, TimeZone), &'static str> {
    let zone = parse_zone(text).ok_or("expected a name such as Europe/Berlin, or an offset such as -04:00")?;
    Ok((text.to_owned(), zone))
}
