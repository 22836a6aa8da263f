//! Foreign clauses in the definitions of tables, constraints, indexes, views and schemas.

use std::ops::ControlFlow;

use sqlparser::ast;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::TokenWithSpan;

use super::rejection::{ClauseCheck, reject};
use crate::keywords::keyword;

pub(super) fn statement(statement: &ast::Statement, tokens: &[TokenWithSpan]) -> ClauseCheck {
    // sqlparser reads the modifiers of a table after each CREATE, and leaves them out of other trees.
    let modifiers = |object: Keyword| tokens.iter().skip(1).map(keyword).take_while(move |word| *word != object);
    match statement {
        ast::Statement::CreateTable(table) => create_table(table),
        ast::Statement::AlterTable(alter) => alter_table(alter),
        ast::Statement::CreateIndex(index) => {
            // The options tune or describe the index, or say how to build it. None changes a result.
            let ast::CreateIndex {
                name: _,
                table_name: _,
                using: _,
                columns: _,
                unique: _,
                concurrently: _,
                r#async: _,
                if_not_exists: _,
                include: _,
                nulls_distinct: _,
                with: _,
                predicate: _,
                index_options: _,
                alter_options: _,
            } = index;
            reject(&[(modifiers(Keyword::INDEX).any(|word| word != Keyword::UNIQUE), "this modifier of CREATE INDEX")])
        }
        ast::Statement::CreateView(view) => {
            reject(&[(modifiers(Keyword::VIEW).any(|word| word == Keyword::VOLATILE), "CREATE VOLATILE VIEW")])?;
            create_view(view)
        }
        ast::Statement::CreateSchema {
            schema_name: _,
            or_replace,
            if_not_exists: _,
            with,
            options,
            default_collate_spec,
            clone,
        } => reject(&[
            (*or_replace || modifiers(Keyword::SCHEMA).next().is_some(), "a modifier of CREATE SCHEMA"),
            (with.is_some() || options.is_some(), "an option of a schema"),
            (default_collate_spec.is_some(), "DEFAULT COLLATE"),
            (clone.is_some(), "CLONE"),
        ]),
        // No other kind of definition is taken from sqlparser.
        _ => ControlFlow::Continue(()),
    }
}

fn create_table(table: &ast::CreateTable) -> ClauseCheck {
    // Each table is STRICT and WITHOUT ROWID. Sort keys, distribution keys and buckets only advise on the layout.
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
        without_rowid: _,
        like: _,
        clone: _,
        version: None,
        comment: None,
        on_commit: _,
        on_cluster,
        primary_key: None,
        order_by: _,
        partition_by: _,
        cluster_by: None,
        clustered_by: _,
        inherits: _,
        partition_of: _,
        for_values: _,
        strict: _,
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
        diststyle: _,
        distkey: _,
        sortkey: _,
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
    reject(&[
        (*hive_distribution != ast::HiveDistributionStyle::NONE, "PARTITIONED BY"),
        (hive_formats.is_some(), "a file format or location of a table"),
        (on_cluster.is_some(), "ON CLUSTER"),
        (*backup == Some(false), "BACKUP NO"),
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
            ast::AlterTableOperation::AddConstraint { constraint: added, not_valid: _ } => constraint(added)?,
            _ => {}
        }
    }
    reject(&[
        (location.is_some(), "LOCATION"),
        (on_cluster.is_some(), "ON CLUSTER"),
        (table_type.is_some(), "this form of ALTER TABLE"),
    ])
}

fn create_view(view: &ast::CreateView) -> ClauseCheck {
    // An existing view is an error in spite of OR ALTER. A replaced view keeps its grants, and no view stores rows.
    let ast::CreateView {
        or_alter: _,
        or_replace: _,
        materialized: _,
        secure,
        name: _,
        name_before_not_exists: _,
        columns,
        query: _,
        options: _,
        cluster_by: _,
        comment,
        with_no_schema_binding,
        if_not_exists: _,
        temporary: _,
        copy_grants: _,
        to,
        params,
    } = view;
    // The algorithm changes no result.
    if let Some(ast::CreateViewParams { algorithm: _, definer, security }) = params {
        let is_invoker = *security == Some(ast::CreateViewSecurity::Invoker);
        reject(&[(definer.is_some(), "DEFINER"), (is_invoker, "SQL SECURITY INVOKER")])?;
    }
    for ast::ViewColumnDef { name: _, data_type, options } in columns {
        reject(&[(data_type.is_some() || options.is_some(), "a type or option of a view's column")])?;
    }
    reject(&[
        (*secure, "CREATE SECURE VIEW"),
        (comment.is_some(), "COMMENT in CREATE VIEW"),
        (*with_no_schema_binding, "WITH NO SCHEMA BINDING"),
        (to.is_some(), "TO in CREATE VIEW"),
    ])
}

fn column(column: &ast::ColumnDef) -> ClauseCheck {
    let ast::ColumnDef { name: _, data_type: _, options } = column;
    let (mut default, mut generation) = (None, None);
    for ast::ColumnOptionDef { name: _, option } in options {
        match option {
            ast::ColumnOption::PrimaryKey(key) => primary_key(key)?,
            ast::ColumnOption::Unique(key) => unique_key(key)?,
            ast::ColumnOption::ForeignKey(key) => foreign_key(key)?,
            ast::ColumnOption::Check(condition) => check(condition)?,
            ast::ColumnOption::Default(value) => {
                reject(&[(*default.get_or_insert(value) != value, "a second DEFAULT")])?
            }
            ast::ColumnOption::Generated {
                generated_as: _,
                sequence_options: _,
                generation_expr: _,
                generation_expr_mode: _,
                generated_keyword: _,
            } => reject(&[(*generation.get_or_insert(option) != option, "a second GENERATED")])?,
            _ => {}
        }
    }
    ControlFlow::Continue(())
}

/// The name, method, options and included columns of a key's index change no result. No table inherits a check.
fn constraint(constraint: &ast::TableConstraint) -> ClauseCheck {
    match constraint {
        ast::TableConstraint::PrimaryKey(key) => primary_key(key),
        ast::TableConstraint::Unique(key) => unique_key(key),
        ast::TableConstraint::ForeignKey(key) => foreign_key(key),
        ast::TableConstraint::Check(condition) => check(condition),
        _ => ControlFlow::Continue(()),
    }
}

fn primary_key(key: &ast::PrimaryKeyConstraint) -> ClauseCheck {
    let ast::PrimaryKeyConstraint {
        name: _,
        index_name: _,
        index_type: _,
        columns: _,
        include: _,
        index_options: _,
        characteristics,
    } = key;
    characteristics.iter().try_for_each(enforcement)
}

fn unique_key(key: &ast::UniqueConstraint) -> ClauseCheck {
    let ast::UniqueConstraint {
        name: _,
        index_name: _,
        index_type_display: _,
        index_type: _,
        columns: _,
        include: _,
        index_options: _,
        characteristics,
        nulls_distinct: _,
    } = key;
    characteristics.iter().try_for_each(enforcement)
}

fn foreign_key(key: &ast::ForeignKeyConstraint) -> ClauseCheck {
    let ast::ForeignKeyConstraint {
        name: _,
        index_name: _,
        columns: _,
        foreign_table: _,
        referred_columns: _,
        on_delete: _,
        on_update: _,
        match_kind: _,
        characteristics,
    } = key;
    characteristics.iter().try_for_each(enforcement)
}

fn check(check: &ast::CheckConstraint) -> ClauseCheck {
    let ast::CheckConstraint { name: _, expr: _, no_inherit: _, enforced } = check;
    reject(&[(*enforced == Some(false), "NOT ENFORCED")])
}

fn enforcement(characteristics: &ast::ConstraintCharacteristics) -> ClauseCheck {
    let ast::ConstraintCharacteristics { deferrable: _, initially: _, enforced } = characteristics;
    reject(&[(*enforced == Some(false), "NOT ENFORCED")])
}
