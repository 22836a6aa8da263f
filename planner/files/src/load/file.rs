//! A file whose values were all seen: its layout, and the names and profiles of its columns.

use std::collections::{HashMap, HashSet};

use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::modifier::cut_name;

use super::input::InputFile;
use super::layout::TextLayout;
use super::options::{LoadOptions, bad_file};
use super::profile::ColumnProfile;
use crate::parquet::{MemoryBudget, ParquetFile};

pub struct LoadFile {
    pub input: InputFile,
    pub row_count: u64,
    /// `None` for Parquet.
    pub(super) layout: Option<TextLayout>,
    pub(super) columns: Vec<FileColumn>,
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
    pub has_nulls: bool,
    pub profile: ColumnProfile,
}

impl LoadFile {
    pub fn read(input: InputFile, options: &LoadOptions, budget: MemoryBudget) -> Result<Self, SqlError> {
        let mut file = Self { input, row_count: 0, layout: None, columns: Vec::new() };
        match file.input.parquet().map_err(|error| file.input.unreadable(&error))? {
            Some(parquet) => file.read_parquet(ParquetFile::open(parquet, &file.input.name, budget)?, options)?,
            None => file.read_text(options).map_err(|error| file.input.unreadable(&error))?,
        }
        if file.columns.is_empty() {
            return Err(bad_file(format!("{} has no columns", file.input.name)));
        }
        file.separate_names();
        Ok(file)
    }

    /// How the file is read, such as `UTF-8, delimiter ';', header in line 3`.
    #[must_use]
    pub fn description(&self) -> String {
        let Some(layout) = &self.layout else { return "Parquet".to_owned() };
        let (encoding, line) = (layout.encoding.name(), layout.skipped_lines + 1);
        let top = if layout.has_header { "header in" } else { "no header, rows from" };
        match layout.delimiter {
            Some(delimiter) => format!("{encoding}, delimiter {:?}, {top} line {line}", char::from(delimiter)),
            None => format!("{encoding}, JSON"),
        }
    }

    fn read_text(&mut self, options: &LoadOptions) -> std::io::Result<()> {
        let (layout, mut profiles) = (TextLayout::detect(&self.input, options)?, Vec::new());
        let labels = layout.for_rows(&self.input, options, |record| {
            profiles.resize_with(profiles.len().max(record.cells.len()), ColumnProfile::default);
            for (index, profile) in profiles.iter_mut().enumerate() {
                let (value, kind) = record.cell(index);
                profile.add(value, kind, record.line, options);
            }
            self.row_count += 1;
            true
        })?;
        profiles.resize_with(labels.len(), ColumnProfile::default);
        for (position, (label, mut profile)) in labels.into_iter().zip(profiles).enumerate() {
            profile.finish();
            let name = Some(sql_name(&label)).filter(|name| !name.is_empty());
            let name = name.unwrap_or_else(|| format!("column{}", position + 1));
            let has_nulls = profile.value_count() < self.row_count;
            if !label.is_empty() || profile.value_count() > 0 || profile.marker.is_some() {
                self.columns.push(FileColumn { position, label, name, declared: None, has_nulls, profile });
            }
        }
        self.layout = Some(layout);
        Ok(())
    }

    /// Only the times are decoded, for the choice of the time column and the chunk interval.
    fn read_parquet(&mut self, file: ParquetFile, options: &LoadOptions) -> Result<(), SqlError> {
        self.row_count = file.row_count();
        let mut times = Vec::new();
        for (position, column) in file.columns.iter().enumerate() {
            times.extend(is_instant(&column.sql_type).then_some((position, SqlType::Timestamptz)));
            let (label, name, declared) =
                (column.name.clone(), column.name.to_lowercase(), Some(column.sql_type.clone()));
            self.columns.push(FileColumn { position, label, name, declared, ..FileColumn::default() });
        }
        let mut rows = file.rows(times.clone(), options.format.clone());
        while !times.is_empty()
            && let Some(batch) = rows.next_batch()?
        {
            for ((position, _), array) in times.iter().zip(batch.columns()) {
                self.columns[*position].has_nulls |= array.null_count() > 0;
                self.columns[*position].profile.add_times(array);
            }
        }
        Ok(())
    }

    /// Names that would collide keep their spelling, which does not depend on their order. Equal ones get a number.
    fn separate_names(&mut self) {
        let mut labels: HashMap<String, HashSet<String>> = HashMap::new();
        for column in &self.columns {
            labels.entry(column.name.clone()).or_default().insert(column.label.clone());
        }
        let mut taken = HashSet::new();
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
}

pub(super) fn is_instant(sql_type: &SqlType) -> bool {
    matches!(sql_type, SqlType::Timestamptz | SqlType::Timestamp | SqlType::Date)
}

/// `Wind Speed (m/s)` becomes `wind_speed_m_s`.
pub(super) fn sql_name(label: &str) -> String {
    let words = label.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_").to_lowercase()
}
