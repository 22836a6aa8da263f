//! SEARCH and CYCLE after a recursive CTE. sqlparser's tree has no field for them, so `Cte::from` holds their SQL.

use std::fmt;

use meridian_hyperfunctions::quote_identifier;
use sqlparser::ast::Expr;

use crate::printing::sql_text;

#[derive(Clone, Debug, Default)]
pub struct RecursionClauses {
    pub search: Option<SearchClause>,
    pub cycle: Option<CycleClause>,
}

/// `SEARCH {DEPTH | BREADTH} FIRST BY keys SET sequence`
#[derive(Clone, Debug)]
pub struct SearchClause {
    pub is_depth_first: bool,
    pub keys: Vec<String>,
    pub sequence: String,
}

/// `CYCLE keys SET mark TO found DEFAULT otherwise USING path`
#[derive(Clone, Debug)]
pub struct CycleClause {
    pub keys: Vec<String>,
    pub mark: String,
    pub found: Expr,
    pub otherwise: Expr,
    pub path: String,
}

impl RecursionClauses {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.search.is_none() && self.cycle.is_none()
    }

    /// The names of the columns that the clauses add to the CTE, in their order.
    #[must_use]
    pub fn added_names(&self) -> Vec<&String> {
        let of_search = self.search.iter().map(|search| &search.sequence);
        of_search.chain(self.cycle.iter().flat_map(|cycle| [&cycle.mark, &cycle.path])).collect()
    }
}

/// Each clause has a space before it.
impl fmt::Display for RecursionClauses {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(SearchClause { is_depth_first, keys, sequence }) = &self.search {
            let order = if *is_depth_first { "DEPTH" } else { "BREADTH" };
            write!(out, " SEARCH {order} FIRST BY {} SET {}", listed(keys), quote_identifier(sequence))?;
        }

        if let Some(CycleClause { keys, mark, found, otherwise, path }) = &self.cycle {
            write!(out, " CYCLE {} SET {}", listed(keys), quote_identifier(mark))?;
            write!(out, " TO {} DEFAULT {} USING {}", sql_text(found), sql_text(otherwise), quote_identifier(path))?;
        }
        Ok(())
    }
}

fn listed(names: &[String]) -> String {
    names.iter().map(|name| quote_identifier(name)).collect::<Vec<_>>().join(", ")
}
