//! The list of loaded files, which tells a second run what a table has got. An entry commits with its file's rows.
//! A restore gives a table a new OID and an earlier state, so an entry of another OID is only a hint.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::SystemTime;

use meridian_planner::SqlError;
use meridian_planner_files::load::{FileContents, FileCopy, InputFile, RowHashes};
use meridian_planner_files::path_keys::PathKey;
use tokio_postgres::Client;

use super::digests::FileDigests;
use super::kept_flags::KeptFlags;
use super::sources::{bytes_hash, identity, plain_path};
use crate::import::connection::literal;

/// Each role has its own list, since one could make another's load skip a file.
const NAME: &str = "SELECT format('%I.%I', coalesce(current_schema(), 'public'), '_loaded_by_' || current_user)";
const FIRST_COLUMNS: &str = "table_oid bigint, hash text, file text, loaded_at timestamptz";
/// The columns that version 0.3.0 has not made.
const LATER_COLUMNS: [&str; 11] = [
    "table_name text",
    "size_bytes bigint",
    "row_count bigint",
    "row_hashes text",
    "path text",
    "flags text",
    "column_names text",
    "contents_hash text",
    "contents_bytes bigint",
    "added_count bigint",
    "digests text",
];
/// The columns in which other roles look for their files.
pub(super) const PUBLIC_COLUMNS: &str = "table_oid, table_name, loaded_at, row_count, digests";
const HAS_LATER_COLUMNS: &str =
    "SELECT count(*) > 0 FROM pg_attribute WHERE attrelid = to_regclass($1::text) AND attname = 'digests'";

pub(super) struct Ledger {
    pub name: String,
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
    loaded_at: Option<SystemTime>,
    /// The rows that its load has added to the table. Version 0.3.0 has noted none.
    added_count: Option<u64>,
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
        if !client.query_one(HAS_LATER_COLUMNS, &[&name]).await?.get::<_, bool>(0) {
            // The script is one transaction, and the first loads of a role may begin at the same time.
            let script = format!(
                "SELECT pg_advisory_xact_lock(hashtextextended({}, 0));
                 CREATE TABLE IF NOT EXISTS {name} ({FIRST_COLUMNS}, {}, PRIMARY KEY (table_oid, hash));
                 ALTER TABLE {name} {};
                 GRANT SELECT ({PUBLIC_COLUMNS}) ON {name} TO PUBLIC",
                literal(&name),
                LATER_COLUMNS.join(", "),
                LATER_COLUMNS.map(|column| format!("ADD COLUMN IF NOT EXISTS {column}")).join(", ")
            );
            client.batch_execute(&script).await?;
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
                hash, file, size_bytes, row_count, row_hashes, path, flags, column_names, contents_hash, contents_bytes,
                loaded_at, added_count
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
                loaded_at: row.get(12),
                added_count: count(13),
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
            histories.push(match equal.iter().find(|entry| entry.origin == EntryOrigin::Own) {
                Some(entry) => self.trace_unchanged(entry, inputs.len() == 1),
                None => self.trace(input, equal, &mut claimed)?,
            });
        }
        Ok(histories)
    }

    /// The time at which the table last got a file from this path.
    pub(super) fn find_last_load(&self, input: &InputFile) -> Option<SystemTime> {
        let path = plain_path(input);
        let is_version = |entry: &&LedgerEntry| entry.origin == EntryOrigin::Own && entry.path.as_ref() == Some(&path);
        self.entries.iter().rfind(is_version)?.loaded_at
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
        added_count: u64,
        row_hashes: Option<RowHashes>,
        contents: Option<FileContents>,
    ) -> Result<(), tokio_postgres::Error> {
        let Self { name, table, flags, entries } = self;
        let input = &copy.file.input;
        // A file that is loaded again may have other flags, and so other rows.
        if entries.iter().any(|entry| entry.origin == EntryOrigin::Own && entry.identity == input.identity) {
            let key = format!("table_oid = {table}::regclass::oid::bigint AND hash = {}", literal(&input.identity));
            client.batch_execute(&format!("DELETE FROM {name} WHERE {key}")).await?;
        }

        let file = [&input.identity, &input.name, &plain_path(input)].map(|text| literal(text)).join(", ");
        let row_hashes = row_hashes.map_or("NULL".to_owned(), |hashes| literal(&hashes.to_string()));
        let flags = literal(&serde_json::json!(flags).to_string());
        let column_names: Vec<_> = copy.columns().map(|column| &column.name).collect();
        let column_names = literal(&serde_json::json!(column_names).to_string());
        let rows = format!("{}, {}, {row_hashes}, {flags}, {column_names}", input.size_bytes, copy.file.row_count);
        let digests = literal(&serde_json::json!(FileDigests::of(input, contents.as_ref())).to_string());
        let contents = match contents {
            Some(FileContents { hash, size_bytes }) => format!("{}, {size_bytes}", literal(&hash)),
            None => "NULL, NULL".to_owned(),
        };
        let values = format!(
            "{table}::regclass::oid::bigint, {file}, now(), {table}::regclass::text, {rows}, {contents}, \
             {added_count}, {digests}"
        );
        let columns = "table_oid, hash, file, path, loaded_at, table_name, size_bytes, row_count, row_hashes, flags, \
            column_names, contents_hash, contents_bytes, added_count, digests";
        client.batch_execute(&format!("INSERT INTO {name} ({columns}) VALUES ({values})")).await
    }

    /// The history of a file whose bytes were loaded. The flags of this run may take rows that were left out then.
    /// One of several files in a run may have needed a flag that the others do not.
    fn trace_unchanged(&self, entry: &LedgerEntry, is_alone: bool) -> FileHistory {
        match (&entry.flags, entry.row_count()) {
            (Some(earlier), _) if self.flags.names_other_rows(earlier) => entry.to_changed(None),
            (Some(earlier), Some(row_count)) if is_alone && self.flags.footer_rows() < earlier.footer_rows() => {
                self.continue_after(entry, row_count)
            }
            _ => FileHistory::Loaded,
        }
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

        // A longer start of another name is a copy of this file if it has continued a load, and else a file of its own.
        let rank = |entry: &LedgerEntry| {
            let is_continuation = entry.added_count < entry.row_count();
            (has_name(entry) || is_continuation, entry.row_count(), has_name(entry))
        };
        let own = starts.iter().filter(|(entry, _)| entry.origin == EntryOrigin::Own);
        if let Some((entry, is_cut)) = own.max_by_key(|(entry, _)| rank(entry)) {
            claimed.insert(&entry.identity);
            // An incomplete line that was left out as a footer has done no harm.
            let has_footer = entry.flags.as_ref().is_some_and(|flags| flags.footer_rows() > 0);
            if *is_cut && !has_footer {
                return Ok(FileHistory::Cut);
            }

            // All pipes have one name, so they are no versions of each other.
            let is_start = |version: &LedgerEntry| starts.iter().any(|(start, _)| std::ptr::eq(*start, version));
            let is_rival = |version: &&LedgerEntry| has_name(version) && version.may_go_beyond(entry);
            return Ok(match self.entries.iter().filter(is_rival).rfind(|version| !is_start(version)) {
                Some(version) if has_name(entry) && !input.is_pipe() => version.to_changed(None),
                _ => self.continue_after(entry, entry.row_count().unwrap_or(0)),
            });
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

    /// The history of a file that begins with the `row_count` rows of an entry, if this run counts rows alike.
    fn continue_after(&self, entry: &LedgerEntry, row_count: u64) -> FileHistory {
        if entry.flags.as_ref().is_none_or(|earlier| self.flags.has_same_start(earlier)) {
            FileHistory::Grown(row_count)
        } else {
            entry.to_changed(entry.row_hashes)
        }
    }

    /// The entries of files with which this one begins, and whether their last line goes on in it.
    fn find_starts(&self, input: &InputFile) -> Result<Vec<(&LedgerEntry, bool)>, SqlError> {
        fn keys_of(identity: &str) -> Option<&str> {
            identity.split_once('/').map(|(_, keys)| keys)
        }
        // An entry of the same bytes is a file of its own, as `EqualFiles` has numbered them.
        let may_be_start = |entry: &&LedgerEntry| {
            let has_same_bytes = bytes_hash(&entry.identity) == bytes_hash(&input.identity);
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
        let own = self.size.map(|(size_bytes, _)| (bytes_hash(&self.identity), size_bytes));
        contents.into_iter().chain(own)
    }

    /// Whether this version of a file may have brought rows that follow those of the version `start`. An edit after
    /// `start` may have been undone, or `start` may be a shortened copy. A rotated log has added rows of its own.
    fn may_go_beyond(&self, start: &Self) -> bool {
        let is_shortened = start.added_count == Some(0) && self.row_count() > start.row_count();
        let has_rows = self.row_count() != Some(0);
        self.origin == EntryOrigin::Own && has_rows && (self.loaded_at > start.loaded_at || is_shortened)
    }

    fn to_changed(&self, row_hashes: Option<RowHashes>) -> FileHistory {
        FileHistory::Changed { row_count: self.row_count(), row_hashes, column_names: self.column_names.clone() }
    }

    fn row_count(&self) -> Option<u64> {
        self.size.map(|(_, row_count)| row_count)
    }
}
