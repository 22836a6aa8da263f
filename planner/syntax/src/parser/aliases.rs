//! The aliases of tables. Without AS, a word after a table may also begin a clause that is an extension.

use sqlparser::ast::{Ident, TableAlias, TableAliasColumnDef};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use super::{Parsed, Parser, TextOrigin};
use crate::grammar::is_legacy;
use crate::keywords::{WordClass, begins_join, ends_select_list};
use crate::leniency::SyntaxExtension;

/// Tells whether the word in `t ANTI JOIN` belongs to the join. An alias would hide the name `t`, so PostgreSQL rejects
/// a statement that qualifies a column by `t` and has no other relation of that name. All fields hold positions.
#[derive(Default)]
pub(super) struct JoinWords {
    /// The words that were read as aliases, and might begin a join.
    aliases: Vec<usize>,
    /// The names that were read as the table of a column or of a star.
    pub qualifiers: Vec<usize>,
    /// The words that begin a join.
    found: Vec<usize>,
}

impl JoinWords {
    /// Judges the aliases after a reading. Returns whether any of them begins a join.
    pub(super) fn find(&mut self, tokens: &[TokenWithSpan]) -> bool {
        let qualifies = |name: usize| self.qualifiers.iter().any(|at| are_same_word(&tokens[*at], &tokens[name]));
        let hides_qualifier = |word: &usize| {
            let table = word - 1;
            qualifies(table) && !qualifies(*word) && count_last_parts(tokens, table) == 1
        };

        self.found = self.aliases.iter().copied().filter(hides_qualifier).collect();
        !self.found.is_empty()
    }
}

impl Parser<'_> {
    /// `[AS] name [(columns)]`. Only the columns of a function have types in PostgreSQL.
    pub(super) fn table_alias(&mut self, is_of_function: bool) -> Parsed<Option<TableAlias>> {
        let explicit = self.eat_keyword(K::AS);
        if !explicit && !self.begins_alias() {
            return Ok(None);
        }
        let name = self.alias_name()?;
        Ok(Some(TableAlias { explicit, name, columns: self.column_aliases(is_of_function)?, at: None }))
    }

    /// A word that may begin a join is put in lower case, so that a printed tree tells the alias from the keyword.
    pub(super) fn alias_name(&mut self) -> Parsed<Ident> {
        let is_join_word = matches!(self.keyword(), K::ANTI | K::SEMI | K::GLOBAL);
        let position = self.position();
        let mut name = self.column_name()?;
        if is_join_word {
            self.join_words.aliases.push(position);
            name.value.make_ascii_lowercase();
        }
        Ok(name)
    }

    pub(super) fn column_aliases(&mut self, is_of_function: bool) -> Parsed<Vec<TableAliasColumnDef>> {
        if !self.opens_at(0) {
            return Ok(Vec::new());
        }

        let has_types = is_of_function && matches!(self.token_at(2), Token::Word(_));
        self.parenthesized_list(|parser| {
            let name = parser.column_name()?;
            let has_type = matches!(parser.token(), Token::Word(_));
            if has_type != has_types {
                parser.require(SyntaxExtension::IdleClause)?;
            }
            let data_type = if has_type { Some(parser.data_type()?) } else { None };
            Ok(TableAliasColumnDef { name, data_type })
        })
    }

    /// Whether the next token is an alias without AS.
    pub(super) fn begins_alias(&self) -> bool {
        let word = match self.token() {
            Token::Word(word) => word,
            other => return matches!(other, Token::SingleQuotedString(_)) && !self.is_strict,
        };

        let next = self.keyword_at(1);
        match word.keyword {
            K::ANTI | K::SEMI => next != K::JOIN || !self.is_join_word(),
            K::GLOBAL => !begins_join(next) || !self.is_join_word(),
            _ if self.is_strict => WordClass::of(word).names_column(),

            K::SAMPLE | K::MINUS | K::QUALIFY | K::SET => self.ends_table(self.length_with_column_aliases()),
            K::OUTPUT | K::PARTITION => !is_legacy() || self.ends_table(1),
            K::DISTRIBUTE => next != K::BY,
            K::ASOF => next != K::JOIN || !self.rest().iter().any(|token| is_keyword(token, K::MATCH_CONDITION)),
            K::MATCH_CONDITION => !self.opens_at(1),
            K::SELECT | K::LATERAL | K::USING | K::OUTER | K::END | K::ARRAY | K::TABLESAMPLE | K::ANALYZE => false,
            // In `DELETE FROM t false`, WHERE is missing.
            K::TRUE | K::FALSE | K::NULL => self.may_be_earlier(),
            other => !ends_select_list(other) && !begins_join(other),
        }
    }

    fn is_join_word(&self) -> bool {
        if self.origin == TextOrigin::Printed {
            return self.is_printed_keyword();
        }
        is_legacy() || self.join_words.found.contains(&self.position())
    }

    /// The number of tokens of the next word, with any list such as `(a, b)` or `(a int)` behind it.
    fn length_with_column_aliases(&self) -> usize {
        let is_listed = |ahead: &usize| match self.token_at(*ahead) {
            Token::Word(word) => !matches!(word.keyword, K::SELECT | K::NOT | K::AND | K::OR | K::IS),
            other => *other == Token::Comma,
        };
        if !self.opens_at(1) {
            return 1;
        }
        let close = 2 + (2..self.rest().len()).take_while(is_listed).count();
        if *self.token_at(close) == Token::RParen { close + 1 } else { 1 }
    }

    fn ends_table(&self, ahead: usize) -> bool {
        match (self.keyword_at(ahead), self.token_at(ahead + 1)) {
            // A call after QUALIFY, and a column after SET.
            (K::LEFT | K::RIGHT, Token::LParen) | (_, Token::Eq) => false,
            (K::USING | K::SET | K::TABLESAMPLE, _) => true,
            (word, _) => begins_join(word) || self.ends_item(ahead),
        }
    }
}

/// How often the word at a position occurs without a period behind it, as the name of a relation does.
fn count_last_parts(tokens: &[TokenWithSpan], position: usize) -> usize {
    let is_last_part = |at: usize| tokens.get(at + 1).is_none_or(|next| next.token != Token::Period);
    (0..tokens.len()).filter(|at| are_same_word(&tokens[*at], &tokens[position]) && is_last_part(*at)).count()
}

fn are_same_word(one: &TokenWithSpan, other: &TokenWithSpan) -> bool {
    match (&one.token, &other.token) {
        (Token::Word(one), Token::Word(other)) => one.value.eq_ignore_ascii_case(&other.value),
        _ => false,
    }
}

fn is_keyword(token: &TokenWithSpan, keyword: K) -> bool {
    matches!(&token.token, Token::Word(word) if word.keyword == keyword)
}
