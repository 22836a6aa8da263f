//! The forms in which a statement runs one of its queries. A generic plan and an ordinary one get theirs here.

use std::borrow::Cow;
use std::sync::Arc;

use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::query_places::QueryVariant;

use crate::plan::with_limit;
use crate::spool::StoredRows;

/// New versions are the input of `stored`. `None` if the query cannot run over just those.
#[must_use]
pub fn make_variant<'a>(
    rows: &'a OutputQuery,
    variant: QueryVariant,
    stored: &StoredRows,
) -> Option<Cow<'a, OutputQuery>> {
    match variant {
        QueryVariant::Whole => Some(Cow::Borrowed(rows)),
        QueryVariant::FirstRows(count) => {
            let query = Arc::new(with_limit(&rows.query, count)?);
            Some(Cow::Owned(OutputQuery { query, ..rows.clone() }))
        }
        QueryVariant::OverVersions(column) => {
            // Such a query would take the new versions for its own input.
            if rows.inputs.is_some() {
                return None;
            }
            rows.with_rows_of(column, Arc::new(stored.input.clone()?)).map(Cow::Owned)
        }
    }
}
