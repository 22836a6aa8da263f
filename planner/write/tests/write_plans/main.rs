//! Plans the writes of `statements.txt`. The indented lines after each are its plan, as EXPLAIN prints it.
//! `UPDATE_ANSWERS=1 cargo test --test write_plans` rewrites them.
//!
//! Words in brackets before a statement name its circumstances. `COPY t`, `LOAD t` and `POINTS t` stand for the three
//! kinds of COPY. `catalog.rs` has the tables and routines.

mod catalog;

use meridian_pgtypes::FormatSettings;
use meridian_planner_binder::binder::{Binder, QueryParameters};
use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_syntax::trees::parse_client_statement;
use meridian_planner_write::actions::{ActionOrder, ActionProperties, pick_action_order};
use meridian_planner_write::calls::RowCompletion;
use meridian_planner_write::operation::{OperationPlan, plan_operation};
use meridian_planner_write::plan::{ChangeSite, CommitMode, KeyCheck, RowGrouping, WritePlan};
use meridian_planner_write::properties::{RowSource, WriteProperties};
use meridian_planner_write::rules::{BUFFERED_ROWS_MAX, VALUES_BATCH_ROWS, plan_write};
use meridian_planner_write::state::{TransactionScope, TransactionState};
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;

use self::catalog::MemoryCatalog;

const PATH: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/write_plans/statements.txt");
const INDENT: &str = "    ";

#[test]
fn writes_are_planned_as_recorded() {
    let recorded = std::fs::read_to_string(PATH).unwrap();
    let mut found = Vec::new();
    for line in recorded.lines().filter(|line| !line.starts_with(INDENT)) {
        found.push(line.to_owned());
        if is_statement(line) {
            let (write, state) = read_statement(line);
            let lines = plan_write(&write, &state).describe();
            found.extend(lines.iter().map(|(name, value)| format!("{INDENT}{name}: {value}")));
        }
    }

    if std::env::var_os("UPDATE_ANSWERS").is_some() {
        std::fs::write(PATH, found.join("\n") + "\n").unwrap();
        return;
    }
    for (number, (found, recorded)) in (1..).zip(found.iter().zip(recorded.lines())) {
        assert_eq!(found, recorded, "statements.txt:{number}");
    }
    assert_eq!(found.len(), recorded.lines().count());
}

#[test]
fn the_general_path_keeps_the_order_of_rows_and_takes_no_fast_path() {
    for line in std::fs::read_to_string(PATH).unwrap().lines().filter(|line| is_statement(line)) {
        let (write, state) = read_statement(line);
        let usual = plan_write(&write, &state);
        let general = plan_write(&write, &TransactionState { forces_general_path: true, ..state });

        assert!(!takes_fast_path(&general), "{line}: {general:?}");
        assert_eq!(general.row_order, usual.row_order, "{line}");
        assert_eq!(general.foreign_keys, usual.foreign_keys, "{line}");
    }
}

/// This also runs the assertions of `plan_write` in circumstances that the file lacks.
#[test]
fn no_write_commits_within_an_open_transaction() {
    for line in std::fs::read_to_string(PATH).unwrap().lines().filter(|line| is_statement(line)) {
        let (write, state) = read_statement(line);
        let open = TransactionState { scope: TransactionScope::Open, has_parameters: true, ..state };
        assert_eq!(plan_write(&write, &open).commit, CommitMode::WithTransaction, "{line}");

        let own = TransactionState { scope: TransactionScope::Statement, ..open };
        assert!(matches!(plan_write(&write, &own).commit, CommitMode::AfterStatement(_)), "{line}");
    }
}

#[test]
fn statement_triggers_fire_for_each_kind_of_change() {
    use TriggerEvent::{Delete, Insert, Update};
    let merge = "MERGE INTO triggered k USING plain p ON k.id = p.id \
        WHEN MATCHED AND p.v > 0 THEN DELETE WHEN MATCHED THEN UPDATE SET v = 1 WHEN NOT MATCHED THEN INSERT VALUES (1)";
    let cases: [(&str, &[TriggerEvent], &[usize]); 6] = [
        ("INSERT INTO triggered VALUES (1, 2)", &[Insert], &[]),
        ("INSERT INTO triggered VALUES (1, 2) ON CONFLICT (id) DO UPDATE SET v = 3", &[Insert, Update], &[1]),
        ("DELETE FROM triggered", &[Delete], &[]),
        ("DELETE FROM keyed", &[], &[]),
        ("UPDATE parent SET id = 1", &[], &[]),
        (merge, &[Insert, Update, Delete], &[1]),
    ];

    for (sql, events, assigned) in cases {
        let (_, plan) = find_properties(sql, false);
        assert_eq!((&plan.events[..], &plan.assigned[..]), (events, assigned), "{sql}");
    }
}

#[test]
fn an_action_stores_its_rows_singly_only_if_a_trigger_could_tell() {
    let catalog = MemoryCatalog::new();
    let table = catalog.table("reading_trigger");
    let read =
        ActionProperties { table, event: TriggerEvent::Delete, assigned: &[], row_count: 2, fires_triggers: true };
    assert_eq!(pick_action_order(read, &catalog), ActionOrder::Singly);

    for unobserved in [
        ActionProperties { row_count: 1, ..read },
        ActionProperties { fires_triggers: false, ..read },
        ActionProperties { table: catalog.table("triggered"), ..read },
    ] {
        assert_eq!(pick_action_order(unobserved, &catalog), ActionOrder::Together);
    }
}

fn takes_fast_path(plan: &WritePlan) -> bool {
    matches!(plan.change_site, Some(ChangeSite::DataNodes | ChangeSite::SingleRow { .. }))
        || matches!(plan.grouping, RowGrouping::Buffered(_))
        || plan.joins_executions
        || plan.key_check == KeyCheck::InWrite
        || plan.commit.is_with_last_write()
}

fn is_statement(line: &str) -> bool {
    !line.is_empty() && !line.starts_with("--") && !line.starts_with(INDENT)
}

fn read_statement(line: &str) -> (WriteProperties, TransactionState) {
    let (words, sql) = line.strip_prefix('[').and_then(|rest| rest.split_once("] ")).unwrap_or(("", line));
    let words: Vec<&str> = words.split_whitespace().collect();
    let (mut write, operation) = find_properties(sql, words.contains(&"by_key"));

    let mut state = TransactionState {
        fires_triggers: write.table.has_triggers,
        checker_calls_write: operation.checker_calls_write,
        ..TransactionState::default()
    };
    for word in words {
        match word {
            "open" => state.scope = TransactionScope::Open,
            "general" => state.forces_general_path = true,
            "parameters" => state.has_parameters = true,
            "after_insert" => state.follows_insert = true,
            "last_in_block" => state.commits_after_insert = true,
            "after_change" => state.has_buffered_changes = true,
            "free_keys" => state.had_free_keys = true,
            "old_cluster" => state.lacks_checking_writes = true,
            "no_pushdown" => state.pushdown.is_disabled = true,
            "mixed_releases" => state.pushdown.has_other_release = true,
            "long" => write.source = RowSource::Values { row_count: BUFFERED_ROWS_MAX + 1, is_plain: true },
            "two_batches" => write.source = RowSource::Values { row_count: VALUES_BATCH_ROWS + 1, is_plain: true },
            "by_key" => {}
            unknown => panic!("{unknown} is no circumstance"),
        }
    }
    (write, state)
}

fn find_properties(sql: &str, is_by_key: bool) -> (WriteProperties, OperationPlan) {
    let catalog = MemoryCatalog::new();
    for (word, source) in [("COPY ", RowSource::Copy), ("LOAD ", RowSource::Load), ("POINTS ", RowSource::Points)] {
        if let Some(name) = sql.strip_prefix(word) {
            let table = catalog.table(name);
            return (
                WriteProperties::for_copy(table, source, complete(table, &[0]), &catalog),
                OperationPlan::default(),
            );
        }
    }

    let format = FormatSettings::default();
    let mut parameters = QueryParameters { may_grow: true, ..QueryParameters::default() };
    let syntax = parse_client_statement(sql).unwrap();
    let bound = Binder::new(&catalog, &format, &mut parameters).bind_statement(&catalog, &syntax);

    let operation = bound.unwrap_or_else(|error| panic!("{sql}: {}", error.message)).main;
    let write = match &operation {
        BoundOperation::Insert(insert) => {
            let source = RowSource::for_insert(insert, true);
            WriteProperties::for_insert(insert, source, complete(&insert.table, &insert.given), &catalog)
        }
        BoundOperation::Change(change) => {
            let source = if is_by_key { RowSource::Key } else { RowSource::Query };
            let completion = change.assigned.as_ref().map(|_| complete(&change.table, &[0, 1]));
            WriteProperties::for_change(change, source, completion.unwrap_or_default(), &catalog)
        }
        BoundOperation::Merge(merge) => WriteProperties::for_merge(merge, &catalog),
        BoundOperation::Query(_) | BoundOperation::Lock(_) => panic!("{sql} is no write"),
    };
    (write, plan_operation(&operation, &catalog))
}

/// Stands in for the compiler of defaults. Only the second column of a table can have one.
fn complete<'a>(table: &Table, given: &'a [usize]) -> RowCompletion<'a> {
    let default = if given.contains(&1) { None } else { table.schema.columns[1].default.as_ref() };
    RowCompletion {
        given,
        is_tied_to_statement: default.is_some_and(|text| text.contains('(')),
        rejects_only_nulls: default.is_none(),
        ..RowCompletion::default()
    }
}
