//! Stops a load of a file that the list of another role has. Such a list is not trusted, so it never makes a load skip
//! a row, and it is read in a way that runs no code of its owner.

use std::collections::{BTreeSet, HashSet};
use std::time::SystemTime;

use meridian_planner_files::load::InputFile;
use tokio_postgres::Row;

use super::digests::{FileDigests, digest_bytes, digest_place};
use super::ledger::{FileHistory, Ledger, PUBLIC_COLUMNS};
use super::target::{TargetTable, failed};
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, is_final};

/// Each readable list but `$2`, its owner, and the OID and the name under which it knows the table `$1`.
const LISTS: &str = "
    SELECT format('%I.%I', nspname, relname), pg_get_userbyid(relowner)::text,
           to_regclass($1::text)::oid::bigint, to_regclass($1::text)::text
    FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
    JOIN pg_attribute ON attrelid = c.oid AND attname = 'digests'
    WHERE starts_with(relname::text, '_loaded_by_') AND relkind = 'r' AND c.oid <> to_regclass($2::text)::oid
      AND has_schema_privilege(n.oid, 'USAGE') AND has_column_privilege(c.oid, attnum, 'SELECT')";

/// A file that another role has loaded into the table.
struct OtherLoad {
    role: String,
    loaded_at: SystemTime,
    row_count: u64,
    digests: FileDigests,
}

pub(super) async fn check_not_listed(
    target: &TargetTable<'_>,
    inputs: &[&InputFile],
    histories: &[FileHistory],
) -> Result<(), CommandFailure> {
    let Some(ledger) = &target.ledger else { return Ok(()) };
    let loads = read_loads(target, ledger).await.tried("read the other roles' lists of loaded files")?;
    if loads.is_empty() {
        return Ok(());
    }

    let can_compare = target.shows_loaded_rows();
    for (input, history) in inputs.iter().zip(histories) {
        let own_count = match history {
            FileHistory::Grown(row_count) => *row_count,
            FileHistory::New => 0,
            _ if can_compare => continue,
            _ => 0,
        };
        let mut found = find_start(&loads, input, own_count)?;
        if found.is_none() && !can_compare {
            found = find_version(&loads, input, ledger.find_last_load(input));
        }

        let Some(OtherLoad { role, .. }) = found else { continue };
        let remedy = if can_compare {
            "use --missing to load only the rows that it lacks"
        } else {
            "this role cannot compare their rows, so give the table a unique key and use --on-conflict skip"
        };
        return Err(CommandFailure::failed(format!(
            "{}: the role {role} has loaded this file, or an earlier version, into {}: {remedy}, or --again to \
             load all",
            input.name, target.name
        )));
    }
    Ok(())
}

/// A load of this file, or of a start of it, that has gone beyond the `own_count` rows which this role has loaded.
fn find_start<'a>(
    loads: &'a [OtherLoad],
    input: &InputFile,
    own_count: u64,
) -> Result<Option<&'a OtherLoad>, CommandFailure> {
    let longer = || loads.iter().filter(move |load| load.row_count > own_count);
    let sizes: BTreeSet<_> = longer().flat_map(|load| &load.digests.forms).map(|(size_bytes, _)| *size_bytes).collect();
    let prefixes = input.prefixes(&sizes).map_err(failed)?;

    let starts: HashSet<_> = prefixes.keys().map(|hash| digest_bytes(hash, input)).collect();
    Ok(longer().find(|load| load.digests.forms.iter().any(|(_, digest)| starts.contains(digest))))
}

/// A load from the place of this file that came after this role's last one.
fn find_version<'a>(loads: &'a [OtherLoad], input: &InputFile, own_load: Option<SystemTime>) -> Option<&'a OtherLoad> {
    let place = digest_place(input)?;
    let is_later = |load: &OtherLoad| own_load.is_none_or(|own_load| load.loaded_at > own_load);
    loads.iter().find(|load| load.digests.place.as_ref() == Some(&place) && load.row_count > 0 && is_later(load))
}

async fn read_loads(target: &TargetTable<'_>, ledger: &Ledger) -> Result<Vec<OtherLoad>, tokio_postgres::Error> {
    let client = target.client;
    let mut loads = Vec::new();
    for list in client.query(LISTS, &[&target.name, &ledger.name]).await? {
        // TABLESAMPLE rejects a view that has replaced the list meanwhile, and the setting rejects a policy.
        let query = format!("SELECT {PUBLIC_COLUMNS} FROM {} TABLESAMPLE BERNOULLI (100)", list.get::<_, &str>(0));
        client.batch_execute("BEGIN READ ONLY; SET LOCAL row_security = off").await?;
        let entries = client.query(&query, &[]).await;
        client.batch_execute("ROLLBACK").await?;
        let entries = match entries {
            // A table that is no list must not stop the loads of all other roles.
            Err(error) if is_final(&error) => continue,
            entries => entries?,
        };

        // A restored table has a new OID. A role that can compare finds its rows itself.
        let is_of_table = |entry: &&Row| {
            let has_oid = entry.try_get::<_, i64>(0).ok() == list.get::<_, Option<i64>>(2);
            let has_name = entry.try_get::<_, &str>(1).ok() == list.get::<_, Option<&str>>(3);
            has_oid || has_name && !target.shows_loaded_rows()
        };
        loads.extend(entries.iter().filter(is_of_table).filter_map(|entry| parse_load(entry, list.get(1))));
    }
    Ok(loads)
}

/// `None` for an entry without digests, such as one of version 0.3.0.
fn parse_load(entry: &Row, role: String) -> Option<OtherLoad> {
    let loaded_at = entry.try_get::<_, SystemTime>(2).ok()?;
    let row_count = entry.try_get::<_, i64>(3).ok()?.unsigned_abs();
    let digests = serde_json::from_str(entry.try_get::<_, &str>(4).ok()?).ok()?;
    Some(OtherLoad { role, loaded_at, row_count, digests })
}
