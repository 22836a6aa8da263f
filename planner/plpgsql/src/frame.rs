//! The variables and the result of one call of a routine.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::TypePattern;
use meridian_planner_catalog::routines::callee::{DeclarationType, ResolvedRoutine};
use meridian_planner_catalog::routines::datum::{Datum, DatumFields, DatumType};
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_proto::collation::Collation;
use meridian_proto::sqlstate::{OBJECT_NOT_IN_PREREQUISITE_STATE, SYNTAX_ERROR, UNDEFINED_COLUMN};

use crate::kept_rows::KeptRows;
use crate::plain::{PlainType, PlainValue};
use crate::scalar::Scalar;

/// Highest subscript of an assignment. The elements before it are allocated.
pub(crate) const SUBSCRIPT_MAX: i32 = 1 << 20;

#[derive(Default)]
pub struct CallFrame {
    /// `None` for a DO block and for single expressions.
    pub callee: Option<Arc<ResolvedRoutine>>,
    pub on_conflict: OnConflict,
    /// Whether cursors scroll unless they say otherwise.
    pub moves_backward: bool,
    /// Whether the program may read FOUND or ROW_COUNT.
    pub reads_counts: bool,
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
    pub trigger_row: Option<Vec<Scalar>>,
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
    Scalar(Scalar),
    Record(RecordValue),
}

#[derive(Clone)]
pub struct RecordValue {
    pub fields: DatumFields,
    pub values: Vec<Scalar>,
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
            values: self.columns.iter().map(|column| Scalar::of_row(column, row)).collect(),
            is_null: false,
            value_type: None,
        }
    }

    /// The values of [`Self::record`].
    pub fn row(&self, row: usize) -> Vec<Datum> {
        self.record(row).to_datums()
    }
}

impl RecordValue {
    pub fn null(fields: &DatumFields) -> Self {
        Self {
            fields: Arc::clone(fields),
            values: fields.iter().map(|(_, field_type)| Scalar::null(field_type)).collect(),
            is_null: true,
            value_type: None,
        }
    }

    pub(crate) fn to_datums(&self) -> Vec<Datum> {
        self.values.iter().map(Scalar::to_datum).collect()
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
                values: values.into_iter().map(Scalar::from).collect(),
                is_null: datum.is_null(),
                value_type: Some(datum.value_type).filter(|own| !own.is_anonymous()),
            }),
            None => Self::Scalar(datum.into()),
        }
    }

    /// Like [`Self::of`], for one row of a column.
    pub(crate) fn of_row(column: &Datum, row: usize) -> Self {
        match Scalar::of_row(column, row) {
            Scalar::Boxed(datum) => Self::of(datum),
            other => Self::Scalar(other),
        }
    }

    pub(crate) fn text(text: Option<&str>) -> Self {
        Self::Scalar(Datum::text(text).into())
    }

    /// The result of an expression. A record without a composite type is never packed into a string.
    pub(crate) fn computed(values: &ArrayRef, result: &DatumType) -> Result<Self, SqlError> {
        let record = values.as_struct_opt().filter(|_| result.is_anonymous() && values.is_valid(0));
        let Some((record, fields)) = record.and_then(|record| Some((record, result.fields()?))) else {
            return Datum::new(values, result.clone()).map(|datum| Self::Scalar(datum.into()));
        };
        let values =
            record.columns().iter().zip(fields.iter()).map(|(values, (_, own))| Datum::new(values, own.clone()));
        Ok(Self::Record(RecordValue {
            values: values.map(|value| value.map(Scalar::from)).collect::<Result<_, _>>()?,
            fields,
            is_null: false,
            value_type: None,
        }))
    }

    pub fn into_datum(self) -> Result<Datum, SqlError> {
        match self {
            Self::Scalar(Scalar::Boxed(datum)) => Ok(datum),
            Self::Scalar(value) => Ok(value.to_datum()),
            Self::Record(record) if record.is_null => Ok(Datum::null(&record.own_type())),
            Self::Record(record) => Datum::of_fields(&record.to_datums(), 1, &record.own_type()),
        }
    }

    pub(crate) fn into_scalar(self) -> Result<Scalar, SqlError> {
        match self {
            Self::Scalar(value) => Ok(value),
            record => record.into_datum().map(Scalar::Boxed),
        }
    }

    pub fn null(declared: &DeclarationType) -> Self {
        match declared {
            DeclarationType::Value(value_type) => match Scalar::null(value_type) {
                Scalar::Boxed(datum) => Self::of(datum),
                other => Self::Scalar(other),
            },
            DeclarationType::Row(fields) => Self::Record(RecordValue::null(fields)),
            DeclarationType::Record => Self::Record(RecordValue::null(&DatumFields::default())),
            DeclarationType::Void | DeclarationType::Trigger => Self::text(None),
        }
    }

    pub fn is_null(&self) -> bool {
        match self {
            Self::Scalar(value) => value.is_null(),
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

    /// Sets a value that has the variable's type.
    pub(crate) fn replace_plain(&mut self, plain_type: PlainType, value: PlainValue) {
        match &mut self.value {
            VariableValue::Scalar(Scalar::Plain(own_type, own)) if *own_type == plain_type => *own = value,
            other => *other = VariableValue::Scalar(Scalar::Plain(plain_type, value)),
        }
    }

    pub(crate) fn is_named(&self, name: &str) -> bool {
        self.names.iter().any(|own| **own == *name)
    }

    /// The position and value of a record's field.
    pub fn field(&self, name: &str) -> Result<(usize, &Scalar), SqlError> {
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

    /// The collation of a variable that is no record; `None` for that of the database.
    pub(crate) fn collation_of<'a>(&'a self, variable: &'a FrameVariable) -> Option<&'a Arc<Collation>> {
        match &variable.declared {
            DeclarationType::Value(DatumType { collation: Some(own), .. }) => Some(own),
            _ => self.callee.as_ref()?.collation.as_ref(),
        }
    }

    /// Adds a variable of the value's type.
    pub fn declare(&mut self, name: &str, value: VariableValue) {
        self.variables.push(match value {
            VariableValue::Scalar(value) => FrameVariable::scalar(name, value.to_datum()),
            record => FrameVariable::with(name, record, DeclarationType::Record),
        });
    }

    /// Prepares the frame for another call. The variables from `first` on get their values in `template` back.
    pub(crate) fn restart(&mut self, template: &[FrameVariable], first: usize) {
        self.variables.truncate(template.len());
        for (variable, original) in self.variables.iter_mut().zip(template).skip(first) {
            variable.value.clone_from(&original.value);
        }
        self.row_count = 0;
    }

    /// Resolves `[label.]variable[.field]`.
    pub fn find(&self, parts: &[String]) -> Option<VariableReference> {
        let (variable, field) = self.find_position(parts)?;
        Some(VariableReference { variable, field: field.cloned() })
    }

    /// Like [`Self::find`], without a copy of the field's name.
    pub(crate) fn find_position<'a>(&self, parts: &'a [String]) -> Option<(usize, Option<&'a String>)> {
        self.variables.iter().enumerate().rev().find_map(|(position, variable)| {
            let is_named = |name: &String| variable.is_named(name);
            let rest = match parts {
                [label, name, rest @ ..] if variable.label.as_deref() == Some(label.as_str()) && is_named(name) => rest,
                [name, rest @ ..] if is_named(name) => rest,
                _ => return None,
            };
            let fits = rest.len() <= usize::from(matches!(variable.value, VariableValue::Record(_)));
            fits.then(|| (position, rest.first()))
        })
    }

    pub(crate) fn names_record(&self, target: &[String]) -> bool {
        let Some((position, None)) = self.find_position(target) else { return false };
        matches!(self.variables[position].value, VariableValue::Record(_))
    }

    /// Assigns an element of an array variable in place; `None` if the whole array must be assigned.
    pub(crate) fn set_element(&mut self, target: &[String], subscript: i64, element: &Scalar) -> Option<()> {
        let (position, None) = self.find_position(target)? else { return None };
        let variable = &mut self.variables[position];
        let VariableValue::Scalar(array) = &mut variable.value else { return None };
        if variable.is_constant || !(1..=i64::from(SUBSCRIPT_MAX)).contains(&subscript) {
            return None;
        }
        array.set_element(subscript as usize - 1, element)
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
        self.variables[self.found].value = VariableValue::Scalar(Scalar::flag(count > 0));
    }

    /// Adds a statement to the context of an error.
    pub fn located(&self, error: SqlError, at: StepPosition) -> SqlError {
        locate(error, self.callee.as_deref(), at)
    }
}

/// Adds a statement of a routine or of a DO block to the context of an error.
pub(crate) fn locate(error: SqlError, callee: Option<&ResolvedRoutine>, (line, step): StepPosition) -> SqlError {
    let name = callee.map_or_else(|| "inline_code_block".to_owned(), |callee| callee.routine.signature());
    within(error, &format!("PL/pgSQL function {name} line {line} at {step}"))
}

/// Adds a line to the context of an error.
pub(crate) fn within(error: SqlError, place: &str) -> SqlError {
    let context = error.context.as_ref().map_or_else(|| place.to_owned(), |inner| format!("{inner}\n{place}"));
    // A position within a routine would point to a wrong place of the client's statement.
    SqlError { position: None, context: Some(context), ..error }
}
