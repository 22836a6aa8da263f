//! The rows that a routine returns.

use arrow::array::Array;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::{DeclarationType, ResolvedRoutine};
use meridian_planner_catalog::routines::datum::{Datum, DatumFields, DatumType};
use meridian_proto::SqlType;

use crate::executor::RoutineInterpreter;
use crate::frame::{CallFrame, RecordValue, VariableValue};
use crate::scalar::Scalar;

impl RoutineInterpreter<'_> {
    /// Adds a row to the result: the value, or else the output parameters.
    pub(crate) fn return_row(&mut self, frame: &mut CallFrame, value: Option<VariableValue>) -> Result<(), SqlError> {
        let Some(callee) = frame.callee.clone() else { return Ok(()) };
        let row = match (value, &callee.result) {
            (Some(value), DeclarationType::Trigger) => {
                frame.trigger_row = if value.is_null() { None } else { Some(self.fields_of(value)?) };
                return Ok(());
            }
            (Some(value), DeclarationType::Value(result)) if result.sql.record().is_none() => {
                let value = self.convert_scalar(value.into_scalar()?, result)?;
                return frame.rows.push_row([value]);
            }
            (_, DeclarationType::Void) => vec![Datum::text(Some("")).into()],
            (None, _) => callee
                .outputs()
                .map(|place| frame.variables[place].value.clone().into_scalar())
                .collect::<Result<_, _>>()?,
            (Some(value), declared @ DeclarationType::Value(_)) => vec![self.coerce(value, declared)?.into_scalar()?],
            (Some(value), DeclarationType::Row(fields)) if value.is_null() => RecordValue::null(fields).values,
            (Some(value), _) => self.fields_of(value)?,
        };
        self.return_values(frame, &callee, row)
    }

    /// Like [`Self::return_rows`], for one row.
    pub(crate) fn return_values(
        &mut self,
        frame: &mut CallFrame,
        callee: &ResolvedRoutine,
        row: Vec<Scalar>,
    ) -> Result<(), SqlError> {
        let row = match &callee.result {
            // A lone value may be the whole row.
            DeclarationType::Row(fields) if fields.len() == row.len() && row.len() > 1 => {
                self.convert_scalars(row, fields.iter().map(|(_, field_type)| field_type))?
            }
            DeclarationType::Value(result) if result.sql.record().is_none() => {
                self.convert_scalars(row, std::iter::once(result))?
            }
            _ => return self.return_rows(frame, row.iter().map(Scalar::to_datum).collect()),
        };
        frame.rows.push_row(row)
    }

    pub(crate) fn return_rows(&mut self, frame: &mut CallFrame, columns: Vec<Datum>) -> Result<(), SqlError> {
        let wanted = frame.callee.as_ref().map_or_default(|callee| callee.columns());
        let wants_one_record = matches!(wanted.as_slice(), [(_, only)] if only.sql.record().is_some());
        let piece = match frame.callee.as_ref().map(|callee| &callee.result) {
            Some(DeclarationType::Value(result_type)) => vec![self.result_of(columns, result_type)?],
            // The query of a function in SQL may return its rows as one column.
            _ if let ([row], 1..) = (columns.as_slice(), wanted.len())
                && !wants_one_record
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
