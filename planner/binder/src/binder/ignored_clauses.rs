//! Clauses that released versions accept, and whose effect depends on what the names mean. A harmless one gets a
//! notice, and any other an error. A stored definition keeps its meaning without either.

use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::trees::has_aggregate_clause;
use sqlparser::ast;

use super::Binder;
use super::clause::ClauseKind;
use super::errors::syntax;
use crate::Result;
use crate::types::{BoundField, ExprType};

impl Binder<'_> {
    /// Whether the expression at hand comes from the catalog.
    pub(super) fn is_stored(&self) -> bool {
        use ClauseKind::{Check, Default, Generation, IndexExpression, IndexPredicate};
        let clause = self.levels.last().map(|level| level.clause);
        let is_of_table = matches!(clause, Some(Check | Default | Generation | IndexExpression | IndexPredicate));
        self.may_be_legacy() || self.nesting.is_in_domain || is_of_table && !self.is_defining
    }

    /// Whether an earlier release may have stored the query at hand.
    pub(super) fn may_be_legacy(&self) -> bool {
        self.is_in_view() || self.is_in_legacy_routine()
    }

    pub(super) fn is_in_legacy_routine(&self) -> bool {
        self.parameters.variables.as_ref().is_some_and(|variables| variables.scope.grammar() == SqlGrammar::Legacy)
    }

    pub(super) fn ignore(&self, is_present: bool, clause: &str) -> Result<()> {
        if is_present && !self.is_stored() { self.catalog.note_ignored(clause) } else { Ok(()) }
    }

    pub(super) fn ignore_null_treatment(&self, call: &ast::Function) -> Result<()> {
        self.ignore(call.null_treatment.is_some(), "IGNORE NULLS or RESPECT NULLS")
    }

    /// Ignores the clauses of a cast or of a form such as COALESCE. False if one of them asks for other rows.
    pub(super) fn ignores_aggregate_clauses(&self, call: &ast::Function) -> Result<bool> {
        if call.filter.is_some() || call.over.is_some() || !call.within_group.is_empty() {
            return Ok(self.is_stored());
        }
        self.ignore_null_treatment(call)?;
        self.ignore(has_aggregate_clause(call), "DISTINCT or ORDER BY outside of an aggregate").map(|()| true)
    }

    /// The types in a list of column aliases convert nothing, so they may only repeat those of the columns.
    pub(super) fn check_alias_types(&self, alias: Option<&ast::TableAlias>, columns: &[BoundField]) -> Result<()> {
        let written = alias.iter().flat_map(|alias| &alias.columns);
        for (ast::TableAliasColumnDef { name: _, data_type }, column) in written.zip(columns) {
            let Some(data_type) = data_type.as_ref().filter(|_| !self.is_stored()) else { continue };
            if !are_alike(&self.type_name(data_type)?.value_type, &column.value_type) {
                return Err(syntax("a column definition list is only allowed for functions returning \"record\""));
            }
            self.ignore(true, "a type in a list of column aliases")?;
        }
        Ok(())
    }
}

fn are_alike(one: &ExprType, other: &ExprType) -> bool {
    let both = |test: fn(&ExprType) -> bool| test(one) && test(other);
    one == other
        || both(ExprType::is_string)
        || both(ExprType::is_integer)
        || both(|number| number.is_float() || *number == ExprType::Numeric)
        || both(|document| matches!(document, ExprType::Json | ExprType::Jsonb))
}
