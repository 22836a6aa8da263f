//! Functions that monitoring and schema tools call: on the server's files and state, and on the limits of types.

use std::fs::{DirEntry, read_dir};
use std::path::Path;
use std::time::UNIX_EPOCH;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_proto::archive::{STANDBY_PAUSE, last_replayed};
use meridian_proto::role::MONITOR;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, OBJECT_NOT_IN_PREREQUISITE_STATE};

use super::call::SystemParameter::Number;
use super::call::SystemReturnType::{Flag, Integer, Of, TextArray, Time};
use super::call::{RowArguments, SystemCallContext, SystemFunction, SystemFunctionBody, strict};
use super::information_schema::{length, numeric, octets, second_digits};
use super::relations::ColumnRow;
use super::values::CatalogValue;

/// OID of `pg_default`, the only tablespace with files.
const DEFAULT_TABLESPACE: u32 = 1663;
/// Lower transaction ids have special meanings.
const FIRST_XID: u64 = 3;

pub(super) static TOOL_FUNCTIONS: &[SystemFunction] = &[
    strict("pg_is_wal_replay_paused", &[], 0, Flag, |context, _| {
        let view = &context.objects.catalog.view;
        if !view.is_standby() {
            return Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is not in progress"));
        }
        Ok(view.setting(STANDBY_PAUSE).is_some().into())
    }),
    strict("pg_last_xact_replay_timestamp", &[], 0, Time, |context, _| {
        let time = last_replayed(|name| context.objects.catalog.view.setting(name));
        Ok(time.map_or(CatalogValue::Null, |time| CatalogValue::Time(time.0)))
    }),
    // Tools compare it with an earlier value to learn whether an object may have changed.
    strict("_catalog_xmin", &[Number], 1, Of(CatalogType::Xid), |context, _| {
        Ok(((context.objects.catalog.view.version().0 + FIRST_XID) as u32).into())
    }),
    strict("_temporary_files", &[Number], 0, TextArray, temporary_files),
    of_type("_pg_char_max_length", |_, arguments| Ok(length(&column(arguments)).into())),
    of_type("_pg_char_octet_length", |_, arguments| Ok(octets(&column(arguments)).into())),
    of_type("_pg_numeric_precision", |_, arguments| Ok(numeric(&column(arguments)).0.into())),
    of_type("_pg_numeric_precision_radix", |_, arguments| Ok(numeric(&column(arguments)).1.into())),
    of_type("_pg_numeric_scale", |_, arguments| Ok(numeric(&column(arguments)).2.into())),
    of_type("_pg_datetime_precision", |_, arguments| Ok(second_digits(&column(arguments)).into())),
];

/// A function of a type's OID and modifier.
const fn of_type(name: &'static str, run: SystemFunctionBody) -> SystemFunction {
    strict(name, &[Number, Number], 2, Integer, run)
}

fn column(arguments: &RowArguments) -> ColumnRow {
    let typmod = arguments.number(1).and_then(|typmod| i32::try_from(typmod).ok()).unwrap_or(-1);
    ColumnRow { type_oid: arguments.oid(0).unwrap_or_default(), typmod, ..ColumnRow::default() }
}

/// The rows of `pg_ls_tmpdir`, each as the text of a record.
fn temporary_files(context: &SystemCallContext, arguments: &RowArguments) -> Result<CatalogValue, SqlError> {
    let catalog = &context.objects.catalog;
    if !catalog.actor.acts_as(MONITOR) {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "permission denied for function pg_ls_tmpdir"));
    }
    let has_files = arguments.oid(0).is_none_or(|tablespace| tablespace == DEFAULT_TABLESPACE);
    Ok(CatalogValue::TextArray(if has_files { files_in(&catalog.activity.directories.temporary) } else { Vec::new() }))
}

/// Statements delete their files at any time, so an entry that cannot be read is left out.
fn files_in(directory: &Path) -> Vec<String> {
    let rows = |entry: DirEntry| {
        let metadata = entry.metadata().ok()?;
        if metadata.is_dir() {
            return Some(files_in(&entry.path()));
        }
        let modified_s = metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs();
        let modified = arrow::temporal_conversions::timestamp_s_to_datetime(modified_s.try_into().ok()?)?;
        Some(vec![format!("({:?},{},{modified}+00)", entry.file_name(), metadata.len())])
    };
    read_dir(directory).into_iter().flatten().flatten().filter_map(rows).flatten().collect()
}
