//! Makes the target's definitions equal to the source's, while the stream stands between two transactions.

use std::collections::{BTreeMap, BTreeSet};

use tokio_postgres::Client;

use super::records::{from_json, shape_key, to_json};
use super::tables::{ColumnShape, TableShape};
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, first_row, is_final, literal, reason};
use crate::import::ledger::{ImportLedger, LedgerKey, StepRecord};
use crate::import::plan::ImportPlan;
use crate::import::progress::print_once;
use crate::import::steps::{GrantPhase, ImportStep, StepKind};
use crate::import::{access, schema};
use crate::output::print_line;

/// A sum that changes with the definitions of the user's objects and roles. It is far cheaper than the plan.
const SIGNATURE: &str = "
    WITH schemas AS (SELECT oid, xmin FROM pg_namespace WHERE nspname !~ '^(pg_|_timescaledb|information_schema$)'),
    relations AS (SELECT oid, xmin FROM pg_class WHERE relnamespace IN (SELECT oid FROM schemas))
    SELECT count(*), sum(hashtext(version)) FROM (
        SELECT xmin::text FROM schemas
        UNION ALL SELECT xmin::text FROM relations
        UNION ALL SELECT xmin::text FROM pg_attribute WHERE attrelid IN (SELECT oid FROM relations) AND attnum > 0
        UNION ALL SELECT xmin::text FROM pg_index WHERE indrelid IN (SELECT oid FROM relations)
        UNION ALL SELECT xmin::text FROM pg_rewrite WHERE ev_class IN (SELECT oid FROM relations)
        UNION ALL SELECT xmin::text FROM pg_constraint WHERE connamespace IN (SELECT oid FROM schemas)
        UNION ALL SELECT xmin::text FROM pg_proc WHERE pronamespace IN (SELECT oid FROM schemas)
        UNION ALL SELECT xmin::text FROM pg_type WHERE typnamespace IN (SELECT oid FROM schemas)
        UNION ALL SELECT xmin::text FROM pg_collation WHERE collnamespace IN (SELECT oid FROM schemas)
        UNION ALL SELECT xmin::text FROM pg_database WHERE datname = current_database()
        UNION ALL SELECT xmin::text FROM pg_enum
        UNION ALL SELECT xmin::text FROM pg_policy
        UNION ALL SELECT xmin::text FROM pg_auth_members
        UNION ALL SELECT xmin::text FROM pg_db_role_setting
        UNION ALL SELECT r::text FROM pg_roles r) versions (version)";

/// What the target's table needs to get the source's shape.
#[derive(Debug, PartialEq)]
pub enum TableChange {
    Alter { statements: Vec<String>, needs_copy: bool },
    Recreate,
}

/// A statement that removes something from the target, and the script that then deletes its entries in the ledger.
pub struct TargetUndo {
    pub statement: String,
    pub forgetting: String,
}

pub async fn read_signature(source: &Client) -> Result<Vec<String>, CommandFailure> {
    first_row(source, SIGNATURE).await.tried("read the source's definitions")
}

impl TableChange {
    /// Whether views may stand in its way.
    pub fn alters_columns(&self) -> bool {
        matches!(self, Self::Alter { statements, .. } if !statements.is_empty())
    }

    /// `None` if the ranges and their rows stay as they are. NOT NULL is left to [`require_values`].
    pub fn between(old: &TableShape, new: &TableShape, changed_objects: &BTreeSet<String>) -> Option<Self> {
        let is_rewritten = old.traces.keys().any(|trace| !new.traces.contains_key(trace))
            || new.traces.iter().any(|(trace, is_harmless)| !is_harmless && !old.traces.contains_key(trace));
        let has_time_in_key = |shape: &TableShape| {
            shape.key.is_empty() || shape.time_column.as_ref().is_some_and(|time| shape.key.contains(time))
        };
        let time_of = |shape: &TableShape| {
            let time = shape.columns.iter().find(|column| Some(&column.name) == shape.time_column.as_ref());
            time.map(|column| (column.number, has_time_in_key(shape)))
        };
        // The stream names columns, so a name that has passed to another one would bring wrong values.
        let reuses_name = new.columns.iter().any(|column| {
            old.columns.iter().any(|earlier| earlier.name == column.name && earlier.number != column.number)
        });
        let loses_type = old.columns.iter().any(|earlier| {
            let Some(own_type) = &earlier.own_type else { return false };
            changed_objects.contains(own_type)
                || find(new, earlier).is_some_and(|column| column.own_type != earlier.own_type)
        });
        if old.oid != new.oid || time_of(old) != time_of(new) || reuses_name || loses_type {
            return Some(Self::Recreate);
        }

        let mut statements = Vec::new();
        for earlier in old.columns.iter().filter(|earlier| find(new, earlier).is_none()) {
            statements.push(format!("DROP COLUMN IF EXISTS {}", earlier.quoted));
        }
        for column in &new.columns {
            match find(old, column) {
                Some(earlier) if earlier.is_generated != column.is_generated => return Some(Self::Recreate),
                Some(earlier) => statements.extend(alter_column(earlier, column)),
                None if column.is_generated => return Some(Self::Recreate),
                None => statements.extend(add_column(column)),
            }
        }
        if is_rewritten && !statements.is_empty() {
            return Some(Self::Recreate);
        }

        let key_of = |shape: &TableShape| -> BTreeSet<i16> {
            shape.columns.iter().filter(|column| shape.key.contains(&column.name)).map(|column| column.number).collect()
        };
        let needs_copy = is_rewritten || key_of(old) != key_of(new) || old.is_streamed != new.is_streamed;
        let statements: Vec<String> =
            statements.iter().map(|action| format!("ALTER TABLE {} {action}", new.name)).collect();
        (needs_copy || !statements.is_empty()).then_some(Self::Alter { statements, needs_copy })
    }
}

fn find<'a>(shape: &'a TableShape, column: &ColumnShape) -> Option<&'a ColumnShape> {
    shape.columns.iter().find(|other| other.number == column.number)
}

fn alter_column(earlier: &ColumnShape, column: &ColumnShape) -> Vec<String> {
    let name = &column.quoted;
    let mut actions = Vec::new();
    if earlier.name != column.name {
        actions.push(format!("RENAME COLUMN {} TO {name}", earlier.quoted));
    }
    if earlier.target_type != column.target_type || earlier.collate_clause != column.collate_clause {
        actions.push(format!("ALTER COLUMN {name} TYPE {}{}", column.target_type, column.collate_clause));
    }
    if earlier.is_required && !column.is_required {
        actions.push(format!("ALTER COLUMN {name} DROP NOT NULL"));
    }
    actions
}

fn add_column(column: &ColumnShape) -> Vec<String> {
    let ColumnShape { quoted: name, target_type, collate_clause, .. } = column;
    match &column.older_value {
        None => vec![format!("ADD COLUMN {name} {target_type}{collate_clause}")],
        Some(value) => vec![
            format!("ADD COLUMN {name} {target_type}{collate_clause} DEFAULT {}", literal(value)),
            format!("ALTER COLUMN {name} DROP DEFAULT"),
        ],
    }
}

/// The shape that the target's table has after a [`TableChange::Alter`], which sets no NOT NULL.
pub fn altered_shape(old: &TableShape, new: &TableShape) -> TableShape {
    let mut shape = new.clone();
    for column in &mut shape.columns {
        column.is_required &= find(old, column).is_some_and(|earlier| earlier.is_required);
    }
    shape
}

/// Sets NOT NULL where the source has it. That fails until the stream has brought the values, and is then tried again.
pub async fn require_values(target: &Client, had: &mut TableShape, wanted: &TableShape) -> Result<(), CommandFailure> {
    for (position, column) in wanted.columns.iter().enumerate() {
        if !column.is_required || had.columns[position].is_required {
            continue;
        }
        let mut shape = had.clone();
        shape.columns[position].is_required = true;
        let statement = format!("ALTER TABLE {} ALTER COLUMN {} SET NOT NULL", wanted.name, column.quoted);
        match target.batch_execute(&format!("{statement}; {}", shape_key(&shape.name).replace(&to_json(&shape)))).await
        {
            Ok(()) => *had = shape,
            Err(error) if is_final(&error) => print_once(&format!("postponed: {statement}, since {}", reason(&error)))?,
            Err(error) => return Err(error).tried(&format!("run `{statement}`")),
        }
    }
    Ok(())
}

/// Takes back the statements that the plan no longer has, and those that would keep these tables from changing.
pub async fn undo_outdated(
    target: &Client,
    ledger: &ImportLedger,
    plan: &ImportPlan,
    dropped_tables: &BTreeSet<String>,
    alters_columns: bool,
) -> Result<(), CommandFailure> {
    let steps = plan.before_rows.iter().chain(&plan.after_rows).chain(&plan.jobs);
    let current: BTreeSet<&str> = steps.map(|step| step.statement.as_str()).collect();
    let mut records = BTreeMap::new();
    for (statement, record) in ledger.entries(&LedgerKey::Statement(String::new())) {
        records.insert(statement, from_json::<StepRecord>(record).unwrap_or_default());
    }
    // Statements without a relation or an undo, such as CREATE SCHEMA, have effects that stay.
    records.retain(|_, record| record.undo.is_some() || record.relation.is_some());

    let is_outdated = |statement: &str, record: &StepRecord| {
        record.relation.as_ref().is_some_and(|relation| dropped_tables.contains(relation))
            || !current.contains(statement) && record.kind != StepKind::SpaceKey
    };
    let has_outdated = |kind: StepKind| {
        records.iter().any(|(statement, record)| record.kind == kind && is_outdated(statement, record))
    };
    // Views hold no rows, so all are made anew rather than those that depend on a change. An undo of a policy removes
    // all policies of its kind.
    let drops_relations = !dropped_tables.is_empty() || has_outdated(StepKind::Aggregate);
    let remakes_views = drops_relations || alters_columns || has_outdated(StepKind::View);
    let remakes_jobs = drops_relations || has_outdated(StepKind::HarmlessJob);
    let refers_to_dropped = |statement: &str| {
        let step = plan.after_rows.iter().find(|step| step.statement == statement);
        step.is_some_and(|step| step.referenced.iter().any(|table| dropped_tables.contains(table)))
    };
    let is_undone = |statement: &str, record: &StepRecord| match record.kind {
        StepKind::View if remakes_views => true,
        StepKind::HarmlessJob if remakes_jobs => true,
        StepKind::ForeignKey | StepKind::Aggregate if refers_to_dropped(statement) => true,
        _ => is_outdated(statement, record),
    };
    let undone = records.iter().filter(|(statement, record)| is_undone(statement, record));
    undo_all(target, undone.map(|(statement, record)| undo_of(statement, record)).collect()).await
}

fn undo_of(statement: &str, record: &StepRecord) -> TargetUndo {
    let mut forgetting = LedgerKey::Statement(statement.to_owned()).delete();
    if let (StepKind::Aggregate, Some(name)) = (record.kind, &record.relation) {
        forgetting += &format!("; {}", LedgerKey::Aggregate(name.clone()).delete());
    }
    TargetUndo { statement: record.undo.clone().unwrap_or_default(), forgetting }
}

/// A statement that fails is tried again as long as others succeed, since its object may have dependents.
pub async fn undo_all(target: &Client, mut open: Vec<TargetUndo>) -> Result<(), CommandFailure> {
    while !open.is_empty() {
        let tried_count = open.len();
        let mut failure = None;
        for undo in std::mem::take(&mut open) {
            match target.batch_execute(&undo.statement).await {
                Ok(()) => target.batch_execute(&undo.forgetting).await.tried("record the progress")?,
                Err(error) if is_final(&error) => {
                    failure = Some(stop_at(&undo.statement, &reason(&error)));
                    open.push(undo);
                }
                Err(error) => return Err(error).tried(&format!("run `{}`", undo.statement)),
            }
        }
        if let Some(failure) = failure
            && open.len() == tried_count
        {
            return Err(failure);
        }
    }
    Ok(())
}

/// `object` has its kind before its name, as in GRANT.
pub fn drop_statement(object: &str) -> String {
    format!("DROP {}", object.replacen(' ', " IF EXISTS ", 1))
}

/// Drops the routines, enums and collations that the plan no longer has. One that is in use waits for a later look.
pub async fn drop_outdated_objects(target: &Client, plan: &ImportPlan) -> Result<(), CommandFailure> {
    let current: BTreeSet<&str> = plan.before_rows.iter().filter_map(ImportStep::lasting_object).collect();
    let ledger = ImportLedger::read(target).await?;
    for (object, _) in ledger.entries(&LedgerKey::Object(String::new())) {
        if object.starts_with("TABLE ") || current.contains(object) {
            continue;
        }

        let statement = drop_statement(object);
        match target.batch_execute(&format!("{statement}; {}", LedgerKey::Object(object.to_owned()).delete())).await {
            Ok(()) => print_line(&format!("followed: {statement}"))?,
            Err(error) if is_final(&error) => print_once(&format!("postponed: {statement}, since {}", reason(&error)))?,
            Err(error) => return Err(error).tried(&format!("run `{statement}`")),
        }
    }
    Ok(())
}

/// Runs a change of the source's definitions in one transaction with its entries in the ledger.
pub async fn change_table(target: &Client, statements: &[String], entries: &[String]) -> Result<(), CommandFailure> {
    let change = statements.join("; ");
    match target.batch_execute(&[statements, entries].concat().join("; ")).await {
        Err(error) if is_final(&error) => Err(stop_at(&change, &reason(&error))),
        Err(error) => Err(error).tried("follow the source's definitions"),
        Ok(()) if change.is_empty() => Ok(()),
        Ok(()) => print_line(&format!("followed: {change}")),
    }
}

fn stop_at(statement: &str, reason: &str) -> CommandFailure {
    CommandFailure::failed(format!(
        "the source's definitions have changed, and the target rejects `{statement}`: {reason}; \
         remove what stands in its way, and run the command again"
    ))
}

/// Creates the tables and routines that are missing. `known` are the tables whose columns are followed one by one.
pub async fn create_tables<'a>(
    target: &Client,
    ledger: &ImportLedger,
    plan: &'a ImportPlan,
    known: &BTreeSet<String>,
) -> Result<Vec<&'a ImportStep>, CommandFailure> {
    let is_known = |step: &ImportStep| step.relation.as_ref().is_some_and(|table| known.contains(table));
    let is_due = |step: &&ImportStep| !matches!(step.kind, StepKind::Table | StepKind::SpaceKey) || !is_known(step);
    let rejected = schema::apply(target, ledger, plan.before_rows.iter().filter(is_due)).await?;
    Ok(rejected.iter().map(|rejected| rejected.step).collect())
}

/// Adds the keys and views, and lets roles read. Foreign keys need a session that can write beside them.
pub async fn open_to_readers(
    target: &Client,
    plan: &ImportPlan,
    postponed: &[&ImportStep],
    has_foreign_keys: bool,
) -> Result<(), CommandFailure> {
    let (early, late): (Vec<&ImportStep>, Vec<&ImportStep>) =
        plan.after_rows.iter().partition(|step| match step.kind {
            StepKind::Key | StepKind::Aggregate | StepKind::View => true,
            StepKind::ForeignKey => has_foreign_keys,
            _ => false,
        });
    let ledger = ImportLedger::read(target).await?;
    let rejected = schema::apply(target, &ledger, postponed.iter().copied().chain(early)).await?;
    for rejected in &rejected {
        print_once(&format!("postponed: {}, since {}", rejected.step.statement, rejected.reason))?;
    }
    let missing: Vec<&ImportStep> = rejected.iter().map(|rejected| rejected.step).chain(late).collect();
    access::hand_over(target, plan, GrantPhase::Following, &missing).await
}
