//! The list of loaded files, which tells a second run what a table has got. An entry commits with its file's rows.
//! A restore gives a table a new OID and an earlier state, so an entry of another OID is only a hint.

use std::collections::{BTreeSet, HashMap, HashSet};

use meridian_planner::SqlError;
use meridian_planner_files::load::{FileContents, FileCopy, InputFile, RowHashes};
use meridian_planner_files::path_keys::PathKey;
use tokio_postgres::Client;

use super::kept_flags::KeptFlags;
use super::sources::{identity, plain_path};
use crate::import::connection::literal;

/// Each role has its own list, since one could make another's load skip a file.
const NAME: &str = "SELECT format('%I.%I', coalesce(current_schema(), 'public'), '_loaded_by_' || current_user)";
const FIRST_COLUMNS: &str = "table_oid bigint, hash text, file text, loaded_at timestamptz";
/// The columns that version 0.3.0 has not made.
const LATER_COLUMNS: [&str; 9] = [
    "table_name text",
    "size_bytes bigint",
    "row_count bigint",
    "row_hashes text",
    "path text",
    "flags text",
    "column_names text",
    "contents_hash text",
    "contents_bytes bigint",
];
const HAS_LATER_COLUMNS: &str =
    "SELECT count(*) > 0 FROM pg_attribute WHERE attrelid = to_regclass($1::text) AND attname = 'contents_bytes'";
/// Hex digits of the hash with which an identity begins.
const HASH_DIGITS: usize = 32;

pub(super) struct Ledger {
    name: String,
    /// The name of the table, as a literal.
    table: String,
    /// The flags of this run.
    flags: KeptFlags,
    entries: Vec<LedgerEntry>,
}

struct LedgerEntry {
    origin: EntryOrigin,
    identity: String,
    /// The file's name as the command has spelled it.
    file: String,
    /// Its [`plain_path`]. Version 0.3.0 has noted none.
    path: Option<String>,
    /// The file's bytes and rows. Version 0.3.0 has noted neither.
    size: Option<(u64, u64)>,
    /// Noted only where a file cannot be compared with the table.
    row_hashes: Option<RowHashes>,
    /// The flags of its load. Version 0.3.0 has noted none.
    flags: Option<KeptFlags>,
    /// The columns that it has filled. Version 0.3.0 has noted none.
    column_names: Option<Vec<String>>,
    /// The contents of a compressed file. Version 0.3.0 has noted none.
    contents: Option<FileContents>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryOrigin {
    Own,
    /// A table of the same name with another OID.
    Namesake,
    Other,
}

/// What earlier runs have loaded of a file.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum FileHistory {
    New,
    Loaded,
    /// The role may have no list.
    Unknown,
    /// The file begins with a loaded one, which had this many rows.
    Grown(u64),
    /// The file begins with a loaded one whose last line was incomplete.
    Cut,
    /// A file of this name was loaded with other contents. Has what was noted of its rows.
    Changed {
        row_count: Option<u64>,
        row_hashes: Option<RowHashes>,
        column_names: Option<Vec<String>>,
    },
    /// The file or starts of it went into a table of which this one may be a restored copy.
    Elsewhere {
        row_counts: Vec<u64>,
        is_namesake: bool,
    },
}

impl Ledger {
    /// Creates the list if it is missing. It has no entries until [`Self::read`].
    pub(super) async fn open(client: &Client, table: &str, flags: KeptFlags) -> Result<Self, tokio_postgres::Error> {
        let name: String = client.query_one(NAME, &[]).await?.get(0);
        let columns = format!("{FIRST_COLUMNS}, {}, PRIMARY KEY (table_oid, hash)", LATER_COLUMNS.join(", "));
        client.batch_execute(&format!("CREATE TABLE IF NOT EXISTS {name} ({columns})")).await?;
        if !client.query_one(HAS_LATER_COLUMNS, &[&name]).await?.get::<_, bool>(0) {
            let actions = LATER_COLUMNS.map(|column| format!("ADD COLUMN IF NOT EXISTS {column}"));
            client.batch_execute(&format!("ALTER TABLE {name} {}", actions.join(", "))).await?;
        }
        Ok(Self { name, table: literal(table), flags, entries: Vec::new() })
    }

    /// Forgets the files of an emptied table.
    pub(super) async fn clear(&self, client: &Client) -> Result<(), tokio_postgres::Error> {
        let Self { name, table, .. } = self;
        client.batch_execute(&format!("DELETE FROM {name} WHERE table_oid = {table}::regclass::oid::bigint")).await
    }

    pub(super) async fn read(&mut self, client: &Client) -> Result<(), tokio_postgres::Error> {
        let Self { name, table, entries, .. } = self;
        let query = format!(
            "SELECT table_oid = {table}::regclass::oid::bigint, coalesce(table_name = {table}::regclass::text, false),
                hash, file, size_bytes, row_count, row_hashes, path, flags, column_names, contents_hash, contents_bytes
             FROM {name} ORDER BY loaded_at"
        );
        for row in client.query(&query, &[]).await? {
            let origin = match (row.get(0), row.get(1)) {
                (true, _) => EntryOrigin::Own,
                (false, true) => EntryOrigin::Namesake,
                (false, false) => EntryOrigin::Other,
            };
            let count = |column: usize| row.get::<_, Option<i64>>(column).map(i64::unsigned_abs);
            let size = count(4).zip(count(5));
            let row_hashes = row.get::<_, Option<&str>>(6).and_then(|text| text.parse().ok());
            let contents = row.get::<_, Option<String>>(10).zip(count(11));
            entries.push(LedgerEntry {
                origin,
                identity: row.get(2),
                file: row.get(3),
                path: row.get(7),
                size,
                row_hashes,
                flags: row.get::<_, Option<&str>>(8).and_then(|text| serde_json::from_str(text).ok()),
                column_names: row.get::<_, Option<&str>>(9).and_then(|text| serde_json::from_str(text).ok()),
                contents: contents.map(|(hash, size_bytes)| FileContents { hash, size_bytes }),
            });
        }
        Ok(())
    }

    pub(super) fn knows_table(&self) -> bool {
        self.entries.iter().any(|entry| entry.origin == EntryOrigin::Own)
    }

    /// The history of each file of a run.
    pub(super) fn look_up(&self, inputs: &[InputFile]) -> Result<Vec<FileHistory>, SqlError> {
        let mut by_identity: HashMap<String, Vec<&LedgerEntry>> = HashMap::new();
        for entry in &self.entries {
            by_identity.entry(entry.identity.clone()).or_default().push(entry);
            // Up to version 0.3.0, and with --no-path-keys, an entry has its keys only in the name of its file.
            if !entry.identity.contains('/') {
                by_identity.entry(identity(&entry.identity, &PathKey::of_path(&entry.file))).or_default().push(entry);
            }
        }

        let mut claimed: HashSet<&str> = inputs.iter().map(|input| input.identity.as_str()).collect();
        let mut histories = Vec::new();
        for input in inputs {
            let equal = by_identity.get(&input.identity).map_or(&[][..], Vec::as_slice);
            let is_loaded = equal.iter().any(|entry| entry.origin == EntryOrigin::Own);
            histories.push(if is_loaded { FileHistory::Loaded } else { self.trace(input, equal, &mut claimed)? });
        }
        Ok(histories)
    }

    /// The name and the flags of an earlier load that this run lacks. That load is the last one of this file, or else
    /// of the table. Pipes share their name, and a file that is loaded `again` may correct a flag.
    pub(super) fn find_lacking_flags(&self, input: &InputFile, again: bool) -> Option<(&str, Vec<String>)> {
        let origin = if self.knows_table() { EntryOrigin::Own } else { EntryOrigin::Namesake };
        let latest_first = || self.entries.iter().rev().filter(move |entry| entry.origin == origin);

        let path = plain_path(input);
        let same = latest_first().find(|entry| entry.path.as_ref() == Some(&path));
        let entry = same.or_else(|| latest_first().next())?;
        let lacking = self.flags.find_lacking(entry.flags.as_ref()?, same.is_some() && !input.is_pipe() && !again);
        (!lacking.is_empty()).then_some((entry.file.as_str(), lacking))
    }

    /// Notes a file within the transaction of its rows. The key stops another load of it that runs at the same time.
    pub(super) async fn note(
        &self,
        client: &Client,
        copy: &FileCopy,
        row_hashes: Option<RowHashes>,
        contents: Option<FileContents>,
    ) -> Result<(), tokio_postgres::Error> {
        let Self { name, table, flags, entries } = self;
        let input = &copy.file.input;
        if entries.iter().any(|entry| entry.origin == EntryOrigin::Own && entry.identity == input.identity) {
            return Ok(());
        }
        let file = [&input.identity, &input.name, &plain_path(input)].map(|text| literal(text)).join(", ");
        let row_hashes = row_hashes.map_or("NULL".to_owned(), |hashes| literal(&hashes.to_string()));
        let flags = literal(&serde_json::json!(flags).to_string());
        let column_names: Vec<_> = copy.columns().map(|column| &column.name).collect();
        let column_names = literal(&serde_json::json!(column_names).to_string());
        let rows = format!("{}, {}, {row_hashes}, {flags}, {column_names}", input.size_bytes, copy.file.row_count);
        let contents = match contents {
            Some(FileContents { hash, size_bytes }) => format!("{}, {size_bytes}", literal(&hash)),
            None => "NULL, NULL".to_owned(),
        };
        let values =
            format!("{table}::regclass::oid::bigint, {file}, now(), {table}::regclass::text, {rows}, {contents}");
        let columns = "table_oid, hash, file, path, loaded_at, table_name, size_bytes, row_count, row_hashes, flags, \
            column_names, contents_hash, contents_bytes";
        client.batch_execute(&format!("INSERT INTO {name} ({columns}) VALUES ({values})")).await
    }

    /// The history of a file that the table has not got whole. `equal` are the entries of other tables for it.
    /// An entry that is `claimed` stands for another file of this run, unless it has this file's name.
    fn trace<'a>(
        &'a self,
        input: &InputFile,
        equal: &[&'a LedgerEntry],
        claimed: &mut HashSet<&'a str>,
    ) -> Result<FileHistory, SqlError> {
        let path = plain_path(input);
        let has_name = |entry: &LedgerEntry| entry.file == input.name || entry.path.as_ref() == Some(&path);
        let mut starts = self.find_starts(input)?;
        starts.retain(|(entry, _)| has_name(entry) || !claimed.contains(entry.identity.as_str()));

        let own = starts.iter().filter(|(entry, _)| entry.origin == EntryOrigin::Own);
        if let Some((entry, is_cut)) = own.max_by_key(|(entry, _)| (has_name(entry), entry.size)) {
            claimed.insert(&entry.identity);
            let row_count = entry.row_count().unwrap_or(0);
            // An incomplete line that was left out as a footer has done no harm.
            let has_footer = entry.flags.as_ref().is_some_and(|flags| flags.has("--skip-footer"));
            return Ok(if *is_cut && !has_footer { FileHistory::Cut } else { FileHistory::Grown(row_count) });
        }

        let last_version = |origin| self.entries.iter().rfind(|entry| entry.origin == origin && has_name(entry));
        if let Some(entry) = last_version(EntryOrigin::Own) {
            return Ok(entry.to_changed(entry.row_hashes));
        }

        let others: Vec<&LedgerEntry> = starts.iter().map(|(entry, _)| *entry).chain(equal.iter().copied()).collect();
        if !others.is_empty() {
            let row_counts = others.iter().filter_map(|entry| entry.row_count()).collect();
            let is_namesake = others.iter().any(|entry| entry.origin == EntryOrigin::Namesake);
            return Ok(FileHistory::Elsewhere { row_counts, is_namesake });
        }

        // A restored table may lack the rows of that version, so their hashes say nothing.
        Ok(last_version(EntryOrigin::Namesake).map_or(FileHistory::New, |entry| entry.to_changed(None)))
    }

    /// The entries of files with which this one begins, and whether their last line goes on in it.
    fn find_starts(&self, input: &InputFile) -> Result<Vec<(&LedgerEntry, bool)>, SqlError> {
        fn keys_of(identity: &str) -> Option<&str> {
            identity.split_once('/').map(|(_, keys)| keys)
        }
        // An entry of the same bytes is a file of its own, as `EqualFiles` has numbered them.
        let may_be_start = |entry: &&LedgerEntry| {
            let has_same_bytes = entry.identity.get(..HASH_DIGITS) == input.identity.get(..HASH_DIGITS);
            let has_rows = entry.row_count().is_some_and(|row_count| row_count > 0);
            has_rows && !has_same_bytes && keys_of(&entry.identity) == keys_of(&input.identity)
        };
        let candidates = || self.entries.iter().filter(may_be_start);
        let sizes: BTreeSet<_> = candidates().flat_map(LedgerEntry::forms).map(|(_, size_bytes)| size_bytes).collect();
        let prefixes = input.prefixes(&sizes)?;

        let starts = candidates().filter_map(|entry| {
            let prefix = entry.forms().find_map(|(hash, _)| prefixes.get(hash))?;
            Some((entry, prefix.is_cut))
        });
        Ok(starts.collect())
    }
}

impl LedgerEntry {
    /// The hash and the size of the file's decompressed contents, and then those of its own bytes.
    fn forms(&self) -> impl Iterator<Item = (&str, u64)> {
        let contents = self.contents.as_ref().map(|contents| (contents.hash.as_str(), contents.size_bytes));
        let own = self.identity.get(..HASH_DIGITS).zip(self.size.map(|(size_bytes, _)| size_bytes));
        contents.into_iter().chain(own)
    }

    fn to_changed(&self, row_hashes: Option<RowHashes>) -> FileHistory {
        FileHistory::Changed { row_count: self.row_count(), row_hashes, column_names: self.column_names.clone() }
    }

    fn row_count(&self) -> Option<u64> {
        self.size.map(|(_, row_count)| row_count)
    }
}
