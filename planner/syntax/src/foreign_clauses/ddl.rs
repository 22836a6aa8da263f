//! Foreign clauses in the definitions of tables, constraints, indexes and schemas.

use std::ops::ControlFlow;

use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::TokenWithSpan;

use super::expressions::type_name;
use super::rejection::{ClauseCheck, reject, reject_unless_legacy};
use crate::ignored_clauses::ignore;
use crate::keywords::keyword;

pub(super) fn statement(statement: &ast::Statement, tokens: &[TokenWithSpan]) -> ClauseCheck {
    // sqlparser reads the modifiers of a table after each CREATE, and leaves them out of other trees.
    let modifiers = |object: Keyword| tokens.iter().skip(1).map(keyword).take_while(move |word| *word != object);
    match statement {
        ast::Statement::CreateTable(table) => create_table(table),
        ast::Statement::AlterTable(alter) => alter_table(alter),
        ast::Statement::CreateIndex(index) => {
            create_index(index);
            let has_modifier = modifiers(Keyword::INDEX).any(|word| word != Keyword::UNIQUE);
            ignore(&[(has_modifier, "a modifier of CREATE INDEX")]);
            reject_unless_legacy(&[(has_modifier && index.unique, "this modifier of CREATE UNIQUE INDEX")])
        }

        ast::Statement::CreateSchema {
            schema_name: _,
            or_replace,
            if_not_exists: _,
            with,
            options,
            default_collate_spec,
            clone,
        } => {
            // An existing schema is an error in spite of OR REPLACE.
            ignore(&[
                (*or_replace, "OR REPLACE of a schema"),
                (with.is_some() || options.is_some(), "an option of a schema"),
            ]);
            let has_modifier = modifiers(Keyword::SCHEMA).any(|word| !matches!(word, Keyword::OR | Keyword::REPLACE));
            reject_unless_legacy(&[
                (has_modifier, "a modifier of CREATE SCHEMA"),
                (default_collate_spec.is_some(), "DEFAULT COLLATE"),
                (clone.is_some(), "CLONE"),
            ])
        }
        // No other kind of definition is taken from sqlparser.
        _ => ControlFlow::Continue(()),
    }
}

fn create_table(table: &ast::CreateTable) -> ClauseCheck {
    let ast::CreateTable {
        or_replace: _,
        temporary: _,
        unlogged: _,
        external: _,
        dynamic: false,
        global: _,
        if_not_exists: _,
        transient: false,
        volatile: false,
        iceberg: false,
        snapshot: false,
        name: _,
        columns,
        constraints,
        hive_distribution,
        hive_formats,
        table_options: _,
        file_format: None,
        location: None,
        query: _,
        without_rowid,
        like: _,
        clone: _,
        version: None,
        comment: None,
        on_commit: _,
        on_cluster,
        primary_key: None,
        order_by,
        partition_by: _,
        cluster_by: None,
        clustered_by,
        inherits: _,
        partition_of: _,
        for_values: _,
        strict,
        copy_grants: false,
        enable_schema_evolution: None,
        change_tracking: None,
        data_retention_time_in_days: None,
        max_data_extension_time_in_days: None,
        default_ddl_collation: None,
        with_aggregation_policy: None,
        with_row_access_policy: None,
        with_storage_lifecycle_policy: None,
        with_tags: None,
        external_volume: None,
        with_connection: None,
        base_location: None,
        catalog: None,
        catalog_sync: None,
        storage_serialization_policy: None,
        target_lag: None,
        warehouse: None,
        refresh_mode: None,
        initialize: None,
        require_user: false,
        diststyle,
        distkey,
        sortkey,
        backup,
        multiset: None,
        fallback: None,
        with_data: _,
    } = table
    else {
        return reject(&[(true, "this form of CREATE TABLE")]);
    };
    columns.iter().try_for_each(column)?;
    constraints.iter().try_for_each(constraint)?;
    let adds_columns = match hive_distribution {
        ast::HiveDistributionStyle::PARTITIONED { columns } => {
            columns.iter().any(|column| column.data_type != ast::DataType::Unspecified)
        }
        other => *other != ast::HiveDistributionStyle::NONE,
    };
    ignore(&[
        (*hive_distribution != ast::HiveDistributionStyle::NONE, "PARTITIONED BY"),
        (hive_formats.is_some(), "a file format of a table"),
        (*backup == Some(false), "BACKUP NO"),
        (*strict, "STRICT"),
        (*without_rowid, "WITHOUT ROWID"),
        (order_by.is_some() || sortkey.is_some(), "a sort key of a table"),
        (clustered_by.is_some() || diststyle.is_some() || distkey.is_some(), "a distribution of a table"),
    ]);
    reject_unless_legacy(&[
        (adds_columns, "PARTITIONED BY with new columns"),
        (hive_formats.as_ref().is_some_and(|format| format.location.is_some()), "a location of a table"),
        (on_cluster.is_some(), "ON CLUSTER"),
    ])
}

fn alter_table(alter: &ast::AlterTable) -> ClauseCheck {
    let ast::AlterTable { name: _, if_exists: _, only: _, operations, location, on_cluster, table_type, end_token: _ } =
        alter;
    for operation in operations {
        match operation {
            ast::AlterTableOperation::AddColumn {
                column_keyword: _,
                if_not_exists: _,
                column_def,
                column_position,
            } => {
                reject(&[(column_position.is_some(), "a position of a new column")])?;
                column(column_def)?;
            }
            // Existing rows are checked in spite of NOT VALID.
            ast::AlterTableOperation::AddConstraint { constraint: added, not_valid } => {
                ignore(&[(*not_valid, "NOT VALID")]);
                constraint(added)?;
            }
            ast::AlterTableOperation::AlterColumn {
                column_name: _,
                op: ast::AlterColumnOperation::SetDataType { data_type, using: _, had_set: _ },
            } => type_name(data_type)?,
            _ => {}
        }
    }
    reject_unless_legacy(&[(location.is_some(), "LOCATION"), (on_cluster.is_some(), "ON CLUSTER")])?;
    reject(&[(table_type.is_some(), "this form of ALTER TABLE")])
}

fn create_index(index: &ast::CreateIndex) {
    // Segments get their indexes in the background, also without CONCURRENTLY.
    let ast::CreateIndex {
        name,
        table_name: _,
        using,
        columns,
        unique,
        concurrently: _,
        r#async,
        if_not_exists: _,
        include,
        nulls_distinct: _,
        with,
        predicate: _,
        index_options,
        alter_options,
    } = index;
    if *unique {
        key_index(columns, include, using.as_ref().is_some_and(|method| *method != ast::IndexType::BTree));
    } else {
        // The catalog shows the method and the classes, but all indexes have one structure.
        ignore(&[
            (using.as_ref().is_some_and(|method| *method != ast::IndexType::BTree), "the method of an index"),
            (columns.iter().any(|part| part.operator_class.is_some()), "an operator class"),
        ]);
    }
    let has_operator = |part: &ast::IndexColumn| matches!(part.column.options.sort, Some(ast::OrderBySort::Using(_)));
    ignore(&[
        (name.as_ref().is_some_and(|name| name.0.len() > 1), "the schema in the name of an index"),
        (*r#async, "ASYNC"),
        (!with.is_empty(), "a storage parameter"),
        (
            !index_options.is_empty() || !alter_options.is_empty() || columns.iter().any(has_operator),
            "an option of an index",
        ),
    ]);
}

/// The catalog keeps only the values of a key. Nothing else about its index changes a result.
fn key_index(parts: &[ast::IndexColumn], include: &[ast::Ident], has_options: bool) {
    ignore(&[(!include.is_empty(), "INCLUDE in a unique index"), (has_options, "an option of an index")]);
    for ast::IndexColumn { column: ast::OrderByExpr { expr: _, options, with_fill: _ }, operator_class } in parts {
        let ast::OrderByOptions { sort, nulls_first } = options;
        ignore(&[
            (*sort == Some(ast::OrderBySort::Desc) || *nulls_first == Some(true), "the order of a unique index"),
            (operator_class.is_some(), "the operator class of a unique index"),
        ]);
    }
}

fn column(column: &ast::ColumnDef) -> ClauseCheck {
    let ast::ColumnDef { name: _, data_type, options } = column;
    type_name(data_type)?;
    let has = |wanted: ast::ColumnOption| options.iter().any(|written| written.option == wanted);
    ignore(&[(has(ast::ColumnOption::Null) && has(ast::ColumnOption::NotNull), "NULL beside NOT NULL")]);
    let (mut default, mut generation) = (None, None);
    for ast::ColumnOptionDef { name: _, option } in options {
        match option {
            ast::ColumnOption::PrimaryKey(key) => primary_key(key)?,
            ast::ColumnOption::Unique(key) => unique_key(key)?,
            ast::ColumnOption::ForeignKey(key) => foreign_key(key)?,
            ast::ColumnOption::Check(condition) => check(condition)?,
            ast::ColumnOption::Default(value) => {
                reject_unless_legacy(&[(*default.get_or_insert(value) != value, "a second DEFAULT")])?
            }
            ast::ColumnOption::Generated {
                generated_as: _,
                sequence_options: _,
                generation_expr: _,
                generation_expr_mode: _,
                generated_keyword: _,
            } => reject_unless_legacy(&[(*generation.get_or_insert(option) != option, "a second GENERATED")])?,
            _ => {}
        }
    }
    ControlFlow::Continue(())
}

fn constraint(constraint: &ast::TableConstraint) -> ClauseCheck {
    match constraint {
        ast::TableConstraint::PrimaryKey(key) => primary_key(key),
        ast::TableConstraint::Unique(key) => unique_key(key),
        ast::TableConstraint::ForeignKey(key) => foreign_key(key),
        ast::TableConstraint::Check(condition) => check(condition),
        ast::TableConstraint::PrimaryKeyUsingIndex(using) | ast::TableConstraint::UniqueUsingIndex(using) => {
            let ast::ConstraintUsingIndex { name: _, index_name: _, characteristics } = using;
            characteristics.iter().try_for_each(enforcement)
        }
        _ => ControlFlow::Continue(()),
    }
}

fn primary_key(key: &ast::PrimaryKeyConstraint) -> ClauseCheck {
    let ast::PrimaryKeyConstraint { name: _, index_name, index_type, columns, include, index_options, characteristics } =
        key;
    key_index(columns, include, index_name.is_some() || index_type.is_some() || !index_options.is_empty());
    characteristics.iter().try_for_each(enforcement)
}

fn unique_key(key: &ast::UniqueConstraint) -> ClauseCheck {
    let ast::UniqueConstraint {
        name: _,
        index_name,
        index_type,
        columns,
        include,
        index_options,
        characteristics,
        index_type_display: _,
        nulls_distinct: _,
    } = key;
    key_index(columns, include, index_name.is_some() || index_type.is_some() || !index_options.is_empty());
    characteristics.iter().try_for_each(enforcement)
}

fn foreign_key(key: &ast::ForeignKeyConstraint) -> ClauseCheck {
    let ast::ForeignKeyConstraint {
        name: _,
        index_name,
        columns: _,
        foreign_table: _,
        referred_columns: _,
        on_delete: _,
        on_update: _,
        match_kind: _,
        characteristics,
    } = key;
    ignore(&[(index_name.is_some(), "an option of an index")]);
    characteristics.iter().try_for_each(enforcement)
}

/// No table inherits a check.
fn check(check: &ast::CheckConstraint) -> ClauseCheck {
    let ast::CheckConstraint { name: _, expr: _, no_inherit: _, enforced } = check;
    reject_unless_legacy(&[(*enforced == Some(false), "NOT ENFORCED")])
}

fn enforcement(characteristics: &ast::ConstraintCharacteristics) -> ClauseCheck {
    let ast::ConstraintCharacteristics { deferrable: _, initially: _, enforced } = characteristics;
    reject_unless_legacy(&[(*enforced == Some(false), "NOT ENFORCED")])
}
