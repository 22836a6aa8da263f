//! Keeps the planning of long IN lists linear. DataFusion estimates a filter `x IN (...)` by comparing each value with
//! all others, whenever it rebuilds the filter. It does not look into an OR, so a long list becomes two.
//! Before that, the optimizer would walk, copy and hash each value dozens of times, and so sees the list as one call.
//! It sees a long list of ranges that way too.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, ScalarValue};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, LogicalPlan, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::physical_expr::expressions::{Column, binary, in_list, lit};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use meridian_fragment::{PlanWalk, TreeWalk};

use super::range_lists::RangeList;

/// Most values of a list that stays whole. Comparing them takes some ten microseconds.
const VALUES_MAX: usize = 128;

/// Most values of a list that the optimizer sees.
const SHOWN_MAX: usize = 1000;

/// `(value)`: the test of a hidden list.
#[derive(Debug)]
pub(crate) struct IsListed {
    list: HiddenList,
    signature: Signature,
}

#[derive(Debug)]
enum HiddenList {
    Values { list: Vec<Expr>, negated: bool },
    Ranges(RangeList),
}

/// Runs the optimizer without the long lists of constants that conditions compare columns with.
pub(crate) fn without_long_lists(
    plan: LogicalPlan,
    base: &SessionState,
    optimize: impl FnOnce(LogicalPlan) -> Result<LogicalPlan>,
) -> Result<LogicalPlan> {
    let hidden = plan.transform_up_nested(|mut node| {
        let has_changed = match &mut node {
            LogicalPlan::Filter(filter) => hide(&mut filter.predicate, &filter.input, base),
            _ => false,
        };
        Ok(Transformed::new_transformed(node, has_changed))
    })?;
    let plan = optimize(hidden.data)?;
    if !hidden.transformed {
        return Ok(plan);
    }
    let settled = plan.transform_up_nested(|node| match node {
        // These stay hidden from the physical rules too, until `ShowLists`.
        LogicalPlan::Filter(_) => Ok(Transformed::no(node)),
        LogicalPlan::TableScan(mut scan) => {
            scan.filters = scan.filters.into_iter().filter_map(as_range).collect();
            Ok(Transformed::yes(LogicalPlan::TableScan(scan)))
        }
        node => node.map_exprs(|expr| expr.transform_up(shown)),
    });
    settled.data()
}

/// A scan's conditions only prune, and so many values prune little more than their range does. Ranges stay as they are.
fn as_range(condition: Expr) -> Option<Expr> {
    let Expr::ScalarFunction(call) = &condition else { return Some(condition) };
    let (Some(test), [value]) = (call.func.inner().downcast_ref::<IsListed>(), call.args.as_slice()) else {
        return Some(condition);
    };
    let (list, negated) = match &test.list {
        HiddenList::Values { list, negated } => (list, *negated),
        HiddenList::Ranges(ranges) => return Some(ranges.to_logical(value)),
    };

    let values = list.iter().filter_map(Expr::as_literal).filter(|value| !value.is_null());
    let data_type = values.clone().next()?.data_type();
    if negated
        || !(data_type.is_integer() || matches!(data_type, DataType::Utf8 | DataType::Date32 | DataType::Timestamp(..)))
    {
        return None;
    }
    let order = |one: &&ScalarValue, other: &&ScalarValue| one.partial_cmp(other).unwrap_or(Ordering::Equal);
    let end = |end: &ScalarValue| Expr::Literal(end.clone(), None);
    let (least, greatest) = (end(values.clone().min_by(order)?), end(values.max_by(order)?));
    Some(value.clone().gt_eq(least).and(value.clone().lt_eq(greatest)))
}

/// The last physical rule. Gives filters their hidden lists back, in two halves.
#[derive(Debug)]
pub(crate) struct ShowLists;

impl PhysicalOptimizerRule for ShowLists {
    fn name(&self) -> &'static str {
        "show_lists"
    }

    fn schema_check(&self) -> bool {
        false
    }

    fn optimize(&self, plan: Arc<dyn ExecutionPlan>, _config: &ConfigOptions) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|node| {
            let Some(filter) = node.downcast_ref::<FilterExec>() else { return Ok(Transformed::no(node)) };
            let schema = filter.input().schema();
            let shown = Arc::clone(filter.predicate()).transform_up(|expr| {
                let call = expr.downcast_ref::<ScalarFunctionExpr>();
                match call.and_then(|call| Some((call.fun().inner().downcast_ref::<IsListed>()?, call.args().first()?)))
                {
                    Some((test, value)) => test.over(value, &schema).map(Transformed::yes),
                    None => Ok(Transformed::no(expr)),
                }
            })?;
            if !shown.transformed {
                return Ok(Transformed::no(node));
            }
            Ok(Transformed::yes(Arc::new(FilterExecBuilder::from(filter).with_predicate(shown.data).build()?) as _))
        })
        .data()
    }
}

impl IsListed {
    fn over(&self, value: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Result<Arc<dyn PhysicalExpr>> {
        let (list, negated) = match &self.list {
            HiddenList::Values { list, negated } => (list, *negated),
            HiddenList::Ranges(ranges) => return ranges.to_physical(value, schema),
        };

        let test = |part: &[Expr]| {
            let list = part.iter().filter_map(Expr::as_literal).map(|value| lit(ScalarValue::clone(value))).collect();
            in_list(Arc::clone(value), list, &negated, schema)
        };
        let (first, second) = list.split_at(list.len() / 2);
        binary(test(first)?, if negated { Operator::And } else { Operator::Or }, test(second)?, schema)
    }
}

fn hide(condition: &mut Expr, input: &LogicalPlan, base: &SessionState) -> bool {
    let (value, list) = match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            return hide(left, input, base) | hide(right, input, base);
        }
        Expr::BinaryExpr(BinaryExpr { op: Operator::Or, .. }) => {
            let Some((column, ranges)) = RangeList::find(condition, input, base) else { return false };
            (Expr::Column(column), HiddenList::Ranges(ranges))
        }
        Expr::InList(InList { expr, list, negated })
            if list.len() > SHOWN_MAX
                && expr.try_as_col().is_some()
                && list.iter().all(|item| item.as_literal().is_some()) =>
        {
            (std::mem::take(expr.as_mut()), HiddenList::Values { list: std::mem::take(list), negated: *negated })
        }
        _ => return false,
    };

    let signature = Signature::any(1, Volatility::Immutable);
    *condition = ScalarUDF::from(IsListed { list, signature }).call(vec![value]);
    true
}

fn shown(expr: Expr) -> Result<Transformed<Expr>> {
    if let Expr::ScalarFunction(call) = &expr
        && let (Some(test), [value]) = (call.func.inner().downcast_ref::<IsListed>(), call.args.as_slice())
    {
        return Ok(Transformed::yes(match &test.list {
            HiddenList::Values { list, negated } => value.clone().in_list(list.clone(), *negated),
            HiddenList::Ranges(ranges) => ranges.to_logical(value),
        }));
    }
    Ok(Transformed::no(expr))
}

// Each list is an object of its own, so that no comparison reads its values.
impl PartialEq for IsListed {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for IsListed {}

impl Hash for IsListed {
    fn hash<H: Hasher>(&self, state: &mut H) {
        if let HiddenList::Values { list, .. } = &self.list {
            list.len().hash(state);
        }
    }
}

impl ScalarUDFImpl for IsListed {
    fn name(&self) -> &'static str {
        "is_listed"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    /// The optimizer calls this where the column has turned out to be a constant.
    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let rows = RecordBatch::try_from_iter([("value", args.args[0].to_array(args.number_rows)?)])?;
        self.over(&(Arc::new(Column::new("value", 0)) as _), &rows.schema())?.evaluate(&rows)
    }
}

/// Must run after the optimizer, which would join the lists again.
pub(crate) fn halve_long_lists(plan: LogicalPlan) -> Result<LogicalPlan> {
    let halved = plan.transform_up_nested(|mut node| {
        let has_changed =
            if let LogicalPlan::Filter(filter) = &mut node { halve(&mut filter.predicate) } else { false };
        Ok(Transformed::new_transformed(node, has_changed))
    });
    halved.data()
}

fn halve(condition: &mut Expr) -> bool {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => halve(left) | halve(right),
        Expr::Alias(alias) => halve(&mut alias.expr),
        Expr::InList(InList { expr, list, negated: false }) if list.len() > VALUES_MAX && !expr.is_volatile() => {
            let second = Expr::clone(expr).in_list(list.split_off(list.len() / 2), false);
            *condition = std::mem::take(condition).or(second);
            true
        }
        _ => false,
    }
}
