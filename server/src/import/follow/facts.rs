//! Follows the changes of types and routines that no statement can make in place. Such an object is made anew.
//!
//! Any change of a type but a new label gives stored values another meaning, without a word in the stream. So its
//! tables are made anew too.

use std::collections::BTreeSet;

use tokio_postgres::Client;

use super::definitions::{TargetUndo, drop_statement, undo_all};
use super::records::{from_json, key, to_json};
use crate::failure::CommandFailure;
use crate::import::connection::FailureContext;
use crate::import::ledger::{ImportLedger, LedgerKey};
use crate::import::plan::ImportPlan;
use crate::import::steps::{ImportStep, StepKind};

/// The objects of which a recorded fact no longer holds, each with its kind before its name.
pub fn find_changed_objects(ledger: &ImportLedger, plan: &ImportPlan) -> Result<BTreeSet<String>, CommandFailure> {
    let mut changed = BTreeSet::new();
    for (name, facts) in &plan.facts {
        let Some(recorded) = ledger.value(&facts_key(name)) else { continue };
        if !from_json::<BTreeSet<String>>(recorded)?.is_subset(facts) {
            changed.insert(name.clone());
        }
    }
    Ok(changed)
}

/// Drops these objects and the routines that need them, so that the plan creates them again. Their tables must be gone.
pub async fn drop_objects(
    target: &Client,
    ledger: &ImportLedger,
    plan: &ImportPlan,
    changed: &BTreeSet<String>,
) -> Result<(), CommandFailure> {
    if changed.is_empty() {
        return Ok(());
    }

    let mut objects = Vec::new();
    let mut keys: Vec<LedgerKey> = changed.iter().map(String::as_str).map(facts_key).collect();
    let is_affected =
        |step: &&ImportStep| step.object.iter().chain(&step.referenced).any(|name| changed.contains(name));
    for step in plan.before_rows.iter().filter(is_affected) {
        // A routine that the target has rejected may have the name of somebody else's.
        if step.kind != StepKind::Routine || ledger.has_created(step) {
            objects.extend(step.object.as_deref());
        }
        keys.push(match step.lasting_object() {
            Some(object) => LedgerKey::Object(object.to_owned()),
            None => LedgerKey::Statement(step.statement.clone()),
        });
    }

    let undo = |object: &str| TargetUndo { statement: drop_statement(object), forgetting: String::new() };
    undo_all(target, objects.into_iter().rev().map(undo).collect()).await?;
    let deletions: Vec<String> = keys.iter().map(LedgerKey::delete).collect();
    target.batch_execute(&deletions.join("; ")).await.tried("record the progress")
}

/// Follows the creation of the plan's types and routines.
pub async fn record_facts(target: &Client, plan: &ImportPlan) -> Result<(), CommandFailure> {
    let entries: Vec<_> = plan.facts.iter().map(|(name, facts)| (facts_key(name), to_json(facts))).collect();
    ImportLedger::write(target, &entries).await
}

fn facts_key(name: &str) -> LedgerKey {
    key(&format!("facts of {name}"))
}
