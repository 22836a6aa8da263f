//! Joins sparse integer keys by their ranks among the left side's keys. Ranks are dense, so DataFusion looks them up in
//! an array, which is several times as fast as its hash table.

use std::fmt;
use std::sync::{Arc, OnceLock};

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, UInt32Array};
use arrow::buffer::NullBuffer;
use arrow::compute::{cast, max, min};
use arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::metrics::MetricsSet;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef, position_of};
use meridian_fragment::operator_methods;
use meridian_proto::rows::{bits_of, map_values};

use crate::side::JoinLeftInputExec;

/// Left rows below which a hash table is as fast.
const ROWS_MIN: usize = 4096;
/// Span of the keys for each row. Below it, DataFusion takes an array anyway. Above it, ranks take 64 bytes a row.
const SPAN_PER_ROW: std::ops::Range<u64> = 6..256;

/// The rank of a key among the known ones, from 1; NULL for any other key.
#[derive(Debug, PartialEq, Eq)]
struct KeyRank {
    first: i64,
    /// For each 32 keys, a bit for the known ones, and the number of the known ones before them.
    words: Vec<(u32, u32)>,
    signature: Signature,
}

/// Takes the place of a join, under its name and with the properties that follow from its keys.
#[derive(Debug)]
struct DenseKeysExec {
    join: ExecPlanRef,
    /// The join that all partitions run.
    executed: OnceLock<ExecPlanRef>,
}

/// The operator itself, unless it is a hash join of a large side that has run.
pub(crate) fn with_dense_keys(plan: ExecPlanRef) -> ExecPlanRef {
    let side = plan.downcast_ref::<HashJoinExec>().and_then(|join| join.left().downcast_ref::<JoinLeftInputExec>());
    if side.is_some_and(|side| side.rows() >= ROWS_MIN) {
        Arc::new(DenseKeysExec { join: plan, executed: OnceLock::new() })
    } else {
        plan
    }
}

impl DisplayAs for DenseKeysExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.join.fmt_as(format, f)
    }
}

impl ExecutionPlan for DenseKeysExec {
    operator_methods!(rebuilt);

    fn name(&self) -> &str {
        self.join.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.join.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.join.properties()
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&JoinExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.join.apply_expressions(visit)
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        self.join.children()
    }

    fn replace_children(
        self: Arc<Self>,
        children: Vec<ExecPlanRef>,
        options: ReplaceChildrenOptions,
    ) -> Result<ExecPlanRef> {
        Arc::clone(&self.join).replace_children(children, options).map(with_dense_keys)
    }

    fn metrics(&self) -> Option<MetricsSet> {
        self.executed.get()?.metrics()
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        self.executed
            .get_or_init(|| by_ranks(&self.join).unwrap_or_else(|| Arc::clone(&self.join)))
            .execute(partition, context)
    }
}

/// The same join by ranks; `None` where ranks gain nothing.
fn by_ranks(plan: &ExecPlanRef) -> Option<ExecPlanRef> {
    let node = plan.downcast_ref::<HashJoinExec>().filter(|node| node.mode == PartitionMode::CollectLeft)?;
    let mut join = InMemoryJoin::of(plan)
        .filter(|join| !join.nulls_equal && join.null_aware_keys.is_none() && plan.fetch().is_none())?;
    let [(left, right)] = &mut join.on[..] else { return None };
    let keys = node.left().downcast_ref::<JoinLeftInputExec>()?.whole()?.column(position_of(left)?);
    let function = Arc::new(ScalarUDF::from(KeyRank::of(keys)?));
    let ranked = |key: &JoinExprRef| {
        let field = Arc::new(Field::new(function.name(), DataType::UInt32, true));
        Arc::new(ScalarFunctionExpr::new(
            function.name(),
            Arc::clone(&function),
            vec![Arc::clone(key)],
            field,
            Arc::default(),
        ))
    };
    (*left, *right) = (ranked(left), ranked(right));
    join.over(Arc::clone(node.left()), Arc::clone(node.right()), node.mode).ok()
}

impl KeyRank {
    fn of(keys: &ArrayRef) -> Option<Self> {
        let fits = keys.data_type().is_signed_integer() && keys.len() < u32::MAX as usize;
        let keys = fits.then(|| widened(keys))?.ok()?;
        let first = min(&keys)?;
        let span =
            Some(max(&keys)?.abs_diff(first)).filter(|span| SPAN_PER_ROW.contains(&(span / keys.len() as u64)))?;
        let mut words = vec![(0_u32, 0); span as usize / 32 + 1];
        for bit in keys.iter().flatten().map(|key| key.abs_diff(first) as usize) {
            words[bit / 32].0 |= 1 << (bit % 32);
        }
        let mut count = 0;
        for (bits, before) in &mut words {
            *before = count;
            count += bits.count_ones();
        }
        Some(Self { first, words, signature: Signature::any(1, Volatility::Immutable) })
    }

    fn ranks(&self, keys: &Int64Array) -> UInt32Array {
        let ranks = map_values(keys.values(), |key| {
            let bit = key.wrapping_sub(self.first) as usize;
            let (bits, before) = self.words.get(bit / 32).copied().unwrap_or_default();
            let upto = bits << (31 - bit % 32);
            (before + upto.count_ones()) * (upto >> 31)
        });
        let nulls = NullBuffer::union(keys.nulls(), Some(&bits_of(&ranks, |rank| rank > 0).into()));
        UInt32Array::new(ranks.into(), nulls.filter(|nulls| nulls.null_count() > 0))
    }
}

/// Plans hash their expressions, and the words are many.
impl std::hash::Hash for KeyRank {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.first.hash(state);
    }
}

impl ScalarUDFImpl for KeyRank {
    fn name(&self) -> &'static str {
        "key_rank"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::UInt32)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(ColumnarValue::Array(Arc::new(self.ranks(&widened(&args.args[0].to_array(args.number_rows)?)?))))
    }
}

fn widened(keys: &ArrayRef) -> Result<Int64Array> {
    Ok(cast(keys, &DataType::Int64)?.as_primitive::<Int64Type>().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_keys_have_a_rank() {
        for first in [i64::MIN, -77, i64::MAX - 49_990] {
            let keys: ArrayRef =
                Arc::new((0..5000).map(|at| Some(first + 10 * at)).chain([None, Some(first)]).collect::<Int64Array>());
            let sought = [-1, 0, 1, 40, 49_990, 49_991, i64::MAX].map(|offset| Some(first.wrapping_add(offset)));
            let ranks = KeyRank::of(&keys).unwrap().ranks(&sought.into_iter().chain([None]).collect());
            assert_eq!(ranks, UInt32Array::from(vec![None, Some(1), None, Some(5), Some(5000), None, None, None]));
        }
    }
}
