//! The measurements of a plan's operators for EXPLAIN ANALYZE, at the gateway and on shards.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::metrics::{MetricValue, MetricsSet};
use meridian_fragment::{OperatorTiming, measured};

use crate::remote_scan::RemoteScanExec;
use crate::shuffle::GatherExec;

type Plan = Arc<dyn ExecutionPlan>;

/// Measurements of an operator, summed over its runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct OperatorActuals {
    pub rows: u64,
    /// The number of runs. Only the recursive term of a CTE has several.
    pub loops: u64,
    /// The times until the first row and until the last one, where they are known.
    pub times: Option<(Duration, Duration)>,
}

impl OperatorActuals {
    /// One run, of which only the whole time is known.
    pub fn within(rows: u64, time: Duration) -> Self {
        Self { rows, loops: 1, times: Some((time, time)) }
    }

    pub(crate) fn untimed(rows: u64) -> Self {
        Self { rows, loops: 1, times: None }
    }
}

impl From<OperatorTiming> for OperatorActuals {
    fn from(OperatorTiming { loops, rows, first, total }: OperatorTiming) -> Self {
        Self { rows, loops, times: Some((first, total)) }
    }
}

/// The same plan, in which each operator measures itself, also on shards. No rule may change the plan afterwards.
pub(crate) fn timed(plan: &Plan) -> Result<Plan> {
    let mut rest = vec![plan];
    while let Some(operator) = rest.pop() {
        for shard in operator.downcast_ref().map_or(&[][..], RemoteScanExec::traffic) {
            shard.is_measured.store(true, Ordering::Relaxed);
        }
        if let Some(gather) = operator.downcast_ref::<GatherExec>() {
            gather.measure();
        }
        rest.extend(operator.children());
    }
    meridian_fragment::timed(plan, &|_| false)
}

/// The measurements of an operator that has run, from [`timed`] or else from DataFusion's metrics.
pub(crate) fn actual_of(plan: &Plan) -> Option<OperatorActuals> {
    measured(plan).map(OperatorActuals::from).or_else(|| actual_in(&plan.metrics()?))
}

/// DataFusion notes when an operator begins and ends, but not when its first row comes.
fn actual_in(metrics: &MetricsSet) -> Option<OperatorActuals> {
    let rows = metrics.output_rows()? as u64;
    let (mut starts, mut ends) = (Vec::new(), Vec::new());
    for metric in metrics.iter() {
        match metric.value() {
            MetricValue::StartTimestamp(start) => starts.extend(start.value()),
            MetricValue::EndTimestamp(end) => ends.extend(end.value()),
            _ => {}
        }
    }
    let span = starts.into_iter().min().zip(ends.into_iter().max());
    let time = span.and_then(|(start, end)| (end - start).to_std().ok());
    Some(time.map_or(OperatorActuals::untimed(rows), |time| OperatorActuals::within(rows, time)))
}
