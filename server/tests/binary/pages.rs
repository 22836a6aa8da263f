//! The pages that teach. psql runs each SQL block of a page, and must print the text block that follows it.

use std::path::Path;
use std::process::Command;

use crate::common::{Cluster, Node, run};

#[test]
fn the_tutorial_prints_what_it_shows() {
    let folder = tempfile::tempdir().unwrap();
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("data/nycflights13");
    for table in ["airlines", "flights", "weather"] {
        let packed = std::fs::File::open(data.join(format!("{table}.csv.zst"))).unwrap();
        std::fs::write(folder.path().join(format!("{table}.csv")), zstd::decode_all(packed).unwrap()).unwrap();
    }
    let backups = tempfile::tempdir().unwrap();
    let store = format!("backup.url=file://{}", backups.path().display());
    let node = Node::start_with(&["--set", store.as_str()]);
    check(include_str!("../../../docs/start/tutorial.md"), &node, folder.path(), "default");
}

#[test]
fn the_concepts_print_what_they_show() {
    let folder = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(1, 2);
    check(include_str!("../../../docs/concepts/schema.md"), &cluster.access[0], folder.path(), "default");
}

#[test]
fn troubleshooting_prints_what_it_shows() {
    let folder = tempfile::tempdir().unwrap();
    let node = Node::start();
    check(include_str!("../../../docs/operating/troubleshooting.md"), &node, folder.path(), "verbose");
}

fn check(page: &str, node: &Node, folder: &Path, verbosity: &str) {
    let mut differences = Vec::new();
    let examples: Vec<&str> = page.split("```sql\n").skip(1).collect();
    assert!(!examples.is_empty(), "the page has no SQL");
    for example in examples {
        let (sql, rest) = example.split_once("```\n").expect("the end of an SQL block");
        let Some((shown, _)) = rest.strip_prefix("\n```text\n").and_then(|text| text.split_once("\n```")) else {
            panic!("no output follows:\n{sql}");
        };
        let printed = psql(sql, node, folder, verbosity);
        if !fits(shown, &printed) {
            differences.push(format!("{sql}--- the page shows\n{shown}\n--- psql prints\n{printed}\n"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    node.assert_no_panic();
}

/// Results, notices and errors in the order of a terminal, without blanks at the ends of lines.
fn psql(sql: &str, node: &Node, folder: &Path, verbosity: &str) -> String {
    std::fs::write(folder.join("block.sql"), sql).unwrap();
    let port = node.sql_port();
    let line = format!("exec psql -X -h 127.0.0.1 -p {port} -U meridian -v VERBOSITY={verbosity} <block.sql 2>&1");
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(line).current_dir(folder);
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
