//! `extract` returns a decimal, which is fast but cannot be infinite. Where its argument may be `infinity`, as the end
//! of an open period is, it returns a numeric without limits.

use std::collections::HashSet;

use arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::Expr;
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_binder::types::ExprType;

use super::value::DeclaredType;
use super::{LoweredExpr, QueryLowering, Result};

/// The sources of infinite times that a statement has read so far.
#[derive(Default)]
pub(super) struct InfiniteTimes {
    has_constant: bool,
    has_column: bool,
    /// The time columns of hypertables, which count as finite.
    dimensions: HashSet<Column>,
}

impl InfiniteTimes {
    pub(super) fn note_constant(&mut self, value: &ScalarValue) {
        use ScalarValue::{Date32, TimestampMicrosecond};
        self.has_constant |=
            matches!(value, Date32(Some(i32::MIN | i32::MAX)) | TimestampMicrosecond(Some(i64::MIN | i64::MAX), _));
    }

    pub(super) fn note_table(&mut self, schema: &DFSchema, is_hypertable: bool) {
        let times: Vec<_> = schema.iter().filter(|(_, field)| has_infinity(field.data_type())).collect();
        let required: Vec<_> = times.iter().filter(|(_, field)| is_hypertable && !field.is_nullable()).collect();
        if let [only] = required[..] {
            self.dimensions.insert(Column::from(*only));
        }
        self.has_column |= times.len() > usize::from(required.len() == 1);
    }

    fn may_reach(&self, time: &Expr) -> bool {
        let is_open =
            || time.contains_outer() || time.column_refs().iter().any(|column| !self.dimensions.contains(*column));
        self.has_constant || self.has_column && is_open()
    }
}

impl QueryLowering<'_> {
    pub(super) fn may_be_infinite(&self, time: &LoweredExpr) -> bool {
        has_infinity(&time.data_type)
            && self.infinite_times.may_reach(&time.expr)
            && !self.statement.environment.settings().keeps_decimals
    }

    /// `extract` of a unit that grows with the time, and is infinite with it.
    pub(super) fn unlimited_part(&mut self, unit: LoweredExpr, time: LoweredExpr) -> Result<LoweredExpr> {
        self.once(time, |lowering, time| {
            let finite = lowering.kernel("extract", vec![unit.clone(), time.clone()])?;
            let mut part = lowering.represent(finite, &UNLIMITED)?;
            for end in ["infinity", "-infinity"] {
                let limit = lowering
                    .input(LoweredExpr::constant(end), DeclaredType::plain(&ExprType::of_arrow(&time.data_type)))?;
                let number = lowering.input(LoweredExpr::constant(end), DeclaredType::plain(&ExprType::Numeric))?;
                part = lowering.folded(number).when(time.expr.clone().eq(lowering.folded(limit).expr), Some(part));
            }
            Ok(part)
        })
    }

    /// Whether a unit has a value for an infinite time. The others give NULL.
    pub(super) fn grows_with_time(&mut self, unit: &LoweredExpr) -> Result<bool> {
        let end = LoweredExpr::constant(ScalarValue::TimestampMicrosecond(Some(i64::MAX), None));
        let part = self.kernel("date_part", vec![unit.clone(), end])?;
        Ok(self.folded(part).literal().is_some_and(|part| !part.is_null()))
    }
}

fn has_infinity(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Timestamp(..) | DataType::Date32)
}
