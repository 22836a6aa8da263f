//! A file whose values were all seen: its layout, and the names and profiles of its columns.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::modifier::cut_name;

use super::input::InputFile;
use super::labels::{is_time_label, sql_name};
use super::layout::{TextFormat, TextLayout, TextSummary};
use super::options::{AllowedLoss, LoadOptions, TextDialect, bad_file};
use super::other_layouts::{find_other_layout, find_sections};
use super::parquet_records::for_records;
use super::profile::{ColumnProfile, ValueClass, ValueSpelling};
use super::profile_threads::profile_rows;
use super::record::{CellKind, TextRecord};
use super::totals::SummaryRows;
use crate::parquet::{MemoryBudget, ParquetFile};
use crate::path_keys::PathKey;

/// Names that no table may use. A file's `xmin` becomes `xmin_2`.
const SYSTEM_COLUMNS: [&str; 6] = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"];
const SAMPLE_BATCHES: usize = 16;

pub struct LoadFile {
    pub input: InputFile,
    pub row_count: u64,
    /// `None` for Parquet.
    pub(super) layout: Option<TextLayout>,
    pub(super) columns: Vec<FileColumn>,
    summary_rows: SummaryRows,
    /// The number of fields in each row, if COPY's CSV format gives the same cells.
    pub(super) standard_width: Option<usize>,
    budget: MemoryBudget,
}

#[derive(Default)]
pub(super) struct FileColumn {
    pub position: usize,
    /// The name as the file spells it.
    pub label: String,
    /// The name in a new table.
    pub name: String,
    /// The type that Parquet declares.
    pub declared: Option<SqlType>,
    /// The type that a text file states, as the annotations of InfluxDB do.
    pub annotated: Option<SqlType>,
    /// The key of the file's path that gives all rows their value. Such a column has no position.
    pub key: Option<PathKey>,
    pub has_nulls: bool,
    pub profile: ColumnProfile,
}

impl LoadFile {
    pub fn read(input: InputFile, options: &LoadOptions, budget: MemoryBudget) -> Result<Self, SqlError> {
        Self::read_batches(input, options, budget, usize::MAX)
    }

    /// Like [`Self::read`], as if a text file ended after its first megabyte or so. `None` for Parquet and any error.
    #[must_use]
    pub fn read_sample(input: InputFile, options: &LoadOptions) -> Option<Self> {
        let is_text = input.parquet().ok()?.is_none();
        is_text.then(|| Self::read_batches(input, options, Arc::new(|_| Ok(())), SAMPLE_BATCHES).ok())?
    }

    fn read_batches(
        input: InputFile,
        options: &LoadOptions,
        budget: MemoryBudget,
        batches_max: usize,
    ) -> Result<Self, SqlError> {
        let summary_rows = SummaryRows::default();
        let mut file =
            Self { input, row_count: 0, layout: None, columns: Vec::new(), summary_rows, standard_width: None, budget };
        match file.open_parquet()? {
            Some(parquet) => file.read_parquet(parquet, options)?,
            None => file.read_text(options, batches_max).map_err(|error| file.input.unreadable(&error))?,
        }
        if file.columns.is_empty() {
            return Err(bad_file(format!("{} has no columns", file.input.name)));
        }
        let is_delimited = file.layout.as_ref().is_some_and(|layout| matches!(layout.format, TextFormat::Delimited(_)));
        if options.unpivots && !is_delimited {
            return Err(bad_file(format!("--unpivot needs CSV or TSV with one header, unlike {}", file.input.name)));
        }
        file.add_keys(options);
        file.separate_names();
        Ok(file)
    }

    /// The file's detected format, such as `UTF-8, delimiter ';', header in line 3`.
    #[must_use]
    pub fn description(&self) -> String {
        let Some(layout) = &self.layout else { return "Parquet".to_owned() };
        let (encoding, line) = (layout.encoding.name(), layout.skipped_lines + 1);
        let top = if layout.has_header { "header in" } else { "no header, rows from" };
        let (dialect, top) = match &layout.format {
            TextFormat::Delimited(dialect) => (dialect, top),
            TextFormat::Sections { dialect, is_annotated: false } => (dialect, "several headers from"),
            TextFormat::Sections { .. } => return format!("{encoding}, InfluxDB's annotated CSV"),
            TextFormat::Json(Some(path)) => return format!("{encoding}, JSON, only the rows at {path}"),
            TextFormat::Json(None) => return format!("{encoding}, JSON"),
            TextFormat::PrometheusDump => return format!("{encoding}, a dump of Prometheus"),
            TextFormat::ZeekLog => return format!("{encoding}, a log of Zeek"),
        };
        let escapes = match dialect.escapes {
            TextDialect::Csv => "",
            TextDialect::Spark => ", backslashes escape quotes",
            TextDialect::Text => ", COPY's text format",
        };
        let footer = match layout.footer_rows {
            0 => String::new(),
            1 => ", without the last row".to_owned(),
            count => format!(", without the last {count} rows"),
        };
        format!("{encoding}, delimiter {:?}{escapes}, {top} line {line}{footer}", char::from(dialect.delimiter))
    }

    /// Whether other files may decide the decimal mark or the order of dates in this one.
    #[must_use]
    pub fn is_ambiguous(&self) -> bool {
        self.columns.iter().any(|column| column.profile.is_ambiguous())
    }

    /// Rejects totals at the end of the file. A word that begins other rows too is a category.
    pub(super) fn check_no_totals(&self, options: &LoadOptions) -> Result<(), SqlError> {
        let SummaryRows { first, has_totals, follows_data, count, .. } = &self.summary_rows;
        let (Some((line, word)), Some(layout)) = (first, &self.layout) else { return Ok(()) };
        if !has_totals || !follows_data || options.allows(AllowedLoss::Totals) || layout.dialect().is_none() {
            return Ok(());
        }
        if layout.repeats_word(&self.input, options, word, *line).map_err(|error| self.input.unreadable(&error))? {
            return Ok(());
        }
        Err(bad_file(format!(
            "{}: this row looks like totals: use --skip-footer {} to leave it out, or {} to load it",
            self.place(*line),
            layout.footer_rows + count,
            AllowedLoss::Totals.flag()
        )))
    }

    pub(super) fn lacks_header(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| !layout.has_header)
    }

    pub(super) fn open_parquet(&self) -> Result<Option<ParquetFile>, SqlError> {
        let file = self.input.parquet().map_err(|error| self.input.unreadable(&error))?;
        file.map(|file| ParquetFile::open(file, &self.input.name, self.budget.clone())).transpose()
    }

    /// The file's name with a line, or with a row of Parquet.
    #[must_use]
    pub fn place(&self, line: u64) -> String {
        format!("{}, {} {line}", self.input.name, if self.layout.is_some() { "line" } else { "row" })
    }

    pub(super) fn bad_value(&self, line: u64, column: &str, reason: &str) -> SqlError {
        bad_file(format!("{}, column {column}: {reason}", self.place(line)))
    }

    fn read_text(&mut self, options: &LoadOptions, batches_max: usize) -> std::io::Result<()> {
        let layout = TextLayout::detect(&self.input, options);
        let usual = layout.and_then(|layout| self.read_layout(layout, options, batches_max));
        let other = match &usual {
            _ if batches_max == SAMPLE_BATCHES => None,
            Ok(()) if self.may_have_more_headers() => match find_sections(&self.input, options) {
                // `--header` says that other rows of labels are data.
                Err(_) if options.has_header.is_some() => None,
                found => found?,
            },
            Ok(()) => None,
            Err(_) => find_other_layout(&self.input, options)?,
        };
        other.map_or(usual, |layout| self.read_layout(layout, options, batches_max))
    }

    /// A header among the rows leaves a text in every column of numbers or times.
    fn may_have_more_headers(&self) -> bool {
        let is_typed = |profile: &&ColumnProfile| profile.has(ValueClass::Number) || profile.has(ValueClass::Date);
        let mut typed = self
            .columns
            .iter()
            .filter(|column| !column.label.is_empty())
            .map(|column| &column.profile)
            .filter(is_typed)
            .peekable();
        self.layout.as_ref().is_some_and(|layout| matches!(layout.format, TextFormat::Delimited(_)))
            && typed.peek().is_some()
            && typed.all(|profile| profile.has(ValueClass::Text))
    }

    fn read_layout(
        &mut self,
        layout: TextLayout,
        options: &LoadOptions,
        mut batches_left: usize,
    ) -> std::io::Result<()> {
        self.row_count = 0;
        self.columns.clear();
        self.summary_rows = SummaryRows::default();
        let (summary, mut profiles) = profile_rows(options, |profile| {
            layout.for_batches(&self.input, options, |batch| {
                self.row_count += batch.rows.len() as u64;
                self.summary_rows.add(&batch);
                profile(batch);
                batches_left -= 1;
                batches_left > 0
            })
        });
        let TextSummary { names: labels, types, is_standard_csv, .. } = summary?;
        self.standard_width = is_standard_csv.then_some(labels.len());
        profiles.resize_with(labels.len(), ColumnProfile::default);
        for (position, (label, mut profile)) in labels.into_iter().zip(profiles).enumerate() {
            profile.finish();
            let name = Some(sql_name(&label)).filter(|name| !name.is_empty());
            let name = name.unwrap_or_else(|| format!("column{}", position + 1));
            let has_nulls = profile.value_count() < self.row_count;
            if !label.is_empty() || profile.value_count() > 0 || !profile.markers.is_empty() {
                let annotated = types.get(position).cloned().flatten();
                self.columns.push(FileColumn {
                    position,
                    label,
                    name,
                    annotated,
                    has_nulls,
                    profile,
                    ..FileColumn::default()
                });
            }
        }
        self.layout = Some(layout);
        Ok(())
    }

    /// Decodes only the columns that may have times, for the choice of the time column and the chunk interval.
    fn read_parquet(&mut self, file: ParquetFile, options: &LoadOptions) -> Result<(), SqlError> {
        self.row_count = file.row_count();
        // A declared type wins over a guess, unless the file would have no time at all.
        let has_time = file.columns.iter().any(|own| matches!(own.sql_type, SqlType::Timestamptz | SqlType::Timestamp));
        let guesses = !has_time && !options.is_plain && options.time_column.is_none() || options.epoch.is_some();
        let mut read = Vec::new();
        for (position, own) in file.columns.iter().enumerate() {
            let name = if own.name.is_empty() { format!("column{}", position + 1) } else { own.name.to_lowercase() };
            let (label, declared) = (own.name.clone(), Some(own.sql_type.clone()));
            let mut column = FileColumn { position, label, name, declared, ..FileColumn::default() };
            column.profile.add_spelling(ValueSpelling::Zone, own.sql_type == SqlType::Timestamptz);
            let lacks_zone = matches!(own.sql_type, SqlType::Timestamp | SqlType::Date);
            column.profile.add_spelling(ValueSpelling::NoZone, lacks_zone);
            let is_same = |(name, _): &&(String, SqlType)| sql_name(name) == sql_name(&column.label);
            let is_wanted_as_time =
                options.table_columns.iter().find(is_same).is_some_and(|(_, wanted)| is_instant(wanted));
            let may_have_times = guesses && is_time_label(&column.label)
                || is_wanted_as_time
                || column.is_time_column(options)
                || column.given_type(options).is_some_and(is_instant);
            if is_instant(&own.sql_type) {
                read.push((position, SqlType::Timestamptz));
            } else if may_have_times && may_spell_times(&own.sql_type) || own.has_nanoseconds {
                read.push((position, own.sql_type.clone()));
            }
            self.columns.push(column);
        }
        for position in file.find_finer_int96()? {
            self.columns[position].profile.add_spelling(ValueSpelling::Int96Nanoseconds, true);
        }

        let (times, others): (Vec<_>, Vec<_>) = (0..read.len()).partition(|index| is_instant(&read[*index].1));
        let spelled: Vec<_> = others.into_iter().filter(|index| may_spell_times(&read[*index].1)).collect();
        let types: Vec<_> = spelled.iter().map(|index| read[*index].clone()).collect();
        let (mut rows, mut record) = (file.rows(read.clone(), options.format.clone()), TextRecord::default());
        while !read.is_empty()
            && let Some(batch) = rows.next_batch()?
        {
            for index in &times {
                let column = &mut self.columns[read[*index].0];
                column.has_nulls |= batch.column(*index).null_count() > 0;
                column.profile.add_times(batch.column(*index));
            }
            for_records(&batch.project(&spelled)?, &types, &mut record, |record| {
                for (position, _) in &types {
                    let (value, kind) = record.cell(*position);
                    self.columns[*position].profile.add(value, kind, record.line, options);
                }
                !types.is_empty()
            });
        }
        for position in &rows.finer_columns {
            self.columns[*position].profile.add_spelling(ValueSpelling::StoredNanoseconds, true);
        }
        for (position, _) in types {
            let column = &mut self.columns[position];
            column.profile.finish();
            column.has_nulls = column.profile.value_count() < self.row_count;
        }
        Ok(())
    }

    /// Adds a column for each key of the path, unless the file has that column too.
    fn add_keys(&mut self, options: &LoadOptions) {
        for key in &self.input.keys {
            let name = sql_name(&key.name);
            if name.is_empty() || self.columns.iter().any(|column| sql_name(&column.name) == name) {
                continue;
            }
            let mut profile = ColumnProfile::default();
            if let Some(value) = &key.value {
                profile.add(value.as_bytes(), CellKind::Untyped, 1, options);
            }
            profile.finish();
            self.columns.push(FileColumn {
                position: usize::MAX,
                label: key.name.clone(),
                name,
                declared: None,
                annotated: None,
                key: Some(key.clone()),
                has_nulls: profile.value_count() == 0,
                profile,
            });
        }
    }

    /// Names that would collide keep their spelling, which does not depend on their order. Equal ones get a number.
    fn separate_names(&mut self) {
        let mut labels: HashMap<String, HashSet<String>> = HashMap::new();
        for column in &self.columns {
            labels.entry(column.name.clone()).or_default().insert(column.label.clone());
        }
        let mut taken = HashSet::from(SYSTEM_COLUMNS.map(str::to_owned));
        for column in &mut self.columns {
            let keeps_label = labels[&column.name].len() > 1 && !column.label.is_empty();
            let stem = cut_name(if keeps_label { &column.label } else { &column.name }).to_owned();
            let numbered = (2..).map(|number| format!("{}_{number}", &stem[..stem.floor_char_boundary(58)]));
            let free = std::iter::once(stem.clone()).chain(numbered).find(|name| taken.insert(name.clone()));
            column.name = free.unwrap_or_default();
        }
    }
}

impl FileColumn {
    pub(super) fn is_named(&self, name: &str) -> bool {
        self.name == name || self.label == name
    }

    pub(super) fn is_time_column(&self, options: &LoadOptions) -> bool {
        options.time_column.as_ref().is_some_and(|chosen| self.is_named(chosen))
    }

    /// Whether all rows have the same time.
    pub(super) fn is_constant(&self) -> bool {
        let is_point = |range: Option<(i64, i64)>| range.is_none_or(|(min, max)| min == max);
        let has_several = if self.profile.has(ValueClass::Date) {
            self.profile.has_spelling(ValueSpelling::SeveralDates)
        } else {
            !is_point(self.profile.time_range_us)
        };
        !has_several && !self.profile.has_spelling(ValueSpelling::SeveralCounts) && is_point(self.profile.number_range)
    }

    /// The type that `--type` gives.
    pub(super) fn given_type<'a>(&self, options: &'a LoadOptions) -> Option<&'a SqlType> {
        options.types.iter().find(|(name, _)| self.is_named(name)).map(|(_, given)| given)
    }
}

pub(super) fn is_instant(sql_type: &SqlType) -> bool {
    matches!(sql_type, SqlType::Timestamptz | SqlType::Timestamp | SqlType::Date)
}

/// Whether Parquet's values of this type can be epoch times or written dates.
pub(super) fn may_spell_times(sql_type: &SqlType) -> bool {
    matches!(sql_type, SqlType::Int4 | SqlType::Int8 | SqlType::Float8 | SqlType::Numeric(_) | SqlType::Text)
}
