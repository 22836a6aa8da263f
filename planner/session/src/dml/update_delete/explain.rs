//! Plans an UPDATE or DELETE for EXPLAIN, without running it.

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::statements::update_delete::Change;
use tokio_util::sync::CancellationToken;

use crate::query::explain::ChangePlan;
use crate::session::Session;

impl Session {
    pub(crate) async fn plan_of_change(
        &mut self,
        change: &Change,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<ChangePlan, SqlError> {
        let catalog = self.catalog_now(cancel).await?;
        let (mut found, way) = self.plan_change(&self.check_change(change, &catalog, parameters, cancel)?).await?;
        self.shown_plan(&mut found, &way, cancel)
    }

    /// The query that [`Self::search`] would start.
    pub(crate) async fn plan_of_search(
        &self,
        change: &Change,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        let asked = self.check_change(change, catalog, parameters, cancel)?;
        let mut found = self.plan_search(&asked, change.is_numbered(&asked.table)).await?;
        self.make_ready(&mut found, cancel).map(|()| found.query)
    }
}
