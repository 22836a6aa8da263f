//! Generates `COVERAGE.md` from the tests. A test file names what it proves in comments of the form
//! `covers function: a, b`, and likewise for `view` and `statement`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::common::{assert_generated, repository};

const TESTS: &str = "server/tests/binary";

#[test]
fn the_page_lists_what_the_tests_cover() {
    let files = files_in(&repository().join(TESTS), "");
    let tables = ["function", "view", "statement"].map(|kind| table(kind, &files)).concat();
    assert_generated(&format!("{TESTS}/COVERAGE.md"), "compatibility", &tables);
}

/// Relative paths and texts of the test files below a directory.
fn files_in(directory: &Path, prefix: &str) -> Vec<(String, String)> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let (path, name) = (entry.path(), format!("{prefix}{}", entry.file_name().display()));
        if path.is_dir() {
            files.extend(files_in(&path, &format!("{name}/")));
        } else if name.ends_with(".sql") || name.ends_with(".rs") {
            files.push((name, fs::read_to_string(path).unwrap()));
        }
    }
    files
}

fn table(kind: &str, files: &[(String, String)]) -> String {
    let marks = [format!("-- covers {kind}: "), format!("// covers {kind}: ")];
    let mut tests: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for (file, text) in files {
        let lists = text.lines().filter_map(|line| marks.iter().find_map(|mark| line.trim().strip_prefix(mark)));
        for name in lists.flat_map(|list| list.split(", ")) {
            assert!(kind == "statement" || text.matches(name).count() > 1, "{file} never uses {name}");
            tests.entry(name).or_default().insert(format!("[{file}]({file})"));
        }
    }
    let rows = tests.into_iter().map(|(name, links)| format!("| `{name}` | {} |\n", Vec::from_iter(links).join(", ")));
    format!("\n| {kind} | test |\n|---|---|\n{}", rows.collect::<String>())
}
