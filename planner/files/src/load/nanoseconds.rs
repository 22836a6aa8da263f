//! Times that are finer than SQL's microseconds. A column such as `time_nanos` gets their last three digits, as
//! `_nanos` does for line protocol.

use std::collections::BTreeSet;

use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::modifier::cut_name;

use super::conversion::{ColumnConversion, take_nanos};
use super::file::FileColumn;
use super::options::{EpochUnit, LoadOptions};
use super::profile::ValueSpelling;
use super::rows::FileCopy;
use super::target::TargetColumn;

/// The columns that a new table needs for the nanoseconds of its times.
pub(super) fn find_nanos_columns(
    copies: &mut [FileCopy],
    columns: &[TargetColumn],
    options: &LoadOptions,
) -> Result<Vec<TargetColumn>, SqlError> {
    let mut added: Vec<TargetColumn> = Vec::new();
    for copy in copies {
        for index in 0..copy.conversions.len() {
            let column = &copy.file.columns[index];
            let conversion = &copy.conversions[index];
            let Some(name) = nanos_name(&conversion.target) else { continue };
            let is_taken = columns.iter().chain(&added).any(|other| other.name == name);
            if is_taken || !may_have_nanos(column, conversion) {
                continue;
            }

            let nanos = TargetColumn::new(&name, SqlType::Int2);
            copy.conversions[index].nanos = Some(nanos.clone());
            if has_nanos(copy, index, options)? {
                added.push(nanos);
            }
            copy.conversions[index].nanos = None;
        }
    }
    Ok(added)
}

/// Gives each time the table's column for its nanoseconds, unless the file fills that itself. Returns the notes.
pub(super) fn assign_nanos_columns(copy: &mut FileCopy, columns: &[TargetColumn]) -> BTreeSet<String> {
    let filled: BTreeSet<String> = copy.columns().map(|column| column.name.clone()).collect();
    let mut notes = BTreeSet::new();
    for (column, conversion) in copy.file.columns.iter().zip(&mut copy.conversions) {
        if let Some(name) = nanos_name(&conversion.target)
            && !filled.contains(&name)
        {
            let fits = |other: &&TargetColumn| other.name == name && other.sql_type == SqlType::Int2;
            conversion.nanos = columns.iter().find(fits).cloned();
        }

        if let Some(nanos) = &conversion.nanos {
            notes.insert(format!("{}: digits beyond microseconds are kept in {}", column.name, nanos.name));
        }
    }
    notes
}

/// `None` for a column that is no timestamp with all six decimals, or whose name leaves no room.
fn nanos_name(time: &TargetColumn) -> Option<String> {
    let name = format!("{}_nanos", time.name);
    let is_timestamp = matches!(time.sql_type, SqlType::Timestamptz | SqlType::Timestamp) && !time.has_modifier;
    let has_room = cut_name(&name).len() == name.len();
    (is_timestamp && has_room).then_some(name)
}

pub(super) fn may_have_nanos(column: &FileColumn, conversion: &ColumnConversion) -> bool {
    let profile = &column.profile;
    match conversion.epoch {
        _ if conversion.is_verbatim => profile.has_spelling(ValueSpelling::StoredNanoseconds),
        None | Some(EpochUnit::Seconds) => profile.has_spelling(ValueSpelling::Nanoseconds),
        Some(EpochUnit::Milliseconds | EpochUnit::Microseconds) => profile.has_fractions(),
        Some(EpochUnit::Nanoseconds) => true,
        Some(EpochUnit::SpreadsheetDays) => false,
    }
}

/// Many programs write nine decimals, of which the last three are always zeros.
fn has_nanos(copy: &FileCopy, index: usize, options: &LoadOptions) -> Result<bool, SqlError> {
    let conversion = &copy.conversions[index];
    let mut is_found = false;
    let mut time = Vec::new();
    copy.for_records(&[index], options, |_, record| {
        time.clear();
        let is_value = conversion.write(conversion.cell(record), options, &mut time) == Ok(true);
        is_found = is_value && take_nanos(&mut time, 0) > 0;
        Ok(!is_found)
    })?;
    Ok(is_found)
}
