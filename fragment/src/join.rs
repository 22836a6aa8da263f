//! `InMemoryJoin` describes a join apart from its inputs and from the operator that runs it.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinSide, JoinType, NullEquality, Result};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter, build_join_schema};
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExec, HashJoinExecBuilder, NestedLoopJoinExec, NestedLoopJoinExecBuilder, PartitionMode,
};

use crate::walk::TreeWalk;

pub type ExecPlanRef = Arc<dyn ExecutionPlan>;
pub type JoinExprRef = Arc<dyn PhysicalExpr>;

/// Any of DataFusion's joins that hold their left input in memory.
#[derive(Clone, Debug)]
pub struct InMemoryJoin {
    pub kind: JoinType,
    /// Pairs of a left and a right value that must be equal.
    pub on: Vec<(JoinExprRef, JoinExprRef)>,
    pub filter: Option<JoinFilter>,
    pub projection: Option<Vec<usize>>,
    pub nulls_equal: bool,
    /// For NOT IN, the number of leading keys that follow its rules for NULL.
    pub null_aware_keys: Option<usize>,
}

impl InMemoryJoin {
    pub const CROSS: Self = Self {
        kind: JoinType::Inner,
        on: Vec::new(),
        filter: None,
        projection: None,
        nulls_equal: false,
        null_aware_keys: None,
    };

    /// The join that an operator computes. A limit of the operator is not part of it.
    #[must_use]
    pub fn of(plan: &ExecPlanRef) -> Option<Self> {
        if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            let projection = join.projection().as_deref().map(<[usize]>::to_vec);
            return Some(Self { kind: *join.join_type(), filter: join.filter().cloned(), projection, ..Self::CROSS });
        }
        let Some(join) = plan.downcast_ref::<HashJoinExec>() else {
            return plan.is::<CrossJoinExec>().then_some(Self::CROSS);
        };
        Some(Self {
            kind: *join.join_type(),
            on: join.on().to_vec(),
            filter: join.filter().cloned(),
            projection: join.projection.as_deref().map(<[usize]>::to_vec),
            nulls_equal: join.null_equality() == NullEquality::NullEqualsNull,
            null_aware_keys: join.null_aware.then_some(join.null_aware_value_keys),
        })
    }

    /// A hash join, or a nested loop if there are no keys.
    pub fn over(&self, left: ExecPlanRef, right: ExecPlanRef, mode: PartitionMode) -> Result<ExecPlanRef> {
        if self.on.is_empty() {
            let join = NestedLoopJoinExecBuilder::new(left, right, self.kind).with_filter(self.filter.clone());
            return Ok(Arc::new(join.with_projection(self.projection.clone()).build()?));
        }
        HashJoinExecBuilder::new(left, right, self.on.clone(), self.kind)
            .with_filter(self.filter.clone())
            .with_projection(self.projection.clone())
            .with_partition_mode(mode)
            .with_null_equality(self.null_equality())
            .with_null_aware(self.null_aware_keys.is_some())
            .with_null_aware_value_keys(self.null_aware_keys.unwrap_or(0))
            .build_exec()
    }

    #[must_use]
    pub fn null_equality(&self) -> NullEquality {
        if self.nulls_equal { NullEquality::NullEqualsNull } else { NullEquality::NullEqualsNothing }
    }

    /// The source of each output column. A mark has no side.
    #[must_use]
    pub fn columns(&self, left: &Schema, right: &Schema) -> Vec<ColumnIndex> {
        let (_, all) = build_join_schema(left, right, &self.kind);
        match &self.projection {
            Some(projection) => projection.iter().map(|at| all[*at].clone()).collect(),
            None => all,
        }
    }

    /// Whether each output row follows from one right row. The right input may then be joined in parts.
    #[must_use]
    pub fn follows_right(&self) -> bool {
        use JoinType::{Inner, Right, RightAnti, RightMark, RightSemi};
        matches!(self.kind, Inner | Right | RightSemi | RightAnti | RightMark)
    }

    /// Whether rows of this input that have no partner leave no trace in the result.
    #[must_use]
    pub fn drops_unmatched(&self, side: JoinSide) -> bool {
        use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, RightSemi};
        let kind = if side == JoinSide::Right { self.kind } else { self.kind.swap() };
        self.null_aware_keys.is_none() && matches!(kind, Inner | Left | LeftSemi | LeftAnti | LeftMark | RightSemi)
    }

    /// The filter, with a value for each column that it reads.
    pub fn filter_over(&self, value: impl Fn(&ColumnIndex) -> JoinExprRef) -> Result<Option<JoinExprRef>> {
        let Some(filter) = &self.filter else { return Ok(None) };
        substituted(filter.expression(), &|at| value(&filter.column_indices()[at])).map(Some)
    }

    pub fn expressions(&self) -> impl Iterator<Item = &JoinExprRef> {
        self.on.iter().flat_map(|(left, right)| [left, right]).chain(self.filter.iter().map(JoinFilter::expression))
    }
}

/// A join's filter from a condition whose columns `source` finds in the inputs.
pub fn join_filter(
    condition: &JoinExprRef,
    (left, right): (&Schema, &Schema),
    source: &dyn Fn(usize) -> ColumnIndex,
) -> Result<JoinFilter> {
    let mut read = columns_read(condition);
    // Swapping the inputs of a join relies on the left columns being first.
    read.sort_by_key(|at| source(*at).side == JoinSide::Right);
    let sources: Vec<_> = read.iter().map(|at| source(*at)).collect();
    let field =
        |column: &ColumnIndex| if column.side == JoinSide::Left { left } else { right }.field(column.index).clone();
    let schema = Schema::new(sources.iter().map(field).collect::<Vec<_>>());
    let condition =
        substituted(condition, &|at| column(&schema, read.iter().take_while(|position| **position != at).count()))?;
    Ok(JoinFilter::new(condition, sources, Arc::new(schema)))
}

/// The expression with another value in place of each column.
pub fn substituted(expr: &JoinExprRef, value: &dyn Fn(usize) -> JoinExprRef) -> Result<JoinExprRef> {
    let replace = |node: JoinExprRef| {
        Ok(position_of(&node).map_or_else(|| Transformed::no(Arc::clone(&node)), |at| Transformed::yes(value(at))))
    };
    Arc::clone(expr).transform_up(replace).data()
}

/// The positions of the columns that an expression reads, in ascending order.
#[must_use]
pub fn columns_read(expr: &JoinExprRef) -> Vec<usize> {
    let mut read: Vec<_> = datafusion::physical_expr::utils::collect_columns(expr).iter().map(Column::index).collect();
    read.sort_unstable();
    read.dedup();
    read
}

#[must_use]
pub fn column(schema: &Schema, position: usize) -> JoinExprRef {
    Arc::new(Column::new(schema.field(position).name(), position))
}

/// The position of an expression that is a bare column.
#[must_use]
pub fn position_of(expr: &JoinExprRef) -> Option<usize> {
    expr.downcast_ref::<Column>().map(Column::index)
}

#[must_use]
pub fn is_volatile(expr: &JoinExprRef) -> bool {
    expr.exists(|node| Ok(node.is_volatile_node())).unwrap_or(true)
}
