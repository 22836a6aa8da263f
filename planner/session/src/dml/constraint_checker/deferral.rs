//! Deferred foreign keys. Each statement checks them like others, but only notes the keys that dangle. COMMIT looks at
//! those keys again, so a note whose rows were rolled back does no harm.

use std::collections::BTreeMap;

use arrow::array::ArrayRef;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_syntax::name::Name;
use meridian_proto::TableId;
use meridian_proto::constraint::Timing;
use meridian_proto::sqlstate::{NO_ACTIVE_SQL_TRANSACTION, UNDEFINED_OBJECT, WRONG_OBJECT_TYPE};
use tokio_util::sync::CancellationToken;

use crate::ddl::done;
use crate::session::Session;

#[derive(Default)]
pub(crate) struct Deferral {
    pub modes: Modes,
    dangling: Vec<Dangling>,
}

/// The effects of SET CONSTRAINTS, which a rollback to a savepoint undoes.
#[derive(Clone, Default)]
pub(crate) struct Modes {
    defers_all: Option<bool>,
    by_oid: BTreeMap<u32, bool>,
}

/// Keys that rows refer to, although the referenced table lacks them.
#[derive(Clone)]
pub(super) struct Dangling {
    /// The referring table, and the OID of its foreign key.
    pub table: TableId,
    pub constraint: u32,
    pub timing: Timing,
    /// Values of the keys, by column of the referenced key.
    pub values: Vec<ArrayRef>,
    /// Whether the referenced table had the keys before.
    pub was_deleted: bool,
}

impl Deferral {
    pub fn is_empty(&self) -> bool {
        self.dangling.is_empty()
    }

    pub(super) fn check_count(&self) -> usize {
        self.dangling.len()
    }

    /// Notes keys for a later check. Returns false if they must fail now. `has_parts`: a later part of the statement
    /// may still add them.
    pub(super) fn defer(&mut self, keys: Dangling, has_parts: bool) -> bool {
        let defers = has_parts || self.defers(&keys);
        self.dangling.extend(defers.then_some(keys));
        defers
    }

    fn defers(&self, keys: &Dangling) -> bool {
        let chosen = self.modes.by_oid.get(&keys.constraint).copied().or(self.modes.defers_all);
        keys.timing.is_deferrable && chosen.unwrap_or(keys.timing.is_deferred)
    }
}

impl Session {
    pub(crate) async fn set_constraints(
        &mut self,
        names: &[Name],
        defers: bool,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let oids = self
            .describing(|_, catalog| {
                names.iter().map(|name| named(catalog, name, defers)).collect::<Result<Vec<_>, _>>()
            })
            .await?;
        match &mut self.transaction {
            None => self.notice(
                "WARNING",
                NO_ACTIVE_SQL_TRANSACTION,
                "SET CONSTRAINTS can only be used in transaction blocks",
            ),
            Some(open) if names.is_empty() => {
                open.deferral_mut().modes = Modes { defers_all: Some(defers), ..Modes::default() }
            }
            Some(open) => open.deferral_mut().modes.by_oid.extend(oids.into_iter().flatten().map(|oid| (oid, defers))),
        }
        self.check_deferred(false, cancel).await?;
        Ok(done("SET CONSTRAINTS"))
    }

    /// Checks the noted keys: all at the commit, otherwise those whose constraints are immediate now.
    pub(crate) async fn check_deferred(&mut self, commits: bool, cancel: &CancellationToken) -> Result<(), SqlError> {
        self.run_checks(0, commits, cancel).await?;
        if let Some(open) = &mut self.transaction {
            // A rollback to a savepoint can make the keys of a deferrable constraint dangle again.
            open.deferral_mut().dangling.retain(|keys| keys.timing.is_deferrable);
        }
        Ok(())
    }

    /// Like [`Self::check_deferred`], for the notes from `first` on. All notes are kept.
    pub(super) async fn run_checks(
        &mut self,
        first: usize,
        commits: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let Some(deferral) = self.transaction.as_ref().map(|open| open.deferral()) else { return Ok(()) };
        let due: Vec<Dangling> =
            deferral.dangling.iter().skip(first).filter(|keys| commits || !deferral.defers(keys)).cloned().collect();
        if due.is_empty() {
            return Ok(());
        }
        let snapshot = self.statement_snapshot(cancel).await?;
        let catalog = self.statement_catalog(&snapshot);
        for keys in &due {
            let mut checker = self.checker(None, &catalog, snapshot.command, cancel);
            let checked = checker.check_dangling(keys).await;
            self.give_back(checker);
            checked?;
        }
        Ok(())
    }
}

/// The OIDs of the constraints with this name, in the first schema that has any.
fn named(catalog: &StatementCatalog, name: &Name, defers: bool) -> Result<Vec<u32>, SqlError> {
    let tables = catalog.tables();
    for schema in catalog.namespaces(name) {
        let all = tables.iter().filter(|table| table.namespace == schema).flat_map(|table| &table.constraints);
        let found: Vec<_> = all.filter(|constraint| constraint.name == name.name).collect();
        if defers && found.iter().any(|of| of.foreign().is_none_or(|foreign| !foreign.timing.is_deferrable)) {
            return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("constraint \"{}\" is not deferrable", name.name)));
        }
        if !found.is_empty() {
            return Ok(found.iter().map(|constraint| constraint.oid).collect());
        }
    }
    Err(SqlError::new(UNDEFINED_OBJECT, format!("constraint \"{}\" does not exist", name.name)))
}
