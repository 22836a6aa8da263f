//! EXPLAIN of UPDATE and DELETE. With ANALYZE the rows are changed, as in PostgreSQL.

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_physical::explain::explain_change;
use meridian_planner_syntax::statement::ExplainOptions;
use meridian_planner_syntax::statements::update_delete::Change;
use tokio_util::sync::CancellationToken;

use super::shown_plan;
use crate::query::columns::text_column;
use crate::session::Session;
use crate::settings::texts;

impl Session {
    pub(crate) async fn explain_change(
        &mut self,
        options: ExplainOptions,
        change: &Change,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let title =
            format!("{} on {}", if change.values.is_some() { "Update" } else { "Delete" }, change.target.name.name);
        let (title, plan, measured) = if options.analyze {
            let ran = self.run_change(change, parameters, cancel).await?;
            (format!("{title} (actual rows={})", ran.row_count), ran.plan, Some(ran.measured))
        } else {
            let catalog = self.catalog_now(cancel).await?;
            let (mut found, way) = self.plan_change(&self.check_change(change, &catalog, parameters, cancel)?).await?;
            (title, shown_plan(&mut found, &way, cancel)?, None)
        };
        let view = self.gateway.cluster.catalog.current();
        let lines = explain_change(title, &plan, &view, options.json, measured.as_ref());
        texts(vec![text_column("QUERY PLAN")], lines.into_iter().map(|line| vec![line]).collect(), "EXPLAIN")
    }
}
