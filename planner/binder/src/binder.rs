//! The binder's entry points, and its state while it walks a statement.

mod clause;
mod errors;
mod sort_keys;
mod list_index;
mod scope;
mod collations;
mod coerce;
mod literals;
mod domains;
mod type_names;
mod ignored_clauses;
mod similar_columns;
mod names;
mod system_columns;
mod row_addresses;
mod variables;
mod operators;
mod open_matches;
mod calls;
mod procedures;
mod keyword_calls;
mod conditions;
mod choices;
mod containers;
mod assignments;
mod subqueries;
mod accessors;
mod hypothetical;
mod user_aggregates;
mod aggregates;
mod windows;
mod expressions;
mod functions_in_from;
mod column_privileges;
mod policies;
mod from;
mod joins;
mod groups;
mod ordering;
mod select;
mod set_operations;
mod updatable_views;
mod parts;
mod search_cycle;
mod ctes;
mod locking;
mod lock_terms;
mod lock_bounds;
mod queries;
mod inlining;
mod targets;
mod ordered_defaults;
mod update_delete;
mod insert;
mod insert_values;
mod merge;
mod statements;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use datafusion::common::ScalarValue;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SourceLocation;
use meridian_proto::SqlType;
use sqlparser::ast;

pub use self::clause::ClauseKind;
pub(crate) use self::column_privileges::DENIED_COLUMN;
pub use self::inlining::InlinableFunction;
pub use self::open_matches::MatchReading;
use self::parts::StatementState;
pub use self::procedures::BoundCall;
use self::scope::QueryLevel;
pub use self::updatable_views::check_takes_check_option;
use crate::Result;
use crate::catalog::BinderCatalog;
use crate::early_settings::check_query;
use crate::session_calls::SessionFunctionCall;
use crate::tree::{BoundQuery, RelationSource};
use crate::types::{BoundField, ExprType};
use crate::variables::{StatementVariables, VariableParameter};

/// A parameter such as `$1`.
#[derive(Clone, Debug, PartialEq)]
pub enum QueryParameter {
    /// Its first use that needs a type decides it.
    Open,
    /// Likewise, although the client sends a string. Only a citext makes it a text, as PostgreSQL always does.
    OpenString,
    Typed(ExprType),
    /// A text counts as a quoted literal, since all types that are held as text arrive as one.
    Value(ScalarValue),
}

impl QueryParameter {
    /// A parameter that clients send as this type. A string is as open as its value will be.
    #[must_use]
    pub fn declared(sql_type: &SqlType) -> Self {
        let (declared, _) = ExprType::of_sql(sql_type);
        match declared {
            _ if declared.is_string() => Self::OpenString,
            _ if declared.composite().is_some() => Self::Open,
            _ => Self::Typed(declared),
        }
    }

    fn is_open(&self) -> bool {
        matches!(self, Self::Open | Self::OpenString)
    }
}

#[derive(Clone, Debug, Default)]
pub struct QueryParameters {
    pub all: Vec<QueryParameter>,
    /// Whether the statement may use further ones, as while it is described.
    pub may_grow: bool,
    /// Number of the last parameters that stand for constants of the text, in a plan that is to be cached.
    pub lifted_count: usize,
    /// `None` unless the parameters are the variables of a routine.
    pub variables: Option<StatementVariables>,
    /// The places of the parameters that were sent as strings, with their indexes.
    pub string_places: Vec<(SourceLocation, usize)>,
    /// The indexes of those that have met a citext. If there are new ones, the statement must be bound again.
    pub texts: BTreeSet<usize>,
    /// The reading of `s ~ a || b` in the binding at hand.
    pub match_reading: MatchReading,
}

/// The use of a query's columns.
#[derive(Clone, Copy)]
pub struct QueryPurpose<'a> {
    /// The clause that the select list stands for.
    pub clause: ClauseKind,
    /// The columns to which the query's values are assigned.
    pub columns: &'a [BoundField],
}

impl Default for QueryPurpose<'_> {
    fn default() -> Self {
        Self { clause: ClauseKind::Select, columns: &[] }
    }
}

/// Rows that a caller supplies, such as `excluded`.
#[derive(Clone, Debug)]
pub struct SuppliedRelation {
    pub name: String,
    pub columns: Vec<BoundField>,
}

pub struct Binder<'a> {
    catalog: &'a dyn BinderCatalog,
    format: &'a FormatSettings,
    parameters: &'a mut QueryParameters,
    /// The queries around the expression at hand, the innermost last.
    levels: Vec<QueryLevel>,
    /// The views of the statement by schema and name; `None` while one is being bound.
    views: Views,
    /// Whether `$1` is an argument of a function in SQL.
    is_in_function: bool,
    /// Whether a default, a check or an index is new, and not one of the catalog.
    is_defining: bool,
    /// Whether the text at hand is a default, a check or a key that the catalog has stored.
    is_in_stored_expression: bool,
    /// Whether the outermost query runs only if it is a [`SessionFunctionCall`].
    expects_lone_call: bool,
    /// The variable that was bound last, if its expression does not tell all about it.
    last_variable: Option<Box<(crate::tree::BoundExpr, VariableParameter)>>,
    nesting: Nesting,
    /// Whether a query or a view so far has FOR UPDATE or FOR SHARE.
    locks_rows: bool,
    /// The places of the forms `s ~ a || b` that were read as `(s ~ a) || b`.
    enclosed_matches: Vec<Option<SourceLocation>>,
    /// Whether the statement has named `ctid` so far.
    has_row_address: bool,
    /// Whether the next relation is that below a written view, whose privileges are checked with the write.
    writes_first_relation: bool,
    /// `None` unless a statement that writes or locks rows is bound.
    statement: Option<StatementState<'a>>,
}

type Views = HashMap<(Option<String>, String), Option<Arc<BoundQuery>>>;

/// How many forms of each kind surround the expression at hand.
#[derive(Default)]
struct Nesting {
    subqueries: usize,
    /// Levels of copied subqueries within the finished expressions of the subquery at hand.
    copied_subqueries: usize,
    betweens: usize,
    /// All BETWEENs so far, also the finished ones.
    betweens_begun: usize,
    is_in_domain: bool,
}

impl<'a> Binder<'a> {
    pub fn new(
        catalog: &'a dyn BinderCatalog,
        format: &'a FormatSettings,
        parameters: &'a mut QueryParameters,
    ) -> Self {
        Self {
            catalog,
            format,
            parameters,
            levels: Vec::new(),
            views: Views::new(),
            is_in_function: false,
            is_defining: false,
            is_in_stored_expression: false,
            expects_lone_call: false,
            last_variable: None,
            nesting: Nesting::default(),
            locks_rows: false,
            enclosed_matches: Vec::new(),
            has_row_address: false,
            writes_first_relation: false,
            statement: None,
        }
    }

    #[must_use]
    pub fn defining(self) -> Self {
        Self { is_defining: true, ..self }
    }

    /// For a text of the catalog, in which a bare name never means a user's routine.
    #[must_use]
    pub fn for_stored_text(self) -> Self {
        Self { is_in_stored_expression: true, ..self }
    }

    pub fn bind_query(mut self, query: &ast::Query, purpose: QueryPurpose<'_>) -> Result<BoundQuery> {
        let bound = self.open_query(query, purpose.clause)?;
        check_query(&bound)?;
        let encloses_matches = !self.enclosed_matches.is_empty();
        self.assigned(BoundQuery { locks_rows: self.locks_rows, encloses_matches, ..bound }, purpose)
    }

    pub fn bind_lone_call(mut self, query: &ast::Query) -> Result<Option<SessionFunctionCall>> {
        self.expects_lone_call = true;
        Ok(SessionFunctionCall::find(&self.bind_query(query, QueryPurpose::default())?))
    }

    /// Binds expressions over given rows, as the targets of a query that reads those rows.
    pub fn bind_values(
        mut self,
        values: &[&ast::Expr],
        rows: &[SuppliedRelation],
        purpose: QueryPurpose<'_>,
    ) -> Result<BoundQuery> {
        self.is_in_stored_expression |= !self.is_defining && purpose.clause.is_of_table();

        let query = self.in_level(|binder| {
            for SuppliedRelation { name, columns } in rows {
                binder.add_relation(name.clone(), None, columns.clone(), RelationSource::Given)?;
            }

            binder.level().clause = purpose.clause;
            for value in values {
                let mut target = binder.expr(value)?;
                if purpose.clause.is_condition() {
                    target = binder.boolean(target, purpose.clause.keyword())?;
                }
                binder.add_target(meridian_planner_syntax::output_names::column_name(value), target);
            }
            Ok(())
        })?;

        let encloses_matches = !self.enclosed_matches.is_empty();
        self.assigned(BoundQuery { encloses_matches, ..query }, purpose)
    }

    /// The type and typmod that a cast or a column names.
    pub fn bind_type(self, name: &ast::DataType) -> Result<BoundField> {
        self.type_name(name)
    }
}
