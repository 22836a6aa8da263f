//! The error for a clause of another dialect.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;

use crate::grammar::is_legacy;

pub(super) type ClauseCheck = ControlFlow<SqlError>;

/// Fails for the first clause that is present.
pub(super) fn reject(clauses: &[(bool, &str)]) -> ClauseCheck {
    let Some((_, clause)) = clauses.iter().find(|(is_present, _)| *is_present) else {
        return ControlFlow::Continue(());
    };
    ControlFlow::Break(SqlError::new(SYNTAX_ERROR, format!("syntax error: {clause} is not allowed")))
}

/// Like [`reject`], for clauses that the routines of earlier releases go on ignoring.
pub(super) fn reject_unless_legacy(clauses: &[(bool, &str)]) -> ClauseCheck {
    if is_legacy() { ControlFlow::Continue(()) } else { reject(clauses) }
}
