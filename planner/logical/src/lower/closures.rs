//! Expressions over a value that is computed once, or over each element of an array. DataFusion can name neither, so
//! such an expression is compiled into a function of its own.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::{Expr, ExprSchemable};
use meridian_fragment::TreeWalk;
use meridian_planner_binder::deeper;

use super::{LoweredExpr, QueryLowering, Result};
use crate::functions::closure::{ClosureFunction, ClosureMode, capture_inputs, input_schema, terms_of};
use crate::functions::simplified;
use crate::rules::decorrelate::{has_deep_subquery, has_guarded_operand, has_subquery};
use crate::rules::guards::guard;
use crate::rules::nested_cases::{compile_closure, is_costly_to_type};

/// Most terms of an expression that is written twice. Nested forms would otherwise double a plan with each level.
const COPIED_TERMS_MAX: usize = 128;
/// Most levels of an expression that DataFusion sees. Its rules derive the type of each level from all below it, some
/// of them for each level again. No fragment holds a deeper expression either.
const HEIGHT_MAX: usize = 36;
/// Levels that each further closure of a deep expression holds.
const HEIGHT_STEP: usize = 12;
/// Most casts in a chain of casts and operators. Each doubles the time that DataFusion takes to compile the chain.
const CASTS_MAX: usize = 8;

type SharedBody<'b, 'a> = &'b mut dyn FnMut(&mut QueryLowering<'a>, Vec<LoweredExpr>) -> Result<LoweredExpr>;

impl<'a> QueryLowering<'a> {
    /// Builds an expression that may use `value` several times.
    pub(super) fn once(
        &mut self,
        value: LoweredExpr,
        body: impl FnOnce(&mut Self, LoweredExpr) -> Result<LoweredExpr>,
    ) -> Result<LoweredExpr> {
        if may_copy(&value) {
            return body(self, value);
        }
        let data_type = value.data_type.clone();
        self.closure(ClosureMode::Value, value, data_type, body)
    }

    /// Like [`Self::once`], for those of several values whose positions pass `is_repeated`.
    pub(super) fn once_each(
        &mut self,
        mut values: Vec<LoweredExpr>,
        is_repeated: &dyn Fn(usize) -> bool,
        body: SharedBody<'_, 'a>,
    ) -> Result<LoweredExpr> {
        let Some(position) = (0..values.len()).find(|at| is_repeated(*at) && !may_copy(&values[*at])) else {
            return body(self, values);
        };
        self.once(values.remove(position), |lowering, value| {
            values.insert(position, value);
            deeper(|| lowering.once_each(values, is_repeated, body))
        })
    }

    /// Lowers one level of an expression. Compiles the levels so far once they are too many.
    pub(super) fn bound_height(&mut self, lower: impl FnOnce(&mut Self) -> Result<LoweredExpr>) -> Result<LoweredExpr> {
        let siblings = std::mem::take(&mut self.height);
        let mut value = deeper(|| lower(self))?;
        let mut height = self.height + 1;
        if height > HEIGHT_MAX {
            // Some levels of the bound tree leave none in the plan.
            height = height_of(&value.expr);
        }
        if height > HEIGHT_MAX || matches!(value.expr, Expr::Cast(_)) && chained_casts(&value.expr) > CASTS_MAX {
            value = self.opaque(value)?;
            height = HEIGHT_MAX - HEIGHT_STEP;
        }
        self.height = siblings.max(height);
        Ok(value)
    }

    /// Compiles a call whose operator is to get one row at a time.
    pub(super) fn on_single_rows(&mut self, value: LoweredExpr) -> Result<LoweredExpr> {
        self.closure(ClosureMode::SingleRows, LoweredExpr::constant(true), DataType::Boolean, |_, _| Ok(value))
    }

    /// Compiles a deep nest of CASEs, so that the levels around it see only a call.
    pub(super) fn bound_nesting(&mut self, value: LoweredExpr) -> Result<LoweredExpr> {
        if is_costly_to_type(&value.expr) { self.opaque(value) } else { Ok(value) }
    }

    /// Compiles an expression, so that no rule sees its parts.
    pub(super) fn opaque(&mut self, value: LoweredExpr) -> Result<LoweredExpr> {
        // A closure needs one input to know the number of rows.
        self.closure(ClosureMode::Value, LoweredExpr::constant(true), DataType::Boolean, |_, _| Ok(value))
    }

    /// Compiles an expression so that all its calls for one row come before those for the next.
    pub(super) fn row_by_row(&mut self, value: LoweredExpr) -> Result<LoweredExpr> {
        self.closure(ClosureMode::Rows, LoweredExpr::constant(true), DataType::Boolean, |_, _| Ok(value))
    }

    /// The array of an expression's values for the elements of `array`.
    pub(super) fn each(
        &mut self,
        array: LoweredExpr,
        body: impl FnOnce(&mut Self, LoweredExpr) -> Result<LoweredExpr>,
    ) -> Result<LoweredExpr> {
        let data_type = array.element().clone();
        self.closure(ClosureMode::Elements, array, data_type, body)
    }

    fn closure(
        &mut self,
        over: ClosureMode,
        argument: LoweredExpr,
        data_type: DataType,
        body: impl FnOnce(&mut Self, LoweredExpr) -> Result<LoweredExpr>,
    ) -> Result<LoweredExpr> {
        let name = self.name("variable");
        let variable = self.column(Column::new_unqualified(name), data_type);
        let result = body(self, variable.clone())?;
        if result == variable {
            return Ok(argument);
        }
        let mut inputs = vec![(variable.expr, variable.data_type)];
        let (body, guarded) = self.without_guarded_subqueries(result.expr, &inputs[0].0)?;
        let body = capture_inputs(body, &mut inputs, &|column| Ok(self.type_of(column)))?;
        let schema = Arc::new(DFSchema::try_from(input_schema(&inputs))?);
        // Some kernels run only in their simplified form. Beside side effects, a constant must not be read early.
        let is_pure = over == ClosureMode::Value && !body.is_volatile();
        let simple = is_pure.then(|| simplified(self.statement.base, body.clone(), &schema).ok()).flatten();
        let body = guard(simple.unwrap_or(body), &schema)?.data;
        let function = compile_closure(over, body, result.data_type, &inputs, self.statement.base)?;
        let source =
            |input: Expr| guarded.iter().find(|(column, _)| *column == input).map_or(input, |(_, part)| part.clone());
        let captured = inputs.into_iter().skip(1).map(|(expr, data_type)| LoweredExpr::new(source(expr), data_type));
        self.invoke(&function, [argument].into_iter().chain(captured).collect())
    }

    /// A closure takes its subqueries as arguments, for all rows. So a part that guards one must be an argument as a
    /// whole. Returns the body with new columns in place of such parts, and each column with its part.
    fn without_guarded_subqueries(&mut self, body: Expr, variable: &Expr) -> Result<(Expr, Vec<(Expr, Expr)>)> {
        let mut guarded = Vec::new();
        if !has_subquery(&body) {
            return Ok((body, guarded));
        }
        let body = body.transform_down(|part| {
            if part.is_volatile()
                || terms_of(&part) > COPIED_TERMS_MAX
                || is_costly_to_type(&part)
                || !has_guarded_operand(&part)
                || part.exists(|inner| Ok(inner == variable))?
            {
                // An argument is computed for all rows, so it must not come from a branch.
                let next = if is_conditional(&part) { TreeNodeRecursion::Jump } else { TreeNodeRecursion::Continue };
                return Ok(Transformed::new(part, false, next));
            }
            let mut inputs = Vec::new();
            let captured = capture_inputs(part.clone(), &mut inputs, &|column| Ok(self.type_of(column)))?;
            let data_type = captured.get_type(&DFSchema::try_from(input_schema(&inputs))?)?;
            let name = self.name("guarded");
            let column = self.column(Column::new_unqualified(name), data_type).expr;
            guarded.push((column.clone(), part));
            Ok(Transformed::new(column, true, TreeNodeRecursion::Jump))
        })?;
        Ok((body.data, guarded))
    }

    pub(super) fn type_of(&self, column: &Column) -> DataType {
        self.columns.get(column).cloned().unwrap_or(DataType::Null)
    }
}

fn is_conditional(expr: &Expr) -> bool {
    matches!(expr, Expr::Case(_)) || matches!(expr, Expr::BinaryExpr(binary) if binary.op.is_logic_operator())
}

fn may_copy(value: &LoweredExpr) -> bool {
    terms_of(&value.expr) <= COPIED_TERMS_MAX && !value.expr.is_volatile() && !has_deep_subquery(&value.expr)
}

/// A closure around a long body counts as high, so that the levels above it are compiled in small steps.
fn height_of(expr: &Expr) -> usize {
    let own = if ClosureFunction::called_by(expr).is_some_and(|closure| closure.terms > HEIGHT_MAX) {
        HEIGHT_MAX - HEIGHT_STEP
    } else {
        0
    };
    own.max(1 + most_of_operands(expr, height_of))
}

fn chained_casts(expr: &Expr) -> usize {
    match expr {
        Expr::ScalarFunction(_) => 0,
        _ => usize::from(matches!(expr, Expr::Cast(_))) + most_of_operands(expr, chained_casts),
    }
}

fn most_of_operands(expr: &Expr, measure: fn(&Expr) -> usize) -> usize {
    let mut most = 0;
    // The walk never fails.
    let _ = expr.apply_children(|operand| {
        most = most.max(deeper(|| measure(operand)));
        Ok(TreeNodeRecursion::Continue)
    });
    most
}
