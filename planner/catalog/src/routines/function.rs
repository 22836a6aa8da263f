//! A user's function within a plan. It runs at the gateway, and calls back into the statement's session.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, ListArray, StructArray, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use futures::future::BoxFuture;
use meridian_pgtypes::records::{unpack, unpacked_type};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_binder::registry::{
    self, AggregateTransition, FunctionImpl, FunctionKind, FunctionOverload, MissingArgument, OverloadParameter,
    TypePattern,
};
use meridian_planner_binder::tree::ResolvedCall;
use meridian_planner_binder::types::{self, BoundField, BoundRecord, EnumTypes, record_of};
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_logical::subplan::SubplanRunner;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::routine::ParameterMode;
use meridian_planner_syntax::routines::statement::CallStatement as CallSyntax;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_PARAMETER_VALUE};
use parking_lot::Mutex;

use super::callee::{DeclarationType, ResolvedRoutine, RoutineCandidate};
use super::datum::{Datum, DatumType};
use crate::statement_catalog::{DeferredCommands, PUBLIC, StatementCatalog};

/// Runs routines for the plans of one session.
pub trait FunctionHost: SubplanRunner {
    /// Notes that the statement's plan has a function that may write.
    fn expect_writes(&self);

    /// The commands for the commit of the transaction that a plan with such a function runs in.
    fn deferred_commands(&self) -> BoxFuture<'static, Option<DeferredCommands>>;

    /// See [`RelationProvider::has_visible_effects`].
    fn has_visible_effects(&self, routine: &str, catalog: &StatementCatalog) -> bool;

    /// Makes the calls in their order, and blocks the thread meanwhile.
    fn call(
        &self,
        calls: RoutineCallBatch<'_>,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Result<RoutineResults, SqlError>;

    /// Like [`Self::call`], but leaves the thread to other tasks while it waits.
    fn start_calls<'a>(
        &'a self,
        calls: RoutineCallBatch<'a>,
        catalog: &'a StatementCatalog,
        environment: &'a StatementEnvironment,
    ) -> BoxFuture<'a, Result<RoutineResults, SqlError>>;

    /// Like [`Self::call`], in a session that only reads, and shares no cursors with the statement.
    fn call_apart(
        &self,
        calls: RoutineCallBatch<'_>,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Result<RoutineResults, SqlError>;
}

/// Calls of one routine, with a row of arguments for each.
pub struct RoutineCallBatch<'a> {
    pub candidate: &'a RoutineCandidate,
    pub arguments: Vec<Datum>,
    pub count: usize,
}

/// The rows of all calls, and their number for each call.
pub struct RoutineResults {
    pub columns: Vec<Datum>,
    pub counts: Vec<usize>,
}

impl StatementCatalog {
    /// Checks the function that tells the current time of an integer dimension. Returns its name with its schema.
    pub(crate) fn integer_now_function(&self, name: &str, time: &SqlType) -> Result<String, SqlError> {
        let callee = self.routine_of_text(name)?;
        let invalid =
            |hint| Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid custom time function").with_hint(hint));
        if !callee.types.is_empty() || callee.routine.stability.is_none() {
            return invalid("A custom time function must take no arguments and be STABLE.");
        }
        if callee.result != DeclarationType::Value(time.clone().into()) || callee.routine.returns_set {
            return invalid("The function must return the type of the hypertable's time column.");
        }
        self.check_execute(&callee, &self.actor.name).map(|()| callee.routine.path())
    }

    /// The routines that a CALL may mean.
    pub fn called_routines(&self, name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        let enums = self.enums();
        Ok(self.callees(name, true)?.into_iter().map(|callee| Arc::new(described(callee, &enums))).collect())
    }

    /// Whether a user's procedure takes the arguments of a CALL, and so comes before a built-in one of its name.
    pub fn has_procedure_for(&self, call: &CallSyntax, planning: &StatementPlanner<'_>) -> bool {
        let routines = self.called_routines(&call.name).unwrap_or_default();
        !routines.is_empty() && planning.bind_call(call, &routines).is_ok()
    }

    pub(crate) fn host(&self) -> Result<&Arc<dyn FunctionHost>, SqlError> {
        self.overlay
            .host
            .as_ref()
            .and_then(|host| host.downcast_ref())
            .ok_or_else(|| SqlError::unsupported("functions cannot be called outside of a session"))
    }
}

/// A routine as the binder sees it.
pub(crate) fn described(callee: Arc<ResolvedRoutine>, enums: &EnumTypes) -> FunctionOverload {
    let parameters = callee.passed().map(|(place, parameter)| OverloadParameter {
        name: parameter.name.clone(),
        value_type: pattern_of(&callee.types[place], parameter.mode, enums).unwrap_or(TypePattern::Any),
        absent: if parameter.default.is_some() { MissingArgument::Omitted } else { MissingArgument::Rejected },
        is_variadic: parameter.mode == ParameterMode::Variadic,
    });
    let (routine, columns) = (&callee.routine, callee.columns());
    let pattern = |declared: &DatumType| {
        declared.polymorphic().unwrap_or_else(|| TypePattern::Exact(result_type(declared, enums)))
    };
    let result = match &callee.result {
        DeclarationType::Void => TypePattern::Exact(types::ExprType::Catalog(CatalogType::Void)),
        DeclarationType::Record => TypePattern::Record,
        DeclarationType::Row(fields) if fields.iter().any(|(_, field)| field.polymorphic().is_some()) => {
            TypePattern::Row(fields.iter().map(|(name, field)| (name.clone(), pattern(field))).collect())
        }
        DeclarationType::Row(fields) => {
            let fields = fields.iter().map(|(name, field_type)| {
                let collation = field_type.bound(name, enums).collation;
                BoundField::new(name, result_type(field_type, enums)).with_collation(&collation)
            });
            let fields = fields.collect();
            // Without OUT parameters, the row is that of a relation. Views of it must follow that relation's columns.
            let relation = routine.returns.as_deref().filter(|_| callee.outputs().next().is_none());
            let name = relation.and_then(|name| QualifiedName::parse(name).ok());
            TypePattern::Exact(types::ExprType::Record(Arc::new(BoundRecord { name, fields, composite: None })))
        }
        _ => pattern(&columns[0].1),
    };
    let result_collation = match &callee.result {
        DeclarationType::Value(declared) if declared.name.is_some() => declared.collation.clone(),
        _ => None,
    };
    let transition =
        routine.aggregate.as_deref().zip(callee.state.as_ref()).map(|(options, state)| AggregateTransition {
            state: pattern(state),
            initial: options.initial.clone(),
            step: options.step.clone(),
            finish: options.finish.clone(),
            finish_takes_arguments: options.finish_takes_arguments,
        });
    FunctionOverload {
        name: routine.name.name.clone(),
        schema: Some(routine.name.schema.clone().unwrap_or_else(|| PUBLIC.to_owned())),
        kind: match (routine.is_procedure, &transition) {
            (true, _) => FunctionKind::Procedure,
            (_, Some(_)) => FunctionKind::Aggregate,
            _ => FunctionKind::Scalar,
        },
        parameters: parameters.collect(),
        result_collation,
        result_name: columns.into_iter().next().filter(|_| !is_row(&callee)).and_then(|(name, _)| name),
        result,
        returns_set: routine.returns_set,
        volatility: match routine.stability {
            None => registry::Volatility::Effects,
            Some("IMMUTABLE") => registry::Volatility::Immutable,
            Some(_) => registry::Volatility::Stable,
        },
        is_extension: false,
        is_strict: routine.is_strict,
        transition: transition.map(Box::new),
        implementation: FunctionImpl::Routine(callee),
        description: "",
    }
}

/// The kernel for the call of a routine that was [`described`].
pub(crate) fn kernel_of(
    call: &ResolvedCall,
    catalog: &StatementCatalog,
    environment: &Arc<StatementEnvironment>,
) -> Result<Arc<ScalarUDF>, SqlError> {
    let candidate = RoutineCandidate::of_call(call)?;
    let callee = &candidate.callee;
    if callee.result == DeclarationType::Trigger {
        return Err(SqlError::unsupported("trigger functions can only be called as triggers"));
    }
    if callee.result == DeclarationType::Record {
        return Err(SqlError::unsupported(
            "function returning record called in context that cannot accept type record",
        )
        .with_hint("Call it in FROM with its columns, as in f() AS t (a int, b text)."));
    }
    if callee.state.is_some() {
        catalog.check_call(callee, &environment.user)?;
    }
    if callee.routine.stability.is_none() {
        catalog.host()?.expect_writes();
    }
    // DataFusion evaluates a stable function of constants while it plans, which lets chunks be pruned. A set would
    // become a constant of any size.
    let volatility = match callee.routine.stability.filter(|_| !callee.routine.returns_set) {
        None => Volatility::Volatile,
        Some("IMMUTABLE") => Volatility::Immutable,
        Some(_) => Volatility::Stable,
    };
    let function = UserFunction {
        name: callee.routine.path(),
        candidate,
        catalog: catalog.clone(),
        environment: Arc::clone(environment),
        signature: Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::VariadicAny], volatility),
        failures: Mutex::default(),
    };
    Ok(Arc::new(function.into()))
}

/// The arguments that a parameter takes; `None` for a VARIADIC one that is no array.
pub fn pattern_of(declared: &DatumType, mode: ParameterMode, enums: &EnumTypes) -> Option<TypePattern> {
    let whole = declared.polymorphic().unwrap_or_else(|| TypePattern::Exact(declared.bound("", enums).value_type));
    if mode == ParameterMode::Variadic { whole.element() } else { Some(whole) }
}

/// A routine holds an array of OIDs as one text, and returns that text.
fn result_type(value_type: &DatumType, enums: &EnumTypes) -> types::ExprType {
    match value_type.bound("", enums).value_type {
        types::ExprType::Array(_) if value_type.is_text() => types::ExprType::Text,
        other => other,
    }
}

fn is_row(callee: &ResolvedRoutine) -> bool {
    matches!(callee.result, DeclarationType::Row(_))
}

/// The kernel of a user's function, for one statement.
pub struct UserFunction {
    /// The name with its schema, so that no rule takes the function for a built-in one.
    name: String,
    candidate: RoutineCandidate,
    catalog: StatementCatalog,
    environment: Arc<StatementEnvironment>,
    signature: Signature,
    /// Errors by constant arguments. The optimizer repeats a failed call in every pass.
    failures: Mutex<Vec<(Vec<ScalarValue>, SqlError)>>,
}

impl UserFunction {
    /// `None` for any other kernel.
    #[must_use]
    pub fn of(kernel: &ScalarUDF) -> Option<&Self> {
        kernel.inner().downcast_ref::<Self>()
    }

    /// Makes one call without blocking the thread. After a failure, the kernel raises that error for these arguments.
    pub async fn call_once(
        &self,
        constants: &[ScalarValue],
        fields: &[FieldRef],
        result_type: &DataType,
    ) -> Result<ArrayRef, SqlError> {
        if let Some(error) = self.find_failure(constants) {
            return Err(error);
        }
        let result = self.run_once(constants, fields, result_type).await;
        result.inspect_err(|error| self.failures.lock().push((constants.to_vec(), error.clone())))
    }

    fn run(&self, args: &ScalarFunctionArgs) -> Result<ArrayRef, SqlError> {
        self.check_may_run()?;
        if args.number_rows == 0 {
            return Ok(new_empty_array(args.return_type()));
        }

        let calls = self.make_calls(&args.args, &args.arg_fields, args.number_rows)?;
        let results = self.catalog.host()?.call(calls, &self.catalog, &self.environment)?;
        array_of(results, args.return_type(), &self.candidate.callee)
    }

    async fn run_once(
        &self,
        constants: &[ScalarValue],
        fields: &[FieldRef],
        result_type: &DataType,
    ) -> Result<ArrayRef, SqlError> {
        self.check_may_run()?;
        let arguments: Vec<_> = constants.iter().cloned().map(ColumnarValue::Scalar).collect();
        let calls = self.make_calls(&arguments, fields, 1)?;

        let results = self.catalog.host()?.start_calls(calls, &self.catalog, &self.environment).await?;
        array_of(results, result_type, &self.candidate.callee)
    }

    fn check_may_run(&self) -> Result<(), SqlError> {
        if self.catalog.overlay.runs_no_routines {
            // The simplifier keeps a call that fails.
            return Err(SqlError::new(INTERNAL_ERROR, "a routine was called while its expression was only checked"));
        }
        self.catalog.check_call(&self.candidate.callee, &self.environment.user)
    }

    fn make_calls(
        &self,
        columns: &[ColumnarValue],
        fields: &[FieldRef],
        count: usize,
    ) -> Result<RoutineCallBatch<'_>, SqlError> {
        let mut arguments = Vec::with_capacity(columns.len());
        for ((values, field), wanted) in columns.iter().zip(fields).zip(self.candidate.types()) {
            arguments.push(Datum::new(&values.to_array(count)?, argument_type(field, wanted)?)?);
        }
        Ok(RoutineCallBatch { candidate: &self.candidate, arguments, count })
    }

    fn find_failure(&self, constants: &[ScalarValue]) -> Option<SqlError> {
        self.failures.lock().iter().find(|(failed, _)| failed == constants).map(|(_, error)| error.clone())
    }
}

/// The plan has cast an argument to its parameter's type, except for lengths and digits. The session applies those.
fn argument_type(field: &FieldRef, wanted: &DatumType) -> Result<DatumType, SqlError> {
    let has_limits = |sql_type: &SqlType| types::ExprType::of_sql(sql_type).1.is_some();
    if wanted.sql.record().is_some() || (*field.data_type() == wanted.sql.arrow() && !has_limits(&wanted.sql)) {
        return Ok(wanted.clone());
    }
    DatumType::of_field(field, &EnumTypes::default())
}

/// One value for each call. A row whose fields are all NULL is NULL itself.
fn array_of(
    RoutineResults { columns, counts }: RoutineResults,
    data_type: &DataType,
    callee: &ResolvedRoutine,
) -> Result<ArrayRef, SqlError> {
    let mut arrays =
        columns.iter().map(|column| unpack(&column.value_type.sql, &column.values)).collect::<Result<Vec<_>, _>>()?;
    let item =
        if let (DataType::List(item), true) = (data_type, callee.routine.returns_set) { Some(item) } else { None };
    let values = match item.map_or(data_type, |item| item.data_type()) {
        DataType::Struct(fields) if is_row(callee) => {
            let is_there = |row| arrays.iter().any(|array| array.is_valid(row));
            let nulls = (0..counts.iter().sum()).map(is_there).collect();
            Arc::new(StructArray::try_new(fields.clone(), arrays, Some(nulls))?)
        }
        _ => arrays.remove(0),
    };
    let Some(item) = item else { return Ok(values) };
    Ok(Arc::new(ListArray::try_new(Arc::clone(item), OffsetBuffer::from_lengths(counts), values, None)?))
}

impl fmt::Debug for UserFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserFunction").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PartialEq for UserFunction {
    fn eq(&self, other: &Self) -> bool {
        (self.candidate.callee.oid, &self.candidate.places) == (other.candidate.callee.oid, &other.candidate.places)
            && self.name == other.name
            && self.candidate.callee.types == other.candidate.callee.types
            && self.candidate.callee.result == other.candidate.callee.result
            && self.candidate.callee.collation == other.candidate.callee.collation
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
        let callee = &self.candidate.callee;
        let mut types = callee.columns().into_iter().map(|(_, field_type)| unpacked_type(&field_type.sql));
        let row = if is_row(callee) { record_of(types) } else { types.next().unwrap_or(DataType::Utf8) };
        Ok(if callee.routine.returns_set { DataType::new_list(row, true) } else { row })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let constant = |value: &ColumnarValue| match value {
            ColumnarValue::Scalar(value) => Some(value.clone()),
            ColumnarValue::Array(_) => None,
        };
        let constants = args.args.iter().map(constant).collect::<Option<Vec<_>>>().filter(|_| args.number_rows > 0);
        if let Some(error) = constants.as_deref().and_then(|constants| self.find_failure(constants)) {
            return Err(external(error));
        }
        self.run(&args).map(ColumnarValue::Array).map_err(|error| {
            self.failures.lock().extend(constants.map(|constants| (constants, error.clone())));
            external(error)
        })
    }
}
