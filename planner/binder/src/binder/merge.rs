//! MERGE. One join evaluates the source, ON and the conditions of WHEN, and gives each row the number of its action.
//! An action is an UPDATE, a DELETE or an INSERT over the rows with its number.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::statements::insert::InsertColumns;
use meridian_planner_syntax::statements::update_delete::{WriteTarget, foreign_form};
use meridian_proto::catalog::Table;
use meridian_proto::row_security::PolicyCommand;
use sqlparser::ast::{self, MergeAction, MergeClauseKind};

use super::Binder;
use super::clause::ClauseKind;
use super::errors::syntax;
use super::literals::integer;
use super::operators::and;
use super::policies::PolicyRows;
use super::scope::with_volatility;
use crate::Result;
use crate::catalog::ResolvedRelation;
use crate::output::{ColumnUse, OutputQuery, TARGET, references};
use crate::registry::{FunctionImpl, Volatility};
use crate::statement::{BoundChange, BoundInsert, BoundMerge, BoundSource, NO_ACTION, TableAccess, WritePolicies};
use crate::tree::{BoundCase, BoundExpr, BoundJoin, ColumnRef, ExprKind, FromItem, IsTest, JoinKind, RelationSource};
use crate::types::ExprType;

/// The columns that the join adds to those of its relations.
const ACTION: ColumnRef = ColumnRef { up: 0, relation: usize::MAX, position: 0 };
const ROW_NUMBER: ColumnRef = ColumnRef { position: 1, ..ACTION };

#[derive(Default)]
struct WhenClauses {
    matched: ActionChoice,
    unmatched: ActionChoice,
    changes: Vec<BoundChange>,
    /// The rows of each INSERT, and the positions of their columns.
    inserts: Vec<(OutputQuery, Vec<usize>)>,
    numbers: Vec<i32>,
}

/// The conditions for matched rows or for the others, with the numbers of their actions.
#[derive(Default)]
struct ActionChoice {
    branches: Vec<(BoundExpr, BoundExpr)>,
    otherwise: Option<BoundExpr>,
}

impl Binder<'_> {
    pub(super) fn merge_statement(&mut self, merge: &ast::Merge) -> Result<BoundMerge> {
        let ast::Merge { table, source, on, clauses: written, merge_token: _, optimizer_hints: _, into: _, output: _ } =
            merge;
        let target = WriteTarget::of_factor(table)?;
        if matches!(self.catalog.definition(&target.name), Ok(ResolvedRelation::View(_))) {
            let message = format!("cannot execute MERGE on relation \"{}\"", target.name.name);
            return Err(SqlError::unsupported(message).with_detail("MERGE takes no view as its target."));
        }
        let table = self.scan_target(&target, "merge into")?;
        let source = self.seeing(TARGET + 1, |binder| binder.factor(source))?;
        self.check_names(TARGET, TARGET + 1)?;
        let mut on = self.condition(on, ClauseKind::JoinCondition)?;
        let mut clauses = WhenClauses::default();
        for (number, clause) in (0..).zip(written) {
            let first_visible = if clause.clause_kind == MergeClauseKind::Matched { TARGET } else { TARGET + 1 };
            self.seeing(first_visible, |binder| binder.when_clause(&table, clause, number, &mut clauses))?;
        }
        let WhenClauses { matched, unmatched, mut changes, inserts, numbers } = clauses;
        let policies = self.merge_policies(&table, &mut changes, !inserts.is_empty())?;
        // As a part of ON, the bounds of the only clause can prune chunks.
        if let ([_], [(condition, _)]) = (written.as_slice(), matched.branches.as_slice()) {
            let bounds = condition.terms().into_iter().filter(|term| is_bound(term));
            on = and(on.terms().into_iter().chain(bounds).cloned().collect());
        }
        let mut action = matched.into_number();
        self.note_reads_of(&on);
        self.note_reads_of(&action);
        let is_volatile = on.volatility().max(action.volatility()) >= Volatility::Volatile
            || matches!(&self.level().query.relations[TARGET].source, RelationSource::Table { table, .. }
                if table.policy.as_ref().is_some_and(|policy| policy.volatility() >= Volatility::Volatile));
        let mut is_matched = BoundExpr::new(ExprKind::Constant(true.into()), ExprType::Bool);
        if !inserts.is_empty() {
            is_matched = self.is_matched(&table);
            let branches = vec![(is_matched.clone(), action)];
            action = ActionChoice { branches, otherwise: Some(unmatched.into_number()) }.into_number();
        }

        let width = if changes.is_empty() { 0 } else { table.schema.columns.len() };
        let mut inputs: Vec<ColumnRef> = references(TARGET, width).collect();
        for rows in changes.iter().map(|change| &change.rows).chain(inserts.iter().map(|(rows, _)| rows)) {
            self.add_joined_inputs(&rows.query, &mut inputs);
        }
        let mut join = self.merge_join(source, on.clone(), !inserts.is_empty(), &inputs, action);
        if changes.iter().any(BoundChange::needs_numbers) {
            join.number_target_rows(Some(&on));
            inputs.insert(width, ROW_NUMBER);
            let number = ("number".to_owned(), BoundExpr::new(ExprKind::Column(ROW_NUMBER), ExprType::Int8));
            changes.iter_mut().for_each(|change| change.rows.insert(width, vec![number.clone()], ColumnUse::Internal));
        }
        inputs.push(ACTION);
        changes.iter_mut().for_each(|change| change.rows.inputs = Some(inputs.clone()));
        let insert = |(rows, given)| {
            let source = BoundSource::Query(OutputQuery { inputs: Some(inputs.clone()), ..rows });
            BoundInsert {
                table: Arc::clone(&table),
                access: TableAccess::default(),
                checks: Vec::new(),
                policies: policies.clone(),
                given,
                source,
                conflict: None,
                returning: None,
            }
        };
        let unmatched = inserts.into_iter().map(insert).collect();
        let access = TableAccess { is_read: true, columns: self.state().column_uses.clone(), ..TableAccess::default() };
        Ok(BoundMerge { table, access, join, matched: changes, unmatched, numbers, is_matched, is_volatile })
    }

    /// Only the policies of SELECT hide rows from the join. Returns the policies of the INSERTs.
    fn merge_policies(&mut self, table: &Table, changes: &mut [BoundChange], inserts: bool) -> Result<WritePolicies> {
        use PolicyCommand::{Insert, Select, Update};
        let mut target = std::mem::replace(&mut self.level().query.relations[TARGET].source, RelationSource::Given);
        self.restrict_target(&mut target, &[], &[Select])?;
        self.level().query.relations[TARGET].source = target;
        for change in changes {
            change.policies.old_rows = self.policy_checks(table, &[], &[change.command()], PolicyRows::Matched)?;
            if change.command() == Update {
                change.policies.new_rows = self.policy_checks(table, &[], &[Update, Select], PolicyRows::New)?;
            }
        }
        let new_rows = self.policy_checks(table, &[], inserts.then_some(Insert).as_slice(), PolicyRows::New)?;
        Ok(WritePolicies { old_rows: Vec::new(), new_rows })
    }

    fn merge_join(
        &mut self,
        source: FromItem,
        on: BoundExpr,
        keeps_unmatched: bool,
        inputs: &[ColumnRef],
        action: BoundExpr,
    ) -> OutputQuery {
        let columns = self.supplied(inputs).into_iter().chain([("action".to_owned(), action)]);
        let mut query = std::mem::take(&mut self.level().query);
        (query.names, query.targets) = columns.unzip();
        let target = FromItem::Relation(TARGET);
        let join = if keeps_unmatched {
            BoundJoin { kind: JoinKind::Left, left: source, right: target, condition: Some(on) }
        } else {
            query.condition = Some(on);
            BoundJoin { kind: JoinKind::Inner, left: target, right: source, condition: None }
        };
        query.from = Some(FromItem::Join(Box::new(join)));
        OutputQuery::new(with_volatility(query), ColumnUse::Internal)
    }

    /// Whether the outer join has found a row of the target. A column without NULLs spares the scan a marker.
    fn is_matched(&mut self, table: &Table) -> BoundExpr {
        let required = table.schema.columns.iter().position(|column| column.not_null && column.modifier.is_none());
        self.level().query.relations[TARGET].has_marker |= required.is_none();
        let position = required.unwrap_or(table.schema.columns.len());
        let (_, witness) = self.supplied(&[ColumnRef { up: 0, relation: TARGET, position }]).remove(0);
        BoundExpr::new(ExprKind::Test(Box::new(witness), IsTest::NotNull), ExprType::Bool)
    }

    fn when_clause(
        &mut self,
        table: &Arc<Table>,
        clause: &ast::MergeClause,
        number: i32,
        clauses: &mut WhenClauses,
    ) -> Result<()> {
        let ast::MergeClause { clause_kind, predicate, action, when_token: _ } = clause;
        let choice = match clause_kind {
            MergeClauseKind::Matched => &mut clauses.matched,
            MergeClauseKind::NotMatched | MergeClauseKind::NotMatchedByTarget => &mut clauses.unmatched,
            MergeClauseKind::NotMatchedBySource => return Err(foreign_form()),
        };
        if choice.otherwise.is_some() {
            return Err(syntax("unreachable WHEN clause specified after unconditional WHEN clause"));
        }
        let chosen = if matches!(action, MergeAction::DoNothing { .. }) { NO_ACTION } else { number };
        let chosen = integer(chosen);
        match predicate {
            Some(written) => choice.branches.push((self.condition(written, ClauseKind::MergeCondition)?, chosen)),
            None => choice.otherwise = Some(chosen),
        }
        let is_chosen =
            Some(self.operator("=", vec![BoundExpr::new(ExprKind::Column(ACTION), ExprType::Int4), integer(number)])?);
        match action {
            MergeAction::DoNothing { .. } => {}
            MergeAction::Insert(_) => clauses.numbers.push(number),
            _ => clauses.numbers.insert(clauses.changes.len(), number),
        }
        match action {
            MergeAction::DoNothing { .. } => {}
            MergeAction::Delete { .. } => clauses.changes.push(self.changed_rows(table, None, is_chosen)?),
            MergeAction::Update(ast::MergeUpdateExpr {
                kind: ast::MergeUpdateKind::Set(assignments),
                update_predicate: None,
                delete_predicate: None,
                update_token: _,
            }) => clauses.changes.push(self.changed_rows(table, Some(assignments), is_chosen)?),
            MergeAction::Insert(ast::MergeInsertExpr {
                columns,
                kind: ast::MergeInsertKind::Values(values),
                insert_predicate: None,
                insert_token: _,
                kind_token: _,
            }) if values.rows.len() == 1 => {
                self.level().clause = ClauseKind::SingleRow;
                let cells = self.expanded_cells(&values.rows[0].content)?;
                let mut row = self.inserted_row(table, &InsertColumns::try_new(columns)?, cells)?;
                self.order_calls(table, &mut row, true)?;
                clauses.inserts.push(self.new_values(table, row, is_chosen)?);
            }
            _ => return Err(foreign_form()),
        }
        Ok(())
    }
}

impl ActionChoice {
    fn into_number(self) -> BoundExpr {
        let Self { branches, otherwise } = self;
        let otherwise = otherwise.unwrap_or_else(|| integer(NO_ACTION));
        if branches.is_empty() {
            return otherwise;
        }
        BoundExpr::new(
            ExprKind::Case(Box::new(BoundCase { operand: None, branches, otherwise: Some(otherwise) })),
            ExprType::Int4,
        )
    }
}

/// Whether a term only compares columns and fixed values, so that it may also see rows that have no match.
fn is_bound(term: &BoundExpr) -> bool {
    let ExprKind::Call(call) = &term.node else { return false };
    let is_fixed = |value: &BoundExpr| {
        value.volatility() < Volatility::Volatile
            && !value.any(&mut |part, _| matches!(part.node, ExprKind::Column(_) | ExprKind::Subquery(..)))
    };
    matches!(call.function.implementation, FunctionImpl::Compare(_))
        && call.arguments.iter().all(|value| matches!(value.node, ExprKind::Column(_)) || is_fixed(value))
}
