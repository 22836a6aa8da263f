//! Implements DataFusion's async methods by code that never waits.
//!
//! Within an `#[async_trait]` method the compiler proves anew that every type below `Expr` is `Send`, which takes
//! seconds. A future that is ready holds the result only, so there is little to prove.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::{BoxFuture, ready};

pub type PlanFuture<'a> = BoxFuture<'a, Result<Arc<dyn ExecutionPlan>>>;

pub fn planned<'a>(plan: Result<Arc<dyn ExecutionPlan>>) -> PlanFuture<'a> {
    Box::pin(ready(plan))
}

/// `TableProvider::scan` by a plain method with the same arguments.
#[macro_export]
macro_rules! scan_at_once {
    ($method:ident) => {
        fn scan<'a: 'f, 'b: 'f, 'c: 'f, 'd: 'f, 'f>(
            &'a self,
            state: &'b dyn datafusion::catalog::Session,
            projection: Option<&'c [usize]>,
            filters: &'d [datafusion::logical_expr::Expr],
            limit: Option<usize>,
        ) -> $crate::at_once::PlanFuture<'f> {
            $crate::at_once::planned(self.$method(state, projection, filters, limit))
        }
    };
}

pub use scan_at_once;
