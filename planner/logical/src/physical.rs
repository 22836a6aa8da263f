//! Turns our logical operators into physical ones: gap filling, as-of joins, security barriers and serial reads.

use std::sync::{Arc, LazyLock};

use datafusion::catalog::Session;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::execution::context::QueryPlanner;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::{LogicalPlan, UserDefinedLogicalNode};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_planner::{DefaultPhysicalPlanner, ExtensionPlanner, PhysicalPlanner};
use futures::future::{BoxFuture, ready};
use meridian_fragment::BarrierExec;
use meridian_fragment::gap_fill::{GapFillExec, GapFillSettings};
use meridian_planner_base::at_once::PlanFuture;

use crate::gap_filling::node::GapFill;
use crate::rules::barrier::SecurityBarrier;
use crate::rules::decorrelate::AsOfJoin;
use crate::serial::SerialNode;

/// DataFusion's planner, with our operators.
#[derive(Debug)]
pub struct MeridianQueryPlanner;

impl QueryPlanner for MeridianQueryPlanner {
    fn create_physical_plan<'a: 'f, 'b: 'f, 'c: 'f, 'f>(
        &'a self,
        plan: &'b LogicalPlan,
        session: &'c dyn Session,
    ) -> PlanFuture<'f> {
        static PLANNER: LazyLock<DefaultPhysicalPlanner> =
            LazyLock::new(|| DefaultPhysicalPlanner::with_extension_planners(vec![Arc::new(MeridianQueryPlanner)]));
        PLANNER.create_physical_plan(plan, session)
    }
}

impl ExtensionPlanner for MeridianQueryPlanner {
    fn plan_extension<'a: 'f, 'b: 'f, 'c: 'f, 'd: 'f, 'e: 'f, 'g: 'f, 'h: 'f, 'i: 'f, 'f>(
        &'a self,
        _planner: &'b dyn PhysicalPlanner,
        node: &'c dyn UserDefinedLogicalNode,
        _logical: &'d [&'e LogicalPlan],
        inputs: &'g [Arc<dyn ExecutionPlan>],
        _session: &'h dyn Session,
        _context: &'i PhysicalPlanningContext,
    ) -> BoxFuture<'f, Result<Option<Arc<dyn ExecutionPlan>>>> {
        Box::pin(ready(match node.as_any().downcast_ref::<AsOfJoin>() {
            Some(join) => join.physical(inputs).map(Some),
            None if node.as_any().is::<SecurityBarrier>() => BarrierExec::over(inputs).map(Some),
            None if let Some(serial) = node.as_any().downcast_ref::<SerialNode>() => Ok(Some(serial.physical(inputs))),
            None => Self::plan_gaps(node, inputs),
        }))
    }
}

impl MeridianQueryPlanner {
    fn plan_gaps(
        node: &dyn UserDefinedLogicalNode,
        inputs: &[Arc<dyn ExecutionPlan>],
    ) -> Result<Option<Arc<dyn ExecutionPlan>>> {
        let Some(node) = node.as_any().downcast_ref::<GapFill>() else { return Ok(None) };
        let schema = Arc::clone(node.output().inner());
        let [rows, settings] = inputs else { return internal_err!("gaps are filled with rows and settings") };
        let settings = match known_row(settings) {
            Some(values) => GapFillSettings::known(&values)?,
            None => GapFillSettings::Query(Arc::clone(settings)),
        };
        Ok(Some(Arc::new(GapFillExec::try_new(Arc::clone(rows), settings, Arc::clone(&node.filling), schema)?)))
    }
}

/// The settings' row, if the optimizer has folded all its values.
fn known_row(settings: &Arc<dyn ExecutionPlan>) -> Option<Vec<ScalarValue>> {
    let projection =
        settings.downcast_ref::<ProjectionExec>().filter(|projection| projection.input().is::<PlaceholderRowExec>())?;
    projection.expr().iter().map(|item| Some(item.expr.downcast_ref::<Literal>()?.value().clone())).collect()
}
