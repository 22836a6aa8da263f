//! The names that Spark, Hadoop and table formats put beside the files with rows.

const MARKERS: [&str; 5] = ["_SUCCESS", "_metadata", "_common_metadata", "_temporary", "_spark_metadata"];
const MARKER_PREFIXES: [&str; 2] = ["_started_", "_committed_"];

/// Whether a file or directory is hidden, or is a writer's marker. Neither has rows.
#[must_use]
pub fn is_hidden_or_marker(name: &str) -> bool {
    name.starts_with('.') || MARKERS.contains(&name) || MARKER_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// The table format that keeps its log under this name. The files of such a table also hold rows that were deleted.
#[must_use]
pub fn table_format_of(name: &str) -> Option<&'static str> {
    match name {
        "_delta_log" => Some("Delta Lake"),
        ".hoodie" => Some("Hudi"),
        _ if name.ends_with(".metadata.json") => Some("Iceberg"),
        _ => None,
    }
}
