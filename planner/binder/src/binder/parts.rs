//! The parts of a statement that has several plans, and the choice of those that run once and are stored.

use std::sync::Arc;

use meridian_proto::SqlType;

use super::Binder;
use crate::catalog::TargetCatalog;
use crate::output::{ColumnUse, OutputQuery, columns_of, is_uncorrelated};
use crate::statement::{BoundOperation, BoundStatement, StatementPart};
use crate::tree::{COPIED_RELATIONS_MAX, Cte, From, Query, Relation, Source};
use crate::types::Field;

pub(super) struct StatementState<'a> {
    pub targets: &'a dyn TargetCatalog,
    /// Whether any WITH clause may have a reader in another plan, and not only that of a write.
    pub shares_all_ctes: bool,
    pub parts: Vec<StatementPart>,
    pub cell_parameters: Vec<(usize, SqlType)>,
}

impl<'a> Binder<'a> {
    pub(super) fn begin_statement(&mut self, targets: &'a dyn TargetCatalog, shares_all_ctes: bool) {
        self.statement =
            Some(StatementState { targets, shares_all_ctes, parts: Vec::new(), cell_parameters: Vec::new() });
    }

    pub(super) fn state(&mut self) -> &mut StatementState<'a> {
        self.statement.as_mut().expect("writes are bound within a statement")
    }

    pub(super) fn finish_statement(mut self, main: BoundOperation) -> BoundStatement {
        let mut parts = std::mem::take(&mut self.state().parts);
        if !parts.is_empty() {
            let reader_counts = count_readers(&mut parts, &main);
            choose_stored(&mut parts, &reader_counts);
        }
        BoundStatement { parts, main, cell_parameters: std::mem::take(&mut self.state().cell_parameters) }
    }

    pub(super) fn add_part(&mut self, operation: BoundOperation, is_stored: bool) -> usize {
        let parts = &mut self.state().parts;
        parts.push(StatementPart { operation, is_stored, feeds_main: false });
        parts.len() - 1
    }

    /// Makes a part of the level's next CTE. Returns false if the CTE is correlated.
    pub(super) fn share_cte(&mut self, cte: &Cte) -> bool {
        let query = match &cte.step {
            None => Arc::clone(&cte.query),
            Some(step) => {
                // The recursive term finds its work table by the CTE's position.
                let mut ctes = self.level().query.ctes.clone();
                let reader = reader_of(cte.columns.clone(), Source::Cte { up: 0, index: ctes.len() });
                ctes.push(Cte { uses: 1, is_materialized: None, ..cte.clone() });
                let volatility = cte.query.volatility.max(step.query.volatility);
                Arc::new(Query { ctes, volatility, may_vary: cte.may_vary(), ..reader })
            }
        };
        if !is_uncorrelated(&query) {
            return false;
        }
        let operation = BoundOperation::Query(OutputQuery::new(query, ColumnUse::Internal));
        let index = self.add_part(operation, cte.is_materialized == Some(true));
        self.level().parts.push((cte.name.clone(), index, Some(cte.columns.clone())));
        true
    }

    pub(super) fn read_part(&mut self, index: usize) -> Source {
        let BoundOperation::Query(rows) = &self.state().parts[index].operation else {
            return Source::Part { index, query: None };
        };
        let query = Arc::clone(&rows.query);
        let reader = &mut self.level().query;
        reader.volatility = reader.volatility.max(query.volatility);
        reader.may_vary |= query.may_vary;
        Source::Part { index, query: Some(query) }
    }
}

/// A query that returns one relation as it is.
pub(super) fn reader_of(columns: Vec<Field>, source: Source) -> Query {
    let (names, targets) = columns_of(0, &columns).into_iter().unzip();
    let relations = vec![Relation { alias: String::new(), columns, source, has_marker: false }];
    Query { relations, from: Some(From::Relation(0)), names, targets, ..Query::default() }
}

/// Counts the readers of each part, without CTEs that have no reader themselves.
fn count_readers(parts: &mut [StatementPart], main: &BoundOperation) -> Vec<usize> {
    let mut counts = vec![0; parts.len()];
    for reader in (0..=parts.len()).rev() {
        let (earlier, rest) = parts.split_at_mut(reader);
        let (operation, feeds_main) = match rest.first() {
            None => (main, true),
            Some(part) if counts[reader] == 0 && matches!(part.operation, BoundOperation::Query(_)) => continue,
            Some(part) => (&part.operation, part.feeds_main),
        };
        operation.visit_sources(&mut |source| {
            if let Source::Part { index, .. } = source {
                counts[*index] += 1;
                earlier[*index].feeds_main |= feeds_main;
            }
        });
    }
    counts
}

/// A CTE is stored if its copies could differ or be too many. One that reads varying rows varies itself.
fn choose_stored(parts: &mut [StatementPart], reader_counts: &[usize]) {
    let mut sizes: Vec<usize> = Vec::with_capacity(parts.len());
    for (part, readers) in parts.iter_mut().zip(reader_counts) {
        let mut size = 0;
        if let BoundOperation::Query(rows) = &part.operation {
            if *readers > 0 {
                part.operation.visit_sources(&mut |source| {
                    size += 1 + if let Source::Part { index, .. } = source { sizes[*index] } else { 0 };
                });
            }
            let is_shared = *readers > 1 && (rows.query.may_vary || size * (readers - 1) > COPIED_RELATIONS_MAX);
            part.is_stored = is_shared || part.is_stored && *readers > 0;
        }
        sizes.push(if part.is_stored { 0 } else { size });
    }
}
