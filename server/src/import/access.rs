//! Keeps the target at most as open as the source, at every moment of an import.
//!
//! Only the importing role can use a new object. A single transaction gives all objects their owners and grants.
//! Two would leave a moment in which a role can run an object that the importing role still owns.

use tokio_postgres::Client;

use super::connection::{FailureContext, first_row, literal};
use super::ledger::ImportLedger;
use super::plan::{ImportOwner, ImportPlan, ImportStep, PublicClosing};
use super::schema::RejectedStep;
use crate::failure::CommandFailure;
use crate::output::print_line;

/// The statements that end the importing role's default privileges for other roles.
const DEFAULT_GRANTS: &str = "
    SELECT DISTINCT format('ALTER DEFAULT PRIVILEGES%s REVOKE ALL ON %s FROM %s;',
        CASE WHEN defaclnamespace <> 0 THEN ' IN SCHEMA ' || defaclnamespace::regnamespace::text END,
        CASE WHEN privilege_type = 'EXECUTE' THEN 'ROUTINES' WHEN defaclobjtype = 'S' THEN 'SEQUENCES'
             WHEN defaclobjtype = 'n' THEN 'SCHEMAS' ELSE 'TABLES' END,
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE grantee::regrole::text END)
    FROM pg_default_acl, aclexplode(defaclacl)
    WHERE pg_get_userbyid(defaclrole) = current_user AND grantee <> defaclrole
      AND NOT (grantee = 0 AND privilege_type = 'EXECUTE')
    ORDER BY 1";
const IS_SUPERUSER: &str = "SELECT rolsuper FROM pg_roles WHERE rolname = current_user";
const NO_OWNER: &str = "or pass --no-owner to run the source's views, routines and jobs as the importing role";

/// Rejects a target in which the import would open something. Changes nothing.
pub async fn check(target: &Client, plan: &ImportPlan) -> Result<(), CommandFailure> {
    let revokes = target.query(DEFAULT_GRANTS, &[]).await.tried("read the target's default privileges")?;
    if !revokes.is_empty() {
        let revokes: Vec<&str> = revokes.iter().map(|row| row.get(0)).collect();
        return Err(CommandFailure::failed(format!(
            "default privileges of the target would open the imported objects to other roles; \
             run this first, and grant them again after the import: {}",
            revokes.join(" ")
        )));
    }

    let is_superuser = first_row(target, IS_SUPERUSER).await.tried("read the target's roles")? == ["t"];
    for owner in &plan.owners {
        check_owner(target, owner, is_superuser).await?;
    }
    Ok(())
}

/// Takes away what the source denies, and creates the missing owners. Precedes the first object of each run.
pub async fn close(target: &Client, ledger: &ImportLedger, plan: &ImportPlan) -> Result<(), CommandFailure> {
    for closing in &plan.closings {
        close_to_public(target, closing).await?;
    }

    // An earlier run may have opened a routine that the source has closed since.
    let existing = plan.before_rows.iter().filter(|step| ledger.has_created(step));
    let revokes: Vec<String> = existing.filter_map(ImportStep::closing).collect();
    if !revokes.is_empty() {
        target.batch_execute(&revokes.join(";")).await.tried("close the routines of an earlier run")?;
    }

    for owner in &plan.owners {
        if read_role(target, owner).await?.is_empty() {
            target.batch_execute(&owner.creation()).await.tried(&format!("create the role {}", owner.quoted))?;
            print_line(&format!("created: the role {}, without LOGIN, since it owns objects", owner.quoted))?;
        }
    }
    Ok(())
}

/// Gives the objects that the import has created their owners and grants.
pub async fn hand_over(
    target: &Client,
    plan: &ImportPlan,
    rejected: &[RejectedStep<'_>],
) -> Result<(), CommandFailure> {
    // The object of a rejected statement is missing, or belongs to somebody else.
    let is_created = |step: &&ImportStep| rejected.iter().all(|rejected| rejected.step.statement != step.statement);
    let created = plan.before_rows.iter().chain(&plan.after_rows).filter(is_created);
    let handovers = created.filter_map(|step| step.handover.as_ref());
    let statements: Vec<&str> = plan.container_grants.iter().chain(handovers).map(String::as_str).collect();
    if statements.is_empty() {
        return Ok(());
    }

    let script = format!("BEGIN; {}; COMMIT", statements.join(";\n"));
    target.batch_execute(&script).await.tried("give the objects their owners (--no-owner leaves that out)")
}

/// A role of the target stands for the source's role of the same name, unless it may do more.
async fn check_owner(target: &Client, owner: &ImportOwner, is_superuser: bool) -> Result<(), CommandFailure> {
    let name = &owner.quoted;
    let role = read_role(target, owner).await?;
    let [is_super, bypasses, creates_roles, is_usable] = role.as_slice() else {
        if is_superuser {
            return Ok(());
        }
        return Err(CommandFailure::failed(format!(
            "the role {name} owns objects in the source, and is missing in the target; \
             let a superuser run CREATE ROLE {name} and grant it to the importing role, {NO_OWNER}"
        )));
    };
    if is_usable != "t" {
        return Err(CommandFailure::failed(format!(
            "the role {name} owns objects in the source; grant it to the importing role, {NO_OWNER}"
        )));
    }

    let stronger = |remedy: String| {
        CommandFailure::failed(format!(
            "the role {name} owns objects, and may do more in the target than in the source; run {remedy}, {NO_OWNER}"
        ))
    };
    let attributes = [
        ("SUPERUSER", is_super == "t"),
        ("BYPASSRLS", bypasses == "t" && !owner.bypasses_row_security),
        ("CREATEROLE", creates_roles == "t" && !owner.creates_roles),
    ];
    if let Some((attribute, _)) = attributes.iter().find(|(_, is_gained)| *is_gained) {
        return Err(stronger(format!("ALTER ROLE {name} NO{attribute}")));
    }

    let groups = "SELECT pg_get_userbyid(roleid)::text, roleid::regrole::text FROM pg_auth_members
                  WHERE pg_get_userbyid(member) = $1::text";
    let groups = target.query(groups, &[&owner.name]).await.tried("read the target's roles")?;
    match groups.iter().find(|group| !owner.groups.contains(&group.get(0))) {
        Some(group) => Err(stronger(format!("REVOKE {} FROM {name}", group.get::<_, &str>(1)))),
        None => Ok(()),
    }
}

/// Empty if the target lacks the role.
async fn read_role(target: &Client, owner: &ImportOwner) -> Result<Vec<String>, CommandFailure> {
    let query = format!(
        "SELECT rolsuper, rolbypassrls, rolcreaterole, pg_has_role(oid, 'USAGE') FROM pg_roles WHERE rolname = {}",
        literal(&owner.name)
    );
    first_row(target, &query).await.tried("read the target's roles")
}

async fn close_to_public(target: &Client, closing: &PublicClosing) -> Result<(), CommandFailure> {
    let PublicClosing { statement, probe } = closing;
    let is_open = async || first_row(target, probe).await.map(|row| !row.is_empty()).tried("read the target's grants");
    if !is_open().await? {
        return Ok(());
    }

    target.batch_execute(statement).await.tried(&format!("run `{statement}`"))?;
    // A role that may not revoke a privilege only gets a warning.
    if is_open().await? {
        return Err(CommandFailure::failed(format!(
            "the target is more open than the source, and the importing role cannot close it; \
             let a superuser run {statement}, and grant the importing role what it needs"
        )));
    }
    print_line(&format!("closed, as in the source: {statement}"))
}
