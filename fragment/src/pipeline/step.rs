//! The operators of a pipeline that work on each row alone.

use std::any::Any;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::physical_expr::expressions::DynamicFilterPhysicalExpr;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;

use super::conjunction::VectorConjunction;
use super::expression::VectorExpr;
use super::frame::VectorFrame;
use crate::join::{ExecPlanRef, JoinExprRef, position_of};

/// Columns of an operator's input up to which it joins a pipeline. Each expression costs time for each of them.
const COLUMNS_MAX: usize = 256;

pub(super) enum PipelineStep {
    Filter(VectorConjunction),
    /// Some columns in another order.
    Pick(Vec<usize>, SchemaRef),
    Project(Vec<VectorExpr>, SchemaRef),
    /// The changing condition of a top-N above. It spares the decoding of rows that come too late.
    Cutoff(JoinExprRef),
}

impl PipelineStep {
    /// Adds an operator's steps, the last one first. False: it has none.
    pub fn add_reversed(operator: &ExecPlanRef, steps: &mut Vec<Self>) -> Result<bool> {
        if let Some(filter) = fusable::<FilterExec>(operator).filter(|_| operator.fetch().is_none()) {
            steps.extend(filter.projection().as_deref().map(|columns| Self::Pick(columns.to_vec(), operator.schema())));
            steps.push(Self::Filter(VectorConjunction::try_new(filter.predicate(), &filter.input().schema())?));
        } else if let Some(list) = fusable::<ProjectionExec>(operator) {
            let input = list.input().schema();
            let items = list.expr().iter().map(|item| VectorExpr::try_new(&item.expr, &input));
            steps.push(Self::Project(items.collect::<Result<_>>()?, operator.schema()));
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    pub fn apply(&mut self, frame: &mut VectorFrame) -> Result<()> {
        (frame.columns, frame.schema) = match self {
            Self::Filter(conjunction) => return conjunction.apply(frame),
            Self::Cutoff(cutoff) => {
                let Some(cutoff) = cutoff.downcast_ref::<DynamicFilterPhysicalExpr>().filter(|_| frame.has_encoded())
                else {
                    return Ok(());
                };
                return VectorConjunction::try_new(&cutoff.current()?, &frame.schema)?.apply(frame);
            }
            Self::Pick(columns, schema) => {
                (columns.iter().map(|at| frame.columns[*at].clone()).collect(), Arc::clone(schema))
            }
            Self::Project(items, schema) => {
                // Bare columns are taken last, so that they share the decoding with the expressions.
                let computed =
                    items.iter_mut().filter(|item| position_of(&item.expr).is_none()).map(|item| item.compact(frame));
                let mut computed =
                    computed.collect::<Result<Vec<_>>>()?.into_iter().map(|values| frame.computed(values));
                let column = |item: &VectorExpr| {
                    position_of(&item.expr).map(|at| frame.columns[at].clone()).or_else(|| computed.next())
                };
                (items.iter().filter_map(column).collect(), Arc::clone(schema))
            }
        };
        Ok(())
    }
}

/// The operator itself, and not a wrapper that measures it or defers its errors.
pub(super) fn fusable<T: Any>(operator: &ExecPlanRef) -> Option<&T> {
    let own = (operator.as_ref() as &dyn Any).downcast_ref()?;
    operator.children().iter().all(|input| input.schema().fields().len() <= COLUMNS_MAX).then_some(own)
}
