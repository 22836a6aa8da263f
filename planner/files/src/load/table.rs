//! The plan of a load: one table for all files, and the COPY of each.

use std::collections::{BTreeSet, HashMap};
use std::slice::from_ref;

use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::modifier::cut_name;
use meridian_proto::time::US_PER_DAY;

use super::file::{FileColumn, LoadFile, is_instant, sql_name};
use super::inference::{ColumnInference, ReadingEvidence};
use super::json_document::WHOLE_HINT;
use super::numbers::NumberKind;
use super::options::{LoadOptions, bad_file};
use super::profile::widen;
use super::rows::FileCopy;
use super::target::TargetColumn;

/// The default first. Decades of daily values would otherwise make thousands of tiny chunks.
const CHUNK_DAYS: [i64; 5] = [7, 30, 365, 3650, 36_500];

pub struct TablePlan {
    pub columns: Vec<TargetColumn>,
    /// The time column of a new hypertable, and its chunk interval in days.
    pub partitioning: Option<(String, i64)>,
    pub copies: Vec<FileCopy>,
    /// The choices that the user should know.
    pub notes: BTreeSet<String>,
}

impl TablePlan {
    /// `existing` has the columns of the table, if there is one. The `loaded` files only help to read the others.
    pub fn try_new(
        mut files: Vec<LoadFile>,
        loaded: &[LoadFile],
        existing: Option<Vec<TargetColumn>>,
        options: &LoadOptions,
    ) -> Result<Self, SqlError> {
        check_read_alike(&files)?;
        keep_labels(&mut files);
        if existing.is_none() {
            share_header(&mut files);
        }
        let is_known = |name: &String| files.iter().flat_map(|file| &file.columns).any(|column| column.is_named(name));
        let mut named = options.types.iter().map(|(name, _)| name).chain(&options.time_column);
        if let Some(name) = named.find(|name| existing.is_none() && !is_known(name)) {
            return Err(bad_file(format!("no file has a column \"{name}\"")));
        }
        let (mut notes, overall, is_new) =
            (BTreeSet::new(), ReadingEvidence::of(files.iter().chain(loaded)), existing.is_none());
        let columns = existing.map_or_else(|| infer_columns(&files, overall, options, &mut notes), Ok)?;
        if !is_new {
            notes.extend(drop_common_keys(&mut files, &columns)?);
            files.iter().try_for_each(|file| check_rows_path(file, &columns, options))?;
        }
        let mut copies = Vec::new();
        for mut file in files {
            notes.extend(drop_generated(&mut file, &columns));
            let (evidence, mut conversions) = ([ReadingEvidence::of(from_ref(&file)), overall], Vec::new());
            for column in &file.columns {
                let target = find_target(&file, column, &columns, is_new)?.clone();
                let mut inference = ColumnInference { file: &file, column, evidence, options, notes: &mut notes };
                conversions.push(inference.conversion(target)?);
            }
            notes.extend(file.totals_line.map(|line| {
                format!("{}: line {line} looks like totals, and is loaded as a row (--skip-footer 1)", file.input.name)
            }));
            if file.layout.is_none() && !options.nulls.is_empty() {
                notes.insert("--null has no effect on Parquet, except on times that are numbers or strings".to_owned());
            }
            copies.push(FileCopy { file, conversions });
        }
        let has_epoch = |copy: &FileCopy| copy.conversions.iter().any(|conversion| conversion.epoch.is_some());
        if options.epoch.is_some() && !copies.iter().all(has_epoch) {
            notes.insert("--epoch has found no column of times: name one with --time or --type".to_owned());
        }
        let mut plan = Self { columns, partitioning: None, copies, notes };
        if is_new && !options.is_plain {
            plan.partition(options)?;
        }
        Ok(plan)
    }

    /// `table` is quoted already.
    #[must_use]
    pub fn create_table(&self, table: &str) -> String {
        let definition = |column: &TargetColumn| {
            format!(
                "    {} {}{}",
                quoted(&column.name),
                column.sql_type,
                if column.is_not_null { " NOT NULL" } else { "" }
            )
        };
        let columns: Vec<_> = self.columns.iter().map(definition).collect();
        let options = self.partitioning.as_ref().map(|(name, days)| {
            let name = name.replace('\'', "''");
            format!(" WITH (tsdb.hypertable, tsdb.partition_column = '{name}', tsdb.chunk_interval = '{days} days')")
        });
        format!("CREATE TABLE {table} (\n{}\n){};", columns.join(",\n"), options.unwrap_or_default())
    }

    fn partition(&mut self, options: &LoadOptions) -> Result<(), SqlError> {
        let sources = |name: &str| -> Vec<_> { self.copies.iter().map(|copy| copy.source(name)).collect() };
        let fits = |column: &&TargetColumn| match &options.time_column {
            Some(chosen) => sources(&column.name).iter().flatten().any(|source| source.is_named(chosen)),
            None => sources(&column.name).iter().all(|source| source.is_some_and(|source| !source.has_nulls)),
        };
        let candidates = self.columns.iter().filter(|column| is_instant(&column.sql_type)).filter(fits);
        let Some(name) =
            candidates.min_by_key(|column| column.sql_type == SqlType::Date).map(|column| column.name.clone())
        else {
            self.notes.insert("no column has a time in every row, so this is a plain table (--time)".to_owned());
            let not_times = |name| bad_file(format!("column {name} has no times: --type {name}=timestamptz shows why"));
            return options.time_column.as_ref().map(not_times).map_or(Ok(()), Err);
        };
        let conversions = self.copies.iter_mut().flat_map(|copy| &mut copy.conversions);
        let columns = conversions.map(|conversion| &mut conversion.target).chain(&mut self.columns);
        columns.filter(|column| column.name == name).for_each(|column| column.is_not_null = true);
        let days = self.chunk_days(&name);
        self.partitioning = Some((name, days));
        Ok(())
    }

    fn chunk_days(&self, name: &str) -> i64 {
        let mut days = None;
        let pairs = self.copies.iter().flat_map(|copy| copy.file.columns.iter().zip(&copy.conversions));
        for (FileColumn { profile, .. }, conversion) in pairs.filter(|(column, _)| column.name == name) {
            let of_number = |number: i64| match conversion.epoch {
                Some(unit) => (i128::from(number) * unit.ns() / 1000 / i128::from(US_PER_DAY)) as i64,
                // The year is in the first four digits.
                None => (number / 10i64.pow(number.checked_ilog10().unwrap_or(0).saturating_sub(3)) - 1970) * 365,
            };
            let times = profile.time_range_us.into_iter().flat_map(<[i64; 2]>::from).map(|us| us / US_PER_DAY);
            let numbers = profile.number_range.into_iter().flat_map(<[i64; 2]>::from).map(of_number);
            times.chain(numbers).for_each(|day| widen(&mut days, day));
        }
        let row_count: u64 = self.copies.iter().map(|copy| copy.file.row_count).sum();
        let (span, chunks_max) =
            (days.map_or(0, |(min, max)| max.saturating_sub(min)), (row_count / 50_000).clamp(60, 500));
        CHUNK_DAYS.into_iter().find(|days| span / days <= chunks_max as i64).unwrap_or(CHUNK_DAYS[2])
    }
}

impl FileCopy {
    /// `table` is quoted already.
    #[must_use]
    pub fn statement(&self, table: &str, options: &LoadOptions) -> String {
        match self.csv_delimiter(options).map(char::from) {
            Some(delimiter) => format!("{} (FORMAT csv, DELIMITER '{delimiter}')", self.text_statement(table)),
            None if self.is_sent_as_parquet() => format!("COPY {table} FROM STDIN (FORMAT parquet)"),
            None => self.text_statement(table),
        }
    }

    /// The COPY for the data of [`Self::write_rows`].
    #[must_use]
    pub fn text_statement(&self, table: &str) -> String {
        let columns: Vec<_> = self.columns().map(|column| quoted(&column.name)).collect();
        format!("COPY {table} ({}) FROM STDIN", columns.join(", "))
    }

    fn source(&self, name: &str) -> Option<&FileColumn> {
        self.file.columns.iter().find(|column| column.name == name)
    }
}

#[must_use]
pub fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// The table for a file: `Trips 2024.csv.gz` gives `trips_2024`.
#[must_use]
pub fn table_name(file_name: &str) -> String {
    let lower = file_name.to_lowercase();
    let plain = lower.strip_suffix(".gz").or(lower.strip_suffix(".zst")).unwrap_or(&lower);
    cut_name(&sql_name(plain.rsplit_once('.').map_or(plain, |(stem, _)| stem))).to_owned()
}

/// If one file has the columns `t` and `T`, the `T` of a file without a `t` must not become `t`.
fn keep_labels(files: &mut [LoadFile]) {
    let columns = files.iter().flat_map(|file| &file.columns);
    let kept: BTreeSet<_> =
        columns.filter(|column| column.name == column.label).map(|column| column.name.clone()).collect();
    for file in files {
        for index in 0..file.columns.len() {
            let label = file.columns[index].label.clone();
            if kept.contains(&label) && file.columns.iter().all(|other| other.name != label) {
                file.columns[index].name = label;
            }
        }
    }
}

/// A file without a header takes the names of the first one that has them, as the pieces of a split file do.
fn share_header(files: &mut [LoadFile]) {
    let Some(named) = files.iter().find(|file| !file.lacks_header()) else { return };
    let names: HashMap<_, _> = named.columns.iter().map(|column| (column.position, column.name.clone())).collect();
    for column in files.iter_mut().filter(|file| file.lacks_header()).flat_map(|file| &mut file.columns) {
        if column.key.is_none()
            && let Some(name) = names.get(&column.position)
        {
            column.name.clone_from(name);
        }
    }
}

/// Leaves out the keys that the table lacks, if they only name the place of all files. Returns the notes.
fn drop_common_keys(files: &mut [LoadFile], targets: &[TargetColumn]) -> Result<Vec<String>, SqlError> {
    let mut notes = Vec::new();
    for file in files {
        let is_unknown = |column: &&FileColumn| find_target(file, column, targets, false).is_err();
        let unknown: Vec<_> = file.columns.iter().filter(is_unknown).filter_map(|column| column.key.clone()).collect();
        for key in &unknown {
            if !file.input.common_keys.contains(key) {
                return Err(bad_file(format!(
                    "the path {} has a key \"{}\", which the table lacks: add that column, or use --no-path-keys",
                    file.input.name, key.name
                )));
            }
            notes.push(format!("{key}: left out, since the table lacks that column"));
        }
        file.columns.retain(|column| column.key.as_ref().is_none_or(|key| !unknown.contains(key)));
    }
    Ok(notes)
}

/// Rejects files of which one gives the rows within its only object, while another gives such objects as rows. The
/// first may be JSON lines with a single line, or the second a document without rows.
fn check_read_alike(files: &[LoadFile]) -> Result<(), SqlError> {
    let mut documents = Vec::new();
    let mut plain_files = Vec::new();
    for file in files {
        let Some(layout) = &file.layout else { continue };
        match &layout.rows_path {
            Some(path) => documents.push((file, path)),
            None if layout.delimiter.is_none() => plain_files.push(file),
            None => {}
        }
    }

    for (document, path) in documents {
        let outermost = path.split('.').next().unwrap_or_default();
        let has_key = |file: &&&LoadFile| file.columns.iter().any(|column| column.label == outermost);
        if let Some(other) = plain_files.iter().find(has_key) {
            return Err(bad_file(format!(
                "{} holds rows at {path}, but the objects of {} are rows: use --rows {path}, or {WHOLE_HINT}",
                document.input.name, other.input.name
            )));
        }
    }
    Ok(())
}

/// A table with a column for the array of rows may be meant for whole documents.
fn check_rows_path(file: &LoadFile, targets: &[TargetColumn], options: &LoadOptions) -> Result<(), SqlError> {
    let Some(path) = file.layout.as_ref().and_then(|layout| layout.rows_path.as_ref()) else { return Ok(()) };
    let outermost = sql_name(path.split('.').next().unwrap_or_default());
    let is_document = |target: &TargetColumn| {
        matches!(target.sql_type, SqlType::Json | SqlType::Jsonb)
            && (outermost.is_empty() || sql_name(&target.name) == outermost)
    };
    if options.rows_path.is_none() && targets.iter().any(is_document) {
        let flags = format!("use --rows {path}, or {WHOLE_HINT}");
        return Err(bad_file(format!(
            "{} holds rows, and the table has a column for them all: {flags}",
            file.input.name
        )));
    }
    Ok(())
}

/// Leaves out the values that the table computes itself, as COPY does for Parquet. Returns the notes.
fn drop_generated(file: &mut LoadFile, targets: &[TargetColumn]) -> Vec<String> {
    let is_generated =
        |column: &&FileColumn| find_target(file, column, targets, false).is_ok_and(|target| target.is_generated);
    let generated: Vec<_> = file.columns.iter().filter(is_generated).map(|column| column.name.clone()).collect();
    if generated.len() < file.columns.len() {
        file.columns.retain(|column| !generated.contains(&column.name));
    }
    generated.iter().map(|name| format!("{name}: left out, since the table generates it")).collect()
}

fn infer_columns(
    files: &[LoadFile],
    overall: ReadingEvidence,
    options: &LoadOptions,
    notes: &mut BTreeSet<String>,
) -> Result<Vec<TargetColumn>, SqlError> {
    let (mut columns, mut wide): (Vec<(&str, Option<SqlType>)>, _) = (Vec::new(), BTreeSet::new());
    for file in files {
        let evidence = [ReadingEvidence::of(from_ref(file)), overall];
        for column in &file.columns {
            let own = ColumnInference { file, column, evidence, options, notes }.sql_type()?;
            let has_wide =
                column.profile.number_kinds.iter().any(|kinds| kinds & (1 << NumberKind::WideInteger as u8) != 0);
            wide.extend((has_wide || column.declared == Some(SqlType::Int8)).then_some(&column.name));
            let Some((name, known)) = columns.iter_mut().find(|(name, _)| *name == column.name) else {
                columns.push((&column.name, own));
                continue;
            };
            *known = [known.take(), own].into_iter().flatten().reduce(|a, b| {
                common_type(&a, &b, wide.contains(&column.name)).unwrap_or_else(|| {
                    notes.insert(format!("{name}: text, since the files have both {a} and {b} (--type)"));
                    SqlType::Text
                })
            });
        }
    }
    let target = |(name, known): (&str, Option<SqlType>)| TargetColumn::new(name, known.unwrap_or(SqlType::Text));
    Ok(columns.into_iter().map(target).collect())
}

fn common_type(a: &SqlType, b: &SqlType, has_wide_integers: bool) -> Option<SqlType> {
    let rank = |sql_type: &SqlType| match sql_type {
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 => Some(0),
        SqlType::Float4 | SqlType::Float8 if !has_wide_integers => Some(1),
        SqlType::Float4 | SqlType::Float8 | SqlType::Numeric(_) => Some(2),
        _ => None,
    };
    match (a, b) {
        _ if a == b => Some(a.clone()),
        _ if is_instant(a) && is_instant(b) => Some(SqlType::Timestamptz),
        _ => [SqlType::Int8, SqlType::Float8, SqlType::Numeric(None)].into_iter().nth(rank(a)?.max(rank(b)?)),
    }
}

/// Columns match by name, and by position in a file without a header.
fn find_target<'a>(
    file: &LoadFile,
    column: &FileColumn,
    targets: &'a [TargetColumn],
    is_new: bool,
) -> Result<&'a TargetColumn, SqlError> {
    let is_unique = || file.columns.iter().filter(|other| other.label == column.label).count() == 1;
    let found = targets.iter().find(|target| !is_new && target.name == column.label && is_unique());
    // `Price (£)` and `Price ($)` have one name in SQL.
    let symbols = |name: &str| -> String {
        name.chars()
            .filter(|character| {
                !character.is_alphanumeric() && !character.is_whitespace() && !"_-.()[]".contains(*character)
            })
            .collect()
    };
    let is_alike = |target: &&TargetColumn| {
        sql_name(&target.name) == sql_name(&column.name)
            && [String::new(), symbols(&column.label)].contains(&symbols(&target.name))
    };
    found
        .or_else(|| targets.iter().find(|target| target.name == column.name))
        .or_else(|| targets.iter().find(is_alike))
        .or_else(|| targets.get(column.position).filter(|_| file.lacks_header()))
        .ok_or_else(|| bad_file(format!("{} has a column \"{}\", which the table lacks", file.input.name, column.name)))
}
