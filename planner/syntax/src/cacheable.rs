//! The only input from which a cached plan is made or found: a whole statement with its own fingerprint.
//!
//! Any clause may change the rows that a plan finds. RETURNING, for one, brings in the policies of SELECT. So a plan is
//! made from the very tree that the binder checks, and its key covers all of the text.

use meridian_planner_base::error::SqlError;
use sqlparser::ast;

use crate::fingerprint::Fingerprint;
use crate::statement::QueryStatement;
use crate::statements::writes::{WriteStatement, WriteSyntax};

#[derive(Clone, Copy)]
pub struct CacheableStatement<'a> {
    fingerprint: &'a Fingerprint,
    whole: WholeStatement<'a>,
}

#[derive(Clone, Copy)]
enum WholeStatement<'a> {
    Query(&'a QueryStatement),
    Write(&'a WriteStatement),
}

impl<'a> CacheableStatement<'a> {
    /// `None` if the query has no fingerprint.
    pub fn of_query(query: &'a QueryStatement) -> Option<Self> {
        Some(Self { fingerprint: query.fingerprint()?, whole: WholeStatement::Query(query) })
    }

    /// `None` if the write has no fingerprint.
    pub fn of_write(syntax: WriteSyntax<'a>) -> Option<Self> {
        let write = syntax.whole()?;
        Some(Self { fingerprint: write.fingerprint.as_ref()?, whole: WholeStatement::Write(write) })
    }

    pub fn fingerprint(self) -> &'a Fingerprint {
        self.fingerprint
    }

    pub fn is_write(self) -> bool {
        matches!(self.whole, WholeStatement::Write(_))
    }

    /// A copy of the statement's tree, in which plan parameters may replace constants.
    pub fn copy_tree(self) -> Result<ast::Statement, SqlError> {
        Ok(match self.whole {
            WholeStatement::Query(query) => ast::Statement::Query(Box::new(query.tree()?.as_ref().clone())),
            WholeStatement::Write(write) => write.tree()?.clone(),
        })
    }
}
