//! The keys of partitioned directories. In `out/pump=p1/part-0.parquet`, only the path has the column `pump`.

use std::fmt;

/// Hive's spelling of NULL, which Spark, pyarrow and DuckDB share.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathKey {
    pub name: String,
    pub value: Option<String>,
}

impl PathKey {
    /// The keys among the directories of a file's path. Of two with one name, the inner one counts.
    #[must_use]
    pub fn of_path(path: &str) -> Vec<Self> {
        let directories = path.rsplit_once('/').map_or("", |(directories, _)| directories);
        let mut keys: Vec<Self> = Vec::new();
        for key in directories.split('/').filter_map(Self::parse) {
            keys.retain(|outer| outer.name != key.name);
            keys.push(key);
        }
        keys
    }

    fn parse(directory: &str) -> Option<Self> {
        let (name, value) = directory.split_once('=')?;
        if name.is_empty() {
            return None;
        }
        let value = (value != NULL).then(|| unescape(value));
        Some(Self { name: unescape(name), value })
    }
}

impl fmt::Display for PathKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}={}", self.name, self.value.as_deref().unwrap_or(NULL))
    }
}

/// Decodes escapes such as `%2F`. A name that would give no UTF-8 was not escaped by its writer, and stays as it is.
fn unescape(text: &str) -> String {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, tail @ ..] = rest {
        if let [b'%', high, low, after @ ..] = rest
            && let (Some(high), Some(low)) = (digit(high), digit(low))
        {
            bytes.push((high * 16 + low) as u8);
            rest = after;
        } else {
            bytes.push(*first);
            rest = tail;
        }
    }
    String::from_utf8(bytes).unwrap_or_else(|_| text.to_owned())
}
