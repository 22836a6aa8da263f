//! The files that the arguments of a load name, and the identities by which a second run knows them.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use meridian_planner_files::load::{InputFile, quoted, table_name, without_compression};
use meridian_planner_files::path_keys::PathKey;
use meridian_store::{is_hidden_or_marker, table_format_of};

use crate::failure::CommandFailure;

/// Hex digits of the hash with which an identity begins.
const HASH_DIGITS: usize = 32;

/// The files for one table.
pub(super) struct FileGroup {
    /// The name as SQL spells it.
    pub table: String,
    pub paths: Vec<PathBuf>,
}

/// Tells apart the files of one group that have the same contents and keys.
#[derive(Default)]
pub(super) struct EqualFiles(HashMap<String, Vec<PathBuf>>);

impl FileGroup {
    /// One group for each name of a table, or a single one for `table`. The files of a table must be looked up
    /// together, or the second of two would count as a later version of the first.
    pub(super) fn of_arguments(arguments: &[PathBuf], table: Option<&str>) -> Result<Vec<Self>, CommandFailure> {
        let mut groups: Vec<Self> = Vec::new();
        for argument in arguments {
            let name = file_name(argument);
            let mut paths = Vec::new();
            if argument == Path::new("-") {
                paths.push(PathBuf::from("/dev/stdin"));
            } else if argument.is_dir() {
                check_no_table_format(argument)?;
                add_files(argument, &mut paths)?;
            } else {
                paths.push(argument.clone());
            }

            // A shell's `*` brings the markers of a directory along with its files. No marker has an extension.
            let is_marker = arguments.len() > 1 && !name.contains('.') && is_hidden_or_marker(&name);
            if is_marker || paths.is_empty() {
                continue;
            }

            let table = table.map_or_else(|| quoted(&table_name(&name)), str::to_owned);
            match groups.iter_mut().find(|group| group.table == table) {
                Some(group) => group.paths.extend(paths),
                None => groups.push(Self { table, paths }),
            }
        }

        if groups.is_empty() {
            return Err(CommandFailure::failed(format!("{} has no files with rows", arguments[0].display())));
        }
        Ok(groups)
    }
}

impl EqualFiles {
    /// Completes the identity of a file. The second of two equal files gets `#2`, unless it is the first one again.
    pub(super) fn identify(&mut self, path: &Path, input: &mut InputFile) {
        let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
        let equals = self.0.entry(identity(&input.identity, &input.keys)).or_default();
        let place = equals.iter().position(|equal| *equal == path).unwrap_or(equals.len());
        if place == equals.len() {
            equals.push(path);
        }
        if place > 0 {
            input.identity = format!("{}#{}", input.identity, place + 1);
        }
        input.identity = identity(&input.identity, &input.keys);
    }
}

/// Whether [`EqualFiles`] has given the file a number.
pub(super) fn is_second_of_equals(input: &InputFile) -> bool {
    input.identity.split('/').next().is_some_and(|contents| contents.contains('#'))
}

/// Equal contents are other rows if the keys of their paths differ.
pub(super) fn identity(contents: &str, keys: &[PathKey]) -> String {
    keys.iter().fold(contents.to_owned(), |identity, key| format!("{identity}/{key}"))
}

/// The hash of a file's bytes, without its number and its keys.
pub(super) fn bytes_hash(identity: &str) -> &str {
    identity.get(..HASH_DIGITS).unwrap_or(identity)
}

/// The path of a file, however the command spells it, and whether or not the file is compressed.
pub(super) fn plain_path(input: &InputFile) -> String {
    // A link to the newest file keeps its own name, so only the directory is resolved.
    let path = std::path::absolute(&input.name).unwrap_or_else(|_| PathBuf::from(&input.name));
    let directory = path.parent().and_then(|directory| directory.canonicalize().ok()).unwrap_or_default();
    let name = file_name(&path);
    directory.join(without_compression(&name)).display().to_string()
}

/// The keys that every argument spells out.
pub(super) fn common_keys(arguments: &[PathBuf]) -> Vec<PathKey> {
    let keys_of = |path: &PathBuf| {
        let end = if path.is_dir() { "/" } else { "" };
        PathKey::of_path(&format!("{}{end}", path.display()))
    };
    let shared = |mut common: Vec<PathKey>, keys: Vec<PathKey>| {
        common.retain(|key| keys.contains(key));
        common
    };
    arguments.iter().map(keys_of).reduce(shared).unwrap_or_default()
}

/// Adds the files below a directory, in the order of their names.
fn add_files(directory: &Path, files: &mut Vec<PathBuf>) -> Result<(), CommandFailure> {
    let entries = directory.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
    let mut paths: Vec<PathBuf> = entries.map_err(|error| CommandFailure::path("read", directory, &error))?;
    paths.sort();

    for path in paths {
        check_no_table_format(&path)?;
        if is_hidden_or_marker(&file_name(&path)) {
            continue;
        }
        let metadata = path.metadata().map_err(|error| CommandFailure::path("read", &path, &error))?;
        if metadata.is_dir() {
            add_files(&path, files)?;
        } else if metadata.len() > 0 && !is_prose(&path) {
            // Spark writes an empty file for a task without rows.
            files.push(path);
        }
    }
    Ok(())
}

/// Whether a file describes the data beside it.
fn is_prose(path: &Path) -> bool {
    let name = file_name(path).to_lowercase();
    let (stem, extension) = name.rsplit_once('.').unwrap_or((&name, ""));
    ["readme", "license", "licence"].contains(&stem) && ["", "md", "rst", "txt"].contains(&extension)
}

fn check_no_table_format(path: &Path) -> Result<(), CommandFailure> {
    let Some(format) = table_format_of(&file_name(path)) else { return Ok(()) };
    Err(CommandFailure::failed(format!(
        "{} belongs to a table of {format}, whose files also hold deleted rows: \
         export the table as plain Parquet, or name its current files",
        path.display()
    )))
}

/// The last part of a path, also of `.` and `..`.
fn file_name(path: &Path) -> String {
    let resolved = if path.file_name().is_some() { path.to_owned() } else { path.canonicalize().unwrap_or_default() };
    resolved.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
