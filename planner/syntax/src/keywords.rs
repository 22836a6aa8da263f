//! The places in which PostgreSQL takes a keyword as a name
//! (<https://www.postgresql.org/docs/15/sql-keywords-appendix.html>). A token's keyword comes from sqlparser's list,
//! which has the words of many dialects and lacks a few of PostgreSQL's.

use sqlparser::ast::Ident;
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::{Token, Word};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WordClass {
    Unreserved,
    /// Names a column or a table, but no function or type.
    ColumnName,
    /// Names a function or a type, but no column or table.
    FunctionName,
    Reserved,
}

/// The functions for XML, which have a grammar of their own.
const XML_FORMS: [&str; 11] = [
    "xmlattributes",
    "xmlconcat",
    "xmlelement",
    "xmlexists",
    "xmlforest",
    "xmlnamespaces",
    "xmlparse",
    "xmlpi",
    "xmlroot",
    "xmlserialize",
    "xmltable",
];

impl WordClass {
    pub(crate) fn of(word: &Word) -> Self {
        match word.keyword {
            K::ALL | K::ANALYZE | K::AND | K::ANY | K::ARRAY | K::AS | K::ASC | K::ASYMMETRIC => Self::Reserved,
            K::BOTH | K::CASE | K::CAST | K::CHECK | K::COLLATE | K::COLUMN | K::CONSTRAINT => Self::Reserved,
            K::CREATE | K::CURRENT_CATALOG | K::CURRENT_DATE | K::CURRENT_ROLE | K::CURRENT_TIME => Self::Reserved,
            K::CURRENT_TIMESTAMP | K::CURRENT_USER | K::DEFAULT | K::DEFERRABLE | K::DESC => Self::Reserved,
            K::DISTINCT | K::DO | K::ELSE | K::END | K::EXCEPT | K::FALSE | K::FETCH | K::FOR => Self::Reserved,
            K::FOREIGN | K::FROM | K::GRANT | K::GROUP | K::HAVING | K::IN | K::INITIALLY => Self::Reserved,
            K::INTERSECT | K::INTO | K::LATERAL | K::LEADING | K::LIMIT | K::LOCALTIME => Self::Reserved,
            K::LOCALTIMESTAMP | K::NOT | K::NULL | K::OFFSET | K::ON | K::ONLY | K::OR | K::ORDER => Self::Reserved,
            K::PLACING | K::PRIMARY | K::REFERENCES | K::RETURNING | K::SELECT | K::SESSION_USER => Self::Reserved,
            K::SOME | K::SYMMETRIC | K::TABLE | K::THEN | K::TO | K::TRAILING | K::TRUE | K::UNION => Self::Reserved,
            K::UNIQUE | K::USER | K::USING | K::VARIADIC | K::WHEN | K::WHERE | K::WINDOW | K::WITH => Self::Reserved,

            K::AUTHORIZATION | K::BINARY | K::COLLATION | K::CONCURRENTLY | K::CROSS => Self::FunctionName,
            K::CURRENT_SCHEMA | K::FREEZE | K::FULL | K::ILIKE | K::INNER | K::IS | K::JOIN => Self::FunctionName,
            K::LEFT | K::LIKE | K::NATURAL | K::NOTNULL | K::OUTER | K::OVERLAPS | K::RIGHT => Self::FunctionName,
            K::SIMILAR | K::TABLESAMPLE | K::VERBOSE => Self::FunctionName,

            K::BETWEEN | K::BIGINT | K::BIT | K::BOOLEAN | K::CHAR | K::CHARACTER | K::COALESCE => Self::ColumnName,
            K::DEC | K::DECIMAL | K::EXISTS | K::EXTRACT | K::FLOAT | K::GROUPING | K::INOUT => Self::ColumnName,
            K::INT | K::INTEGER | K::INTERVAL | K::LEAST | K::NATIONAL | K::NCHAR | K::NONE => Self::ColumnName,
            K::NORMALIZE | K::NULLIF | K::NUMERIC | K::OUT | K::OVERLAY | K::POSITION => Self::ColumnName,
            K::PRECISION | K::REAL | K::ROW | K::SETOF | K::SMALLINT | K::SUBSTRING | K::TIME => Self::ColumnName,
            K::TIMESTAMP | K::TREAT | K::TRIM | K::VALUES | K::VARCHAR => Self::ColumnName,

            _ if is_spelled(word, "analyse") => Self::Reserved,
            _ if is_spelled(word, "isnull") => Self::FunctionName,
            _ if is_spelled(word, "greatest") || is_xml_form(word) => Self::ColumnName,
            _ => Self::Unreserved,
        }
    }

    pub(crate) fn names_column(self) -> bool {
        matches!(self, Self::Unreserved | Self::ColumnName)
    }

    pub(crate) fn names_function(self) -> bool {
        matches!(self, Self::Unreserved | Self::FunctionName)
    }
}

/// Whether PostgreSQL takes a name for a column or a table only in quotes, which it lacks.
#[must_use]
pub fn is_reserved(name: &Ident) -> bool {
    matches!(Token::make_word(&name.value, name.quote_style), Token::Word(word) if !WordClass::of(&word).names_column())
}

/// Whether a word can label an item of a select list without AS.
pub(crate) fn is_bare_label(word: &Word) -> bool {
    let needs_as = ends_select_list(word.keyword)
        || matches!(word.keyword, K::ARRAY | K::AS | K::CREATE | K::GRANT | K::TO | K::NOTNULL | K::OVERLAPS)
        || matches!(word.keyword, K::CHAR | K::CHARACTER | K::PRECISION | K::VARYING | K::WITHOUT)
        || matches!(word.keyword, K::YEAR | K::MONTH | K::DAY | K::HOUR | K::MINUTE | K::SECOND)
        || matches!(word.keyword, K::FILTER | K::OVER | K::WITHIN)
        || is_spelled(word, "isnull");
    !needs_as
}

pub(crate) fn ends_select_list(word: K) -> bool {
    matches!(word, K::FROM | K::INTO | K::WHERE | K::GROUP | K::HAVING | K::WINDOW | K::ORDER | K::LIMIT | K::OFFSET)
        || matches!(word, K::FETCH | K::FOR | K::UNION | K::INTERSECT | K::EXCEPT | K::RETURNING | K::ON | K::WITH)
}

pub(crate) fn begins_join(word: K) -> bool {
    matches!(word, K::JOIN | K::INNER | K::LEFT | K::RIGHT | K::FULL | K::CROSS | K::NATURAL)
}

/// Whether a word is one that usually stands behind an expression, and not at its start.
pub(crate) fn follows_operand(word: &Word) -> bool {
    let keyword = word.keyword;
    ends_select_list(keyword)
        || begins_join(keyword)
        || matches!(keyword, K::AND | K::OR | K::NOT | K::IS | K::NOTNULL | K::IN | K::BETWEEN | K::OPERATOR | K::AT)
        || matches!(keyword, K::LIKE | K::ILIKE | K::SIMILAR | K::ESCAPE | K::COLLATE | K::PLACING | K::AS | K::DO)
        || matches!(keyword, K::WHEN | K::THEN | K::ELSE | K::END | K::ASC | K::DESC | K::NULLS | K::USING)
        || matches!(keyword, K::ROW | K::ROWS | K::RANGE | K::GROUPS | K::PRECEDING | K::FOLLOWING)
        || matches!(keyword, K::QUALIFY | K::MINUS | K::ANTI | K::SEMI | K::ASOF)
        || is_spelled(word, "isnull")
}

pub(crate) fn is_xml_form(word: &Word) -> bool {
    word.value.starts_with(['x', 'X']) && XML_FORMS.iter().any(|form| is_spelled(word, form))
}

pub(crate) fn is_spelled(word: &Word, keyword: &str) -> bool {
    word.quote_style.is_none() && word.value.eq_ignore_ascii_case(keyword)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classes_are_those_of_pg_get_keywords() {
        let entries = include_str!("../../catalog/src/system/keywords.txt").split_whitespace();
        for (name, category) in entries.filter_map(|entry| entry.split_once(':')) {
            let Token::Word(word) = Token::make_keyword(name) else { panic!("{name}") };
            let expected = match category.chars().next() {
                Some('R') => WordClass::Reserved,
                Some('T') => WordClass::FunctionName,
                Some('C') => WordClass::ColumnName,
                _ => WordClass::Unreserved,
            };
            assert_eq!((WordClass::of(&word), is_bare_label(&word)), (expected, !category.contains('!')), "{name}");
        }
    }
}
