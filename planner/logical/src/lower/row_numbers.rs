//! Tells equal rows of a table apart, for `ctid` and for samples with a seed. Equal rows can stand for one another, so
//! each scan may number them in its own order.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::functions_window::row_number::row_number;
use datafusion::logical_expr::{ExprFunctionExt, LogicalPlan, LogicalPlanBuilder, Operator};
use meridian_hyperfunctions::rows::{ROW_ADDRESS, ROW_DRAW};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::tree::{BoundSample, BoundTable};
use meridian_proto::sqlstate::{INVALID_TABLESAMPLE_ARGUMENT, INVALID_TABLESAMPLE_REPEAT};

use super::{LoweredExpr, QueryLowering, Result, filtered};

impl QueryLowering<'_> {
    /// Adds a column that numbers the rows with the same `values` from 1.
    pub(super) fn number_equal_rows(
        &mut self,
        plan: LogicalPlan,
        values: &[LoweredExpr],
    ) -> Result<(LogicalPlan, LoweredExpr)> {
        // The hash decides. The optimizer moves a condition below a window only if it reads nothing but plain keys.
        let hash = self.kernel(ROW_ADDRESS, [&[LoweredExpr::constant(0_i64)], values].concat())?;
        let plain = values.iter().filter(|value| is_plain(&value.data_type));
        let keys = plain.map(|value| value.expr.clone()).chain([hash.expr]).collect();

        let call = LoweredExpr::new(row_number().partition_by(keys).build()?, DataType::UInt64);
        let (item, number) = self.named("number", call);
        Ok((LogicalPlanBuilder::window_plan(plan, vec![item])?, number.arrow_cast(&DataType::Int64)))
    }

    /// Keeps the rows of a TABLESAMPLE. Both methods draw single rows.
    pub(super) fn sample(
        &mut self,
        mut plan: LogicalPlan,
        table: &BoundTable,
        sample: &BoundSample,
    ) -> Result<LogicalPlan> {
        let percent = self.value(&sample.percent)?;
        if sample.seed.is_some() && self.folded_if_known(percent.clone()).is_null() && !self.statement.is_described {
            return Err(SqlError::new(INVALID_TABLESAMPLE_ARGUMENT, "TABLESAMPLE parameter cannot be null"));
        }

        let draw = match &sample.seed {
            None => self.kernel("random", Vec::new())?,
            Some(seed) => {
                check_percent(&self.folded_if_known(percent.clone()))?;
                let seed = self.value(seed)?;
                if self.folded_if_known(seed.clone()).is_null() && !self.statement.is_described {
                    let message = "TABLESAMPLE REPEATABLE parameter cannot be null";
                    return Err(SqlError::new(INVALID_TABLESAMPLE_REPEAT, message));
                }

                let mut values = self.columns_of(plan.schema());
                if !table.key.is_empty() {
                    values = table.key.iter().map(|position| values[*position].clone()).collect();
                } else if !table.is_hypertable {
                    // The rows of a hypertable seldom agree in their time too, and are too many to sort.
                    let number;
                    (plan, number) = self.number_equal_rows(plan, &values)?;
                    values.push(number);
                }
                values.insert(0, seed);
                self.kernel(ROW_DRAW, values)?
            }
        };
        let drawn = draw.with(Operator::Multiply, LoweredExpr::constant(100.0));
        filtered(plan, drawn.expr.lt(percent.expr))
    }
}

/// Released versions take any percentage in a sample without a seed.
fn check_percent(percent: &LoweredExpr) -> Result<()> {
    match percent.literal() {
        Some(ScalarValue::Float64(Some(percent))) if !(0.0..=100.0).contains(percent) => {
            Err(SqlError::new(INVALID_TABLESAMPLE_ARGUMENT, "sample percentage must be between 0 and 100"))
        }
        _ => Ok(()),
    }
}

/// Whether the values of a type sort quickly, and conditions on them often prune.
fn is_plain(data_type: &DataType) -> bool {
    data_type.is_integer()
        || data_type.is_string()
        || matches!(data_type, DataType::Timestamp(..) | DataType::Date32 | DataType::FixedSizeBinary(_))
}
