//! The parts of a statement that has several plans, and the choice of those that run once and are stored.

use std::sync::Arc;

use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statements::writes::writes_or_locks;
use meridian_proto::SqlType;
use sqlparser::ast;

use super::Binder;
use super::updatable_views::UpdatableView;
use crate::catalog::TargetCatalog;
use crate::early_settings::check_statement;
use crate::locked_change::find_locked_change;
use crate::output::{ColumnUse, OutputQuery, is_uncorrelated, reader_of};
use crate::registry::Volatility;
use crate::statement::{BoundOperation, BoundStatement, ColumnUses, StatementPart};
use crate::tree::{BoundCte, BoundQuery, COPIED_RELATIONS_MAX, RelationSource};
use crate::{Result, deeper};

pub(super) struct StatementState<'a> {
    pub targets: &'a dyn TargetCatalog,
    /// Whether any WITH clause may have a reader in another plan, and not only that of a write.
    pub shares_all_ctes: bool,
    pub parts: Vec<StatementPart>,
    pub cell_parameters: Vec<(usize, SqlType)>,
    /// The view whose query is being bound.
    pub enclosing_view: Option<QualifiedName>,
    /// The target of the write at hand, if that is a view.
    pub written_view: Option<Arc<UpdatableView>>,
    /// Whether the write at hand reads a column of its target.
    pub reads_target: bool,
    pub column_uses: ColumnUses,
    /// Whether the RETURNING at hand is that of an INSERT.
    pub binds_insert_returning: bool,
    /// Whether the query at hand is part of the source of an INSERT, outside of its CTEs.
    pub binds_insert_source: bool,
}

impl<'a> Binder<'a> {
    pub(super) fn begin_statement(&mut self, targets: &'a dyn TargetCatalog, shares_all_ctes: bool) {
        self.statement = Some(StatementState {
            targets,
            shares_all_ctes,
            parts: Vec::new(),
            cell_parameters: Vec::new(),
            enclosing_view: None,
            written_view: None,
            reads_target: false,
            column_uses: ColumnUses::default(),
            binds_insert_returning: false,
            binds_insert_source: false,
        });
    }

    pub(super) fn state(&mut self) -> &mut StatementState<'a> {
        self.statement.as_mut().expect("writes are bound within a statement")
    }

    /// Binds the query of a view with its own binder. Its row locks become parts of this statement.
    pub(super) fn within_view<'v>(
        &mut self,
        inner: &mut Binder<'v>,
        name: &QualifiedName,
        tree: &ast::Query,
    ) -> Result<BoundQuery>
    where
        'a: 'v,
    {
        if let Some(statement) = &mut self.statement {
            inner.begin_statement(statement.targets, writes_or_locks(tree));
            inner.state().enclosing_view = Some(name.clone());
            inner.state().parts = std::mem::take(&mut statement.parts);
        }
        let query = inner.query(tree);
        if let Some(statement) = &mut self.statement {
            statement.parts = std::mem::take(&mut inner.state().parts);
        }
        Ok(BoundQuery { locks_rows: inner.locks_rows, ..query? })
    }

    pub(super) fn finish_statement(mut self, mut main: BoundOperation) -> Result<BoundStatement> {
        let mut parts = std::mem::take(&mut self.state().parts);
        let mut after_main = Vec::new();
        let mut locked_change = None;
        if !parts.is_empty() {
            let reader_counts = count_readers(&parts, &main);
            self.bound_locks(&mut parts, &mut main, &reader_counts)?;
            choose_stored(&mut parts, &reader_counts);
            after_main = schedule(&mut parts, &main);
            locked_change = find_locked_change(&parts, &main).map(Box::new);
        }
        let cell_parameters = std::mem::take(&mut self.state().cell_parameters);
        let statement = BoundStatement { parts, main, after_main, cell_parameters, locked_change };
        check_statement(&statement).map(|()| statement)
    }

    pub(super) fn add_part(&mut self, operation: BoundOperation, is_stored: bool) -> usize {
        let parts = &mut self.state().parts;
        parts.push(StatementPart { operation, is_stored, runs_first: false });
        parts.len() - 1
    }

    /// Makes a part of the level's next CTE. Returns false if the CTE is correlated.
    pub(super) fn share_cte(&mut self, cte: &BoundCte) -> bool {
        let query = match &cte.step {
            None => Arc::clone(&cte.query),
            Some(step) => {
                // The recursive term finds its work table by the CTE's position.
                let mut ctes = self.level().query.ctes.clone();
                let reader = reader_of(cte.columns.clone(), RelationSource::Cte { up: 0, index: ctes.len() });
                ctes.push(BoundCte { uses: 1, is_materialized: None, ..cte.clone() });
                let volatility = cte.query.volatility.max(step.query.volatility);
                Arc::new(BoundQuery { ctes, volatility, may_vary: cte.may_vary(), ..reader })
            }
        };
        if !is_uncorrelated(&query) {
            return false;
        }
        // Calls with side effects run once in any case, and must keep step with the rows of a single reader.
        let is_stored = cte.is_materialized == Some(true) && query.volatility != Volatility::Effects;
        let index = self.add_part(BoundOperation::Query(OutputQuery::new(query, ColumnUse::Internal)), is_stored);
        self.level().parts.push((cte.name.clone(), index, Some(cte.columns.clone())));
        true
    }

    pub(super) fn read_part(&mut self, index: usize) -> RelationSource {
        let BoundOperation::Query(rows) = &self.state().parts[index].operation else {
            return RelationSource::Part { index, query: None };
        };
        let query = Arc::clone(&rows.query);
        let reader = &mut self.level().query;
        reader.volatility = reader.volatility.max(query.volatility);
        reader.may_vary |= query.may_vary;
        RelationSource::Part { index, query: Some(query) }
    }
}

fn parts_read_by(operation: &BoundOperation) -> Vec<usize> {
    let mut read = Vec::new();
    operation.visit_sources(&mut |source| {
        if let RelationSource::Part { index, .. } = source {
            read.push(*index);
        }
    });
    read
}

/// Counts the readers of each part, without queries that have no reader themselves.
fn count_readers(parts: &[StatementPart], main: &BoundOperation) -> Vec<usize> {
    let mut counts = vec![0; parts.len()];
    parts_read_by(main).into_iter().for_each(|read| counts[read] += 1);
    for (index, part) in parts.iter().enumerate().rev() {
        if counts[index] > 0 || part.operation.writes() {
            parts_read_by(&part.operation).into_iter().for_each(|read| counts[read] += 1);
        }
    }
    counts
}

/// Marks the parts that run first, and returns [`BoundStatement::after_main`].
fn schedule(parts: &mut [StatementPart], main: &BoundOperation) -> Vec<usize> {
    let mut first = Vec::new();
    parts_read_by(main).into_iter().for_each(|read| add_with_inputs(parts, read, &mut first));
    let mut all = first.clone();
    let read_count = first.len();
    for index in (0..parts.len()).rev().filter(|index| parts[*index].operation.writes()) {
        add_with_inputs(parts, index, &mut all);
        if frees_keys(parts, index, main) {
            add_with_inputs(parts, index, &mut first);
        }
    }
    first.into_iter().for_each(|index| parts[index].runs_first = parts[index].is_stored);
    all.into_iter().skip(read_count).filter(|index| parts[*index].is_stored).collect()
}

fn add_with_inputs(parts: &[StatementPart], index: usize, order: &mut Vec<usize>) {
    if !order.contains(&index) {
        deeper(|| {
            parts_read_by(&parts[index].operation).into_iter().for_each(|read| add_with_inputs(parts, read, order))
        });
        order.push(index);
    }
}

/// Whether a part is the only change of a table into which a later one inserts. Programs count on reusing its keys.
/// The order shows in nothing but the unique violation that PostgreSQL reports.
fn frees_keys(parts: &[StatementPart], index: usize, main: &BoundOperation) -> bool {
    let BoundOperation::Change(change) = &parts[index].operation else { return false };
    let mut is_refilled = false;
    for (other, operation) in parts.iter().map(|part| &part.operation).chain([main]).enumerate() {
        match operation {
            _ if other == index || operation.table_uses().iter().all(|used| used.table.id != change.table.id) => {}
            BoundOperation::Insert(insert) if insert.conflict.is_none() && other > index => is_refilled = true,
            _ => return false,
        }
    }
    is_refilled && change.table.constraints.iter().any(|constraint| constraint.key().is_some())
}

/// A CTE is stored if its copies could differ or be too many. One that reads varying rows varies itself.
fn choose_stored(parts: &mut [StatementPart], reader_counts: &[usize]) {
    let mut sizes: Vec<usize> = Vec::with_capacity(parts.len());
    for (part, readers) in parts.iter_mut().zip(reader_counts) {
        let mut size = 0;
        part.is_stored &= *readers > 0 || part.operation.writes();
        if let BoundOperation::Query(rows) = &part.operation {
            if *readers > 0 {
                part.operation.visit_sources(&mut |source| {
                    size += 1 + if let RelationSource::Part { index, .. } = source { sizes[*index] } else { 0 };
                });
            }
            let is_shared = *readers > 1 && (rows.query.may_vary || size * (readers - 1) > COPIED_RELATIONS_MAX);
            part.is_stored |= is_shared;
        }
        sizes.push(if part.is_stored { 0 } else { size });
    }
}
