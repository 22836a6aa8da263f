//! LIMIT, OFFSET and FETCH FIRST in the one form that DataFusion plans.

use datafusion::sql::sqlparser::ast::{LimitClause, Query};
use meridian_planner_base::error::SqlError;

use super::literals::{is_negative, is_null, number, unwrap_number};

pub(super) fn normalize(query: &mut Query) -> Result<(), SqlError> {
    if let Some(LimitClause::LimitOffset { limit, offset, .. }) = &mut query.limit_clause {
        limit.iter_mut().for_each(unwrap_number);
        offset.iter_mut().for_each(|offset| unwrap_number(&mut offset.value));
        // LIMIT NULL is LIMIT ALL.
        if limit.as_ref().is_some_and(is_null) {
            *limit = None;
        }
    }
    fetch_to_limit(query)?;
    check_limits(query)
}

fn fetch_to_limit(query: &mut Query) -> Result<(), SqlError> {
    let Some(fetch) = query.fetch.take() else { return Ok(()) };
    if fetch.with_ties || fetch.percent {
        return Err(SqlError::unsupported("FETCH FIRST ... WITH TIES is not supported")
            .with_hint("Filter by rank() in a subquery."));
    }
    let mut quantity = fetch.quantity.unwrap_or_else(|| number(1));
    unwrap_number(&mut quantity);
    match &mut query.limit_clause {
        Some(LimitClause::LimitOffset { limit, .. }) => *limit = Some(quantity),
        clause => *clause = Some(LimitClause::LimitOffset { limit: Some(quantity), offset: None, limit_by: vec![] }),
    }
    Ok(())
}

/// Refuses a negative LIMIT or OFFSET with PostgreSQL's error.
fn check_limits(query: &Query) -> Result<(), SqlError> {
    let Some(LimitClause::LimitOffset { limit, offset, .. }) = &query.limit_clause else { return Ok(()) };
    if limit.as_ref().is_some_and(is_negative) {
        return Err(SqlError::new("2201W", "LIMIT must not be negative"));
    }
    if offset.as_ref().is_some_and(|offset| is_negative(&offset.value)) {
        return Err(SqlError::new("2201X", "OFFSET must not be negative"));
    }
    Ok(())
}
