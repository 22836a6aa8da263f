//! Finds the kernels that implement functions, and calls them with arguments in exactly their types.

use std::sync::Arc;

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::logical_expr::type_coercion::functions::{UDFCoercionExt, fields_with_udf};
use datafusion::logical_expr::{AggregateUDF, ReturnFieldArgs, ScalarUDF, Volatility};
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::registry::FunctionKind;
use meridian_planner_binder::tree::{self, ExprKind};
use meridian_planner_binder::types::ExprType;

use super::{LoweredExpr, LoweringContext, QueryLowering, Result, lost};
use crate::functions::session::{self, ClockFunction};
use crate::functions::{advisory, simplified};

/// Kernels whose units, widths and zones decide how a plan prunes and groups. A cached plan must know their values.
const SHAPING_KERNELS: [&str; 6] = ["date_bin", "date_part", "date_trunc", "extract", "time_bucket", "timezone"];

impl QueryLowering<'_> {
    pub(super) fn find_kernel(&mut self, name: &str) -> Result<Arc<ScalarUDF>> {
        let LoweringContext { base, environment, generic, .. } = self.statement;
        let shared = base.scalar_functions().get(name).cloned();
        if generic.is_some_and(|generic| !(generic.is_for_write && session::suits_cached_write(name))) {
            // The others know their statement, or may return its start.
            let lasting =
                shared.filter(|kernel| kernel.signature().volatility != Volatility::Stable && !session::is_known(name));
            let is_for_write = generic.is_some_and(|generic| generic.is_for_write);
            let late = || if is_for_write { None } else { self.catalog().function(name, environment) };
            return lasting.or_else(late).ok_or_else(|| SqlError::unsupported(format!("the plan calls {name}")));
        }

        if let Some(kernel) = session::find(name, environment).or(shared) {
            if session::has_effect(name) {
                self.note_outside_call(name)?;
            }
            return Ok(kernel);
        }
        self.note_outside_call(name)?;
        advisory::find(name, environment)
            .or_else(|| self.catalog().function(name, environment))
            .ok_or_else(|| lost(name))
    }

    /// Notes a call that reads the catalog or has an effect. A blind write must ask the oracle before it (R63).
    fn note_outside_call(&self, name: &str) -> Result<()> {
        let evaluation = &self.statement.environment.evaluation;
        if evaluation.get().has_assumed_view {
            return Err(SqlError::conflict(format!("{name} needs a snapshot")));
        }

        // `nextval` waits only for a lock in the catalog, and the commit notices that by itself.
        if name != "nextval" {
            evaluation.note_possible_wait();
        }
        Ok(())
    }

    pub(super) fn find_aggregate(&self, name: &str) -> Result<Arc<AggregateUDF>> {
        self.statement.base.aggregate_functions().get(name).cloned().ok_or_else(|| lost(name))
    }

    pub(super) fn kernel(&mut self, name: &str, arguments: Vec<LoweredExpr>) -> Result<LoweredExpr> {
        if let Some(input) = self.session_input(name, &arguments) {
            return Ok(input);
        }
        if let (Some(generic), Some(clock)) = (self.statement.generic, ClockFunction::find(name)) {
            return Ok(LoweredExpr::new(generic.clock(clock), clock.data_type()));
        }
        if let Some(generic) = self.statement.generic
            && SHAPING_KERNELS.contains(&name)
        {
            let reads_rows = arguments.iter().any(|argument| argument.expr.any_column_refs());
            let shaping = arguments.iter().filter(|argument| reads_rows || argument.data_type == DataType::Utf8);
            shaping.for_each(|argument| generic.hold_values_of(&argument.expr));
        }
        self.has_seed |= name == "setseed";
        // Only the gateway has a session's seed. A cached plan would serve sessions with and without one.
        let needs_session = || {
            self.has_seed || self.statement.generic.is_some() || self.statement.environment.settings().random.is_some()
        };
        let kernel = match name {
            "random" if needs_session() => "seeded_random",
            "clock_timestamp" if self.frames.last().is_some_and(|frame| frame.is_in_target) => {
                "distinct_clock_timestamp"
            }
            _ => name,
        };
        let kernel = self.find_kernel(kernel)?;
        // DataFusion would take this call for that with a timestamptz of the same digits, which shifts the other way.
        let has_collision = matches!((name, arguments.as_slice()), ("timezone", [zone, time])
            if matches!(time.data_type, DataType::Timestamp(_, None))
                && zone.expr.any_column_refs()
                && !time.expr.any_column_refs());
        let value = self.invoke(&kernel, arguments)?;
        if has_collision { self.opaque(value) } else { Ok(value) }
    }

    pub(super) fn invoke(&mut self, kernel: &ScalarUDF, arguments: Vec<LoweredExpr>) -> Result<LoweredExpr> {
        self.has_awaited_calls |= kernel.as_async().is_some();
        let arguments = self.fitted(kernel, arguments)?;
        let fields: Vec<FieldRef> = arguments.iter().map(LoweredExpr::field).collect();
        let constants: Vec<Option<&ScalarValue>> = arguments.iter().map(LoweredExpr::literal).collect();
        let result =
            kernel.return_field_from_args(ReturnFieldArgs { arg_fields: &fields, scalar_arguments: &constants })?;
        Ok(LoweredExpr::new(
            kernel.call(arguments.into_iter().map(|value| value.expr).collect()),
            result.data_type().clone(),
        ))
    }

    /// Converts arguments to the Arrow types that a kernel asks for.
    pub(super) fn fitted(
        &mut self,
        kernel: &impl UDFCoercionExt,
        arguments: Vec<LoweredExpr>,
    ) -> Result<Vec<LoweredExpr>> {
        if arguments.is_empty() {
            return Ok(arguments);
        }
        let fields: Vec<FieldRef> = arguments.iter().map(LoweredExpr::field).collect();
        let wanted = fields_with_udf(&fields, kernel).or_else(|rejected| {
            // DataFusion's own kernels do not know our numerics.
            let as_double = |field: &FieldRef| match *field.data_type() {
                UNLIMITED => Arc::new(field.as_ref().clone().with_data_type(DataType::Float64)),
                _ => Arc::clone(field),
            };
            fields_with_udf(&fields.iter().map(as_double).collect::<Vec<_>>(), kernel).map_err(|_| rejected)
        })?;
        arguments.into_iter().zip(wanted).map(|(value, wanted)| self.represent(value, wanted.data_type())).collect()
    }

    /// A literal, if the value depends neither on rows nor on chance. The plan will depend on it, so the parameters
    /// in it become a part of a cached plan.
    pub(super) fn folded(&self, value: LoweredExpr) -> LoweredExpr {
        self.statement.generic.inspect(|generic| generic.require_value_of(&value.expr));
        self.folded_if_known(value)
    }

    /// Like [`Self::folded`], for a plan that is as good without the value.
    pub(super) fn folded_if_known(&self, value: LoweredExpr) -> LoweredExpr {
        if value.literal().is_some() || value.expr.any_column_refs() || value.expr.contains_outer() {
            return value;
        }
        match simplified(self.statement.base, value.expr.clone(), &Arc::new(DFSchema::empty())) {
            Ok(expr) if expr.as_literal().is_some_and(|literal| literal.data_type() == value.data_type) => {
                LoweredExpr { expr, ..value }
            }
            _ => value,
        }
    }
}

/// The type that a kernel returns for arguments of the binder; `None` if it rejects them.
pub(crate) fn derive(
    statement: LoweringContext<'_>,
    name: &str,
    kind: FunctionKind,
    arguments: &[tree::BoundExpr],
) -> Option<ExprType> {
    let mut lowering = QueryLowering::new(statement);
    let mut sample = |argument: &tree::BoundExpr| match &argument.node {
        ExprKind::Literal(Some(text)) => LoweredExpr::constant(text.as_str()),
        ExprKind::Literal(None) => LoweredExpr::constant(ScalarValue::Null),
        ExprKind::Constant(value) => LoweredExpr::constant(value.clone()),
        _ => {
            let data_type = argument.value_type.arrow(argument.typmod);
            lowering.named("argument", LoweredExpr::new(datafusion::logical_expr::lit(0), data_type)).1
        }
    };
    let mut samples: Vec<LoweredExpr> = arguments.iter().map(&mut sample).collect();
    if kind == FunctionKind::Scalar {
        return lowering.extension_call(name, samples).ok().map(|result| sql_type_of(&result.data_type));
    }
    let function = lowering.find_aggregate(name).ok()?;
    if kind == FunctionKind::OrderedSet
        && matches!(arguments.first()?.node, ExprKind::Constant(_) | ExprKind::Parameter(_))
    {
        samples.rotate_right(1);
    }
    let fields: Vec<FieldRef> =
        lowering.fitted(function.as_ref(), samples).ok()?.iter().map(LoweredExpr::field).collect();
    function.return_field(&fields).ok().map(|result| sql_type_of(result.data_type()))
}

/// SQL sees a list of arrays as one array with a further dimension.
fn sql_type_of(data_type: &DataType) -> ExprType {
    match data_type {
        DataType::List(item) if matches!(item.data_type(), DataType::List(_)) => sql_type_of(item.data_type()),
        other => ExprType::of_arrow(other),
    }
}
