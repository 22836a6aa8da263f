//! Cached plans of UPDATE and DELETE. The query for the rows is printed, and then found as a client's query is.

use datafusion::sql::sqlparser::ast;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::Clause;
use meridian_planner_logical::plan::Assignment;
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_planner_syntax::statements::update_delete::{Change, has_query};
use tracing::debug;

use super::Asked;
use crate::dml::rows::columns_at;
use crate::plan_cache::{self, OfChange};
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
    /// The cached plan of a change's query, whose last columns are the new values at the positions `computed`.
    pub(super) async fn kept_search(
        &self,
        asked: &Asked<'_>,
        tree: &ast::Query,
        computed: &[usize],
    ) -> Result<Kept, SqlError> {
        let Asked { change, ref table, catalog, parameters, cancel } = *asked;
        // A cached plan must not depend on tables that only this transaction has created or changed.
        let may_be_kept = self.keeps_plans() && catalog.overlay.is_empty() && reads_only_its_target(change);
        let Some(fingerprint) = may_be_kept.then(|| fingerprint_of(tree)).flatten() else { return Ok(Kept::None) };
        let (columns, environment) = (columns_at(table, computed), self.environment());
        let assignment = Assignment { clause: Clause::Update, columns: &columns, first: table.schema.columns.len() };
        let asked = plan_cache::Asked {
            fingerprint: &fingerprint,
            parameters,
            environment: &environment,
            catalog,
            base: &self.gateway.base,
            change: Some(OfChange { tree, assignment }),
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

fn reads_only_its_target(change: &Change) -> bool {
    let mut expressions = change.selection.iter().chain(change.computed().map(|(_, value)| value));
    change.with.is_none() && change.others.is_empty() && !expressions.any(has_query)
}

/// `None` for a query with a quote or a backslash in a text, which sqlparser does not always print as it has read it.
fn fingerprint_of(tree: &ast::Query) -> Option<Fingerprint> {
    let fingerprint = Fingerprint::of(&tree.to_string())?;
    let is_plain = |index: usize| !fingerprint.unquoted(index).contains(['\'', '\\']);
    (0..fingerprint.constants().len()).all(is_plain).then_some(fingerprint)
}
