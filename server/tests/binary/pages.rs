//! psql runs the SQL blocks of every page in order, each page on a new server.
//!
//! - A block must print the text block that follows it. Without such a text, it must raise no error.
//! - SQL between a line `<!-- sql` and a line `-->` runs too, and prepares what the page takes for granted.
//! - A page that uses the table `conditions` without creating it begins with the README's quick start.

use std::path::Path;
use std::process::Command;

use crate::common::{ServerCluster, ServerNode, documents, read_document, repository, run};

const TUTORIAL: &str = "docs/start/tutorial.md";
const TROUBLESHOOTING: &str = "docs/operating/troubleshooting.md";
/// Their blocks need disasters between them. `backup_commands` causes these, and runs the blocks.
const DISASTERS: [&str; 2] = ["docs/operating/backup.md", "docs/operating/archive.md"];
/// Pages whose examples keep two replicas.
const ON_TWO_DATA_NODES: [&str; 2] = ["docs/concepts/schema.md", "docs/operating/operations.md"];

struct Example<'a> {
    sql: &'a str,
    shown: Option<&'a str>,
}

#[test]
#[ignore = "second suite: needs psql"]
fn the_tutorial_prints_what_it_shows() {
    let directory = tempfile::tempdir().unwrap();
    let data = repository().join("server/data/nycflights13");
    for table in ["airlines", "flights", "weather"] {
        let packed = std::fs::File::open(data.join(format!("{table}.csv.zst"))).unwrap();
        std::fs::write(directory.path().join(format!("{table}.csv")), zstd::decode_all(packed).unwrap()).unwrap();
    }
    let faults = faults_of(TUTORIAL, directory.path());
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
#[ignore = "second suite: needs psql"]
fn all_other_pages_print_what_they_show() {
    let paths = documents().into_iter().map(|path| path.display().to_string());
    let paths = paths.filter(|path| path != TUTORIAL && !DISASTERS.contains(&path.as_str()));
    let paths: Vec<String> = paths.filter(|path| !examples(&read_document(path)).is_empty()).collect();
    assert!(paths.iter().any(|path| path == TROUBLESHOOTING), "{paths:?}");
    let faults = paths.iter().flat_map(|path| faults_of(path, tempfile::tempdir().unwrap().path()));
    let faults: Vec<String> = faults.collect();
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

/// Runs a page on a server that has its stores in `directory`, and describes each example that went wrong.
fn faults_of(path: &str, directory: &Path) -> Vec<String> {
    let stores = ["backup", "tier"].map(|store| {
        std::fs::create_dir(directory.join(store)).unwrap();
        format!("--set={store}.url=file://{}/{store}", directory.display())
    });
    let flags = stores.each_ref().map(String::as_str);
    if ON_TWO_DATA_NODES.contains(&path) {
        faults_on(&ServerCluster::start_with(1, 2, &flags).access[0], path, directory)
    } else {
        faults_on(&ServerNode::start_with(&flags), path, directory)
    }
}

fn faults_on(node: &ServerNode, path: &str, directory: &Path) -> Vec<String> {
    let (page, readme) = (read_document(path), read_document("README.md"));
    let mut all = examples(&page);
    let has = |words: &str| all.iter().any(|example| example.sql.contains(words));
    if has("conditions") && !has("CREATE TABLE conditions") {
        all.insert(0, examples(&readme).remove(0));
    }
    let verbosity = if path == TROUBLESHOOTING { "verbose" } else { "default" };
    let fault = |Example { sql, shown }: Example| {
        let printed = psql(sql, node, directory, verbosity);
        let is_right = shown.map_or_else(|| !is_failure(&printed), |shown| fits(shown, &printed));
        let shown = shown.unwrap_or("no error");
        (!is_right).then(|| format!("=== {path}\n{sql}--- the page shows\n{shown}\n--- psql prints\n{printed}\n"))
    };
    let faults = all.into_iter().filter_map(fault).collect();
    node.assert_no_panic();
    faults
}

fn examples(page: &str) -> Vec<Example<'_>> {
    let marks = [("```sql\n", "```\n"), ("<!-- sql\n", "-->\n")];
    let starts =
        marks.iter().flat_map(|(start, end)| page.match_indices(start).map(|(at, _)| (at + start.len(), *end)));
    let mut starts: Vec<(usize, &str)> = starts.collect();
    starts.sort_unstable();
    let example = |(start, end): (usize, &str)| {
        let (sql, rest) = page[start..].split_once(end).expect("the end of an SQL block");
        let shown = rest.strip_prefix("\n```text\n").and_then(|text| Some(text.split_once("\n```")?.0));
        Example { sql, shown }
    };
    starts.into_iter().map(example).collect()
}

/// Whether the server or psql itself has reported an error.
fn is_failure(printed: &str) -> bool {
    ["ERROR:", "FATAL:", "error:", "invalid command"].iter().any(|word| printed.contains(word))
}

/// Results, notices and errors in the order of a terminal, without blanks at the ends of lines.
fn psql(sql: &str, node: &ServerNode, directory: &Path, verbosity: &str) -> String {
    std::fs::write(directory.join("block.sql"), sql).unwrap();
    let port = node.sql_port();
    let line = format!("exec psql -X -h 127.0.0.1 -p {port} -U meridian -v VERBOSITY={verbosity} <block.sql 2>&1");
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(line).current_dir(directory);
    // The environment could give psql another language or time zone.
    shell.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
    let output = run(shell);
    let lines: Vec<&str> = output.stdout.trim_end().lines().map(str::trim_end).collect();
    lines.join("\n")
}

/// A shown line that ends in `...` fits every line that begins like it, since sizes and times vary.
fn fits(shown: &str, printed: &str) -> bool {
    shown.lines().count() == printed.lines().count()
        && shown.lines().zip(printed.lines()).all(|(shown, printed)| match shown.strip_suffix("...") {
            Some(start) => printed.starts_with(start),
            None => shown == printed,
        })
}
