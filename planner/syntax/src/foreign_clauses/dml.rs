//! Foreign clauses of INSERT, UPDATE, DELETE, MERGE and TRUNCATE. Optimizer hints are comments, and so harmless.

use std::ops::ControlFlow;

use sqlparser::ast;

use super::queries::{joins, select_item};
use super::rejection::{ClauseCheck, reject, reject_unless_legacy};
use crate::ignored_clauses::ignore;

pub(super) fn insert(insert: &ast::Insert) -> ClauseCheck {
    let ast::Insert {
        insert_token: _,
        optimizer_hints: _,
        or,
        ignore: skips_conflicts,
        into: _,
        table: _,
        table_alias: _,
        columns: _,
        overwrite,
        source: _,
        assignments,
        partitioned,
        after_columns,
        has_table_keyword: _,
        on: _,
        returning,
        output,
        replace_into,
        priority,
        insert_alias,
        settings,
        format_clause,
        multi_table_insert_type,
        multi_table_into_clauses,
        multi_table_when_clauses,
        multi_table_else_clause,
    } = insert;
    // A conflict aborts the statement and its transaction in any case.
    let aborts = matches!(
        or,
        None | Some(ast::SqliteOnConflict::Abort | ast::SqliteOnConflict::Fail | ast::SqliteOnConflict::Rollback)
    );
    ignore(&[(or.is_some(), "OR ABORT, FAIL or ROLLBACK")]);
    let has_several_tables = multi_table_insert_type.is_some()
        || !multi_table_into_clauses.is_empty()
        || !multi_table_when_clauses.is_empty()
        || multi_table_else_clause.is_some();
    returning.iter().flatten().try_for_each(select_item)?;
    reject_unless_legacy(&[
        (!aborts || *skips_conflicts || *replace_into, "a conflict clause other than ON CONFLICT"),
        (*overwrite, "INSERT OVERWRITE"),
        (partitioned.is_some() || !after_columns.is_empty(), "PARTITION in INSERT"),
        (output.is_some(), "OUTPUT"),
    ])?;
    reject(&[
        (!assignments.is_empty(), "INSERT ... SET"),
        (priority.is_some(), "a priority of INSERT"),
        (insert_alias.is_some(), "an alias of the inserted rows"),
        (settings.is_some(), "SETTINGS"),
        (format_clause.is_some(), "FORMAT"),
        (has_several_tables, "INSERT into several tables"),
    ])
}

pub(super) fn update(update: &ast::Update) -> ClauseCheck {
    let ast::Update {
        update_token: _,
        optimizer_hints: _,
        table,
        assignments: _,
        from,
        selection: _,
        returning,
        output,
        or,
        order_by,
        limit,
    } = update;
    target(&table.relation)?;
    if let Some(ast::UpdateTableFromKind::AfterSet(from)) = from {
        from.iter().try_for_each(joins)?;
    }
    returning.iter().flatten().try_for_each(select_item)?;
    reject_unless_legacy(&[(output.is_some(), "OUTPUT")])?;
    reject(&[
        (or.is_some(), "a conflict clause in UPDATE"),
        (!order_by.is_empty() || limit.is_some(), "ORDER BY or LIMIT in UPDATE"),
    ])
}

pub(super) fn delete(delete: &ast::Delete) -> ClauseCheck {
    let ast::Delete {
        delete_token: _,
        optimizer_hints: _,
        tables,
        from,
        using,
        selection: _,
        returning,
        output,
        order_by,
        limit,
    } = delete;
    let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) = from;
    using.iter().flatten().try_for_each(joins)?;
    from.iter().try_for_each(|table| target(&table.relation))?;
    returning.iter().flatten().try_for_each(select_item)?;
    reject_unless_legacy(&[(output.is_some(), "OUTPUT")])?;
    reject(&[
        (!tables.is_empty(), "a table between DELETE and FROM"),
        (!order_by.is_empty() || limit.is_some(), "ORDER BY or LIMIT in DELETE"),
    ])
}

pub(super) fn merge(merge: &ast::Merge) -> ClauseCheck {
    let ast::Merge { merge_token: _, optimizer_hints: _, into: _, table, source: _, on: _, clauses: _, output } = merge;
    target(table)?;
    reject(&[(output.is_some(), "OUTPUT or RETURNING in MERGE")])
}

pub(super) fn truncate(truncate: &ast::Truncate) -> ClauseCheck {
    // A missing table is an error in spite of IF EXISTS, which loses nothing.
    let ast::Truncate { table_names: _, partitions, table: _, if_exists, identity: _, cascade: _, on_cluster } =
        truncate;
    ignore(&[(*if_exists, "IF EXISTS in TRUNCATE")]);
    reject_unless_legacy(&[(on_cluster.is_some(), "ON CLUSTER")])?;
    // Ignoring a choice of rows would remove all others too, so no routine may go on with it.
    reject(&[(partitions.is_some(), "PARTITION in TRUNCATE")])
}

/// Rejects the clauses that only a table in FROM may have. The walk checks the target as such a table, too.
fn target(factor: &ast::TableFactor) -> ClauseCheck {
    let ast::TableFactor::Table {
        name: _,
        alias,
        args: _,
        with_hints: _,
        version: _,
        with_ordinality: _,
        partitions: _,
        json_path: _,
        sample,
        index_hints: _,
    } = factor
    else {
        return ControlFlow::Continue(());
    };
    reject_unless_legacy(&[(
        alias.as_ref().is_some_and(|alias| !alias.columns.is_empty()),
        "a list after the alias of the target table",
    )])?;
    reject(&[(sample.is_some(), "TABLESAMPLE after the target table")])
}
