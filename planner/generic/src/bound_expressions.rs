//! Binds the plan parameters of physical expressions to values, and their late calls to kernels.

use std::sync::{Arc, LazyLock};

use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::FieldMetadata;
use datafusion::logical_expr::{ColumnarValue, Operator, ScalarUDF, Volatility};
use datafusion::physical_expr::expressions::{BinaryExpr, Column, InListExpr, Literal, in_list};
use datafusion::physical_expr::simplifier::PhysicalExprSimplifier;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use meridian_fragment::TreeWalk;
use meridian_planner_catalog::routines::function::UserFunction;
use meridian_planner_logical::functions::late_call::late_call_number;
use meridian_planner_logical::functions::plan_parameter::number_of;
use parking_lot::Mutex;

type Expression = Arc<dyn PhysicalExpr>;

/// The input of an expression without columns.
static ONE_ROW: LazyLock<RecordBatch> = LazyLock::new(|| {
    let options = RecordBatchOptions::new().with_row_count(Some(1));
    RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options).expect("a row needs no column")
});
/// No kernel of a late call reads DataFusion's options.
static NO_OPTIONS: LazyLock<Arc<ConfigOptions>> = LazyLock::new(Arc::default);

/// The parts of a cached plan's expressions that belong to one statement.
#[derive(Debug, Default)]
pub(crate) struct StatementValues {
    /// Values of the plan parameters, by number.
    pub parameters: Vec<ScalarValue>,
    /// Kernels of the late calls, by number.
    pub kernels: Vec<Arc<ScalarUDF>>,
    /// Whether a policy or a barrier hides rows. An error that waits for a row would then tell that the row exists.
    pub is_guarded: bool,
    /// Results of late calls with constant arguments. A condition is bound for its scan and again for its filter.
    pub results: Mutex<Vec<CallResult>>,
}

#[derive(Debug)]
pub(crate) struct CallResult {
    number: usize,
    arguments: Vec<ScalarValue>,
    value: ScalarValue,
}

impl StatementValues {
    /// Binds an expression over columns of `schema`. Fails if a part has become a constant without a value: only a
    /// plan that is made with the values raises its error at the right time.
    pub(crate) fn bind(&self, expr: &Expression, schema: &SchemaRef) -> Result<Expression> {
        let bound = self.bind_leniently(expr, schema)?;
        if !Arc::ptr_eq(&bound, expr) && !is_simple(&bound) {
            bound.exists(|part| {
                if is_unfolded(part) && !self.is_late(part) {
                    part.evaluate(&ONE_ROW)?;
                }
                Ok(false)
            })?;
        }
        Ok(bound)
    }

    /// Like [`Self::bind`], but a constant that fails stays in the expression.
    pub(crate) fn bind_leniently(&self, expr: &Expression, schema: &SchemaRef) -> Result<Expression> {
        match self.substitute(expr, schema)? {
            Some(bound) => simplify(bound, schema),
            None => Ok(Arc::clone(expr)),
        }
    }

    /// `None` if the expression has nothing to bind.
    fn substitute(&self, expr: &Expression, schema: &SchemaRef) -> Result<Option<Expression>> {
        let function = expr.downcast_ref::<ScalarFunctionExpr>();
        if let Some((number, function)) = function.and_then(|function| Some((number_of(function.fun())?, function))) {
            return literal(number, function, &self.parameters, schema).map(Some);
        }

        let mut children: Vec<_> = expr.children().into_iter().cloned().collect();
        let mut has_changed = false;
        for child in &mut children {
            if let Some(bound) = self.substitute(child, schema)? {
                *child = bound;
                has_changed = true;
            }
        }

        if let Some((number, call)) = function.and_then(|call| Some((late_call_number(call.fun())?, call))) {
            return self.bind_call(number, call, children, schema).map(Some);
        }
        if !has_changed {
            return Ok(None);
        }
        if let Some(rest) = expr.downcast_ref::<BinaryExpr>().and_then(|binary| without_flag(*binary.op(), &children)) {
            return Ok(Some(rest));
        }
        if let Some(list) = expr.downcast_ref::<InListExpr>() {
            // Rebuilt, because a list of constants is looked up in a set.
            let items = children.split_off(1).into_iter().map(|item| simplify(item, schema)).collect::<Result<_>>()?;
            return in_list(children.swap_remove(0), items, &list.negated(), schema).map(Some);
        }
        Arc::clone(expr).with_new_children(children).map(Some)
    }

    /// A call that is not volatile runs now if its arguments are constants, as it does while a plan is made.
    fn bind_call(
        &self,
        number: usize,
        call: &ScalarFunctionExpr,
        arguments: Vec<Expression>,
        schema: &SchemaRef,
    ) -> Result<Expression> {
        let Some(kernel) = self.kernels.get(number) else { return internal_err!("{} has no kernel", call.name()) };
        let arguments = arguments.into_iter().map(|argument| simplify(argument, schema)).collect::<Result<Vec<_>>>()?;
        let constant = |argument: &Expression| Some(argument.downcast_ref::<Literal>()?.value().clone());
        let constants: Option<Vec<_>> = arguments.iter().map(constant).collect();

        let result = call.return_field(schema)?;
        let bound =
            ScalarFunctionExpr::new(call.name(), Arc::clone(kernel), arguments, result, Arc::clone(&NO_OPTIONS));
        match constants {
            Some(constants) if kernel.signature().volatility != Volatility::Volatile => {
                match self.evaluate_once(number, &bound, constants) {
                    Ok(value) => Ok(Arc::new(Literal::new(value))),
                    Err(error) if self.is_guarded => Err(error),
                    // No row may need the value.
                    Err(_) => Ok(Arc::new(bound)),
                }
            }
            _ => Ok(Arc::new(bound)),
        }
    }

    /// Makes a late call without columns before its expression is bound, if its kernel is a user's routine.
    pub(crate) async fn call_ahead(&self, call: &ScalarFunctionExpr) -> Result<()> {
        let Some(number) = late_call_number(call.fun()) else { return Ok(()) };
        let Some(kernel) = self.kernels.get(number) else { return internal_err!("{} has no kernel", call.name()) };
        let Some(function) = UserFunction::of(kernel) else { return Ok(()) };

        let schema = ONE_ROW.schema_ref();
        let mut arguments = Vec::with_capacity(call.args().len());
        let mut fields = Vec::with_capacity(call.args().len());
        for argument in call.args() {
            let bound = self.bind_leniently(argument, schema)?;
            let Some(constant) = bound.downcast_ref::<Literal>() else { return Ok(()) };
            arguments.push(constant.value().clone());
            fields.push(bound.return_field(schema)?);
        }

        if self.find_result(number, &arguments).is_some() {
            return Ok(());
        }
        // The kernel keeps its error, and binding decides whether the statement needs the value.
        if let Ok(values) = function.call_once(&arguments, &fields, call.return_type()).await {
            let value = ScalarValue::try_from_array(&values, 0)?;
            self.results.lock().push(CallResult { number, arguments, value });
        }
        Ok(())
    }

    fn find_result(&self, number: usize, arguments: &[ScalarValue]) -> Option<ScalarValue> {
        let results = self.results.lock();
        let known = results.iter().find(|known| known.number == number && known.arguments == arguments)?;
        Some(known.value.clone())
    }

    fn evaluate_once(
        &self,
        number: usize,
        call: &ScalarFunctionExpr,
        arguments: Vec<ScalarValue>,
    ) -> Result<ScalarValue> {
        if let Some(known) = self.find_result(number, &arguments) {
            return Ok(known);
        }

        let value = match call.evaluate(&ONE_ROW)? {
            ColumnarValue::Scalar(value) => value,
            ColumnarValue::Array(values) => ScalarValue::try_from_array(&values, 0)?,
        };
        self.results.lock().push(CallResult { number, arguments, value: value.clone() });
        Ok(value)
    }

    fn is_late(&self, expr: &Expression) -> bool {
        let Some(call) = expr.downcast_ref::<ScalarFunctionExpr>() else { return false };
        self.kernels.iter().any(|kernel| std::ptr::eq(kernel.as_ref(), call.fun()))
    }
}

/// Evaluates the parts of an expression that are constant.
fn simplify(expr: Expression, schema: &SchemaRef) -> Result<Expression> {
    let Some(binary) = expr.downcast_ref::<BinaryExpr>().filter(|binary| binary.op().is_logic_operator()) else {
        return if is_simple(&expr) { Ok(expr) } else { PhysicalExprSimplifier::new(schema).simplify(expr) };
    };
    if is_simple(&expr) {
        return Ok(expr);
    }

    // A side such as `$1 = 0` is known only once it is simplified.
    let sides = vec![simplify(Arc::clone(binary.left()), schema)?, simplify(Arc::clone(binary.right()), schema)?];
    match without_flag(*binary.op(), &sides) {
        Some(rest) => Ok(rest),
        None => expr.with_new_children(sides),
    }
}

/// Whether an expression is a literal, a column, or a conjunction of operators between a column and a literal.
fn is_simple(expr: &Arc<dyn PhysicalExpr>) -> bool {
    fn is_on_columns(expr: &Arc<dyn PhysicalExpr>) -> bool {
        expr.downcast_ref::<BinaryExpr>().is_some_and(|binary| {
            binary.left().is::<Column>() && binary.right().is::<Literal>()
                || *binary.op() == Operator::And && is_on_columns(binary.left()) && is_on_columns(binary.right())
        })
    }
    expr.is::<Literal>() || expr.is::<Column>() || is_on_columns(expr)
}

/// Decides an AND or OR with a constant side, so that `is_admin OR tenant = 7` prunes for everybody else.
fn without_flag(op: Operator, sides: &[Arc<dyn PhysicalExpr>]) -> Option<Arc<dyn PhysicalExpr>> {
    let (side, flag) =
        sides.iter().enumerate().find_map(|(side, expr)| match expr.downcast_ref::<Literal>()?.value() {
            ScalarValue::Boolean(Some(flag)) if matches!(op, Operator::And | Operator::Or) => Some((side, *flag)),
            _ => None,
        })?;
    Some(Arc::clone(&sides[if flag == (op == Operator::Or) { side } else { 1 - side }]))
}

/// Whether a part without columns is left, since its evaluation has failed.
pub(crate) fn has_unfolded_constant(expr: &Expression) -> bool {
    expr.exists(|part| Ok(is_unfolded(part))).unwrap_or(true)
}

fn is_unfolded(expr: &Expression) -> bool {
    let operands = expr.children();
    !operands.is_empty() && !expr.is_volatile_node() && operands.iter().all(|operand| operand.is::<Literal>())
}

fn literal(
    number: usize,
    function: &ScalarFunctionExpr,
    values: &[ScalarValue],
    schema: &SchemaRef,
) -> Result<Arc<dyn PhysicalExpr>> {
    let field = function.return_field(schema)?;
    match values.get(number) {
        Some(value) if value.data_type() == *field.data_type() => {
            let metadata = (!field.metadata().is_empty()).then(|| FieldMetadata::from(field.as_ref()));
            Ok(Arc::new(Literal::new_with_metadata(value.clone(), metadata)))
        }
        value => internal_err!("plan parameter {number} of {} is to be bound to {value:?}", field.data_type()),
    }
}

/// Whether an expression has a plan parameter or a late call.
pub(crate) fn needs_binding(expr: &Expression) -> Result<bool> {
    expr.exists(|part| Ok(part.downcast_ref::<ScalarFunctionExpr>().is_some_and(|call| is_stand_in(call.fun()))))
}

pub(crate) fn is_stand_in(function: &ScalarUDF) -> bool {
    number_of(function).is_some() || late_call_number(function).is_some()
}
