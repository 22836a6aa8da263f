//! Cached plans of INSERT, UPDATE and DELETE. The query for the rows is printed, and then found as a client's query is.

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::fingerprint::Fingerprint;
use sqlparser::ast;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use crate::plan_cache::{Asked, OfChange};
use crate::query::PlannedQuery;
use crate::session::Session;
use crate::stream::check;

pub(super) enum Kept {
    Plan(PlannedQuery),
    None,
    /// The cache has failed. That counts against this shape only if the statement itself can be planned.
    Failed(Fingerprint),
}

impl Session {
    /// The cached plan of a query whose values go into the columns of a table.
    pub(super) async fn kept_query(
        &self,
        query: OfChange<'_>,
        catalog: &StatementCatalog,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Kept, SqlError> {
        // A cached plan must not depend on a user's type, or on tables that only this transaction has changed.
        let has_user_type =
            query.assignment.columns.iter().any(|of| of.modifier.is_some_and(|of| of.type_oid().is_some()));
        let may_be_kept = self.keeps_plans() && catalog.overlay.is_empty() && !has_user_type;
        let Some(fingerprint) = may_be_kept.then(|| fingerprint_of(query.tree)).flatten() else {
            return Ok(Kept::None);
        };
        let asked = Asked {
            fingerprint: &fingerprint,
            parameters,
            environment: &self.environment(),
            catalog,
            base: &self.gateway.base,
            change: Some(query),
            takes_short_way: self.takes_short_way(catalog),
        };
        match self.plan_kept(&asked, cancel).await {
            Ok(planned) => Ok(planned.map_or(Kept::None, Kept::Plan)),
            Err(error) => {
                debug!(%error, "a kept plan was not used");
                check(cancel).map(|()| Kept::Failed(fingerprint))
            }
        }
    }
}

/// `None` for a query with a quote or a backslash in a text, which sqlparser does not always print as it has read it.
fn fingerprint_of(tree: &ast::Query) -> Option<Fingerprint> {
    let fingerprint = Fingerprint::of(&tree.to_string())?;
    let is_plain = |index: usize| !fingerprint.unquoted(index).contains(['\'', '\\']);
    (0..fingerprint.constants().len()).all(is_plain).then_some(fingerprint)
}
