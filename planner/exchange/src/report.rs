//! Brings a task's report to the gateway. The library returns the metrics of each task when the query ends, so the
//! report travels as the label of a metric.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use datafusion::physical_plan::metrics::{Count, Label, Metric, MetricValue, MetricsSet};
use datafusion_distributed::TaskMetrics;

const REPORT: &str = "meridian_report";

/// Takes the number of a task within its stage, and that task's report.
pub type ReportSink = Arc<dyn Fn(usize, &[u8]) + Send + Sync>;

pub(crate) fn to_metrics(report: &[u8]) -> MetricsSet {
    let value = MetricValue::Count { name: REPORT.into(), count: Count::new() };
    let label = Label::new(REPORT, STANDARD.encode(report));

    let mut metrics = MetricsSet::new();
    metrics.push(Arc::new(Metric::new_with_labels(value, None, vec![label])));
    metrics
}

/// `None` if the task has not run.
pub(crate) fn from_metrics(task: &TaskMetrics) -> Option<Vec<u8>> {
    let metrics = task.pre_order_plan_metrics.iter().flat_map(MetricsSet::iter);
    let label = metrics.flat_map(|metric| metric.labels()).find(|label| label.name() == REPORT)?;
    STANDARD.decode(label.value()).ok()
}
