//! CREATE TABLE: converts sqlparser's tree to our columns. Options that are not supported are rejected by name, never
//! ignored.

use meridian_planner_base::error::SqlError;
use meridian_proto::constraint::{GeneratedColumn, GeneratedKind};
use meridian_proto::continuous::INTERNAL;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, DUPLICATE_COLUMN, SYNTAX_ERROR, UNDEFINED_OBJECT};
use meridian_proto::{ColumnId, SqlType};
use sqlparser::ast::{self, ColumnOption, CreateTableOptions, Expr};

use super::constraints;
use super::sequences::{of_type, serial_type, with_options};
use crate::grammar::is_legacy;
use crate::ignored_clauses::note_ignored;
use crate::name::{QualifiedName, identifier, object_name};
use crate::parts::tables::CreateTable;
pub use crate::parts::tables::{ColumnValue, NewColumn};
use crate::spellings::SEQUENCE_QUOTE;
use crate::trees::bare;
use crate::types::{collation_name, element_type, has_foreign_schema, modifier, sql_type};
use crate::unbuilt::{INHERITANCE, INSTEAD_OF_DUMP, PARTITIONING, unbuilt};

pub(crate) fn create_table(table: &ast::CreateTable) -> Result<CreateTable, SqlError> {
    reject_unsupported_forms(table)?;
    let (mut specs, mut sequences, mut generated) = (Vec::new(), Vec::new(), Vec::new());
    let mut user_types = Vec::new();
    let mut collations = Vec::new();
    let mut values = Vec::new();
    let mut columns: Vec<Column> = Vec::with_capacity(table.columns.len());
    for definition in &table.columns {
        let new = new_column(definition)?;
        let id = ColumnId(columns.len() as u16 + 1);
        specs.extend(new.constraints);
        sequences.extend(new.sequence.map(|sequence| (id, sequence, new.sequence_name)));
        generated.extend(new.generated.map(|kind| GeneratedColumn { column: id, kind }));
        user_types.extend(new.user_type.map(|name| (columns.len(), name)));
        collations.extend(new.collation.map(|name| (columns.len(), name)));
        let column = new.column;
        values.extend(new.value.map(|value| (column.name.clone(), value)));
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
        values,
        sequences,
        generated,
        user_types,
        collations,
        if_not_exists: table.if_not_exists,
        ..CreateTable::default()
    })
}

fn reject_unsupported_forms(table: &ast::CreateTable) -> Result<(), SqlError> {
    let reject = |what: &str| Err(SqlError::unsupported(format!("{what} is not supported")));

    if table.like.is_some() || table.clone.is_some() {
        return reject("LIKE after a column");
    }
    let is_internal =
        |name: &ast::ObjectName| object_name(name).is_ok_and(|name| name.schema.as_deref() == Some(INTERNAL));
    let is_compressed =
        |column: &ast::ColumnDef| matches!(&column.data_type, ast::DataType::Custom(name, _) if is_internal(name));
    let is_chunk = table.inherits.is_some() || table.columns.is_empty() || table.columns.iter().any(is_compressed);
    if is_internal(&table.name) && is_chunk {
        return Err(SqlError::unsupported("chunks cannot be created as tables").with_hint(INSTEAD_OF_DUMP));
    }
    if table.inherits.is_some() {
        return Err(unbuilt(INHERITANCE));
    }
    if table.partition_of.is_some() || table.partition_by.is_some() {
        return Err(unbuilt(PARTITIONING));
    }
    if table.external || table.or_replace || table.on_commit.is_some() {
        return reject("this form of CREATE TABLE");
    }
    match &table.table_options {
        CreateTableOptions::None => Ok(()),
        _ => reject("CREATE TABLE ... WITH"),
    }
}

/// Reads a column with its constraints.
pub(crate) fn new_column(definition: &ast::ColumnDef) -> Result<NewColumn, SqlError> {
    let ast::ColumnDef { name, data_type, options } = definition;
    let sequence = serial_type(data_type).map(|sql_type| of_type(&sql_type)).transpose()?;
    let sql_type = serial_type(data_type).map_or_else(|| stored_type(data_type), Ok)?;
    let mut new = NewColumn {
        column: Column {
            id: ColumnId(0),
            name: identifier(name),
            sql_type,
            not_null: false,
            default: None,
            modifier: modifier(data_type)?,
            missing: None,
            collation: None,
        },
        constraints: Vec::new(),
        sequence,
        sequence_name: None,
        value: None,
        generated: None,
        user_type: user_type(data_type),
        collation: None,
        if_not_exists: false,
    };
    options.iter().try_for_each(|option| new.add_option(option))?;
    if new.sequence.is_some() && new.value.take().is_some() && !is_legacy() {
        return Err(new.second_value());
    }
    new.column.not_null |= new.sequence.is_some();
    Ok(new)
}

impl NewColumn {
    fn add_option(&mut self, written: &ast::ColumnOptionDef) -> Result<(), SqlError> {
        let ast::ColumnOptionDef { name, option } = written;
        self.constraints.extend(constraints::of_column(&self.column.name, written)?);
        match option {
            ColumnOption::Null | ColumnOption::Unique(_) | ColumnOption::ForeignKey(_) | ColumnOption::Check(_) => {}
            ColumnOption::NotNull | ColumnOption::PrimaryKey(_) => self.column.not_null = true,
            ColumnOption::Collation(collation) if !has_foreign_schema(collation) => {
                if !matches!(self.column.sql_type.innermost(), SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_))
                    && !is_legacy()
                {
                    let message = format!("collations are not supported by type {}", self.column.sql_type);
                    return Err(SqlError::new(DATATYPE_MISMATCH, message));
                }
                self.collation = Some(collation_name(collation)?);
            }
            ColumnOption::Default(Expr::Value(constant))
                if constant.value == ast::Value::Null && self.sequence.is_some() && self.generated.is_none() =>
            {
                note_ignored("DEFAULT NULL of a serial column")
            }
            ColumnOption::Default(value) => self.set_value(ColumnValue::Default(value.clone()))?,
            // sqlparser demands STORED after an expression.
            ColumnOption::Generated {
                generated_as,
                sequence_options,
                generation_expr,
                generation_expr_mode: _,
                generated_keyword: _,
            } => {
                if let Some(value) = generation_expr {
                    return self.set_value(ColumnValue::Generated(bare(value)));
                }
                let options = sequence_options.as_deref().unwrap_or_default();
                self.sequence = Some(with_options(of_type(&self.column.sql_type)?, options)?);
                self.sequence_name =
                    name.as_ref().filter(|name| name.quote_style == Some(SEQUENCE_QUOTE)).map(identifier);
                self.generated = Some(GeneratedKind::Identity { is_always: *generated_as == ast::GeneratedAs::Always });
            }
            other => return Err(SqlError::unsupported(format!("column option {other} is not supported"))),
        }
        Ok(())
    }

    fn set_value(&mut self, value: ColumnValue) -> Result<(), SqlError> {
        if self.value.as_ref().is_some_and(|earlier| *earlier != value) && !is_legacy() {
            return Err(self.second_value());
        }
        self.value = Some(value);
        Ok(())
    }

    fn second_value(&self) -> SqlError {
        SqlError::new(
            SYNTAX_ERROR,
            format!("column \"{}\" has more than one default or generation expression", self.column.name),
        )
    }
}

/// The name of a type that is not built in, also of the elements of an array. Only the catalog knows whether it
/// exists.
pub fn user_type(data_type: &ast::DataType) -> Option<QualifiedName> {
    if let Some(element) = element_type(data_type) {
        return user_type(element);
    }
    let ast::DataType::Custom(name, arguments) = data_type else { return None };
    let is_unknown = arguments.is_empty() && sql_type(data_type).is_err_and(|error| error.sqlstate == UNDEFINED_OBJECT);
    object_name(name).ok().filter(|_| is_unknown)
}

/// The type in which a column's values are stored. Text stands in for a type that the catalog must look up.
pub(crate) fn stored_type(data_type: &ast::DataType) -> Result<SqlType, SqlError> {
    match (user_type(data_type), data_type) {
        (None, _) => sql_type(data_type),
        (_, ast::DataType::Array(_)) => Ok(SqlType::Array(Box::new(SqlType::Text))),
        _ => Ok(SqlType::Text),
    }
}
