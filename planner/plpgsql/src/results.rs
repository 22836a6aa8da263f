//! The rows that a routine returns.

use arrow::array::Array;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::DeclarationType;
use meridian_planner_catalog::routines::datum::{Datum, DatumFields, DatumType};
use meridian_proto::SqlType;

use crate::executor::RoutineInterpreter;
use crate::frame::{CallFrame, VariableValue};

impl RoutineInterpreter<'_> {
    /// Adds a row to the result: the value, or else the output parameters.
    pub(crate) fn return_row(&mut self, frame: &mut CallFrame, value: Option<VariableValue>) -> Result<(), SqlError> {
        let Some(callee) = frame.callee.clone() else { return Ok(()) };
        let row = match (value, &callee.result) {
            (_, DeclarationType::Void) => vec![Datum::text(Some(""))],
            (None, _) => callee
                .outputs()
                .map(|place| frame.variables[place].value.clone().into_datum())
                .collect::<Result<_, _>>()?,
            (Some(value), declared @ DeclarationType::Value(result)) if result.sql.record().is_some() => {
                vec![self.coerce(value, declared)?.into_datum()?]
            }
            (Some(value), DeclarationType::Value(_)) => vec![value.into_datum()?],
            (Some(value), DeclarationType::Trigger) if value.is_null() => return Ok(()),
            (Some(value), DeclarationType::Row(fields)) if value.is_null() => {
                fields.iter().map(|(_, column_type)| Datum::null(column_type)).collect()
            }
            (Some(value), _) => self.fields_of(value)?,
        };
        if callee.result == DeclarationType::Trigger {
            frame.trigger_row = Some(row);
            return Ok(());
        }
        self.return_rows(frame, row)
    }

    pub(crate) fn return_rows(&mut self, frame: &mut CallFrame, columns: Vec<Datum>) -> Result<(), SqlError> {
        let wanted = frame.callee.as_ref().map(|callee| callee.columns()).unwrap_or_default();
        let piece = match frame.callee.as_ref().map(|callee| &callee.result) {
            Some(DeclarationType::Value(result_type)) => vec![self.result_of(columns, result_type)?],
            // The query of a function in SQL may return its rows as one column.
            _ if let ([row], 2..) = (columns.as_slice(), wanted.len())
                && let Some((_, fields)) = row.fields() =>
            {
                self.convert_row(fields, wanted.iter().map(|(_, field)| field))?
            }
            _ => self.convert_row(columns, wanted.iter().map(|(_, column_type)| column_type))?,
        };
        frame.rows.push(piece)
    }

    /// The one column of a result. For a composite type the query may have returned the fields.
    pub(crate) fn result_of(&mut self, columns: Vec<Datum>, value_type: &DatumType) -> Result<Datum, SqlError> {
        let is_whole = |fields: &DatumFields| match (columns.as_slice(), &fields[..]) {
            ([only], [(_, field)]) => {
                only.value_type.sql == value_type.sql
                    || (only.value_type.is_anonymous() && field.sql.record().is_none())
                    || (only.value_type.sql == SqlType::Text && field.sql.stored() != SqlType::Text)
            }
            (columns, _) => columns.len() == 1,
        };
        let Some(fields) = value_type.fields().filter(|fields| !is_whole(fields)) else {
            return Ok(self.convert_row(columns, [value_type].into_iter())?.remove(0));
        };
        let count = columns.first().map_or(1, |first| first.values.len());
        Datum::of_fields(
            &self.convert_row(columns, fields.iter().map(|(_, column_type)| column_type))?,
            count,
            value_type,
        )
    }
}
