//! The variables and the result of one call of a routine.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::TypePattern;
use meridian_planner_catalog::routines::callee::{DeclarationType, ResolvedRoutine};
use meridian_planner_catalog::routines::datum::{Datum, DatumFields, DatumType};
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{OBJECT_NOT_IN_PREREQUISITE_STATE, SYNTAX_ERROR, UNDEFINED_COLUMN};

use crate::kept_rows::KeptRows;

#[derive(Default)]
pub struct CallFrame {
    /// `None` for a DO block and for single expressions.
    pub callee: Option<Arc<ResolvedRoutine>>,
    pub on_conflict: OnConflict,
    /// Whether cursors scroll unless they say otherwise.
    pub moves_backward: bool,
    /// The variables in scope, innermost last. Parameters come first.
    pub variables: Vec<FrameVariable>,
    /// Position of FOUND.
    pub found: usize,
    pub row_count: usize,
    /// The error that the running handler has caught, and its origin.
    pub caught: Option<(SqlError, StepPosition)>,
    /// The running statement.
    pub at: StepPosition,
    /// The returned rows, after those of earlier calls in the same batch.
    pub rows: KeptRows,
    /// The row that a trigger has returned; `None` for NULL.
    pub trigger_row: Option<Vec<Datum>>,
}

#[derive(Clone, Debug)]
pub struct VariableReference {
    /// Position of the variable in its frame.
    pub variable: usize,
    pub field: Option<String>,
}

/// Line and name of a statement.
pub type StepPosition = (u64, &'static str);

#[derive(Clone)]
pub struct FrameVariable {
    pub names: Vec<Arc<str>>,
    /// Name of the block or routine that declares the variable.
    pub label: Option<Arc<str>>,
    pub declared: DeclarationType,
    pub value: VariableValue,
    pub is_constant: bool,
    pub not_null: bool,
    /// Whether subscripts count from 0.
    pub is_zero_based: bool,
}

#[derive(Clone)]
pub enum VariableValue {
    Scalar(Datum),
    Record(RecordValue),
}

#[derive(Clone)]
pub struct RecordValue {
    pub fields: DatumFields,
    pub values: Vec<Datum>,
    /// Whether the record itself is NULL, and not only its fields.
    pub is_null: bool,
    /// The composite type of the record, if it has one.
    pub value_type: Option<DatumType>,
}

/// The result of a statement.
#[derive(Default)]
pub struct ResultRows {
    /// Empty if the statement returns no rows.
    pub fields: DatumFields,
    pub columns: Vec<Datum>,
    /// Rows that were returned or changed.
    pub count: usize,
    pub tag: Option<CommandTag>,
}

impl ResultRows {
    /// A row; all NULL behind the last one.
    pub fn record(&self, row: usize) -> RecordValue {
        if row >= self.count {
            return RecordValue { is_null: false, ..RecordValue::null(&self.fields) };
        }
        RecordValue {
            fields: Arc::clone(&self.fields),
            values: self.columns.iter().map(|column| column.row(row)).collect(),
            is_null: false,
            value_type: None,
        }
    }
}

impl RecordValue {
    pub fn null(fields: &DatumFields) -> Self {
        Self {
            fields: Arc::clone(fields),
            values: fields.iter().map(|(_, field_type)| Datum::null(field_type)).collect(),
            is_null: true,
            value_type: None,
        }
    }

    pub(crate) fn own_type(&self) -> DatumType {
        self.value_type.clone().unwrap_or_else(|| DatumType::of_record(&self.fields))
    }
}

impl VariableValue {
    /// A value of a composite type is a record, so that its fields can be read and assigned.
    pub fn of(datum: Datum) -> Self {
        match datum.fields() {
            Some((fields, values)) => Self::Record(RecordValue {
                fields,
                values,
                is_null: datum.is_null(),
                value_type: Some(datum.value_type).filter(|own| !own.is_anonymous()),
            }),
            None => Self::Scalar(datum),
        }
    }

    /// The result of an expression. A record without a composite type is never packed into a string.
    pub(crate) fn computed(values: &ArrayRef, result: &DatumType) -> Result<Self, SqlError> {
        let record = values.as_struct_opt().filter(|_| result.is_anonymous() && values.is_valid(0));
        let Some((record, fields)) = record.and_then(|record| Some((record, result.fields()?))) else {
            return Datum::new(values, result.clone()).map(Self::Scalar);
        };
        let values =
            record.columns().iter().zip(fields.iter()).map(|(values, (_, own))| Datum::new(values, own.clone()));
        Ok(Self::Record(RecordValue {
            values: values.collect::<Result<_, _>>()?,
            fields,
            is_null: false,
            value_type: None,
        }))
    }

    pub fn into_datum(self) -> Result<Datum, SqlError> {
        match self {
            Self::Scalar(datum) => Ok(datum),
            Self::Record(record) if record.is_null => Ok(Datum::null(&record.own_type())),
            Self::Record(record) => Datum::of_fields(&record.values, 1, &record.own_type()),
        }
    }

    pub fn null(declared: &DeclarationType) -> Self {
        match declared {
            DeclarationType::Value(value_type) => Self::of(Datum::null(value_type)),
            DeclarationType::Row(fields) => Self::Record(RecordValue::null(fields)),
            DeclarationType::Record => Self::Record(RecordValue::null(&DatumFields::default())),
            DeclarationType::Void | DeclarationType::Trigger => Self::Scalar(Datum::null(&SqlType::Text.into())),
        }
    }

    pub fn is_null(&self) -> bool {
        match self {
            Self::Scalar(datum) => datum.is_null(),
            Self::Record(record) => record.is_null,
        }
    }
}

impl FrameVariable {
    pub fn new(name: &str, declared: DeclarationType) -> Self {
        Self::with(name, VariableValue::null(&declared), declared)
    }

    pub fn scalar(name: &str, datum: Datum) -> Self {
        let declared = DeclarationType::Value(datum.value_type.clone());
        Self::with(name, VariableValue::of(datum), declared)
    }

    pub(crate) fn with(name: &str, value: VariableValue, declared: DeclarationType) -> Self {
        Self {
            names: vec![name.into()],
            label: None,
            declared,
            value,
            is_constant: false,
            not_null: false,
            is_zero_based: false,
        }
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.names.iter().any(|own| **own == *name)
    }

    /// The position and value of a record's field.
    pub fn field(&self, name: &str) -> Result<(usize, &Datum), SqlError> {
        let own = &self.names[0];
        match &self.value {
            VariableValue::Record(record) if !record.fields.is_empty() => {
                let position = record.fields.iter().position(|(field, _)| field == name);
                let missing = || SqlError::new(UNDEFINED_COLUMN, format!("record \"{own}\" has no field \"{name}\""));
                position.map(|position| (position, &record.values[position])).ok_or_else(missing)
            }
            _ => Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, format!("record \"{own}\" is not assigned yet"))),
        }
    }
}

impl CallFrame {
    /// A frame whose variables are `$1`, `$2` and so on.
    pub fn of_values(values: Vec<Datum>) -> Self {
        let variables = (1..).zip(values).map(|(number, value)| FrameVariable::scalar(&format!("${number}"), value));
        Self { variables: variables.collect(), ..Self::default() }
    }

    /// `values` has one entry for each parameter.
    pub fn of_call(callee: &Arc<ResolvedRoutine>, values: Vec<Datum>) -> Self {
        let (mut frame, routine) = (Self::of_values(values), &callee.routine);
        for (variable, parameter) in frame.variables.iter_mut().zip(&routine.parameters) {
            variable.names.extend(parameter.name.as_deref().map(Arc::from));
            variable.label = Some(routine.name.name.as_str().into());
        }
        if routine.language == "sql" {
            // A body in SQL knows and numbers only the inputs.
            let mut parameters = routine.parameters.iter();
            frame.variables.retain(|_| parameters.next().is_some_and(|parameter| parameter.is_input()));
            (1..)
                .zip(&mut frame.variables)
                .for_each(|(number, variable)| variable.names[0] = format!("${number}").into());
            frame.on_conflict = OnConflict::Column;
        } else if let DeclarationType::Value(result) = &callee.result
            && routine.returns.as_deref().and_then(TypePattern::polymorphic).is_some()
        {
            frame.variables.push(FrameVariable::scalar("$0", Datum::null(result)));
        }
        Self { callee: Some(Arc::clone(callee)), ..frame }
    }

    /// Adds a variable of the value's type.
    pub fn declare(&mut self, name: &str, value: VariableValue) {
        self.variables.push(match value {
            VariableValue::Scalar(datum) => FrameVariable::scalar(name, datum),
            record => FrameVariable::with(name, record, DeclarationType::Record),
        });
    }

    /// Resolves `[label.]variable[.field]`.
    pub fn find(&self, parts: &[String]) -> Option<VariableReference> {
        self.variables.iter().enumerate().rev().find_map(|(position, variable)| {
            let is_named = |name: &String| variable.is_named(name);
            let rest = match parts {
                [label, name, rest @ ..] if variable.label.as_deref() == Some(label.as_str()) && is_named(name) => rest,
                [name, rest @ ..] if is_named(name) => rest,
                _ => return None,
            };
            let fits = rest.len() <= usize::from(matches!(variable.value, VariableValue::Record(_)));
            fits.then(|| VariableReference { variable: position, field: rest.first().cloned() })
        })
    }

    pub fn target(&self, parts: &[String]) -> Result<VariableReference, SqlError> {
        self.find(parts)
            .ok_or_else(|| SqlError::new(SYNTAX_ERROR, format!("\"{}\" is not a known variable", parts.join("."))))
    }

    pub fn value(&self, reference: &VariableReference) -> Result<VariableValue, SqlError> {
        let variable = &self.variables[reference.variable];
        Ok(match &reference.field {
            Some(field) => VariableValue::Scalar(variable.field(field)?.1.clone()),
            None => variable.value.clone(),
        })
    }

    pub fn set_found(&mut self, count: usize) {
        self.variables[self.found].value = VariableValue::Scalar(Datum::flag(count > 0));
    }

    /// Adds a statement to the context of an error.
    pub fn located(&self, error: SqlError, (line, step): StepPosition) -> SqlError {
        let name =
            self.callee.as_ref().map_or_else(|| "inline_code_block".to_owned(), |callee| callee.routine.signature());
        within(error, &format!("PL/pgSQL function {name} line {line} at {step}"))
    }
}

/// Adds a line to the context of an error.
pub(crate) fn within(error: SqlError, place: &str) -> SqlError {
    let context = error.context.as_ref().map_or_else(|| place.to_owned(), |inner| format!("{inner}\n{place}"));
    // A position within a routine would point to a wrong place of the client's statement.
    SqlError { position: None, context: Some(context), ..error }
}
