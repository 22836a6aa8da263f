//! A user's function within a plan. It runs at the gateway, and calls back into the statement's session.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, ListArray, StringArray, StructArray, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::Environment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_logical::types::enums::Enums;
use meridian_planner_syntax::routines::calls::{Binding, CallName, Place};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, NULL_VALUE_NOT_ALLOWED};

use super::callee::{Callee, Candidate, Declared, choose};
use super::datum::{Datum, Type, record_text};
use crate::statement_catalog::StatementCatalog;

/// Runs routines for the plans of one session.
pub trait Host: fmt::Debug + Send + Sync {
    /// Notes that the statement's plan has a function that may write.
    fn expect_writes(&self);

    /// Makes the calls in their order, and blocks the thread meanwhile.
    fn call(
        &self,
        calls: Calls<'_>,
        catalog: &StatementCatalog,
        environment: &Environment,
    ) -> Result<Results, SqlError>;
}

/// Calls of one routine, with a row of arguments for each.
pub struct Calls<'a> {
    pub candidate: &'a Candidate,
    pub arguments: Vec<Datum>,
    pub count: usize,
}

/// The rows of all calls, and their number for each call.
pub struct Results {
    pub columns: Vec<Datum>,
    pub counts: Vec<usize>,
}

impl StatementCatalog {
    pub(crate) fn bind_call(
        &self,
        call: &CallName,
        place: Place,
        environment: &Arc<Environment>,
    ) -> Result<Option<Binding>, SqlError> {
        let Some(candidates) = self.candidates(call, false)? else { return Ok(None) };
        let first = &candidates[0].callee;
        if first.result == Declared::Trigger {
            return Err(SqlError::unsupported("trigger functions can only be called as triggers"));
        }
        let names = column_names(first, place);
        if candidates.iter().any(|other| column_names(&other.callee, place) != names) {
            return Err(SqlError::unsupported(format!(
                "overloads of function {} return different columns",
                call.name.name
            ))
            .with_hint("Give the functions different names or numbers of arguments."));
        }
        let is_volatile = candidates.iter().any(|of| of.callee.routine.stability.is_none());
        if is_volatile {
            self.host()?.expect_writes();
        }
        let types = if let [only] = candidates.as_slice() {
            only.types().map(|of| of.sql.clone()).collect()
        } else {
            Vec::new()
        };
        // DataFusion evaluates a stable function of constants while it plans, which lets chunks be pruned. Rows would
        // become a constant of any size.
        let volatility = match first.routine.stability {
            _ if is_volatile || !names.is_empty() => Volatility::Volatile,
            Some("IMMUTABLE") => Volatility::Immutable,
            _ => Volatility::Stable,
        };
        let signature = Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], volatility);
        let name =
            call.arguments.iter().flatten().fold(first.routine.path(), |name, argument| format!("{name} {argument}"));
        let (call, catalog, environment) = (call.clone(), self.clone(), Arc::clone(environment));
        let function =
            UserFunction { name, call, place, candidates, catalog, environment, signature, failures: Mutex::default() };
        let columns = names.into_iter().enumerate().map(|(position, name)| (name, RecordField::at(position))).collect();
        Ok(Some(Binding { function: Arc::new(function.into()), columns, types }))
    }

    /// Calls a routine for a built-in function. The routine cannot write.
    pub(crate) fn call_once(
        &self,
        callee: Arc<Callee>,
        arguments: Vec<Datum>,
        environment: &Environment,
    ) -> Result<Results, SqlError> {
        self.check_execute(&callee, &environment.user)?;
        let candidate = Candidate { callee, places: (0..arguments.len()).collect() };
        self.host()?.call(Calls { candidate: &candidate, arguments, count: 1 }, self, environment)
    }

    /// Checks the function that tells the current time of an integer dimension. Returns its name with its schema.
    pub(crate) fn integer_now_function(&self, name: &str, time: &SqlType) -> Result<String, SqlError> {
        let callee = self.routine_of_text(name)?;
        let invalid =
            |hint| Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid custom time function").with_hint(hint));
        if !callee.types.is_empty() || callee.routine.stability.is_none() {
            return invalid("A custom time function must take no arguments and be STABLE.");
        }
        if callee.result != Declared::Value(time.clone().into()) || callee.routine.returns_set {
            return invalid("The function must return the type of the hypertable's time column.");
        }
        self.check_execute(&callee, &self.actor.name).map(|()| callee.routine.path())
    }

    /// The current time by a function of [`Self::integer_now_function`].
    pub(crate) fn integer_now(&self, name: &str, environment: &Environment) -> Result<i64, SqlError> {
        let results = self.call_once(self.routine_of_text(&format!("{name}()"))?, Vec::new(), environment)?;
        let value =
            results.columns.first().filter(|_| results.counts == [1]).and_then(|now| now.shown(&environment.format));
        value
            .and_then(|now| now.parse().ok())
            .ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, format!("function {name} returned no integer")))
    }

    fn host(&self) -> Result<&Arc<dyn Host>, SqlError> {
        self.overlay
            .host
            .as_ref()
            .and_then(|host| host.downcast_ref())
            .ok_or_else(|| SqlError::unsupported("functions cannot be called outside of a session"))
    }
}

pub fn is_user_function(function: &ScalarUDF) -> bool {
    function.inner().downcast_ref::<UserFunction>().is_some()
}

/// Names of the columns of a call's rows; empty if the call has a single value.
fn column_names(callee: &Callee, place: Place) -> Vec<Option<String>> {
    match place {
        Place::Expression => vec![None; usize::from(callee.routine.returns_set)],
        Place::From { with_ordinality } => {
            let ordinality = with_ordinality.then(|| Some("ordinality".to_owned()));
            callee.columns().into_iter().map(|(name, _)| name).chain(ordinality).collect()
        }
    }
}

struct UserFunction {
    /// The name with its schema, so that no rule takes the function for a built-in one.
    name: String,
    call: CallName,
    place: Place,
    candidates: Vec<Candidate>,
    catalog: StatementCatalog,
    environment: Arc<Environment>,
    signature: Signature,
    /// Errors by constant arguments. The optimizer repeats a failed call in every pass.
    failures: Mutex<Vec<(Vec<ScalarValue>, SqlError)>>,
}

impl UserFunction {
    fn chosen(&self, arguments: &[FieldRef]) -> Result<&Candidate, SqlError> {
        let of = |field: &FieldRef| {
            (!field.data_type().is_null()).then(|| Type::of_field(field, &Enums::default())).transpose()
        };
        choose(&self.candidates, &self.call, &arguments.iter().map(of).collect::<Result<Vec<_>, _>>()?)
    }

    fn field(&self, callee: &Callee) -> Field {
        let mut fields: Vec<Field> = match (&callee.result, self.place) {
            (Declared::Void, _) => vec![CatalogType::Void.field("", true)],
            (Declared::Row(_), Place::Expression) => vec![SqlType::Text.field("", true)],
            _ => callee.columns().iter().map(|(_, of)| of.sql.field("", true)).collect(),
        };
        match self.place {
            Place::Expression if !callee.routine.returns_set => return fields.remove(0).with_name(&self.name),
            Place::From { with_ordinality: true } => fields.push(SqlType::Int8.field("", true)),
            _ => {}
        }
        let fields = fields.into_iter().enumerate().map(|(position, field)| field.with_name(format!("c{position}")));
        Field::new(&self.name, DataType::new_list(DataType::Struct(fields.collect()), true), true)
    }

    fn run(&self, args: &ScalarFunctionArgs) -> Result<ArrayRef, SqlError> {
        let (candidate, count) = (self.chosen(&args.arg_fields)?, args.number_rows);
        self.catalog.check_execute(&candidate.callee, &self.environment.user)?;
        if count == 0 {
            return Ok(new_empty_array(args.return_type()));
        }
        let mut arguments = Vec::with_capacity(args.args.len());
        for (values, field) in args.args.iter().zip(&args.arg_fields) {
            arguments.push(Datum::new(&values.to_array(count)?, Type::of_field(field, &Enums::default())?)?);
        }
        let results =
            self.catalog.host()?.call(Calls { candidate, arguments, count }, &self.catalog, &self.environment)?;
        self.array_of(&candidate.callee, results)
    }

    fn array_of(&self, callee: &Callee, Results { columns, counts }: Results) -> Result<ArrayRef, SqlError> {
        let mut arrays: Vec<ArrayRef> = columns.iter().map(|column| Arc::clone(&column.values)).collect();
        if self.place == Place::Expression && matches!(callee.result, Declared::Row(_)) {
            let text = |row| {
                let fields: Vec<Datum> = columns.iter().map(|column| column.row(row)).collect();
                (!fields.iter().all(Datum::is_null)).then(|| record_text(&fields, &self.environment.format))
            };
            arrays = vec![Arc::new((0..counts.iter().sum()).map(text).collect::<StringArray>())];
        }
        if self.place == (Place::From { with_ordinality: true }) {
            arrays.push(Arc::new(counts.iter().flat_map(|count| 1..=*count as i64).collect::<Int64Array>()));
        }
        if let DataType::List(item) = self.field(callee).data_type()
            && let DataType::Struct(fields) = item.data_type()
        {
            let records = Arc::new(StructArray::try_new(fields.clone(), arrays, None)?);
            return Ok(Arc::new(ListArray::try_new(
                Arc::clone(item),
                OffsetBuffer::from_lengths(counts),
                records,
                None,
            )?));
        }
        Ok(arrays.remove(0))
    }
}

impl fmt::Debug for UserFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserFunction").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PartialEq for UserFunction {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, &self.call.arguments, self.place) == (&other.name, &other.call.arguments, other.place)
    }
}

impl Eq for UserFunction {}

impl Hash for UserFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for UserFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        internal_err!("the type of {} depends on the fields of its arguments", self.name)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(self.field(&self.chosen(args.arg_fields).map_err(external)?.callee)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let failures = || self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        let constant = |value: &ColumnarValue| match value {
            ColumnarValue::Scalar(value) => Some(value.clone()),
            ColumnarValue::Array(_) => None,
        };
        let constants = args.args.iter().map(constant).collect::<Option<Vec<_>>>().filter(|_| args.number_rows > 0);
        if let Some((_, error)) = failures().iter().find(|(failed, _)| Some(failed) == constants.as_ref()) {
            return Err(external(error.clone()));
        }
        self.run(&args).map(ColumnarValue::Array).map_err(|error| {
            failures().extend(constants.map(|constants| (constants, error.clone())));
            external(error)
        })
    }
}

/// Takes one field from the records of a function, with its SQL type.
#[derive(Debug, PartialEq, Eq, Hash)]
struct RecordField {
    name: String,
    position: usize,
    signature: Signature,
}

impl RecordField {
    fn at(position: usize) -> Arc<ScalarUDF> {
        Arc::new(
            Self { name: format!("field{position}"), position, signature: Signature::any(1, Volatility::Immutable) }
                .into(),
        )
    }

    fn field(&self, record: &DataType) -> Result<FieldRef> {
        match record {
            DataType::Struct(fields) if self.position < fields.len() => Ok(Arc::clone(&fields[self.position])),
            other => internal_err!("{other} has no {}", self.name),
        }
    }
}

impl ScalarUDFImpl for RecordField {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(self.field(&types[0])?.data_type().clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        self.field(args.arg_fields[0].data_type())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let records = args.args[0].to_array(args.number_rows)?;
        self.field(records.data_type())?;
        Ok(ColumnarValue::Array(Arc::clone(records.as_struct().column(self.position))))
    }
}
