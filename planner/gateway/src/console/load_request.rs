//! The parameters in the URL of a load. Options have the names of the flags of `meridian load`, which errors quote.

use meridian_pgtypes::date_style::DateOrder;
use meridian_planner_base::error::SqlError;
use meridian_planner_files::load::{
    AllowedLoss, ClockChoice, EpochUnit, LoadOptions, TextDialect, parse_zone, table_name,
};
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

const ANSWERS: [(&str, bool); 2] = [("yes", true), ("no", false)];
const MARKS: [(&str, u8); 2] = [("point", b'.'), ("comma", b',')];
const ORDERS: [(&str, DateOrder); 3] = [("dmy", DateOrder::Dmy), ("mdy", DateOrder::Mdy), ("ymd", DateOrder::Ymd)];
const DIALECTS: [(&str, TextDialect); 3] =
    [("csv", TextDialect::Csv), ("spark", TextDialect::Spark), ("text", TextDialect::Text)];
const CHOICES: [(&str, ClockChoice); 2] = [("earlier", ClockChoice::Earlier), ("later", ClockChoice::Later)];
const UNITS: [(&str, EpochUnit); 5] = [
    ("s", EpochUnit::Seconds),
    ("ms", EpochUnit::Milliseconds),
    ("us", EpochUnit::Microseconds),
    ("ns", EpochUnit::Nanoseconds),
    ("spreadsheet", EpochUnit::SpreadsheetDays),
];

#[derive(Default)]
pub struct LoadRequest {
    /// The file's name on the user's machine. It is never used as a path.
    pub file_name: String,
    table: Option<QualifiedName>,
    /// Whether to write the rows, instead of a preview.
    pub writes: bool,
    pub options: LoadOptions,
}

impl LoadRequest {
    pub fn parse(query: &str) -> Result<Self, SqlError> {
        let mut request = Self::default();
        for (key, value) in form_urlencoded::parse(query.as_bytes()) {
            let invalid = || SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid value for --{key}: \"{value}\""));
            request.set(&key, &value).ok_or_else(invalid)?;
        }
        Ok(request)
    }

    pub fn table(&self) -> QualifiedName {
        self.table.clone().unwrap_or_else(|| QualifiedName { schema: None, name: table_name(&self.file_name) })
    }

    fn set(&mut self, key: &str, value: &str) -> Option<()> {
        let options = &mut self.options;
        match key {
            // The port has read it.
            "database" => {}
            "file" => value.clone_into(&mut self.file_name),
            "table" => self.table = Some(QualifiedName::parse(value).ok()?),
            "write" => self.writes = one_of(&ANSWERS, value)?,
            "time" => options.time_column = Some(value.to_owned()),
            "plain" => options.is_plain = one_of(&ANSWERS, value)?,
            "type" => {
                let (column, name) = value.rsplit_once('=')?;
                options.types.push((column.to_owned(), SqlType::parse(name)?));
            }
            "null" => options.nulls.push(value.to_owned()),
            "delimiter" => options.delimiter = Some(delimiter(value)?),
            "decimal" => options.decimal_mark = Some(one_of(&MARKS, value)?),
            "datestyle" => options.date_order = Some(one_of(&ORDERS, value)?),
            "first-year" => options.first_year = Some(value.parse().ok().filter(|year| (1000..=9900).contains(year))?),
            "epoch" => options.epoch = Some(one_of(&UNITS, value)?),
            "timezone" => options.format.time_zone = parse_zone(value)?,
            "clock-change" => options.clock_choice = Some(one_of(&CHOICES, value)?),
            "dialect" => options.dialect = Some(one_of(&DIALECTS, value)?),
            "trim" => options.trims = one_of(&ANSWERS, value)?,
            "encoding" => options.encoding = Some(value.to_owned()),
            "header" => options.has_header = Some(one_of(&ANSWERS, value)?),
            "no-quotes" => options.has_no_quotes = one_of(&ANSWERS, value)?,
            "skip" => options.lines_before_header = Some(value.parse().ok()?),
            "skip-after-header" => options.rows_after_header = value.parse::<u16>().ok()?.into(),
            "skip-footer" => options.footer_rows = value.parse::<u16>().ok()?.into(),
            "rows" => options.rows_path = Some(value.to_owned()),
            "whole-objects" => options.has_whole_objects = one_of(&ANSWERS, value)?,
            "unpivot" => options.unpivots = one_of(&ANSWERS, value)?,
            "allow" => options.allowed_losses.push(one_of(&AllowedLoss::NAMES, value)?),
            _ => return None,
        }
        Some(())
    }
}

fn one_of<T: Copy>(choices: &[(&str, T)], given: &str) -> Option<T> {
    choices.iter().find(|(name, _)| *name == given).map(|(_, value)| *value)
}

fn delimiter(text: &str) -> Option<u8> {
    match text.as_bytes() {
        b"tab" => Some(b'\t'),
        [byte] if !b"\"\r\n".contains(byte) => Some(*byte),
        _ => None,
    }
}
