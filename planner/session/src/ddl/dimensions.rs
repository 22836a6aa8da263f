//! `add_dimension` and `set_number_partitions`. An empty hypertable gets the new slots for all times, any other for the
//! times that have no chunk yet (R41). Further range dimensions are only recorded.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_syntax::statement::{DimensionMethod, SpaceCall};
use meridian_planner_syntax::statements::alter_table::{TableAction, TableChange};
use meridian_proto::catalog::{Dimension, DimensionDivision, Hypertable, SpaceDimension, Table, TableKind};
use meridian_proto::command::{ChangeDimensions, DimensionChange, MetaCommand};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{
    DIMENSION_NOT_EXIST, DUPLICATE_DIMENSION, HYPERTABLE_NOT_EXIST, INVALID_PARAMETER_VALUE, SUCCESSFUL_COMPLETION,
};
use meridian_proto::table_lock::LockMode;
use meridian_proto::{ColumnId, Rejection};
use tokio_util::sync::CancellationToken;

use super::definitions::name_of;
use super::hypertable::{check_range_type, interval_of};
use super::{DdlExecutor, named_column};
use crate::results::{creation_row, single_row};
use crate::statement_snapshot::StatementSnapshot;
use crate::transaction::pending_ddl::path;
use crate::transaction::seals::SealedChunks;

impl DdlExecutor<'_> {
    pub(super) async fn change_space(
        &mut self,
        call: &SpaceCall,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.session.check_may_write(call.function)?;
        let snapshot = self.session.statement_snapshot(cancel).await?;
        let catalog = self.session.statement_catalog(&snapshot);
        let table = catalog.target(&call.table)?;
        catalog.check_table_owner(&table)?;
        let Some(hypertable) = table.hypertable() else {
            return Err(SqlError::new(HYPERTABLE_NOT_EXIST, format!("table \"{}\" is not a hypertable", table.name)));
        };
        if let Some(column) = call.added.as_ref().filter(|column| position_of(&table, hypertable, column).is_some()) {
            let message = format!("column \"{column}\" is already a dimension");
            if !call.if_not_exists {
                return Err(SqlError::new(DUPLICATE_DIMENSION, message));
            }
            self.session.notice("NOTICE", DUPLICATE_DIMENSION, format!("{message}, skipping"));
            return answer(call, &table, hypertable, false);
        }
        let dimension = dimension_of(call, &table, hypertable)?;
        let mut changed = hypertable.clone();
        changed.declared = hypertable.further_dimensions();
        changed.declare(&[dimension]);
        match (dimension.division, self.has_rows(&table, &snapshot, cancel).await?) {
            (DimensionDivision::Interval(_), true) => {
                return Err(not_empty(&table).with_detail("Only a hypertable without rows can get a range dimension."));
            }
            (DimensionDivision::Partitions(cells), true) => {
                if call.added.is_some() {
                    snapshot
                        .view
                        .cluster_version()
                        .require(ClusterVersion::SECOND, "a new space key on a table with rows")?;
                    check_keys_with(&table, hypertable.clone(), SpaceDimension { column: dimension.column, cells })?;
                }
                // A running writer would fail with the old schema version.
                self.session.lock_definition(&table, LockMode::ShareRowExclusive, &catalog, cancel).await?;
                self.change_later_slots(&table, &changed.declared)?;
            }
            (DimensionDivision::Partitions(_), false) => {
                self.change_slots(&table, &changed.declared, &snapshot, cancel).await?
            }
            (DimensionDivision::Interval(_), false) => self.add_range(&table, dimension.column, cancel).await?,
        }
        changed.declared.retain(|dimension| !hypertable.declared.contains(dimension));
        self.declare_dimensions(&table, changed.declared)?;
        answer(call, &table, hypertable, true)
    }

    /// Gives an empty table the slots of these dimensions at the commit. A table that the transaction has created and
    /// not written to gets them now.
    async fn change_slots(
        &mut self,
        table: &Table,
        dimensions: &[Dimension],
        snapshot: &StatementSnapshot,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let change = DimensionChange::Space(hashed(table, dimensions));
        if !self.session.open_mut()?.overlay().created.contains(&table.id) || self.session.has_written_to(table.id) {
            let filled =
                || Rejection::Conflict(format!("a concurrent transaction inserted rows into table \"{}\"", table.name));
            let sealed = Box::pin(self.session.fence_empty(table.id, cancel)).await?.ok_or_else(filled)?;
            return self.session.queue_ddl(command(table, change, sealed));
        }
        let sealed = |stored: &Table, sealed| command(stored, change.clone(), sealed);
        self.propose_sealed(table, sealed, || not_empty(table), snapshot.version, cancel).await.map(drop)
    }

    /// Gives the times without chunks the slots of these dimensions, at the commit.
    fn change_later_slots(&mut self, table: &Table, dimensions: &[Dimension]) -> Result<(), SqlError> {
        let space = hashed(table, dimensions);
        let slots = space.iter().filter_map(|(_, count)| *count).fold(1_u32, u32::saturating_mul);
        if space.iter().filter_map(|(_, count)| *count).ne(table.space_cells()) {
            let message = format!(
                "hypertable \"{}\" gets {slots} slots for the chunk intervals that have no chunk yet",
                table.name
            );
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
        }
        self.session.queue_ddl(command(table, DimensionChange::Slots(space), vec![]))
    }

    /// Forbids NULL in the column of a new range dimension, as TimescaleDB does.
    async fn add_range(&mut self, table: &Table, column: ColumnId, cancel: &CancellationToken) -> Result<(), SqlError> {
        let name = column_name(table, column);
        let actions = vec![TableAction::SetNotNull { column: name.clone(), not_null: true }];
        let change = TableChange { table: name_of(table), if_exists: false, actions, tag: "ALTER TABLE" };
        Box::pin(self.alter_table(&change, cancel)).await?;
        let message = format!("range dimension \"{name}\" is recorded, but only the first one divides chunks");
        self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
        Ok(())
    }

    /// Keeps declarations for the commit, and shows them to the transaction.
    fn declare_dimensions(&mut self, table: &Arc<Table>, dimensions: Vec<Dimension>) -> Result<(), SqlError> {
        let shown = self.session.open_mut()?.overlay_mut().altered.entry(table.id).or_insert_with(|| Arc::clone(table));
        if let TableKind::Hypertable(hypertable) = &mut Arc::make_mut(shown).kind {
            hypertable.declare(&dimensions);
        }
        self.session.queue_ddl(command(table, DimensionChange::Declare(dimensions), vec![]))
    }

    /// Whether a table has a row that the statement sees.
    pub(super) async fn has_rows(
        &mut self,
        table: &Table,
        snapshot: &StatementSnapshot,
        cancel: &CancellationToken,
    ) -> Result<bool, SqlError> {
        if snapshot.view.chunks_of(table.id).next().is_none() {
            return Ok(false);
        }
        Ok(self.session.rows_of(&format!("SELECT 1 FROM {} LIMIT 1", path(table)), cancel).await?.num_rows() > 0)
    }
}

fn command(table: &Table, change: DimensionChange, sealed: SealedChunks) -> MetaCommand {
    let (namespace, table) = (table.namespace.clone(), table.name.clone());
    MetaCommand::ChangeDimensions(ChangeDimensions { namespace, table, change, sealed })
}

/// The hash dimensions by name, with their numbers of partitions.
fn hashed(table: &Table, dimensions: &[Dimension]) -> Vec<(String, Option<u32>)> {
    let named = |dimension: &Dimension| match dimension.division {
        DimensionDivision::Partitions(count) => Some((column_name(table, dimension.column), Some(count))),
        DimensionDivision::Interval(_) => None,
    };
    dimensions.iter().filter_map(named).collect()
}

/// Checks that all unique keys have the column of a new space key. The catalog repeats this at the commit.
fn check_keys_with(table: &Table, mut hypertable: Hypertable, added: SpaceDimension) -> Result<(), Rejection> {
    hypertable.space.push(added);
    Table { kind: TableKind::Hypertable(hypertable), ..table.clone() }.check_keys()
}

fn not_empty(table: &Table) -> SqlError {
    SqlError::unsupported(format!("hypertable \"{}\" has tuples or empty chunks", table.name))
}

fn column_name(table: &Table, column: ColumnId) -> String {
    table.schema.column(column).map_or_default(|column| column.name.clone())
}

/// Position of a column among all dimensions, from 0.
fn position_of(table: &Table, hypertable: &Hypertable, name: &str) -> Option<usize> {
    let further = hypertable.further_dimensions().into_iter().map(|dimension| dimension.column);
    std::iter::once(hypertable.time_column).chain(further).position(|column| column_name(table, column) == name)
}

/// The dimension that a call adds or changes.
fn dimension_of(call: &SpaceCall, table: &Table, hypertable: &Hypertable) -> Result<Dimension, SqlError> {
    let name = call.added.clone().map_or_else(|| hashed_column(call, table, hypertable), Ok)?;
    let column = named_column(table, &name)?;
    let division = match call.partitioning {
        DimensionMethod::Hash(count) => DimensionDivision::Partitions(count),
        DimensionMethod::Range(interval) => {
            check_range_type(column)?;
            DimensionDivision::Interval(interval_of(interval, &column.sql_type)?)
        }
    };
    Ok(Dimension { column: column.id, division })
}

/// The column whose number of partitions a call sets.
fn hashed_column(call: &SpaceCall, table: &Table, hypertable: &Hypertable) -> Result<String, SqlError> {
    let hashed = hypertable
        .further_dimensions()
        .into_iter()
        .filter(|dimension| matches!(dimension.division, DimensionDivision::Partitions(_)));
    let is_meant = |name: &String| call.dimension.as_ref().is_none_or(|dimension| dimension == name);
    let mut names = hashed.map(|dimension| column_name(table, dimension.column)).filter(is_meant);
    match (names.next(), names.next()) {
        (Some(name), None) => Ok(name),
        (Some(_), Some(_)) => {
            let message = format!("hypertable \"{}\" has multiple space dimensions", table.name);
            Err(SqlError::new(INVALID_PARAMETER_VALUE, message)
                .with_hint("An explicit dimension name must be specified."))
        }
        (None, _) => {
            let message = format!("hypertable \"{}\" does not have a matching dimension", table.name);
            Err(SqlError::new(DIMENSION_NOT_EXIST, message))
        }
    }
}

/// The row that TimescaleDB's function returns. A dimension's id is its number within the table.
fn answer(
    call: &SpaceCall,
    table: &Table,
    hypertable: &Hypertable,
    created: bool,
) -> Result<StatementOutcome, SqlError> {
    let Some(column) = &call.added else { return single_row(vec![Datum::text(Some(""))]) };
    let id = 1 + position_of(table, hypertable, column).unwrap_or(1 + hypertable.further_dimensions().len()) as i32;
    let names = [table.namespace.as_str(), &table.name, column];
    creation_row(id, if call.generalized { &[] } else { &names }, created)
}
