//! CREATE TABLE: converts sqlparser's tree to our columns. Options that are not supported are refused by name, never
//! ignored.

use meridian_planner_base::error::SqlError;
use meridian_proto::constraint::{Generated, GeneratedKind};
use meridian_proto::object::Sequence;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_COLUMN, FEATURE_NOT_SUPPORTED, SYNTAX_ERROR, UNDEFINED_OBJECT};
use meridian_proto::{ColumnId, SqlType};
use sqlparser::ast::{self, ColumnOption, CreateTableOptions, Expr};

use super::alter_table::NewColumn;
use super::constraints;
use super::sequences::{of_type, serial_type, with_options};
use crate::name::{Name, identifier, object_name};
use crate::printing::sql_text;
use crate::spellings::SEQUENCE_QUOTE;
use crate::statement::CreateTable;
use crate::trees::bare_text;
use crate::types::{modifier, sql_type};

pub(crate) fn create_table(table: &ast::CreateTable) -> Result<CreateTable, SqlError> {
    refuse_forms(table)?;
    let (mut specs, mut sequences, mut generated) = (Vec::new(), Vec::new(), Vec::new());
    let mut user_types = Vec::new();
    let mut columns: Vec<Column> = Vec::with_capacity(table.columns.len());
    for definition in &table.columns {
        let new = new_column(definition)?;
        let id = ColumnId(columns.len() as u16 + 1);
        specs.extend(new.constraints);
        sequences.extend(new.sequence.map(|sequence| (id, sequence, new.sequence_name)));
        generated.extend(new.generated.map(|kind| Generated { column: id, kind }));
        user_types.extend(new.user_type.map(|name| (columns.len(), name)));
        let column = new.column;
        if columns.iter().any(|known| known.name == column.name) {
            return Err(SqlError::new(
                DUPLICATE_COLUMN,
                format!("column \"{}\" specified more than once", column.name),
            ));
        }
        columns.push(column);
    }
    for constraint in &table.constraints {
        specs.push(constraints::of_table(constraint)?);
    }
    Ok(CreateTable {
        table: object_name(&table.name)?,
        columns,
        constraints: specs,
        sequences,
        generated,
        user_types,
        if_not_exists: table.if_not_exists,
        ..CreateTable::default()
    })
}

fn refuse_forms(table: &ast::CreateTable) -> Result<(), SqlError> {
    let refuse = |what: &str| Err(SqlError::unsupported(format!("{what} is not supported")));

    if table.like.is_some() || table.clone.is_some() {
        return refuse("LIKE behind a column");
    }
    if table.inherits.is_some() || table.partition_of.is_some() || table.partition_by.is_some() {
        return refuse("declarative partitioning and inheritance")
            .map_err(|error: SqlError| error.with_hint("Use create_hypertable to partition by time."));
    }
    if table.external || table.or_replace || table.on_commit.is_some() {
        return refuse("this form of CREATE TABLE");
    }
    match &table.table_options {
        CreateTableOptions::None => Ok(()),
        _ => refuse("CREATE TABLE ... WITH"),
    }
}

/// Reads a column with its constraints.
pub(crate) fn new_column(definition: &ast::ColumnDef) -> Result<NewColumn, SqlError> {
    let mut column = column(definition)?;
    let mut constraints = Vec::new();
    for option in &definition.options {
        constraints.extend(constraints::of_column(&column.name, option)?);
    }
    let mut sequence = serial_type(&definition.data_type).map(|sql_type| of_type(&sql_type)).transpose()?;
    let mut generated = None;
    if let Some((kind, own)) = generated_kind(definition, &column)? {
        generated = Some(kind);
        sequence = own;
    }
    column.not_null |= sequence.is_some();
    let mut names = definition.options.iter().filter_map(|option| option.name.as_ref());
    let sequence_name = names.find(|name| name.quote_style == Some(SEQUENCE_QUOTE)).map(|name| name.value.clone());
    Ok(NewColumn {
        column,
        constraints,
        sequence,
        sequence_name,
        user_type: user_type(&definition.data_type),
        generated,
        if_not_exists: false,
    })
}

fn column(definition: &ast::ColumnDef) -> Result<Column, SqlError> {
    let mut column = Column {
        id: ColumnId(0),
        name: identifier(&definition.name),
        sql_type: serial_type(&definition.data_type).map_or_else(|| stored_type(&definition.data_type), Ok)?,
        not_null: false,
        default: None,
        modifier: modifier(&definition.data_type)?,
    };
    for option in &definition.options {
        match &option.option {
            ColumnOption::Null => {}
            ColumnOption::NotNull => column.not_null = true,
            ColumnOption::Default(expr) => {
                check_default(expr)?;
                column.default = Some(sql_text(expr));
            }
            ColumnOption::PrimaryKey(_) => column.not_null = true,
            ColumnOption::Unique(_) | ColumnOption::ForeignKey(_) | ColumnOption::Check(_) => {}
            ColumnOption::Generated { .. } => {}
            ColumnOption::Collation(name)
                if matches!(name.to_string().as_str(), "\"C\"" | "\"POSIX\"" | "\"default\"") => {}
            other => return Err(SqlError::unsupported(format!("column option {other} is not supported"))),
        }
    }
    Ok(column)
}

/// GENERATED ... AS IDENTITY with its sequence, or GENERATED ALWAYS AS (...) STORED.
fn generated_kind(
    definition: &ast::ColumnDef,
    column: &Column,
) -> Result<Option<(GeneratedKind, Option<Sequence>)>, SqlError> {
    let option = definition.options.iter().find_map(|option| match &option.option {
        ColumnOption::Generated { generated_as, sequence_options, generation_expr, generation_expr_mode, .. } => {
            Some((generated_as, sequence_options, generation_expr, generation_expr_mode))
        }
        _ => None,
    });
    let Some((generated_as, options, expr, mode)) = option else { return Ok(None) };
    if column.default.is_some() {
        let message = format!("both default and generation expression specified for column \"{}\"", column.name);
        return Err(SqlError::new(SYNTAX_ERROR, message));
    }
    if let Some(expr) = expr {
        if *mode != Some(ast::GeneratedExpressionMode::Stored) {
            return Err(SqlError::unsupported("virtual generated columns are not supported").with_hint("Add STORED."));
        }
        return Ok(Some((GeneratedKind::Stored(bare_text(expr)), None)));
    }
    let sequence = with_options(of_type(&column.sql_type)?, options.as_deref().unwrap_or_default())?;
    let is_always = *generated_as == ast::GeneratedAs::Always;
    Ok(Some((GeneratedKind::Identity { is_always }, Some(sequence))))
}

fn check_default(expr: &Expr) -> Result<(), SqlError> {
    match expr {
        Expr::Identifier(name) if !name.value.to_ascii_lowercase().starts_with("current_") => {
            Err(SqlError::new(FEATURE_NOT_SUPPORTED, "cannot use column reference in DEFAULT expression"))
        }
        Expr::Subquery(_) | Expr::Exists { .. } => {
            Err(SqlError::new(FEATURE_NOT_SUPPORTED, "cannot use subquery in DEFAULT expression"))
        }
        _ => Ok(()),
    }
}

/// The name of a type that is not built in, also of the elements of an array. Only the catalog knows whether it
/// exists.
pub fn user_type(data_type: &ast::DataType) -> Option<Name> {
    if let ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(element, _)) = data_type {
        return user_type(element);
    }
    let ast::DataType::Custom(name, arguments) = data_type else { return None };
    let is_unknown = arguments.is_empty() && sql_type(data_type).is_err_and(|error| error.sqlstate == UNDEFINED_OBJECT);
    object_name(name).ok().filter(|_| is_unknown)
}

/// The type in which a column's values are stored. Texts stand in for a type that the catalog must look up.
pub(crate) fn stored_type(data_type: &ast::DataType) -> Result<SqlType, SqlError> {
    match (user_type(data_type), data_type) {
        (None, _) => sql_type(data_type),
        (_, ast::DataType::Array(_)) => Ok(SqlType::Array(Box::new(SqlType::Text))),
        _ => Ok(SqlType::Text),
    }
}
