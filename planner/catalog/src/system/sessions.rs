//! Views about the sessions of all access nodes. A role sees the details of its own sessions, `pg_monitor` of all.

use std::collections::{BTreeMap, BTreeSet};

use arrow::array::RecordBatch;
use datafusion::common::Result;
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::waits::{transaction_waits, wait_events};
use meridian_proto::DatabaseId;
use meridian_proto::role::MONITOR;
use meridian_proto::table_lock::{ENTRY_LOCK_MIN, TableLock};
use meridian_proto::wire::{AdvisoryLock, AdvisoryState, ListedTableLock, SessionActivity};

use super::definitions::SystemRelation;
use super::values::{CatalogValue, NamedRow, batch};
use crate::statement_catalog::StatementCatalog;

pub(super) const VIEWS: [&str; 3] = ["pg_locks", "pg_stat_activity", "pg_stat_ssl"];

pub(super) async fn read(definition: &SystemRelation, catalog: StatementCatalog) -> Result<RecordBatch> {
    batch(definition, &rows(&catalog, definition.name).await.map_err(external)?)
}

async fn rows(catalog: &StatementCatalog, view: &str) -> Result<Vec<NamedRow>, SqlError> {
    let Some(peers) = &catalog.activity.peers else { return Ok(Vec::new()) };
    if view == "pg_locks" {
        let mut locks = peers.locks(peers.live(), None).await?;
        // A lock that a session has taken twice is listed once.
        let mut seen = std::collections::HashSet::new();
        locks.retain(|lock| seen.insert((lock.pid, lock.key, lock.is_shared)));
        let (tables, whole) = (peers.all_table_locks().await?, catalog.view.whole());
        let transactions = transaction_lock_rows(&transaction_waits(peers, &tables).await);
        return Ok(locks
            .iter()
            .map(lock_row)
            .chain(tables.iter().filter_map(|lock| table_lock_row(&whole, lock)))
            .chain(transactions)
            .collect());
    }
    let sessions = peers.sessions().await?;
    // The session that asks is active itself.
    let may_wait = sessions.iter().filter(|session| session.state.as_deref() == Some("active")).count() > 1;
    let events = if may_wait { wait_events(peers).await } else { BTreeMap::new() };
    let sessions = sessions.into_iter();
    Ok(match view {
        "pg_stat_ssl" => sessions.filter(|session| is_visible(catalog, session)).map(encryption_row).collect(),
        _ => sessions.map(|session| activity_row(catalog, events.get(&session.pid).copied(), session)).collect(),
    })
}

fn is_visible(catalog: &StatementCatalog, session: &SessionActivity) -> bool {
    let role = catalog.view.role_by_name(&session.user);
    catalog.actor.acts_as(MONITOR) || role.is_some_and(|role| catalog.actor.acts_as(role.id))
}

fn activity_row(catalog: &StatementCatalog, lock: Option<&str>, session: SessionActivity) -> NamedRow {
    let database = DatabaseId::of_wire(session.database);
    let mut row = vec![
        ("datid", database.0.into()),
        ("datname", catalog.view.database(database).map(|database| database.name.as_str()).into()),
        ("pid", session.pid.into()),
        ("usesysid", catalog.view.role_by_name(&session.user).map(|role| role.id.0).into()),
        ("usename", session.user.as_str().into()),
        ("application_name", session.application.as_str().into()),
    ];
    if !is_visible(catalog, &session) {
        row.push(("query", "<insufficient privilege>".into()));
        return row;
    }
    let wait = match session.state.as_deref() {
        Some("active") => lock.map(|lock| ("Lock", lock)),
        _ => Some(("Client", "ClientRead")),
    };
    row.extend([
        ("wait_event_type", wait.map(|(kind, _)| kind).into()),
        ("wait_event", wait.map(|(_, event)| event).into()),
        ("client_addr", session.client_address.into()),
        ("client_port", session.client_port.into()),
        ("backend_start", CatalogValue::Time(session.connected_us)),
        ("xact_start", session.transaction_us.map(CatalogValue::Time).into()),
        ("query_start", session.query_us.map(CatalogValue::Time).into()),
        ("state_change", session.changed_us.map(CatalogValue::Time).into()),
        ("state", session.state.into()),
        ("query", session.query.into()),
        ("backend_type", "client backend".into()),
    ]);
    row
}

fn encryption_row(session: SessionActivity) -> NamedRow {
    let mut row = vec![("pid", session.pid.into()), ("ssl", session.encryption.is_some().into())];
    if let Some(encryption) = session.encryption {
        row.extend([
            ("bits", if encryption.cipher.contains("AES_128") { 128 } else { 256 }.into()),
            ("version", encryption.version.into()),
            ("cipher", encryption.cipher.into()),
            ("client_dn", encryption.client_name.map(|name| format!("/CN={name}")).into()),
        ]);
    }
    row
}

fn lock_row(lock: &AdvisoryLock) -> NamedRow {
    let (key, is_granted) = (lock.key.unwrap_or_default(), lock.state() == AdvisoryState::Granted);
    vec![
        ("locktype", "advisory".into()),
        ("database", DatabaseId::of_wire(key.database).0.into()),
        ("classid", ((key.number >> 32) & 0xffff_ffff).into()),
        ("objid", (key.number & 0xffff_ffff).into()),
        ("objsubid", if key.is_pair { 2 } else { 1 }.into()),
        ("pid", lock.pid.into()),
        ("mode", if lock.is_shared { "ShareLock" } else { "ExclusiveLock" }.into()),
        ("granted", is_granted.into()),
        ("fastpath", false.into()),
        ("waitstart", (!is_granted).then_some(CatalogValue::Time(lock.asked_us)).into()),
    ]
}

/// PostgreSQL shows a wait for a row as one for its holder's transaction. The holder's process number stands for that.
fn transaction_lock_rows(waits: &[(i32, i32)]) -> Vec<NamedRow> {
    let locks: BTreeSet<_> = waits.iter().flat_map(|&(waiter, holder)| [(waiter, holder), (holder, holder)]).collect();
    let row = |(pid, holder): (i32, i32)| -> NamedRow {
        vec![
            ("locktype", "transactionid".into()),
            ("transactionid", holder.cast_unsigned().into()),
            ("pid", pid.into()),
            ("mode", if pid == holder { "ExclusiveLock" } else { "ShareLock" }.into()),
            ("granted", (pid == holder).into()),
            ("fastpath", false.into()),
        ]
    };
    locks.into_iter().map(row).collect()
}

fn table_lock_row(whole: &CatalogView, listed: &ListedTableLock) -> Option<NamedRow> {
    let lock = TableLock::try_from(listed.lock?).ok()?;
    let mode: String = lock.mode.words().iter().map(|word| word[..1].to_uppercase() + &word[1..]).collect();
    let is_relation = lock.table.0 < ENTRY_LOCK_MIN;
    Some(vec![
        ("locktype", if is_relation { "relation" } else { "object" }.into()),
        ("database", whole.table(lock.table).map(|table| table.database.0).into()),
        ("relation", is_relation.then_some(lock.table.0).into()),
        ("pid", lock.pid.into()),
        ("mode", (mode + "Lock").into()),
        ("granted", listed.is_granted.into()),
        ("fastpath", (!lock.mode.is_strong()).into()),
        ("waitstart", (!listed.is_granted).then_some(CatalogValue::Time(listed.asked_us)).into()),
    ])
}
