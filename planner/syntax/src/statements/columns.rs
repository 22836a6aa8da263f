//! The definitions of columns, and the list of a CREATE TABLE.

use meridian_planner_base::error::SqlError;
use meridian_proto::constraint::{GeneratedColumn, GeneratedKind};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, DUPLICATE_COLUMN, SYNTAX_ERROR, UNDEFINED_OBJECT};
use meridian_proto::{ColumnId, SqlType};
use sqlparser::ast::{self, Expr};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::sequences::{identity_options, of_type, serial_type};
use super::tuning::TUNING;
use super::written_constraints::{column_constraint, constraint_name};
use crate::grammar::is_legacy;
use crate::leniency::SyntaxExtension;
use crate::name::{QualifiedName, object_name};
use crate::parser::{Parsed, Parser};
use crate::parts::tables::CreateTable;
pub use crate::parts::tables::{ColumnValue, NewColumn};
use crate::trees::bare;
use crate::types::{collation_name, element_type, has_foreign_schema, modifier, sql_type};

impl CreateTable {
    /// The table that stands for a domain or a composite type.
    pub(super) fn of_type(columns: Vec<NewColumn>) -> Result<Self, SqlError> {
        let mut table = Self { table: QualifiedName { schema: None, name: "t".to_owned() }, ..Self::default() };
        columns.into_iter().try_for_each(|column| table.add_column(column))?;
        Ok(table)
    }

    pub(super) fn add_column(&mut self, new: NewColumn) -> Result<(), SqlError> {
        let column = new.column;
        if self.columns.iter().any(|known| known.name == column.name) {
            let message = format!("column \"{}\" specified more than once", column.name);
            return Err(SqlError::new(DUPLICATE_COLUMN, message));
        }

        let index = self.columns.len();
        let id = ColumnId(index as u16 + 1);
        self.constraints.extend(new.constraints);
        self.sequences.extend(new.sequence.map(|sequence| (id, sequence, new.sequence_name)));
        self.generated.extend(new.generated.map(|kind| GeneratedColumn { column: id, kind }));
        self.user_types.extend(new.user_type.map(|name| (index, name)));
        self.collations.extend(new.collation.map(|name| (index, name)));
        self.values.extend(new.value.map(|value| (column.name.clone(), value)));
        self.columns.push(column);
        Ok(())
    }
}

/// Reads a column with its options.
pub(super) fn new_column(parser: &mut Parser) -> Parsed<NewColumn> {
    let name = parser.folded_name()?;
    column_named(parser, name)
}

/// Reads a column from its type on.
pub(super) fn column_named(parser: &mut Parser, name: String) -> Parsed<NewColumn> {
    let mut new = NewColumn::try_new(name, &parser.data_type()?)?;
    if parser.eat_word("compression") {
        parser.ignore(TUNING);
        parser.any_word()?;
    }
    while new.read_option(parser)? {}

    if new.sequence.is_some() && new.value.take().is_some() && !is_legacy() {
        return Err(new.second_value());
    }
    new.column.not_null |= new.sequence.is_some();
    Ok(new)
}

/// Reads `{ALWAYS | BY DEFAULT} AS` after GENERATED, and returns whether it was ALWAYS.
pub(super) fn is_generated_always(parser: &mut Parser) -> Parsed<bool> {
    let is_always = parser.eat_word("always");
    if !is_always {
        parser.expect_word("by")?;
        parser.expect_word("default")?;
    }
    parser.expect_word("as").map(|()| is_always)
}

impl NewColumn {
    fn try_new(name: String, data_type: &ast::DataType) -> Result<Self, SqlError> {
        let sequence = serial_type(data_type).map(|sql_type| of_type(&sql_type)).transpose()?;
        let column = Column {
            id: ColumnId(0),
            name,
            sql_type: serial_type(data_type).map_or_else(|| stored_type(data_type), Ok)?,
            not_null: false,
            default: None,
            modifier: modifier(data_type)?,
            missing: None,
            collation: None,
        };
        Ok(Self {
            column,
            constraints: Vec::new(),
            sequence,
            sequence_name: None,
            value: None,
            generated: None,
            user_type: user_type(data_type),
            collation: None,
            if_not_exists: false,
        })
    }

    /// Returns whether there was an option.
    fn read_option(&mut self, parser: &mut Parser) -> Parsed<bool> {
        let name = constraint_name(parser)?;
        let has_name = name.is_some();
        let is_primary = parser.keyword() == K::PRIMARY;
        if let Some(constraint) = column_constraint(parser, &self.column.name, name)? {
            self.constraints.push(constraint);
            self.column.not_null |= is_primary;
            return Ok(true);
        }

        match parser.keyword() {
            K::NOT | K::NULL => self.read_nullability(parser)?,
            K::DEFAULT => self.read_default(parser)?,
            K::GENERATED => self.read_generation(parser)?,
            K::COLLATE if !has_name || parser.accepts(SyntaxExtension::IdleClause) => self.read_collation(parser)?,
            K::ASC | K::DESC if parser.accepts(SyntaxExtension::IdleClause) => {
                parser.ignore("ASC or DESC of a column");
                parser.skip(1);
            }
            K::AUTO_INCREMENT | K::AUTOINCREMENT | K::IDENTITY if is_legacy() => parser.skip(1),
            _ if has_name => return Err(parser.error()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn read_nullability(&mut self, parser: &mut Parser) -> Parsed<()> {
        let is_not_null = parser.eat_word("not");
        parser.expect_word("null")?;
        if !is_not_null && (self.column.not_null || parser.is_word("not")) {
            parser.ignore("NULL beside NOT NULL");
        }
        self.column.not_null |= is_not_null;
        Ok(())
    }

    fn read_default(&mut self, parser: &mut Parser) -> Parsed<()> {
        parser.skip(1);
        let value = parser.column_default()?;
        let is_null = matches!(&value, Expr::Value(constant) if constant.value == ast::Value::Null);
        if is_null && self.sequence.is_some() && self.generated.is_none() {
            parser.ignore("DEFAULT NULL of a serial column");
            return Ok(());
        }
        self.set_value(ColumnValue::Default(value))
    }

    fn read_generation(&mut self, parser: &mut Parser) -> Parsed<()> {
        parser.skip(1);
        let is_always = is_generated_always(parser)?;
        if is_always && parser.is(&Token::LParen) {
            let value = parser.parenthesized(Parser::expression)?;
            parser.expect_word("stored")?;
            return self.set_value(ColumnValue::Generated(bare(&value)));
        }

        let options = identity_options(parser)?;
        let sequence = Some(options.create(&self.column.sql_type)?);
        let generated = Some(GeneratedKind::Identity { is_always });
        if self.generated.is_some() && (self.generated != generated || self.sequence != sequence) && !is_legacy() {
            return Err(self.second_value());
        }
        self.sequence = sequence;
        self.sequence_name = options.name;
        self.generated = generated;
        Ok(())
    }

    fn read_collation(&mut self, parser: &mut Parser) -> Parsed<()> {
        parser.skip(1);
        let collation = parser.relation_name()?;
        if has_foreign_schema(&collation) {
            return Err(SqlError::unsupported(format!("column option COLLATE {collation} is not supported")));
        }
        let is_string =
            matches!(self.column.sql_type.innermost(), SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_));
        if !is_string && !is_legacy() {
            let message = format!("collations are not supported by type {}", self.column.sql_type);
            return Err(SqlError::new(DATATYPE_MISMATCH, message));
        }
        self.collation = Some(collation_name(&collation)?);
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
