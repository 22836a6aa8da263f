//! Creates the source's roles in the target. A role that the target has from elsewhere stays as it is.

use tokio_postgres::Client;

use super::connection::{FailureContext, first_row, literal};
use super::ledger::{ImportLedger, LedgerKey};
use super::progress::print_once;
use super::steps::ImportRole;
use super::target::TargetFacts;
use crate::failure::CommandFailure;

const NO_OWNER: &str = "or pass --no-owner to run the source's views, routines and jobs as the importing role";
const NO_ROLES: &str = "or pass --no-roles to copy no memberships";
/// The ledger's value for a role that the source has dropped since an earlier run.
const LOCKED_OUT: &str = "NOLOGIN";

/// Rejects a target whose roles would give owners or members more than they have in the source. Changes nothing.
pub async fn check(
    target: &Client,
    facts: &TargetFacts,
    ledger: &ImportLedger,
    roles: &[ImportRole],
) -> Result<(), CommandFailure> {
    for role in roles.iter().filter(|role| role.is_owner || role.has_members) {
        let name = &role.quoted;
        let exists = facts.roles.contains(&role.name);
        if exists && !ledger.has(&LedgerKey::Role(name.clone())) {
            check_no_stronger(target, role).await?;
        } else if !exists && !facts.is_superuser {
            return Err(CommandFailure::failed(format!(
                "the role {name} owns objects in the source, and is missing in the target; \
                 let a superuser run CREATE ROLE {name} and grant it to the importing role, {NO_OWNER}"
            )));
        }
    }
    Ok(())
}

/// Creates the missing roles, and brings those of earlier runs up to date.
pub async fn create(
    target: &Client,
    facts: &TargetFacts,
    ledger: &ImportLedger,
    roles: &[ImportRole],
) -> Result<(), CommandFailure> {
    for role in roles {
        let name = &role.quoted;
        let key = LedgerKey::Role(name.clone());
        let password = role.verifier.as_deref().map_or_else(|| "NULL".to_owned(), literal);
        // Every new password has a new salt. The keys behind the salt are secret, and stay out of the ledger.
        let salt = role.verifier.as_deref().and_then(|verifier| verifier.split('$').nth(1));
        let state = format!("{} {}", role.options.as_deref().unwrap_or_default(), salt.unwrap_or_default());

        if !facts.roles.contains(&role.name) {
            let script = format!("{} PASSWORD {password}; {}", role.creation(), key.replace(&state));
            target.batch_execute(&script).await.tried(&format!("create the role {name}"))?;
            print_once(&format!("created: the role {name}{}", describe(role)))?;
            continue;
        }
        let Some(options) = &role.options else { continue };
        match ledger.value(&key) {
            None => print_once(&format!("note: the target has the role {name}, which keeps its own attributes"))?,
            Some(recorded) if recorded == state => {}
            Some(_) => {
                let script = format!("ALTER ROLE {name} {options} PASSWORD {password}; {}", key.replace(&state));
                target.batch_execute(&script).await.tried(&format!("alter the role {name}"))?;
            }
        }
    }

    for (name, state) in ledger.entries(&LedgerKey::Role(String::new())) {
        if state.contains("INHERIT") && roles.iter().all(|role| role.quoted != name) {
            let script = format!("ALTER ROLE {name} NOLOGIN; {}", LedgerKey::Role(name.to_owned()).replace(LOCKED_OUT));
            target.batch_execute(&script).await.tried(&format!("lock out the role {name}"))?;
            print_once(&format!("note: the role {name} is no longer copied, and has lost LOGIN"))?;
        }
    }
    Ok(())
}

fn describe(role: &ImportRole) -> String {
    if role.options.is_none() {
        return ", without LOGIN, since it owns objects".to_owned();
    }
    let rank = if role.is_superuser { ", a superuser" } else { "" };
    let password = if role.verifier.is_some() { ", with its password" } else { "" };
    format!("{rank}{password}")
}

/// A role of the target stands for the source's role of the same name, unless it may do more.
async fn check_no_stronger(target: &Client, role: &ImportRole) -> Result<(), CommandFailure> {
    let name = &role.quoted;
    let query = format!(
        "SELECT rolsuper, rolbypassrls, rolcreaterole, pg_has_role(oid, 'USAGE') FROM pg_roles WHERE rolname = {}",
        literal(&role.name)
    );
    let found = first_row(target, &query).await.tried("read the target's roles")?;
    let [is_super, bypasses, creates_roles, is_usable] = found.as_slice() else { return Ok(()) };
    if is_usable != "t" {
        return Err(CommandFailure::failed(format!(
            "the role {name} owns objects in the source; grant it to the importing role, {NO_OWNER}"
        )));
    }
    if role.is_superuser {
        return Ok(());
    }

    let (why, flag) = if role.is_owner { ("owns objects", NO_OWNER) } else { ("has members", NO_ROLES) };
    let stronger = |remedy: String| {
        CommandFailure::failed(format!(
            "the role {name} {why}, and may do more in the target than in the source; run {remedy}, {flag}"
        ))
    };
    let attributes = [
        ("SUPERUSER", is_super == "t"),
        ("BYPASSRLS", bypasses == "t" && !role.bypasses_row_security),
        ("CREATEROLE", creates_roles == "t" && !role.creates_roles),
    ];
    if let Some((attribute, _)) = attributes.iter().find(|(_, is_gained)| *is_gained) {
        return Err(stronger(format!("ALTER ROLE {name} NO{attribute}")));
    }

    let groups = "SELECT pg_get_userbyid(roleid)::text, roleid::regrole::text FROM pg_auth_members
                  WHERE pg_get_userbyid(member) = $1::text";
    let groups = target.query(groups, &[&role.name]).await.tried("read the target's roles")?;
    match groups.iter().find(|group| !role.groups.contains(&group.get(0))) {
        Some(group) => Err(stronger(format!("REVOKE {} FROM {name}", group.get::<_, &str>(1)))),
        None => Ok(()),
    }
}
