//! The plan of a load: one table for all files, and the COPY of each.

use std::collections::{BTreeSet, HashMap};
use std::slice::from_ref;

use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::modifier::cut_name;
use meridian_proto::time::US_PER_DAY;

use super::conversion::ColumnConversion;
use super::dates::spell_offset;
use super::derived_time::{find_label_time, suggest_recipes, try_recipe};
use super::file::{FileColumn, LoadFile, is_instant};
use super::inference::{ColumnInference, ReadingEvidence};
use super::json_document::WHOLE_HINT;
use super::labels::sql_name;
use super::layout::TextFormat;
use super::losses::check_losses;
use super::nanoseconds::{assign_nanos_columns, find_nanos_columns};
use super::numbers::NumberKind;
use super::options::{AllowedLoss, LoadOptions, TextDialect, bad_file};
use super::profile::{ValueSpelling, widen};
use super::rows::FileCopy;
use super::target::TargetColumn;
use super::time_parts::TimePart;
use super::time_recipe::{TimeRecipe, has_clock, parse_comment, to_comment};

/// The default first. Decades of daily values would otherwise make thousands of tiny chunks.
const CHUNK_DAYS: [i64; 5] = [7, 30, 365, 3650, 36_500];
/// The names for a time column that the load adds. It gets the first that the files leave free.
const ADDED_NAMES: [&str; 3] = ["time", "datetime", "row_time"];

pub struct TablePlan {
    pub columns: Vec<TargetColumn>,
    /// The time column of a new hypertable, and its chunk interval in days.
    pub partitioning: Option<(String, i64)>,
    /// The column for the value of `--time-expression`, which no copy fills.
    pub computed: Option<TargetColumn>,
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
        files.iter().try_for_each(|file| file.check_no_totals(options))?;
        keep_labels(&mut files);
        if existing.is_none() {
            check_has_rows(&files, options)?;
            share_header(&mut files);
        }
        let computed = pick_computed(&files, existing.as_deref(), options)?;
        let options = &with_computed(options, computed.as_ref(), &files);
        let is_known = |name: &String| files.iter().flat_map(|file| &file.columns).any(|column| column.is_named(name));
        let mut named = options.types.iter().map(|(name, _)| name).chain(&options.time_column);
        if let Some(name) = named.find(|name| existing.is_none() && !is_known(name)) {
            return Err(bad_file(format!("no file has a column \"{name}\"")));
        }
        let (mut notes, overall, is_new) =
            (BTreeSet::new(), ReadingEvidence::of(files.iter().chain(loaded)), existing.is_none());
        let columns = existing.map_or_else(|| infer_columns(&files, overall, options, &mut notes), Ok)?;
        if !is_new {
            notes.extend(drop_common_keys(&mut files, &columns, options)?);
            files.iter().try_for_each(|file| check_rows_path(file, &columns, options))?;
        }
        let mut copies = Vec::new();
        for mut file in files {
            notes.extend(drop_generated(&mut file, &columns, options)?);
            let (evidence, mut conversions) = ([ReadingEvidence::of(from_ref(&file)), overall], Vec::new());
            for column in &file.columns {
                let mut target = find_target(&file, column, &columns, is_new)?.clone();
                if computed.as_ref().is_some_and(|computed| computed.name == target.name) {
                    target = TargetColumn::new(&target.name, SqlType::Text);
                }
                let mut inference = ColumnInference { file: &file, column, evidence, options, notes: &mut notes };
                conversions.push(inference.conversion(target)?);
            }
            notes.extend(keep_spaces(&file, &mut conversions, options));
            if file.layout.is_none() && !options.nulls.is_empty() {
                notes.insert("--null has no effect on Parquet, except on times that are numbers or strings".to_owned());
            }
            copies.push(FileCopy { file, skipped_rows: 0, conversions, derived: None });
        }
        let has_epoch = |copy: &FileCopy| copy.conversions.iter().any(|conversion| conversion.epoch.is_some());
        if options.epoch.is_some() && !copies.iter().all(has_epoch) {
            notes.insert("--epoch has found no column of times: name one with --time or --type".to_owned());
        }
        let mut plan = Self { columns, partitioning: None, computed, copies, notes };
        if plan.computed.is_some() {
            plan.add_computed(is_new, options);
        } else if !is_new {
            plan.derive_required_time(options)?;
        } else if !options.is_plain {
            plan.partition(options)?;
        }
        plan.keep_nanoseconds(is_new, options)?;
        plan.copies.iter().try_for_each(|copy| check_losses(copy, plan.computed.as_ref(), options))?;
        plan.copies.iter_mut().try_for_each(|copy| copy.resolve_clock_changes(options))?;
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

    /// The statements that follow [`Self::create_table`].
    #[must_use]
    pub fn comment_statements(&self, table: &str) -> Vec<String> {
        let statement = |column: &TargetColumn| {
            format!("COMMENT ON COLUMN {table}.{} IS '{}';", quoted(&column.name), column.comment.replace('\'', "''"))
        };
        self.columns.iter().filter(|column| !column.comment.is_empty()).map(statement).collect()
    }

    /// All statements that make a new table.
    #[must_use]
    pub fn create_script(&self, table: &str) -> String {
        [vec![self.create_table(table)], self.comment_statements(table)].concat().join("\n")
    }

    fn partition(&mut self, options: &LoadOptions) -> Result<(), SqlError> {
        let mut layouts = self.copies.iter().filter_map(|copy| copy.file.layout.as_ref());
        if layouts.any(|layout| layout.has_times_as_labels()) {
            self.notes.insert("the header has times, which --unpivot turns into rows".to_owned());
        }

        let own = self.pick_time_column(options).cloned();
        let is_final = |own: &TargetColumn| own.sql_type != SqlType::Date || options.time_column.is_some();
        let derived = if own.as_ref().is_some_and(is_final) { None } else { self.derive_new_time(options) };
        let Some(name) = derived.or(own.map(|column| column.name)) else {
            let note = "no column has a time in every row, so this is a plain table (--time, --time-expression)";
            self.notes.insert(note.to_owned());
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

    /// The first column with a time in every row. Times that differ go before a constant, and clocks before dates.
    fn pick_time_column(&self, options: &LoadOptions) -> Option<&TargetColumn> {
        let sources = |name: &str| -> Vec<_> { self.copies.iter().map(|copy| copy.source(name)).collect() };
        let label = self.copies.first().and_then(find_label_time);
        let fits = |column: &&TargetColumn| match &options.time_column {
            Some(chosen) => sources(&column.name).iter().flatten().any(|source| source.is_named(chosen)),
            None if label.as_ref().is_some_and(|(_, name)| *name != column.name) => false,
            None => sources(&column.name).iter().all(|source| source.is_some_and(|source| !source.has_nulls)),
        };
        let rank = |column: &&TargetColumn| {
            let is_constant = sources(&column.name).iter().flatten().all(|source| source.is_constant());
            // InfluxDB puts the bounds of its query first.
            (column.name != "_time", is_constant, column.sql_type == SqlType::Date)
        };
        self.columns.iter().filter(|column| is_instant(&column.sql_type)).filter(fits).min_by_key(rank)
    }

    /// Adds a column for a time that the files have only in parts. Returns its name.
    fn derive_new_time(&mut self, options: &LoadOptions) -> Option<String> {
        let name = ADDED_NAMES.into_iter().find(|name| self.columns.iter().all(|column| column.name != *name))?;
        let first = self.copies.first()?;
        let is_chosen =
            |(_, part): &(_, String)| first.source(part).is_some_and(|source| source.is_time_column(options));
        let mut recipes = suggest_recipes(first, options);
        recipes.retain(|recipe| options.time_column.is_none() || recipe.iter().any(is_chosen));
        // `--time` may name a column of years whose label does not say so.
        if let Some(chosen) = first.file.columns.iter().find(|column| column.is_time_column(options)) {
            recipes.push(vec![(TimePart::Year, chosen.name.clone())]);
        }

        let mut failure = None;
        for recipe in recipes {
            let sql_type = if has_clock(&recipe) { SqlType::Timestamptz } else { SqlType::Date };
            let comment = to_comment(&recipe);
            let target = TargetColumn { is_not_null: true, comment, ..TargetColumn::new(name, sql_type) };
            match self.apply_recipe(&recipe, &target, true, options) {
                Ok(()) => {
                    self.columns.push(target);
                    return Some(name.to_owned());
                }
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        self.notes.extend(failure.map(|error| format!("no time is put together: {}", error.message)));
        None
    }

    /// Fills a column like the one of [`Self::derive_new_time`], without which the table would reject every row.
    fn derive_required_time(&mut self, options: &LoadOptions) -> Result<(), SqlError> {
        let Some(first) = self.copies.first() else { return Ok(()) };
        let is_required = |column: &&TargetColumn| {
            let is_given = self.copies.iter().flat_map(FileCopy::columns).any(|given| given.name == column.name);
            is_instant(&column.sql_type) && column.is_not_null && !column.has_default && !is_given
        };
        let is_added = |column: &&TargetColumn| ADDED_NAMES.contains(&column.name.as_str());
        let Some(target) = self.columns.iter().filter(is_added).find(is_required).cloned() else { return Ok(()) };
        let mut recipes =
            parse_comment(&target.comment).map_or_else(|| suggest_recipes(first, options), |kept| vec![kept]);
        recipes.retain(|recipe| has_clock(recipe) == (target.sql_type != SqlType::Date));

        let mut failure = None;
        for recipe in recipes {
            match self.apply_recipe(&recipe, &target, false, options) {
                Ok(()) => return Ok(()),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Changes nothing unless the recipe fits every row of every file.
    fn apply_recipe(
        &mut self,
        recipe: &TimeRecipe,
        target: &TargetColumn,
        is_guess: bool,
        options: &LoadOptions,
    ) -> Result<(), SqlError> {
        let times = self.copies.iter().map(|copy| try_recipe(copy, recipe, target, is_guess, options));
        let times = times.collect::<Result<Vec<_>, _>>()?;
        let offset_s = self.copies.iter().zip(&times).find_map(|(copy, time)| time.parts.offset_s(&copy.conversions));
        for (copy, time) in self.copies.iter_mut().zip(times) {
            copy.derived = Some(time);
        }

        let names: Vec<_> = recipe.iter().map(|(_, name)| name.as_str()).collect();
        let zone = match (recipe[0].0, offset_s) {
            (TimePart::Epoch, _) => ", as a count since 1970".to_owned(),
            (_, Some(east_s)) => format!(", with the offset {} of a label", spell_offset(east_s)),
            _ if recipe.iter().any(|(part, _)| *part == TimePart::Week) => ", as the Monday of an ISO week".to_owned(),
            _ if has_clock(recipe) => format!(", in {}", options.format.time_zone.name()),
            _ => String::new(),
        };
        if recipe[0].0 == TimePart::ShortYear && options.first_year.is_none() {
            self.notes.insert(format!("{}: years of two digits begin with 1970 (--first-year)", names[0]));
        }
        self.notes.insert(format!("{}: added from {}{zone} (--time, --plain)", target.name, names.join(", ")));
        Ok(())
    }

    fn keep_nanoseconds(&mut self, is_new: bool, options: &LoadOptions) -> Result<(), SqlError> {
        if is_new && !options.allows(AllowedLoss::Rounding) {
            let added = find_nanos_columns(&mut self.copies, &self.columns, options)?;
            self.columns.extend(added);
        }
        for copy in &mut self.copies {
            self.notes.extend(assign_nanos_columns(copy, &self.columns));
        }
        Ok(())
    }

    /// Only the rows can show the right chunk interval, so the caller may still change it.
    fn add_computed(&mut self, is_new: bool, options: &LoadOptions) {
        let (Some(computed), true) = (self.computed.clone(), is_new) else { return };
        if !options.is_plain {
            self.partitioning = Some((computed.name.clone(), CHUNK_DAYS[0]));
        }
        match self.columns.iter_mut().find(|column| column.name == computed.name) {
            Some(replaced) => *replaced = computed,
            None => self.columns.push(computed),
        }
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
        let derived = self.copies.iter().filter_map(|copy| copy.derived.as_ref()?.range_us);
        derived.flat_map(<[i64; 2]>::from).for_each(|us| widen(&mut days, us / US_PER_DAY));

        let row_count = self.copies.iter().map(|copy| copy.file.row_count).sum();
        pick_chunk_days(days.map_or(0, |(min, max)| max.saturating_sub(min)), row_count)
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
    let plain = without_compression(&lower);
    cut_name(&sql_name(plain.rsplit_once('.').map_or(plain, |(stem, _)| stem))).to_owned()
}

/// The name of a file without the extension of its compression.
#[must_use]
pub fn without_compression(file_name: &str) -> &str {
    [".gz", ".zst", ".br"].into_iter().find_map(|extension| file_name.strip_suffix(extension)).unwrap_or(file_name)
}

/// The chunk interval for rows whose times span this many days.
#[must_use]
pub fn pick_chunk_days(span_days: i64, row_count: u64) -> i64 {
    let chunks_max = (row_count / 50_000).clamp(60, 500) as i64;
    CHUNK_DAYS.into_iter().find(|days| span_days / days <= chunks_max).unwrap_or(CHUNK_DAYS[2])
}

/// The column that `--time-expression` fills: the one of `--time`, or else one that the files lack.
fn pick_computed(
    files: &[LoadFile],
    existing: Option<&[TargetColumn]>,
    options: &LoadOptions,
) -> Result<Option<TargetColumn>, SqlError> {
    if options.time_expression.is_none() {
        return Ok(None);
    }
    let source = |name: &str| files.iter().flat_map(|file| &file.columns).find(|column| column.is_named(name));
    let chosen = options.time_column.as_deref().map(|name| source(name).map_or(name, |column| &column.name));
    let found = match existing {
        Some(columns) => {
            let is_free = |column: &TargetColumn| is_instant(&column.sql_type) && source(&column.name).is_none();
            let fits = |column: &&TargetColumn| chosen.map_or_else(|| is_free(column), |name| column.name == name);
            columns.iter().filter(fits).min_by_key(|column| column.has_default).cloned()
        }
        None => {
            let name = chosen.or(ADDED_NAMES.into_iter().find(|name| source(name).is_none()));
            name.map(|name| TargetColumn { is_not_null: true, ..TargetColumn::new(name, SqlType::Timestamptz) })
        }
    };
    found.map(Some).ok_or_else(|| bad_file("--time-expression has no column to fill: name one with --time"))
}

/// With an expression, `--time` names its result. A column of the files that it replaces reaches it as text.
fn with_computed(options: &LoadOptions, computed: Option<&TargetColumn>, files: &[LoadFile]) -> LoadOptions {
    let mut options = options.clone();
    if let Some(TargetColumn { name, .. }) = computed {
        options.time_column = None;
        if files.iter().flat_map(|file| &file.columns).any(|column| column.name == *name) {
            options.types.insert(0, (name.clone(), SqlType::Text));
        }
    }
    options
}

/// Lets strings keep the spaces around them, unless other values show that the file pads its fields. Returns the notes.
fn keep_spaces(file: &LoadFile, conversions: &mut [ColumnConversion], options: &LoadOptions) -> Vec<String> {
    let is_string = |conversion: &ColumnConversion| {
        matches!(conversion.target.sql_type, SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) | SqlType::Json)
    };
    let pairs = file.columns.iter().zip(conversions);
    let padded: Vec<_> = pairs.filter(|(column, _)| column.profile.has_spelling(ValueSpelling::Trimmed)).collect();
    let pads_fields =
        file.layout.as_ref().is_some_and(|layout| layout.has_padded_header || layout.delimiter() == Some(b' '))
            || padded.iter().any(|(_, conversion)| !is_string(conversion));
    let trims = options.trims || pads_fields && options.dialect != Some(TextDialect::Csv);

    let mut notes = Vec::new();
    for (column, conversion) in padded.into_iter().filter(|(_, conversion)| is_string(conversion)) {
        conversion.keeps_spaces = !trims;
        let effect = if trims { "are removed (--dialect csv)" } else { "are kept (--trim)" };
        notes.push(format!("{}: spaces around values without quotes {effect}", column.name));
    }
    notes
}

/// A logger's new file has only its header. A table for it would have text columns, and keep them when the file grows.
fn check_has_rows(files: &[LoadFile], options: &LoadOptions) -> Result<(), SqlError> {
    let shows_types = |file: &LoadFile| {
        file.row_count > 0 || file.columns.iter().any(|column| column.declared.is_some() || column.annotated.is_some())
    };
    let Some(first) = files.first() else { return Ok(()) };
    if options.is_plain || !options.types.is_empty() || files.iter().any(shows_types) {
        return Ok(());
    }
    Err(bad_file(format!(
        "{} has no rows that show the types of its columns: use --type, or --plain for a table of text",
        first.input.name
    )))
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
    let names: HashMap<_, _> =
        named.columns.iter().map(|column| (column.position, (column.name.clone(), column.label.clone()))).collect();
    for column in files.iter_mut().filter(|file| file.lacks_header()).flat_map(|file| &mut file.columns) {
        if column.key.is_none()
            && let Some((name, label)) = names.get(&column.position)
        {
            column.name.clone_from(name);
            column.label.clone_from(label);
        }
    }
}

/// Leaves out the keys that the table lacks, if all files share them and the user allows it. Returns the notes.
fn drop_common_keys(
    files: &mut [LoadFile],
    targets: &[TargetColumn],
    options: &LoadOptions,
) -> Result<Vec<String>, SqlError> {
    let mut notes = Vec::new();
    for file in files {
        let is_unknown = |column: &&FileColumn| find_target(file, column, targets, false).is_err();
        let unknown: Vec<_> = file.columns.iter().filter(is_unknown).filter_map(|column| column.key.clone()).collect();
        for key in &unknown {
            let is_common = file.input.common_keys.contains(key);
            if !is_common || !options.allows(AllowedLoss::DroppedColumns) {
                let flag = if is_common { AllowedLoss::DroppedColumns.flag() } else { "--no-path-keys".to_owned() };
                return Err(bad_file(format!(
                    "the path {} has a key \"{}\", which the table lacks: add that column, or use {flag}",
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
        match &layout.format {
            TextFormat::Json(Some(path)) => documents.push((file, path)),
            TextFormat::Json(None) => plain_files.push(file),
            _ => {}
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
    let Some(path) = file.layout.as_ref().and_then(|layout| layout.rows_path()) else { return Ok(()) };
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

/// Leaves out the values that the table computes itself, if the user allows it. Returns the notes.
fn drop_generated(
    file: &mut LoadFile,
    targets: &[TargetColumn],
    options: &LoadOptions,
) -> Result<Vec<String>, SqlError> {
    let is_generated =
        |column: &&FileColumn| find_target(file, column, targets, false).is_ok_and(|target| target.is_generated);
    let generated: Vec<_> = file.columns.iter().filter(is_generated).map(|column| column.name.clone()).collect();
    if let Some(name) = generated.first()
        && !options.allows(AllowedLoss::DroppedColumns)
    {
        return Err(bad_file(format!(
            "{} has a column \"{name}\", which the table generates: use {} to leave it out",
            file.input.name,
            AllowedLoss::DroppedColumns.flag()
        )));
    }
    if generated.len() < file.columns.len() {
        file.columns.retain(|column| !generated.contains(&column.name));
    }
    Ok(generated.iter().map(|name| format!("{name}: left out, since the table generates it")).collect())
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
        .ok_or_else(|| {
            let has_header =
                file.layout.as_ref().is_some_and(|layout| layout.has_header && layout.delimiter().is_some());
            let flag = if has_header { " (--header no if its first row is data)" } else { "" };
            bad_file(format!("{} has a column \"{}\", which the table lacks{flag}", file.input.name, column.name))
        })
}
