//! Converts values for variables, parameters and results.

use std::sync::Arc;

use arrow::array::{Array, new_null_array};
use meridian_pgtypes::ColumnBuilder;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::DeclarationType;
use meridian_planner_catalog::routines::datum::{Datum, DatumType, record_fields};
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::DATATYPE_MISMATCH;

use crate::executor::RoutineInterpreter;
use crate::frame::{CallFrame, FrameVariable, RecordValue, VariableValue};
use crate::plain::PlainType;
use crate::scalar::Scalar;

impl RoutineInterpreter<'_> {
    /// Converts values as an assignment does: by a cast if there is one, else by way of their text.
    pub fn convert(&mut self, datum: Datum, wanted: &DatumType) -> Result<Datum, SqlError> {
        let (rows, value_type) = (datum.values.len(), wanted.clone());
        if datum.value_type == value_type
            && (value_type.name.is_none()
                || (value_type.sql.record().is_some() && value_type == value_type.sql.clone().into()))
        {
            return Ok(datum);
        }
        if datum.values.null_count() == rows && value_type.name.is_none() {
            return Ok(Datum { values: new_null_array(&value_type.sql.arrow(), rows), value_type });
        }
        // The cast to a domain would truncate a string that an assignment must reject.
        let datum = match value_type.name.is_some()
            && value_type.sql != SqlType::Text
            && datum.value_type.sql != value_type.sql
        {
            true => self.convert(datum, &DatumType { name: None, ..value_type.clone() })?,
            false
                if datum.value_type.is_respelled()
                    && matches!(value_type.sql, SqlType::Varchar(_) | SqlType::Char(_)) =>
            {
                self.convert(datum, &SqlType::Text.into())?
            }
            false => datum,
        };
        if datum.value_type.is_assigned_by_cast(&value_type) || value_type.name.is_some() {
            let as_text = if value_type.name.is_some() && value_type.sql == SqlType::Text { "::text" } else { "" };
            let sql = self.executor.cache().dynamic(
                format!("SELECT $1::{}{as_text}", value_type.shown()),
                1,
                SqlGrammar::Current,
            );
            let input = FrameVariable::with(
                "$1",
                VariableValue::Scalar(Scalar::Boxed(datum.clone())),
                DeclarationType::Value(datum.value_type.clone()),
            );
            if let Some(cast) =
                self.evaluate_simple(&CallFrame { variables: vec![input], ..CallFrame::default() }, &sql, rows)?
            {
                return Datum::new(&cast.values, value_type);
            }
        }
        let (format, mut builder) = (self.executor.format(), ColumnBuilder::new(&value_type.sql, rows));
        for row in 0..rows {
            match datum.row(row).shown(&format) {
                Some(text) => builder.push_text(text.as_bytes(), &format)?,
                None => builder.push_null(),
            }
        }
        Ok(Datum { values: builder.finish(), value_type })
    }

    /// Like [`Self::convert`], for one value.
    pub(crate) fn convert_scalar(&mut self, value: Scalar, wanted: &DatumType) -> Result<Scalar, SqlError> {
        match (&value, PlainType::of(wanted)) {
            (Scalar::Plain(from, _), Some(to)) if *from == to => return Ok(value),
            (Scalar::Plain(from, plain), Some(to)) if from.casts_to(to) => {
                if let Some(cast) = plain.clone().cast(*from, to) {
                    return Ok(Scalar::Plain(to, cast));
                }
            }
            _ if wanted.name.is_none() && value.has_type(wanted) => return Ok(value),
            _ => {}
        }
        self.convert(value.to_datum(), wanted).map(Scalar::from)
    }

    /// Converts a value for a variable. The fields of a row are assigned by position.
    pub(crate) fn coerce(
        &mut self,
        value: VariableValue,
        declared: &DeclarationType,
    ) -> Result<VariableValue, SqlError> {
        let value = match value {
            VariableValue::Scalar(Scalar::Boxed(datum)) if datum.value_type.is_anonymous() => VariableValue::of(datum),
            other => other,
        };
        match (value, declared) {
            (
                record @ VariableValue::Record(RecordValue { value_type: None, .. }),
                DeclarationType::Value(value_type),
            ) if let Some(fields) = value_type.fields() => {
                let mut row = self.coerce(record, &DeclarationType::Row(fields))?;
                if let VariableValue::Record(row) = &mut row {
                    row.value_type = Some(value_type.clone()).filter(|own| !own.is_anonymous());
                }
                Ok(row)
            }
            (VariableValue::Scalar(value), DeclarationType::Value(value_type)) if value_type.sql.record().is_none() => {
                self.convert_scalar(value, value_type).map(VariableValue::Scalar)
            }
            (value, DeclarationType::Value(value_type)) => {
                self.convert(value.into_datum()?, value_type).map(VariableValue::of)
            }
            (VariableValue::Scalar(Scalar::Boxed(datum)), _)
                if datum.value_type.fields().is_some()
                    && let record @ VariableValue::Record(_) = VariableValue::of(datum.clone()) =>
            {
                self.coerce(record, declared)
            }
            (VariableValue::Record(record), DeclarationType::Row(fields)) if !Arc::ptr_eq(&record.fields, fields) => {
                let mut row = RecordValue { is_null: record.is_null, ..RecordValue::null(fields) };
                for ((field, (_, field_type)), value) in row.values.iter_mut().zip(fields.iter()).zip(record.values) {
                    *field = self.convert_scalar(value, field_type)?;
                }
                Ok(VariableValue::Record(row))
            }
            (record @ VariableValue::Record(_), _) => Ok(record),
            (value, _) if value.is_null() => Ok(VariableValue::null(declared)),
            (value, DeclarationType::Row(fields)) => {
                let values =
                    self.convert_scalars(self.fields_of(value)?, fields.iter().map(|(_, field_type)| field_type))?;
                Ok(VariableValue::Record(RecordValue {
                    fields: Arc::clone(fields),
                    values,
                    is_null: false,
                    value_type: None,
                }))
            }
            _ => Err(SqlError::new(DATATYPE_MISMATCH, "cannot assign non-composite value to a record variable")),
        }
    }

    /// The fields of a row. A string is read as one.
    pub(crate) fn fields_of(&self, value: VariableValue) -> Result<Vec<Scalar>, SqlError> {
        let datum = match value {
            VariableValue::Record(record) => return Ok(record.values),
            VariableValue::Scalar(value) => value.to_datum(),
        };
        let fields = match datum.fields() {
            Some((_, fields)) => Some(fields),
            None => datum.shown(&self.executor.format()).and_then(|text| record_fields(&text)),
        };
        let fields =
            fields.ok_or_else(|| SqlError::new(DATATYPE_MISMATCH, "cannot use a non-composite value as a row"))?;
        Ok(fields.into_iter().map(Scalar::from).collect())
    }

    /// Like [`Self::convert_row`], for one row.
    pub(crate) fn convert_scalars<'a>(
        &mut self,
        row: Vec<Scalar>,
        wanted: impl ExactSizeIterator<Item = &'a DatumType>,
    ) -> Result<Vec<Scalar>, SqlError> {
        check_width(row.len(), wanted.len())?;
        row.into_iter().zip(wanted).map(|(value, field_type)| self.convert_scalar(value, field_type)).collect()
    }

    pub fn convert_row<'a>(
        &mut self,
        row: Vec<Datum>,
        wanted: impl ExactSizeIterator<Item = &'a DatumType>,
    ) -> Result<Vec<Datum>, SqlError> {
        check_width(row.len(), wanted.len())?;
        row.into_iter().zip(wanted).map(|(values, field_type)| self.convert(values, field_type)).collect()
    }
}

fn check_width(returned: usize, expected: usize) -> Result<(), SqlError> {
    if returned == expected {
        return Ok(());
    }
    Err(SqlError::new(DATATYPE_MISMATCH, "structure of query does not match function result type")
        .with_detail(format!("{returned} columns were returned, but {expected} were expected.")))
}
