//! The variables and the result of one call of a routine.

use std::sync::Arc;

use datafusion::execution::memory_pool::MemoryReservation;
use meridian_pgtypes::Format;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::{Callee, Declared};
use meridian_planner_catalog::routines::datum::{Datum, Fields, Type, record_text};
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_planner_syntax::routines::template::Reference;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{OBJECT_NOT_IN_PREREQUISITE_STATE, SYNTAX_ERROR, UNDEFINED_COLUMN};

#[derive(Default)]
pub(super) struct Frame {
    /// `None` for a DO block and for single expressions.
    pub callee: Option<Arc<Callee>>,
    pub on_conflict: OnConflict,
    /// The variables in scope, innermost last. Parameters come first.
    pub variables: Vec<Variable>,
    /// Position of FOUND.
    pub found: usize,
    pub row_count: usize,
    /// The error that the running handler has caught, and its origin.
    pub caught: Option<(SqlError, Position)>,
    /// The running statement.
    pub at: Position,
    /// The returned rows, as pieces of columns.
    pub rows: Vec<Vec<Datum>>,
    pub memory: Option<MemoryReservation>,
}

/// Line and name of a statement.
pub(super) type Position = (u64, &'static str);

#[derive(Clone)]
pub(super) struct Variable {
    pub names: Vec<Arc<str>>,
    /// Name of the block or routine that declares the variable.
    pub label: Option<Arc<str>>,
    pub declared: Declared,
    pub value: Value,
    pub is_constant: bool,
    pub not_null: bool,
}

#[derive(Clone)]
pub(super) enum Value {
    Scalar(Datum),
    Record(Record),
}

#[derive(Clone)]
pub(super) struct Record {
    pub fields: Fields,
    pub values: Vec<Datum>,
    /// Whether the record itself is NULL, and not only its fields.
    pub is_null: bool,
    /// The composite type of the record, if it has one.
    pub of: Option<Type>,
}

/// The result of a statement.
#[derive(Default)]
pub(super) struct Rows {
    /// Empty if the statement returns no rows.
    pub fields: Fields,
    pub columns: Vec<Datum>,
    /// Rows that were returned or changed.
    pub count: usize,
    pub tag: String,
}

impl Rows {
    /// A row; all NULL behind the last one.
    pub fn record(&self, row: usize) -> Record {
        if row >= self.count {
            return Record { is_null: false, ..Record::null(&self.fields) };
        }
        Record {
            fields: Arc::clone(&self.fields),
            values: self.columns.iter().map(|of| of.row(row)).collect(),
            is_null: false,
            of: None,
        }
    }
}

impl Record {
    pub fn null(fields: &Fields) -> Self {
        Self {
            fields: Arc::clone(fields),
            values: fields.iter().map(|(_, of)| Datum::null(of)).collect(),
            is_null: true,
            of: None,
        }
    }

    /// The record as one value: that of its composite type, or else a text.
    pub fn text(&self, format: &Format) -> Datum {
        let typed =
            |of: &Type| if self.is_null { Some(Datum::null(of)) } else { Datum::of_fields(&self.values, 1, of).ok() };
        if let Some(datum) = self.of.as_ref().and_then(typed) {
            return datum;
        }
        Datum::text((!self.is_null).then(|| record_text(&self.values, format)).as_deref())
    }
}

impl Value {
    /// A value of a composite type is a record, so that its fields can be read and assigned.
    pub fn of(datum: Datum) -> Self {
        match datum.fields() {
            Some((fields, values)) => {
                Self::Record(Record { fields, values, is_null: datum.is_null(), of: Some(datum.of) })
            }
            None => Self::Scalar(datum),
        }
    }

    pub fn null(declared: &Declared) -> Self {
        match declared {
            Declared::Value(of) => Self::of(Datum::null(of)),
            Declared::Row(fields) => Self::Record(Record::null(fields)),
            Declared::Record => Self::Record(Record::null(&Fields::default())),
            Declared::Void | Declared::Trigger => Self::Scalar(Datum::null(&SqlType::Text.into())),
        }
    }

    pub fn is_null(&self) -> bool {
        match self {
            Self::Scalar(datum) => datum.is_null(),
            Self::Record(record) => record.is_null,
        }
    }
}

impl Variable {
    pub fn new(name: &str, declared: Declared) -> Self {
        Self::with(name, Value::null(&declared), declared)
    }

    pub fn scalar(name: &str, datum: Datum) -> Self {
        let declared = Declared::Value(datum.of.clone());
        Self::with(name, Value::of(datum), declared)
    }

    fn with(name: &str, value: Value, declared: Declared) -> Self {
        Self { names: vec![name.into()], label: None, declared, value, is_constant: false, not_null: false }
    }

    /// The position and value of a record's field.
    pub fn field(&self, name: &str) -> Result<(usize, &Datum), SqlError> {
        let own = &self.names[0];
        match &self.value {
            Value::Record(record) if !record.fields.is_empty() => {
                let position = record.fields.iter().position(|(field, _)| field == name);
                let missing = || SqlError::new(UNDEFINED_COLUMN, format!("record \"{own}\" has no field \"{name}\""));
                position.map(|position| (position, &record.values[position])).ok_or_else(missing)
            }
            _ => Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, format!("record \"{own}\" is not assigned yet"))),
        }
    }
}

impl Frame {
    /// A frame whose variables are `$1`, `$2` and so on.
    pub fn of_values(values: Vec<Datum>) -> Self {
        let variables = (1..).zip(values).map(|(number, value)| Variable::scalar(&format!("${number}"), value));
        Self { variables: variables.collect(), ..Self::default() }
    }

    /// `values` has one entry for each parameter.
    pub fn of_call(callee: &Arc<Callee>, values: Vec<Datum>) -> Self {
        let (mut frame, routine) = (Self::of_values(values), &callee.routine);
        for (variable, parameter) in frame.variables.iter_mut().zip(&routine.parameters) {
            variable.names.extend(parameter.name.as_deref().map(Arc::from));
            variable.label = Some(routine.name.name.as_str().into());
        }
        if routine.language == "sql" {
            // A body in SQL knows and numbers only the inputs.
            let mut parameters = routine.parameters.iter();
            frame.variables.retain(|_| parameters.next().is_some_and(|of| of.is_input()));
            (1..).zip(&mut frame.variables).for_each(|(number, of)| of.names[0] = format!("${number}").into());
            frame.on_conflict = OnConflict::Column;
        }
        Self { callee: Some(Arc::clone(callee)), ..frame }
    }

    /// Adds a variable of the value's type.
    pub fn declare(&mut self, name: &str, value: Value) {
        self.variables.push(match value {
            Value::Scalar(datum) => Variable::scalar(name, datum),
            record => Variable::with(name, record, Declared::Record),
        });
    }

    /// Resolves `[label.]variable[.field]`.
    pub fn find(&self, parts: &[String]) -> Option<Reference> {
        self.variables.iter().enumerate().rev().find_map(|(position, variable)| {
            let is_named = |name: &String| variable.names.iter().any(|own| **own == **name);
            let rest = match parts {
                [label, name, rest @ ..] if variable.label.as_deref() == Some(label.as_str()) && is_named(name) => rest,
                [name, rest @ ..] if is_named(name) => rest,
                _ => return None,
            };
            let fits = rest.len() <= usize::from(matches!(variable.value, Value::Record(_)));
            fits.then(|| Reference { variable: position, field: rest.first().cloned() })
        })
    }

    pub fn target(&self, parts: &[String]) -> Result<Reference, SqlError> {
        self.find(parts)
            .ok_or_else(|| SqlError::new(SYNTAX_ERROR, format!("\"{}\" is not a known variable", parts.join("."))))
    }

    pub fn value(&self, reference: &Reference) -> Result<Value, SqlError> {
        let variable = &self.variables[reference.variable];
        Ok(match &reference.field {
            Some(field) => Value::Scalar(variable.field(field)?.1.clone()),
            None => variable.value.clone(),
        })
    }

    pub fn set_found(&mut self, count: usize) {
        self.variables[self.found].value = Value::Scalar(Datum::flag(count > 0));
    }

    /// Adds a statement to the context of an error.
    pub fn located(&self, error: SqlError, (line, step): Position) -> SqlError {
        let name = self.callee.as_ref().map_or_else(|| "inline_code_block".to_owned(), |of| of.routine.signature());
        within(error, &format!("PL/pgSQL function {name} line {line} at {step}"))
    }
}

/// Adds a line to the context of an error.
pub(super) fn within(error: SqlError, place: &str) -> SqlError {
    let context = error.context.as_ref().map_or_else(|| place.to_owned(), |inner| format!("{inner}\n{place}"));
    // A position within a routine would point to a wrong place of the client's statement.
    SqlError { position: None, context: Some(context), ..error }
}
