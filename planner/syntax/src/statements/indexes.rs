//! CREATE INDEX, and the text in which the catalog keeps an index that is not unique: all that follows USING.

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use sqlparser::ast;
use sqlparser::tokenizer::Token;

use crate::leniency::SyntaxExtension;
use crate::name::{identifier, object_name};
use crate::open_matches::extend_patterns_of_condition;
use crate::parser::{IndexElement, Parsed, Parser, TextOrigin, read_all};
use crate::parts::constraints::WrittenConstraint;
pub use crate::parts::constraints::{IndexPart, IndexShape};
use crate::parts::table_changes::{TableAction, TableChange};
use crate::printing::sql_text;
use crate::tokens::{TokenCursor, tokenize};
use crate::trees::bare;

const DEFAULT_METHOD: &str = "btree";
const INDEX_OPTION: &str = "an option of an index";

/// Reads a statement from `[UNIQUE] INDEX` on. Whatever its method, each plain column of the index gets filters.
pub(crate) fn create_index(parser: &mut Parser) -> Parsed<TableChange> {
    let is_unique = parser.eat_word("unique");
    parser.expect_word("index")?;
    // Segments get their indexes in the background, also without CONCURRENTLY.
    let is_concurrent = parser.eat_word("concurrently");
    if !parser.is_word_at(1, "on") && parser.eat_extension(&["async"], SyntaxExtension::IdleClause) {
        parser.ignore("ASYNC");
    }

    let if_not_exists = parser.eat_words(&["if", "not", "exists"]);
    let name = if if_not_exists || !parser.is_word("on") { Some(index_name(parser)?) } else { None };
    let early_method =
        if parser.eat_extension(&["using"], SyntaxExtension::ClauseOrder) { method(parser)? } else { None };
    parser.expect_word("on")?;
    let (table, _) = parser.table_name()?;

    let method = if parser.eat_word("using") { method(parser)? } else { early_method };
    let (shape, nulls_equal) = index_definition(parser, method, is_unique)?;
    let index = WrittenConstraint::Index { name, shape: Box::new(shape), is_unique, nulls_equal };
    let actions = vec![TableAction::AddIndex { index, if_not_exists, is_concurrent }];
    Ok(TableChange { table: object_name(&table)?, if_exists: false, actions, tag: "CREATE INDEX" })
}

fn index_name(parser: &mut Parser) -> Parsed<String> {
    if *parser.token_at(1) == Token::Period {
        parser.require(SyntaxExtension::IdleClause)?;
        parser.ignore("the schema in the name of an index");
    }
    Ok(object_name(&parser.relation_name()?)?.name)
}

/// The name after USING; `None` for the default.
fn method(parser: &mut Parser) -> Parsed<Option<String>> {
    let name = parser.column_name()?.to_string().to_lowercase();
    Ok(if name == DEFAULT_METHOD { None } else { Some(name) })
}

/// Reads an index from its list of columns on. Also returns whether it has NULLS NOT DISTINCT.
fn index_definition(
    parser: &mut Parser,
    method: Option<String>,
    is_unique: bool,
) -> Parsed<(IndexShape<ast::Expr>, bool)> {
    let elements = parser.parenthesized_list(Parser::index_element)?;
    let included = included_columns(parser)?;

    // The catalog shows the classes and a plain index's method, but all indexes have one structure.
    if method.is_some() {
        parser.ignore(if is_unique { INDEX_OPTION } else { "the method of an index" });
    }
    if elements.iter().any(|element| element.class.is_some()) {
        parser.ignore("an operator class");
    }

    let nulls_equal = nulls_equal(parser)?;
    skip_storage(parser, &["tablespace"])?;
    let mut condition = if parser.eat_word("where") { Some(bare(&parser.expression()?)) } else { None };
    if let Some(condition) = &mut condition {
        extend_patterns_of_condition(condition);
    }
    skip_foreign_options(parser)?;

    let parts = elements.into_iter().map(|element| index_part(element, is_unique)).collect();
    let method = method.unwrap_or_else(|| DEFAULT_METHOD.to_owned());
    Ok((IndexShape { method, parts, included, condition }, nulls_equal))
}

fn index_part(element: IndexElement, is_unique: bool) -> IndexPart<ast::Expr> {
    let IndexElement { value, class, is_descending, nulls_first } = element;
    IndexPart {
        column: plain_column(&value),
        // The error for a duplicate shows the parentheses of a key's expression.
        value: if is_unique { value } else { bare(&value) },
        class: class.and_then(|name| name.0.last()?.as_ident().map(identifier)),
        is_descending,
        nulls_first: nulls_first.unwrap_or(is_descending),
    }
}

pub(super) fn included_columns(parser: &mut Parser) -> Parsed<Vec<String>> {
    if parser.eat_word("include") { parser.parenthesized_list(Parser::folded_name) } else { Ok(Vec::new()) }
}

/// Reads `NULLS [NOT] DISTINCT`, and returns whether NOT was there.
pub(super) fn nulls_equal(parser: &mut Parser) -> Parsed<bool> {
    if !parser.eat_word("nulls") {
        return Ok(false);
    }
    let has_not = parser.eat_word("not");
    parser.expect_word("distinct").map(|()| has_not)
}

/// Skips `WITH (...)`, and the tablespace that follows these words. Indexes have no files of their own.
pub(super) fn skip_storage(parser: &mut Parser, tablespace_words: &[&str]) -> Parsed<()> {
    if parser.eat_word("with") {
        parser.ignore("a storage parameter");
        parser.skip_options()?;
    }
    if parser.eat_words(tablespace_words) {
        parser.ignore("TABLESPACE");
        parser.column_name()?;
    }
    Ok(())
}

/// Skips the options that MySQL has after an index.
pub(super) fn skip_foreign_options(parser: &mut Parser) -> Parsed<()> {
    let begins_option =
        |parser: &Parser| ["using", "comment", "algorithm", "lock"].iter().any(|word| parser.is_word(word));
    while begins_option(parser) && parser.accepts(SyntaxExtension::IdleClause) {
        parser.ignore(INDEX_OPTION);
        parser.skip(1);
        parser.eat(&Token::Eq);
        parser.column_name()?;
    }
    Ok(())
}

/// The catalog keeps only the columns of a PRIMARY KEY or UNIQUE constraint.
/// Nothing else about its index changes a result.
pub(super) fn note_idle_parts_of_key(parser: &Parser, elements: &[IndexElement], includes: bool) {
    let has_order = elements.iter().any(|element| element.is_descending || element.nulls_first == Some(true));
    let clauses = [
        (includes, "INCLUDE in a unique index"),
        (has_order, "the order of a unique index"),
        (elements.iter().any(|element| element.class.is_some()), "the operator class of a unique index"),
    ];
    for (_, clause) in clauses.into_iter().filter(|(is_present, _)| *is_present) {
        parser.ignore(clause);
    }
}

impl IndexShape<ast::Expr> {
    pub fn printed(&self, print: &dyn Fn(&ast::Expr) -> Result<String, SqlError>) -> Result<IndexShape, SqlError> {
        let part = |IndexPart { value, column, class, is_descending, nulls_first }| {
            print(&value).map(|value| IndexPart { value, column, class, is_descending, nulls_first })
        };
        Ok(IndexShape {
            method: self.method.clone(),
            parts: self.parts.iter().cloned().map(part).collect::<Result<_, _>>()?,
            included: self.included.clone(),
            condition: self.condition.as_ref().map(print).transpose()?,
        })
    }
}

impl IndexShape {
    /// `None` for a text of an older release that is no valid SQL.
    pub fn parse(text: &str) -> Option<Self> {
        let tokens = tokenize(text).ok()?;
        let definition = read_all(TextOrigin::Printed, &mut TokenCursor::new(text, &tokens), |parser| {
            let method = method(parser)?;
            index_definition(parser, method, false)
        });
        definition.ok()?.0.printed(&|value| Ok(sql_text(value))).ok()
    }

    /// The text, with the given spellings of each part's value and of the condition.
    pub fn text(&self, value: impl Fn(&IndexPart) -> String, condition: impl Fn(&str) -> String) -> String {
        let part = |part: &IndexPart| {
            let order = match (part.is_descending, part.nulls_first) {
                (false, false) => "",
                (false, true) => " NULLS FIRST",
                (true, true) => " DESC",
                (true, false) => " DESC NULLS LAST",
            };
            let class = part.class.as_ref().map(|class| format!(" {}", quote_identifier(class))).unwrap_or_default();
            format!("{}{class}{order}", value(part))
        };
        let mut text = format!("{} ({})", self.method, self.parts.iter().map(part).collect::<Vec<_>>().join(", "));
        if !self.included.is_empty() {
            let names: Vec<_> = self.included.iter().map(|name| quote_identifier(name)).collect();
            text += &format!(" INCLUDE ({})", names.join(", "));
        }
        text.extend(self.condition.as_deref().map(|text| format!(" WHERE {}", condition(text))));
        text
    }

    pub fn stored(&self) -> String {
        let value = |part: &IndexPart| match part.column {
            Some(_) => part.value.clone(),
            None => format!("({})", part.value),
        };
        self.text(value, |condition| format!("({condition})"))
    }
}

pub(super) fn plain_column(value: &ast::Expr) -> Option<String> {
    match value {
        ast::Expr::Identifier(name) => Some(identifier(name)),
        ast::Expr::Collate { expr, collation: _ } if let ast::Expr::Identifier(name) = expr.as_ref() => {
            Some(identifier(name))
        }
        _ => None,
    }
}
