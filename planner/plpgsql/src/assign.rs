//! The types of variables, and assignments to them, their fields and their elements.

use std::sync::Arc;

use arrow::array::AsArray;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::DeclarationType;
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_planner_syntax::routines::plpgsql::variable_of_type;
use meridian_planner_syntax::routines::program::{EmbeddedSql, PlTarget};
use meridian_proto::SqlType;
use meridian_proto::arrays::{ArrayAssignment, ArrayLayout, ArraysBuilder, unstack};
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, ERROR_IN_ASSIGNMENT, NULL_VALUE_NOT_ALLOWED};

use crate::executor::RoutineInterpreter;
use crate::frame::{CallFrame, FrameVariable, RecordValue, SUBSCRIPT_MAX, VariableReference, VariableValue};
use crate::scalar::Scalar;

impl RoutineInterpreter<'_> {
    pub(crate) fn type_in(&mut self, frame: &CallFrame, text: &str) -> Result<DeclarationType, SqlError> {
        if let Some(VariableReference { variable, field: None }) =
            variable_of_type(text).and_then(|name| frame.find(&name))
        {
            return Ok(frame.variables[variable].declared.clone());
        }
        if let Some(declared) = self.executor.cache().types.get(text) {
            return Ok(declared.clone());
        }
        let declared = self.executor.catalog().declared(text)?;
        if matches!(&declared, DeclarationType::Value(own) if own.polymorphic().is_some()) {
            return Err(SqlError::unsupported(format!("a variable cannot have the pseudo-type {text}"))
                .with_hint("Use parameter%TYPE."));
        }
        self.executor.cache().types.insert(text.to_owned(), declared.clone());
        Ok(declared)
    }

    /// `element` is the subscript, and the expression for the target's whole new value.
    pub(crate) async fn run_assignment(
        &mut self,
        frame: &mut CallFrame,
        target: &PlTarget,
        element: Option<(&EmbeddedSql, &EmbeddedSql)>,
        value: &EmbeddedSql,
    ) -> Result<(), SqlError> {
        let Some((index, whole)) = element else {
            let value = self.evaluate(frame, value).await?;
            return self.assign(frame, target, value);
        };
        if frame.value(&frame.target(target)?)?.into_scalar()?.value_type().sql == SqlType::Jsonb {
            let value = self.evaluate(frame, whole).await?;
            return self.assign(frame, target, value);
        }

        let element = self.evaluate(frame, value).await?.into_scalar()?;
        let index = self.evaluate_integer(frame, index, "array subscript in assignment").await?;
        if frame.set_element(target, index.into(), &element).is_some() {
            return Ok(());
        }
        let array = frame.value(&frame.target(target)?)?.into_datum()?;
        let element = self.convert(element.to_datum(), &elements_of(&array)?.value_type)?;
        self.assign(frame, target, VariableValue::Scalar(with_element(array, index, &element)?.into()))
    }

    pub(crate) fn assign(
        &mut self,
        frame: &mut CallFrame,
        target: &PlTarget,
        value: VariableValue,
    ) -> Result<(), SqlError> {
        let Some((variable, field)) = frame.find_position(target) else {
            let [outer @ .., name] = target.as_slice() else { return frame.target(target).map(drop) };
            if outer.len() < 2 {
                return frame.target(target).map(drop);
            }
            // `r.c.a` is a field of the composite value in `r.c`.
            let mut whole = FrameVariable::scalar(&outer.join("."), frame.value(&frame.target(outer)?)?.into_datum()?);
            self.assign_field(&mut whole, name, value)?;
            return self.assign(frame, &outer.to_vec(), whole.value);
        };
        let variable = &mut frame.variables[variable];
        if variable.is_constant {
            return Err(SqlError::new(
                ERROR_IN_ASSIGNMENT,
                format!("variable \"{}\" is declared CONSTANT", variable.names[0]),
            ));
        }
        match field {
            Some(field) => self.assign_field(variable, field, value),
            None => self.store(variable, value),
        }
    }

    fn assign_field(
        &mut self,
        variable: &mut FrameVariable,
        field: &str,
        value: VariableValue,
    ) -> Result<(), SqlError> {
        let (position, old) = variable.field(field)?;
        let new = self.convert_scalar(value.into_scalar()?, &old.value_type())?;
        if let VariableValue::Record(record) = &mut variable.value {
            record.values[position] = self.round(new, &record.fields[position].1)?;
            record.is_null = false;
        }
        Ok(())
    }

    pub(crate) fn store(&mut self, variable: &mut FrameVariable, value: VariableValue) -> Result<(), SqlError> {
        if variable.not_null && value.is_null() {
            let message =
                format!("null value cannot be assigned to variable \"{}\" declared NOT NULL", variable.names[0]);
            return Err(SqlError::new(NULL_VALUE_NOT_ALLOWED, message));
        }

        variable.value = match (self.coerce(value, &variable.declared)?, &variable.declared) {
            (VariableValue::Scalar(value), DeclarationType::Value(declared)) => {
                VariableValue::Scalar(self.round(value, declared)?)
            }
            (VariableValue::Record(record), DeclarationType::Row(_) | DeclarationType::Value(_)) => {
                VariableValue::Record(self.round_fields(record)?)
            }
            (other, _) => other,
        };
        Ok(())
    }

    /// Applies the modifier of the type, which the value must have already.
    fn round(&mut self, value: Scalar, declared: &DatumType) -> Result<Scalar, SqlError> {
        let Some(rounding) = declared.rounding_type() else { return Ok(value) };
        let rounded = self.convert(value.to_datum(), &rounding)?;
        Ok(Datum { values: rounded.values, value_type: declared.clone() }.into())
    }

    fn round_fields(&mut self, mut record: RecordValue) -> Result<RecordValue, SqlError> {
        for (value, (_, declared)) in record.values.iter_mut().zip(record.fields.iter()) {
            if declared.modifier.is_some() {
                *value = self.round(value.clone(), declared)?;
            }
        }
        Ok(record)
    }

    /// Assigns a row to one record, or its fields to several variables.
    pub(crate) fn assign_row(
        &mut self,
        frame: &mut CallFrame,
        targets: &[PlTarget],
        row: RecordValue,
    ) -> Result<(), SqlError> {
        if let [target] = targets
            && frame.names_record(target)
        {
            return self.assign(frame, target, VariableValue::Record(row));
        }
        let values = row.values.into_iter().map(VariableValue::Scalar);
        let values = values.chain(std::iter::repeat_with(|| VariableValue::text(None)));
        targets.iter().zip(values).try_for_each(|(target, value)| self.assign(frame, target, value))
    }
}

pub(crate) fn elements_of(array: &Datum) -> Result<Datum, SqlError> {
    array
        .elements()
        .ok_or_else(|| SqlError::new(DATATYPE_MISMATCH, format!("type {} is not an array", array.value_type.shown())))
}

/// One of the slices of an array that have its last `depth` dimensions; `None` after the last one.
pub(crate) fn slice_of(array: &Datum, depth: usize, index: usize) -> Result<Option<Datum>, SqlError> {
    let slice = unstack(array.values.as_list(), depth, index)?;
    Ok(slice.map(|slice| Datum { values: Arc::new(slice), value_type: array.value_type.clone() }))
}

/// The variable of FOREACH is an array if it gets slices, and only then.
pub(crate) fn check_loop_variable(frame: &CallFrame, targets: &[PlTarget], depth: usize) -> Result<(), SqlError> {
    let is_array = match targets {
        [target] => match frame.value(&frame.target(target)?) {
            Ok(VariableValue::Scalar(value)) => matches!(value.value_type().sql, SqlType::Array(_)),
            _ => false,
        },
        _ => false,
    };
    match (depth, is_array) {
        (0, true) => Err(SqlError::new(DATATYPE_MISMATCH, "FOREACH loop variable must not be of an array type")),
        (1.., false) => {
            Err(SqlError::new(DATATYPE_MISMATCH, "FOREACH ... SLICE loop variable must be of an array type"))
        }
        _ => Ok(()),
    }
}

fn with_element(array: Datum, index: i32, element: &Datum) -> Result<Datum, SqlError> {
    let lists = array.values.as_list::<i32>();
    let old = ArrayLayout::of_row(lists, 0);
    let count_max = old.elements.len() + SUBSCRIPT_MAX as usize;
    let assignment = ArrayAssignment::to_element(old, &[index])?;
    if assignment.shape.element_count() > count_max {
        return Err(SqlError::unsupported(format!(
            "an assignment may add at most {SUBSCRIPT_MAX} elements to an array"
        )));
    }

    let mut builder = ArraysBuilder::new(&[lists.values().as_ref(), element.values.as_ref()]);
    assignment.push_to(&mut builder, 0..1)?;
    Ok(Datum { values: Arc::new(builder.finish()?), value_type: array.value_type })
}
