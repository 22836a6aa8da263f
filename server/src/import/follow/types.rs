//! Follows the source's enums, domains and composite types. Any change but a new label gives stored values another
//! meaning without a word in the stream. So such a type is made anew, with the tables and routines that use it.

use std::collections::BTreeSet;

use tokio_postgres::Client;

use super::definitions::{TargetUndo, drop_statement, undo_all};
use super::records::{from_json, key, to_json};
use crate::failure::CommandFailure;
use crate::import::connection::FailureContext;
use crate::import::ledger::{ImportLedger, LedgerKey};
use crate::import::plan::ImportPlan;
use crate::import::steps::StepKind;

/// The types of which a recorded fact no longer holds, each as `TYPE name`.
pub fn find_changed_types(ledger: &ImportLedger, plan: &ImportPlan) -> Result<BTreeSet<String>, CommandFailure> {
    let mut changed = BTreeSet::new();
    for (name, facts) in &plan.types {
        let Some(recorded) = ledger.value(&facts_key(name)) else { continue };
        if !from_json::<BTreeSet<String>>(recorded)?.is_subset(facts) {
            changed.insert(name.clone());
        }
    }
    Ok(changed)
}

/// Drops these types and their routines, and has the plan create them again. Their tables must be gone.
pub async fn drop_types(target: &Client, plan: &ImportPlan, types: &BTreeSet<String>) -> Result<(), CommandFailure> {
    if types.is_empty() {
        return Ok(());
    }

    let mut objects = Vec::new();
    let mut keys: Vec<LedgerKey> = types.iter().map(String::as_str).map(facts_key).collect();
    for step in plan.before_rows.iter().filter(|step| step.referenced.iter().any(|name| types.contains(name))) {
        if step.kind == StepKind::Routine {
            objects.extend(step.lasting_object());
        }
        keys.push(match step.lasting_object() {
            Some(object) => LedgerKey::Object(object.to_owned()),
            None => LedgerKey::Statement(step.statement.clone()),
        });
    }
    objects.extend(types.iter().map(String::as_str));

    let undo = |object: &str| TargetUndo { statement: drop_statement(object), forgetting: String::new() };
    undo_all(target, objects.into_iter().map(undo).collect()).await?;
    let deletions: Vec<String> = keys.iter().map(LedgerKey::delete).collect();
    target.batch_execute(&deletions.join("; ")).await.tried("record the progress")
}

/// Follows the creation of the plan's types.
pub async fn record_types(target: &Client, plan: &ImportPlan) -> Result<(), CommandFailure> {
    let entries: Vec<_> = plan.types.iter().map(|(name, facts)| (facts_key(name), to_json(facts))).collect();
    ImportLedger::write(target, &entries).await
}

fn facts_key(name: &str) -> LedgerKey {
    key(&format!("facts of {name}"))
}
