//! Cuts the operators of a lane at their shuffles, writes the plans of the tasks, and collects their reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::{OperatorTiming, encode_operator, encode_schema};
use meridian_planner_base::errors::external;
use meridian_planner_exchange::{ShuffledInput, Stage};
use meridian_proto::Rejection;
use meridian_proto::rows::encode_rows;
use parking_lot::{Mutex, MutexGuard};
use prost::Message;

use super::input::{InputKind, StageInputExec};
use super::messages::{RowsStep, ScanStep, Step, StepKind, TaskPlan, TaskReport};
use super::nodes::ShuffleNodes;
use super::sink::with_portion_column;
use crate::remote_scan::RemoteScanExec;
use crate::source::ReadStamp;
use crate::spilling_join::SpillingJoinExec;

pub(crate) struct PlannedStage {
    /// Stages are numbered from 1, each after those that it reads.
    pub number: usize,
    /// The operators of a lane, each after its inputs.
    steps: Vec<ExecPlanRef>,
    /// The stages that it reads, each with the keys of its shuffle.
    inputs: Vec<(Vec<usize>, Arc<PlannedStage>)>,
    /// The reports of the last run, by task.
    reports: Mutex<BTreeMap<usize, TaskReport>>,
}

/// The rows and bytes that the task on a node has returned.
pub(crate) struct TaskOutput {
    pub task: usize,
    pub rows: u64,
    pub bytes: u64,
}

/// Adds the stage whose last operator is `root` to `stages`, after all that it reads.
pub(super) fn cut(root: &ExecPlanRef, stages: &mut Vec<Arc<PlannedStage>>) -> Arc<PlannedStage> {
    let mut steps = Vec::new();
    list_steps(root, &mut steps);

    let mut inputs = Vec::new();
    for step in &steps {
        if let Some(StageInputExec { kind: InputKind::Shuffle(keys), source, .. }) = step.downcast_ref() {
            inputs.push((keys.clone(), cut(source, stages)));
        }
    }

    let stage = Arc::new(PlannedStage { number: stages.len() + 1, steps, inputs, reports: Mutex::default() });
    stages.push(Arc::clone(&stage));
    stage
}

fn list_steps(operator: &ExecPlanRef, steps: &mut Vec<ExecPlanRef>) {
    for input in inputs_of(operator) {
        list_steps(input, steps);
    }
    steps.push(Arc::clone(operator));
}

/// A union is one step, although it has two operators.
fn inputs_of(operator: &ExecPlanRef) -> Vec<&ExecPlanRef> {
    match operator.downcast_ref::<CoalescePartitionsExec>() {
        Some(united) => united.input().children(),
        None => operator.children(),
    }
}

impl PlannedStage {
    pub fn root(&self) -> &ExecPlanRef {
        self.steps.last().expect("a stage has an operator")
    }

    /// The stage with those that it reads. `model` has the fields that the plans of its tasks share.
    pub(super) fn encode(&self, model: TaskPlan, nodes: &ShuffleNodes) -> Result<Stage> {
        let mut inputs = Vec::new();
        for (keys, stage) in &self.inputs {
            let model = TaskPlan { is_measured: model.is_measured, ..TaskPlan::default() };
            inputs.push(ShuffledInput { keys: keys.clone(), stage: stage.encode(model, nodes)? });
        }

        let mut plans = vec![TaskPlan { stage: self.number as u32, ..model }; nodes.ids.len()];
        for (plan, node) in plans.iter_mut().zip(&nodes.ids) {
            if let Some(sink) = &mut plan.sink {
                sink.node = node.0;
                sink.catalog_version = nodes.cluster.catalog.current().version().0;
            }
        }

        let mut input_count = 0;
        for operator in &self.steps {
            for (plan, kind) in plans.iter_mut().zip(encode_step(operator, nodes, &mut input_count)?) {
                plan.steps.push(Step { kind: Some(kind) });
            }
        }

        let schema = self.root().schema();
        let schema = if plans[0].sink.is_some() { with_portion_column(&schema) } else { schema };
        let plans = plans.iter().map(|plan| plan.encode_to_vec().into()).collect();
        Ok(Stage { number: self.number, schema, plans, inputs })
    }

    pub(super) fn scans(&self) -> impl Iterator<Item = &RemoteScanExec> {
        self.steps.iter().filter_map(scan_of)
    }

    /// Keeps a task's report. Its scans count their traffic as if the gateway had run them.
    pub(super) fn note_report(&self, task: usize, report: TaskReport, nodes: &ShuffleNodes) {
        for (operator, step) in self.steps.iter().zip(&report.steps) {
            let Some(scan) = scan_of(operator) else { continue };
            for (position, traffic) in targets_of(scan, task, nodes).zip(&step.traffic) {
                traffic.add_to(&scan.traffic()[position]);
            }
        }
        self.reports().insert(task, report);
    }

    pub fn outputs(&self) -> Vec<TaskOutput> {
        let output = |(task, report): (&usize, &TaskReport)| TaskOutput {
            task: *task,
            rows: report.rows_sent,
            bytes: report.bytes_sent,
        };
        self.reports().iter().map(output).collect()
    }

    /// The measurements and the spilled bytes of an operator in all lanes; `None` if it is not of this stage.
    pub fn work_of(&self, operator: &ExecPlanRef) -> Option<(OperatorTiming, u64)> {
        let is_step = |step: &ExecPlanRef| {
            let united = step.downcast_ref::<CoalescePartitionsExec>().map(CoalescePartitionsExec::input);
            Arc::ptr_eq(united.unwrap_or(step), operator)
        };
        let position = self.steps.iter().position(is_step)?;

        let reports = self.reports();
        let steps = reports.values().filter_map(|report| report.steps.get(position));
        let timing = OperatorTiming::together(steps.clone().map(|step| step.timing.into()));
        Some((timing, steps.map(|step| step.bytes_spilled).sum()))
    }

    fn reports(&self) -> MutexGuard<'_, BTreeMap<usize, TaskReport>> {
        self.reports.lock()
    }
}

/// An operator as the step of each task. `input_count` counts the stage's shuffled inputs.
fn encode_step(operator: &ExecPlanRef, nodes: &ShuffleNodes, input_count: &mut u32) -> Result<Vec<StepKind>> {
    if let Some(scan) = scan_of(operator) {
        return encode_scan(scan, encode_schema(&operator.schema())?, nodes);
    }

    let step = match operator.downcast_ref::<StageInputExec>().map(|input| &input.kind) {
        Some(InputKind::Rows(rows)) => {
            let schema = encode_schema(&operator.schema())?;
            let mut steps =
                vec![StepKind::Rows(RowsStep { schema: schema.clone(), rows: Bytes::new() }); nodes.ids.len()];
            let rows = encode_rows(rows).map_err(|error| external(Rejection::from(error)))?;
            steps[0] = StepKind::Rows(RowsStep { schema, rows });
            return Ok(steps);
        }
        Some(_) => StepKind::Shuffled(std::mem::replace(input_count, *input_count + 1)),
        None if let Some(join) = operator.downcast_ref::<SpillingJoinExec>() => {
            StepKind::Join(encode_operator(&join.model()?)?.into())
        }
        None if operator.is::<CoalescePartitionsExec>() => StepKind::Union(inputs_of(operator).len() as u32),
        None => StepKind::Operator(encode_operator(operator)?.into()),
    };
    Ok(vec![step; nodes.ids.len()])
}

fn encode_scan(scan: &RemoteScanExec, schema: Bytes, nodes: &ShuffleNodes) -> Result<Vec<StepKind>> {
    let source = scan.cluster_source().ok_or_else(|| internal_datafusion_err!("a stage has a scan of the gateway"))?;
    let fragment = scan.encoded_fragment().map_err(external)?;

    // The epochs of chunks may come from a newer view than the statement's.
    let version = source.stamp.version.max(nodes.cluster.catalog.current().version());
    let stamp = ReadStamp { version, ..source.stamp }.into();

    let step_of = |task| {
        let targets = targets_of(scan, task, nodes).map(|position| (&scan.targets().targets[position]).into());
        StepKind::Scan(ScanStep {
            schema: schema.clone(),
            fragment: fragment.clone(),
            stamp,
            targets: targets.collect(),
        })
    };
    Ok((0..nodes.ids.len()).map(step_of).collect())
}

/// The positions of the targets that a task reads.
fn targets_of(scan: &RemoteScanExec, task: usize, nodes: &ShuffleNodes) -> impl Iterator<Item = usize> {
    let targets = &scan.targets().targets;
    (0..targets.len()).filter(move |position| nodes.task_for(targets[*position].node, *position) == task)
}

fn scan_of(operator: &ExecPlanRef) -> Option<&RemoteScanExec> {
    let StageInputExec { kind: InputKind::Scan, source, .. } = operator.downcast_ref()? else { return None };
    source.downcast_ref()
}
