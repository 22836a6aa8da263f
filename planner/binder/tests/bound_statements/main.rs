//! Binds the statements of `statements.txt`. The indented lines after each are its bound tree, or its error.
//! `UPDATE_ANSWERS=1 cargo test --test bound_statements` rewrites them.

mod catalog;
mod outline;

use meridian_pgtypes::FormatSettings;
use meridian_planner_binder::binder::{Binder, QueryParameters};
use meridian_planner_syntax::trees::parse_client_statement;

use self::catalog::MemoryCatalog;
use self::outline::outline;

const INDENT: &str = "    ";

#[test]
fn statements_are_bound_as_recorded() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/bound_statements/statements.txt");
    let recorded = std::fs::read_to_string(path).unwrap();
    let mut found = Vec::new();
    for line in recorded.lines().filter(|line| !line.starts_with(INDENT)) {
        found.push(line.to_owned());
        if !line.is_empty() && !line.starts_with("--") {
            found.extend(bound(line).iter().map(|answer| format!("{INDENT}{answer}")));
        }
    }
    if std::env::var_os("UPDATE_ANSWERS").is_some() {
        std::fs::write(path, found.join("\n") + "\n").unwrap();
        return;
    }
    for (number, (found, recorded)) in (1..).zip(found.iter().zip(recorded.lines())) {
        assert_eq!(found, recorded, "statements.txt:{number}");
    }
    assert_eq!(found.len(), recorded.lines().count());
}

fn bound(sql: &str) -> Vec<String> {
    let catalog = MemoryCatalog::new(&[
        ("public", "t", ["id", "v=7"]),
        ("public", "u", ["id", "x"]),
        ("archive", "t", ["id", "v"]),
    ]);
    let format = FormatSettings::default();
    let mut parameters = QueryParameters { may_grow: true, ..QueryParameters::default() };
    match Binder::new(&catalog, &format, &mut parameters)
        .bind_statement(&catalog, &parse_client_statement(sql).unwrap())
    {
        Ok(statement) => outline(&statement),
        Err(error) => vec![format!("{}: {}", error.sqlstate, error.message)],
    }
}
