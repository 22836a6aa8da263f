//! The keys that tell apart the cached plans of one shape: their other constants, and the settings that planning reads.

use arrow::array::Array;
use arrow::datatypes::{DataType, TimeUnit};
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::ByteaOutput;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::generic_plan::{NumberLiteralType, is_always_held};
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_proto::SqlType;

use crate::template::{PlanRequest, QueryShape};

/// Maximum size of the key that distinguishes plans of one shape. A statement with larger constants or parameters is
/// planned each time.
const KEY_BYTES_MAX: usize = 16 << 10;

/// The key that, together with the shape, identifies a statement's plan. `None` if its plan cannot be cached.
pub fn key_of_values(shape: &QueryShape, request: &PlanRequest) -> Option<Vec<u8>> {
    let mut key = key_of_constants(shape, request.fingerprint(), request.environment, request.catalog)?;

    // These decide for which rows a plan calls routines, and functions that may fail.
    let evaluation = request.environment.evaluation.get();
    key.push(evaluation.is_cautious.into());
    key.extend(evaluation.rows_max.unwrap_or(usize::MAX).to_le_bytes());

    for (index, parameter) in request.parameters.iter().enumerate() {
        let is_held = !shape.is_generic_parameter(index) || is_always_held(parameter);
        key.push(is_held.into());
        if is_held {
            push_value(&mut key, parameter)?;
        } else {
            push_type(&mut key, &parameter.data_type());
        }
    }
    (key.len() <= KEY_BYTES_MAX).then_some(key)
}

/// The key of a prepared statement's description, with declared types instead of parameter values.
pub fn key_of_types(
    shape: &QueryShape,
    fingerprint: &Fingerprint,
    declared: &[Option<SqlType>],
    environment: &StatementEnvironment,
    catalog: &StatementCatalog,
) -> Option<Vec<u8>> {
    let mut key = key_of_constants(shape, fingerprint, environment, catalog)?;
    for sql_type in declared {
        push_text(&mut key, &sql_type.as_ref().map_or_default(ToString::to_string));
    }
    (key.len() <= KEY_BYTES_MAX).then_some(key)
}

fn key_of_constants(
    shape: &QueryShape,
    fingerprint: &Fingerprint,
    environment: &StatementEnvironment,
    catalog: &StatementCatalog,
) -> Option<Vec<u8>> {
    let mut key = Vec::with_capacity(128);
    push_settings(&mut key, environment, catalog);
    push_policies(&mut key, shape, catalog);
    push_transition_tables(&mut key, catalog);
    for (index, constant) in fingerprint.constants().iter().enumerate() {
        match (shape.is_generic_constant(index), constant.is_text) {
            (true, true) => {}
            (true, false) => match NumberLiteralType::of(fingerprint.written(index))? {
                NumberLiteralType::Int4 => key.push(1),
                NumberLiteralType::Int8 => key.push(2),
                NumberLiteralType::Numeric(precision, scale) => key.extend([3, precision, scale as u8]),
            },
            (false, _) => push_text(&mut key, fingerprint.written(index)),
        }
    }
    Some(key)
}

/// Roles with the same policies share their plans.
fn push_policies(key: &mut Vec<u8>, shape: &QueryShape, catalog: &StatementCatalog) {
    for id in &shape.protected {
        let oids = catalog.view.table(*id).and_then(|table| catalog.policy_oids(table));
        key.extend(oids.as_ref().map_or(u32::MAX, |oids| oids.len() as u32).to_le_bytes());
        key.extend(oids.into_iter().flatten().flat_map(u32::to_le_bytes));
    }
}

/// One function may serve the triggers of several tables, whose plans would replace one another.
fn push_transition_tables(key: &mut Vec<u8>, catalog: &StatementCatalog) {
    let tables = catalog.transition_tables();
    key.push(tables.len() as u8);
    for table in tables {
        push_text(key, &table.name);
        key.extend(table.source.0.to_le_bytes());
    }
}

/// Appends the state of the session that planning reads.
pub fn push_settings(key: &mut Vec<u8>, environment: &StatementEnvironment, catalog: &StatementCatalog) {
    key.extend(environment.database_id.0.to_le_bytes());
    let format = &environment.format;
    push_text(key, format.time_zone.name());
    key.extend([format.date_style.form as u8, format.date_style.order as u8, format.interval_style as u8]);
    key.extend(format.extra_float_digits.to_le_bytes());
    let pushes_joins = environment.settings().is_on("meridian.enable_join_pushdown");
    let flags = [
        format.bytea_output == ByteaOutput::Hex,
        catalog.uses_scan_strategies,
        pushes_joins,
        environment.settings().keeps_decimals,
    ];
    catalog.search_path.iter().for_each(|schema| push_text(key, schema));
    key.extend(flags.map(u8::from));
    key.push(environment.settings().is_on("row_security").into());
}

/// Appends a value to a key. `None` if a text does not identify the value.
fn push_value(key: &mut Vec<u8>, value: &ScalarValue) -> Option<()> {
    push_type(key, &value.data_type());
    match value {
        // Elements are appended one by one. A list's text does not distinguish NULL from an empty element, or one
        // element with a comma from two.
        ScalarValue::List(list) if list.is_valid(0) => {
            let elements = list.value(0);
            key.push(1);
            key.extend((elements.len() as u64).to_le_bytes());
            (0..elements.len()).try_for_each(|row| push_value(key, &ScalarValue::try_from_array(&elements, row).ok()?))
        }
        value if value.is_null() => {
            key.push(0);
            Some(())
        }
        value if value.data_type().is_nested() => None,
        value => {
            key.push(1);
            push_text(key, &format!("{value:?}"));
            Some(())
        }
    }
}

/// Printing a type takes long, so the most common ones have a code.
fn push_type(key: &mut Vec<u8>, data_type: &DataType) {
    match data_type {
        DataType::Int32 => key.push(1),
        DataType::Int64 => key.push(2),
        DataType::Float64 => key.push(3),
        DataType::Utf8 => key.push(4),
        DataType::Timestamp(TimeUnit::Microsecond, Some(zone)) if &**zone == "UTC" => key.push(5),
        other => {
            key.push(0);
            push_text(key, &other.to_string());
        }
    }
}

pub fn push_text(key: &mut Vec<u8>, text: &str) {
    key.extend((text.len() as u64).to_le_bytes());
    key.extend_from_slice(text.as_bytes());
}
