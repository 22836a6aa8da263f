//! Finds the import ranges of a multi-node source that have not changed since an earlier run.
//!
//! A relation's *stamp* is a hash of the addresses and transaction ids of its rows, so every write changes it. It is
//! computed anew only if the relation's files have changed. After a checkpoint they have if any page has. Statistics
//! would be cheaper to ask, but they arrive late and can be lost. Whatever has no stamp is read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tokio_postgres::{Client, Error};

use super::connection::{FailureContext, SqlEndpoint, first_row, reason};
use super::ledger::{ImportLedger, LedgerKey};
use super::plan::{ImportTable, TablePart};
use super::progress::print_once;
use super::source::connect_source;
use crate::failure::CommandFailure;

/// The name under which the access node stands among the data nodes.
const ACCESS_NODE: &str = "";
/// The times of files have whole seconds, so a file of this second could change again unnoticed.
const FILE_TIME_STEP: Duration = Duration::from_millis(1200);
/// A compressed chunk's own relation must be read as it is stored.
const SETTINGS: &str = "SET lock_timeout = '3s'; SET timescaledb.enable_transparent_decompression = off";
const DATA_NODES: &str = "
    SELECT node_name::text, max(option_value) FILTER (WHERE option_name = 'host'),
           max(option_value) FILTER (WHERE option_name = 'port'),
           max(option_value) FILTER (WHERE option_name = 'dbname')
    FROM timescaledb_information.data_nodes, pg_options_to_table(options) GROUP BY 1";
/// Gives no row on a standby, whose files may lag.
const CLUSTER_ID: &str =
    "SELECT value FROM _timescaledb_catalog.metadata WHERE key = 'dist_uuid' AND NOT pg_is_in_recovery()";
/// Each relation with its compressed one, the state of their files, and whether that state is old enough.
const FILES: &str = "
    WITH heaps AS (
        SELECT name, to_regclass(name) AS heap FROM unnest($1::text[]) name
        UNION ALL
        SELECT name, to_regclass(format('%I.%I', z.schema_name, z.table_name))
        FROM unnest($1::text[]) name
        JOIN _timescaledb_catalog.chunk c ON format('%I.%I', c.schema_name, c.table_name) = name
        JOIN _timescaledb_catalog.chunk z ON z.id = c.compressed_chunk_id)
    SELECT name, array_agg(DISTINCT heap::text),
           string_agg(concat_ws(' ', path, size, modification, change), ', ' ORDER BY path),
           bool_and(greatest(modification, change) < date_trunc('second', now() - interval '100 ms'))
    FROM heaps JOIN pg_class ON oid = heap AND relkind = 'r' AND relpersistence = 'p',
         generate_series(0, greatest(pg_relation_size(heap) - 1, 0) / pg_size_bytes(current_setting('segment_size'))) n,
         concat(pg_relation_filepath(heap), '.' || nullif(n, 0)) path, pg_stat_file(path)
    GROUP BY name HAVING count(DISTINCT heap) = (SELECT count(*) FROM heaps h WHERE h.name = heaps.name)";
/// Their rows may become visible without another change of a file. Prepared transactions hold their locks too.
const WRITTEN_HEAPS: &str = "
    SELECT DISTINCT relation::regclass::text FROM pg_locks
    WHERE locktype = 'relation' AND mode NOT IN ('AccessShareLock', 'RowShareLock', 'ShareUpdateExclusiveLock')
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

/// The stamps of all relations, from before the readers' snapshots. It is empty for any other source.
#[derive(Default)]
pub struct SourceStamps {
    nodes: BTreeMap<String, NodeStamps>,
    /// Whether a later run will need them.
    pub are_kept: bool,
}

struct NodeStamps {
    client: Client,
    relations: BTreeMap<String, RelationStamp>,
}

struct RelationStamp {
    files: RelationFiles,
    stamp: String,
}

struct RelationFiles {
    heaps: Vec<String>,
    state: String,
    /// Whether every later change of its rows will show in `state`.
    is_settled: bool,
}

/// The relations, as pairs of a node and a name, that nobody has written since their stamps were taken.
pub type StableRelations = BTreeSet<(String, String)>;

impl SourceStamps {
    /// `addresses` replace those of the access node's catalog. A node that cannot give stamps gets a note.
    pub async fn take<'a>(
        from: &SqlEndpoint,
        addresses: &[(String, String)],
        parts: impl Iterator<Item = &'a TablePart>,
        ledger: &ImportLedger,
        are_kept: bool,
    ) -> Result<Self, CommandFailure> {
        let access = connect_source(from).await.tried("connect to the source")?;
        let cluster = first_row(&access, CLUSTER_ID).await.tried("read the source's data nodes")?;
        let endpoints = find_nodes(&access, from, addresses).await?;
        let mut names: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for part in parts {
            nodes_of(part).for_each(|node| names.entry(node).or_default().push(&part.name));
        }

        let reading = names.iter().map(|(&node, names)| {
            let (endpoint, cluster) = (endpoints.get(node), &cluster);
            async move {
                let endpoint = endpoint.ok_or("the source does not list it")?;
                let client = connect_source(endpoint).await.map_err(|e| reason(&e))?;
                if cluster.is_empty() || first_row(&client, CLUSTER_ID).await.map_err(|e| reason(&e))? != *cluster {
                    return Err("it is a standby, or belongs to another cluster".to_owned());
                }
                NodeStamps::take(client, node, names, ledger, are_kept).await.map_err(|error| reason(&error))
            }
        });
        let mut nodes = BTreeMap::new();
        for (&node, stamps) in names.keys().zip(join_all(reading).await) {
            match stamps {
                Ok(stamps) => drop(nodes.insert(node.to_owned(), stamps)),
                Err(why) => note_unstamped(node, &why)?,
            }
        }
        Ok(Self { nodes, are_kept })
    }

    /// The stamp of each of a table's ranges. With `stable`, only ranges whose relations are all in it get one.
    pub fn of_ranges(&self, table: &ImportTable, stable: Option<&StableRelations>) -> Vec<Option<String>> {
        let starts: BTreeSet<i64> = table.parts.iter().filter_map(|part| part.start).collect();
        let borders: Vec<i64> = starts.into_iter().skip(1).collect();
        // The ranges of --hypertable are months, which may have rows of every part.
        let follows_chunks = borders.len() + 1 == table.conditions.len();
        let mut stamps = vec![(!table.parts.is_empty()).then(String::new); table.conditions.len()];

        for part in &table.parts {
            let ranges = match (part.start, part.end) {
                (Some(start), Some(end)) if follows_chunks => {
                    borders.partition_point(|border| *border <= start)
                        ..borders.partition_point(|border| *border < end) + 1
                }
                _ => 0..stamps.len(),
            };
            let own = self.of_part(part, stable);
            for stamp in &mut stamps[ranges] {
                *stamp = stamp.take().zip(own.as_deref()).map(|(others, own)| others + own);
            }
        }
        stamps
    }

    fn of_part(&self, part: &TablePart, stable: Option<&StableRelations>) -> Option<String> {
        let of_replica = |node: &str| {
            let relation = self.nodes.get(node)?.relations.get(&part.name)?;
            let is_stable = stable.is_none_or(|stable| stable.contains(&(node.to_owned(), part.name.clone())));
            is_stable.then(|| format!("\n{node} {} {} {}", part.name, part.columns_hash, relation.stamp))
        };
        nodes_of(part).map(of_replica).collect()
    }

    /// Follows the reading of rows. Also returns the ledger's entries that spare a later run the stable relations.
    pub async fn find_stable(&self) -> Result<(StableRelations, Vec<(LedgerKey, String)>), CommandFailure> {
        let (mut stable, mut entries) = (StableRelations::new(), Vec::new());
        let reading = self.nodes.values().map(|stamps| async move {
            let names: Vec<&str> = stamps.relations.keys().map(String::as_str).collect();
            read_files(&stamps.client, &names, Duration::ZERO).await
        });
        for ((node, stamps), files) in self.nodes.iter().zip(join_all(reading).await) {
            let Ok(files) = files.as_ref() else {
                note_unstamped(node, &files.err().map_or_default(|error| reason(&error)))?;
                continue;
            };
            for (name, RelationStamp { files: before, stamp }) in &stamps.relations {
                if before.is_settled && files.get(name).is_some_and(|after| after.state == before.state) {
                    stable.insert((node.clone(), name.clone()));
                    entries.push((files_key(node, name), format!("{}\n{stamp}", before.state)));
                }
            }
        }
        Ok((stable, entries))
    }
}

impl NodeStamps {
    async fn take(
        client: Client,
        node: &str,
        names: &[&str],
        ledger: &ImportLedger,
        are_kept: bool,
    ) -> Result<Self, Error> {
        let recorded = |name: &str, files: &RelationFiles| {
            let (state, stamp) = ledger.value(&files_key(node, name))?.split_once('\n')?;
            (state == files.state).then(|| stamp.to_owned())
        };
        client.batch_execute(SETTINGS).await?;
        let mut all_files = read_files(&client, names, Duration::ZERO).await?;

        let changed: Vec<_> = all_files.iter().filter(|(name, files)| recorded(name, files).is_none()).collect();
        if are_kept && !changed.is_empty() {
            // The first reader of new rows writes hint bits. That must not happen after the files were looked at.
            for heap in changed.into_iter().flat_map(|(_, files)| &files.heaps) {
                client.batch_execute(&format!("SELECT count(xmin) FROM ONLY {heap}")).await?;
            }
            all_files = read_files(&client, names, FILE_TIME_STEP).await?;
        }

        let mut relations = BTreeMap::new();
        for (name, files) in all_files {
            let stamp = match recorded(&name, &files) {
                Some(stamp) => stamp,
                None => compute_stamp(&client, &files.heaps).await?,
            };
            relations.insert(name, RelationStamp { files, stamp });
        }
        Ok(Self { client, relations })
    }
}

async fn read_files(
    client: &Client,
    names: &[&str],
    pause: Duration,
) -> Result<BTreeMap<String, RelationFiles>, Error> {
    client.batch_execute("CHECKPOINT").await?;
    tokio::time::sleep(pause).await;
    let rows = client.query(FILES, &[&names]).await?;
    let written: BTreeSet<String> = client.query(WRITTEN_HEAPS, &[]).await?.iter().map(|row| row.get(0)).collect();

    let mut files = BTreeMap::new();
    for row in rows {
        let heaps: Vec<String> = row.get(1);
        let is_settled = row.get(3) && heaps.iter().all(|heap| !written.contains(heap));
        files.insert(row.get(0), RelationFiles { heaps, state: row.get(2), is_settled });
    }
    Ok(files)
}

async fn compute_stamp(client: &Client, heaps: &[String]) -> Result<String, Error> {
    let mut cells = Vec::new();
    for heap in heaps {
        let query = format!("SELECT count(*), sum(hashtidextended(ctid, xmin::text::bigint)) FROM ONLY {heap}");
        cells.extend(first_row(client, &query).await?);
    }
    Ok(cells.join(" "))
}

async fn find_nodes(
    access: &Client,
    from: &SqlEndpoint,
    addresses: &[(String, String)],
) -> Result<BTreeMap<String, SqlEndpoint>, CommandFailure> {
    let mut endpoints = BTreeMap::from([(ACCESS_NODE.to_owned(), from.clone())]);
    for row in access.query(DATA_NODES, &[]).await.tried("read the source's data nodes")? {
        let port = row.get::<_, Option<&str>>(2).and_then(|port| port.parse().ok());
        if let (Some(host), Some(port), Some(database)) = (row.get(1), port, row.get(3)) {
            endpoints.insert(row.get(0), from.at(host, port, database));
        }
    }
    for (node, url) in addresses {
        if endpoints.insert(node.clone(), SqlEndpoint::parse("--data-node", url)?).is_none() {
            return Err(CommandFailure::usage(format!("--data-node: the source has no data node {node}")));
        }
    }
    Ok(endpoints)
}

fn nodes_of(part: &TablePart) -> impl Iterator<Item = &str> {
    let local = part.data_nodes.is_empty().then_some(ACCESS_NODE);
    part.data_nodes.iter().map(String::as_str).chain(local)
}

fn files_key(node: &str, name: &str) -> LedgerKey {
    LedgerKey::Files(format!("{name} on {node}"))
}

fn note_unstamped(node: &str, why: &str) -> Result<(), CommandFailure> {
    let (node, remedy) = match node {
        ACCESS_NODE => ("the access node".to_owned(), "connect as a superuser".to_owned()),
        _ => (format!("data node {node}"), format!("pass --data-node {node}=URL with a superuser")),
    };
    print_once(&format!(
        "note: every run reads all rows on {node}, which cannot tell what has changed: {why}; {remedy}"
    ))
}
