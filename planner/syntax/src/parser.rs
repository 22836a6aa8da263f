//! A recursive descent by PostgreSQL 15's grammar, which builds sqlparser's trees. No rule goes back over more than
//! the name of a type, so the time is linear in the length of the text.
//!
//! A text is first read strictly. Only if that ends in a syntax error is it read again, with Meridian's extensions.
//! So a text that PostgreSQL accepts has PostgreSQL's meaning, whatever an extension would make of its words.

mod nodes;
mod stored_markers;
mod names;
mod type_names;
mod operators;
mod expressions;
mod predicates;
mod primaries;
mod typed_literals;
mod calls;
mod keyword_calls;
mod windows;
mod queries;
mod inner_queries;
mod limits;
mod select;
mod aliases;
mod from;
mod joins;
mod index_parts;
mod writes;
mod merge;

use std::ops::{Deref, DerefMut};

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::checkpoint;
use meridian_proto::sqlstate::{STATEMENT_TOO_COMPLEX, SYNTAX_ERROR};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Span, Token};

use self::aliases::JoinWords;
pub(crate) use self::index_parts::IndexElement;
pub(crate) use self::nodes::remove_only;
pub use self::nodes::{has_aggregate_clause, is_only};
use crate::grammar::{SqlGrammar, is_legacy};
use crate::ignored_clauses::note_ignored;
use crate::leniency::SyntaxExtension;
use crate::tokens::TokenCursor;

/// Maximum depth of nested parentheses, subqueries and the like. Later passes recurse over the tree.
const NESTING_MAX: usize = 3072;
/// Stack that one level of nesting may take in an unoptimised build, and the size of a further piece of stack.
const LEVEL_STACK_BYTES: usize = 256 << 10;
const NEW_STACK_BYTES: usize = 4 << 20;

pub(crate) type Parsed<T> = Result<T, SqlError>;

/// The author of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TextOrigin {
    Client,
    /// A printed tree, such as a stored view. It keeps the meaning that it had for the release that printed it.
    Printed,
}

/// A cursor with the state of one reading. The rules of the grammar are its methods.
pub(crate) struct Parser<'a> {
    cursor: TokenCursor<'a>,
    origin: TextOrigin,
    is_strict: bool,
    /// Whether the reading has met an extension that is more than a doubtful name.
    has_extension: bool,
    depth: usize,
    /// The position at which the last item of a select list began.
    item_start: Option<usize>,
    join_words: JoinWords,
}

/// Reads a part of a client's statement by a rule. The rule must fail if a token is left that cannot follow it.
pub(crate) fn read<'a, T>(cursor: &mut TokenCursor<'a>, rule: impl Fn(&mut Parser<'a>) -> Parsed<T>) -> Parsed<T> {
    read_from(TextOrigin::Client, cursor, rule)
}

/// Reads all tokens that are left.
pub(crate) fn read_all<'a, T>(
    origin: TextOrigin,
    cursor: &mut TokenCursor<'a>,
    rule: impl Fn(&mut Parser<'a>) -> Parsed<T>,
) -> Parsed<T> {
    read_from(origin, cursor, |parser| {
        let parsed = rule(parser)?;
        parser.expect_end()?;
        Ok(parsed)
    })
}

fn read_from<'a, T>(
    origin: TextOrigin,
    cursor: &mut TokenCursor<'a>,
    rule: impl Fn(&mut Parser<'a>) -> Parsed<T>,
) -> Parsed<T> {
    // In the routines of the first releases, the extensions win.
    let begins_strictly = origin == TextOrigin::Printed || !is_legacy();
    let mut first = Parser::new(cursor.clone(), origin, begins_strictly);
    let first_error = match first.read_with_join_words(&rule) {
        Err(error) if error.sqlstate == SYNTAX_ERROR => error,
        result => {
            *cursor = first.cursor;
            return result;
        }
    };

    let mut second = Parser::new(cursor.clone(), origin, !begins_strictly);
    match second.read_with_join_words(&rule) {
        // A misplaced keyword passes for a name, which would move the error away from it.
        Err(error) if error.sqlstate == SYNTAX_ERROR && !second.has_extension => Err(first_error),
        result => {
            *cursor = second.cursor;
            result
        }
    }
}

impl<'a> Deref for Parser<'a> {
    type Target = TokenCursor<'a>;

    fn deref(&self) -> &Self::Target {
        &self.cursor
    }
}

impl DerefMut for Parser<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.cursor
    }
}

impl<'a> Parser<'a> {
    fn new(cursor: TokenCursor<'a>, origin: TextOrigin, is_strict: bool) -> Self {
        let join_words = JoinWords::default();
        Self { cursor, origin, is_strict, has_extension: false, depth: 0, item_start: None, join_words }
    }

    /// Runs a rule, and runs it again if a word that it took for an alias turns out to begin a join.
    fn read_with_join_words<T>(&mut self, rule: &impl Fn(&mut Self) -> Parsed<T>) -> Parsed<T> {
        let start = self.position();
        let parsed = rule(self)?;
        if !self.join_words.find(self.cursor.all_tokens()) {
            return Ok(parsed);
        }

        self.move_to(start);
        rule(self)
    }

    /// Whether this reading takes an extension. Ask last, when the tokens are known to be that extension.
    pub(crate) fn accepts(&mut self, extension: SyntaxExtension) -> bool {
        use SyntaxExtension::{BareLabel, ReservedName, StringName};
        if self.is_strict {
            return false;
        }
        extension.note();
        self.has_extension |= !matches!(extension, ReservedName | StringName | BareLabel);
        true
    }

    /// Fails at the next token, unless this reading takes the extension.
    pub(crate) fn require(&mut self, extension: SyntaxExtension) -> Parsed<()> {
        if self.accepts(extension) { Ok(()) } else { Err(self.error()) }
    }

    /// Skips words that only an extension has.
    pub(crate) fn eat_extension(&mut self, words: &[&str], extension: SyntaxExtension) -> bool {
        !self.is_strict && self.eat_words(words) && self.accepts(extension)
    }

    /// Tells the client that a clause has no effect.
    pub(crate) fn ignore(&self, clause: &'static str) {
        if self.origin == TextOrigin::Client {
            note_ignored(clause);
        }
    }

    /// Fails for a clause of another database, without which the statement might change other rows. The definitions
    /// of the first releases go on ignoring it.
    pub(crate) fn reject_unless_legacy(&mut self, clause: &str) -> Parsed<()> {
        self.has_extension = true;
        if self.origin == TextOrigin::Printed || is_legacy() {
            return Ok(());
        }
        Err(SqlError::new(SYNTAX_ERROR, format!("syntax error: {clause} is not allowed")))
    }

    /// Skips ClickHouse's `ON CLUSTER name`.
    pub(crate) fn skip_cluster(&mut self) -> Parsed<()> {
        if self.eat_words(&["on", "cluster"]) {
            self.reject_unless_legacy("ON CLUSTER")?;
            self.label()?;
        }
        Ok(())
    }

    /// Whether a release up to 0.3.0 may have stored the text.
    fn may_be_earlier(&self) -> bool {
        self.origin == TextOrigin::Printed || SqlGrammar::active() != SqlGrammar::Current
    }

    /// Runs a rule one level deeper. Each cycle among the rules passes through here.
    fn nested<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        checkpoint();
        if self.depth == NESTING_MAX {
            return Err(too_deep());
        }

        self.depth += 1;
        let parsed = stacker::maybe_grow(LEVEL_STACK_BYTES, NEW_STACK_BYTES, || rule(self));
        self.depth -= 1;
        parsed
    }

    /// One or more items with commas between them.
    pub(crate) fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        let mut items = vec![item(self)?];
        while self.eat(&Token::Comma) {
            checkpoint();
            items.push(item(self)?);
        }
        Ok(items)
    }

    pub(crate) fn parenthesized<T>(&mut self, rule: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<T> {
        self.expect(&Token::LParen)?;
        let parsed = rule(self)?;
        self.expect(&Token::RParen)?;
        Ok(parsed)
    }

    pub(crate) fn parenthesized_list<T>(&mut self, item: impl FnMut(&mut Self) -> Parsed<T>) -> Parsed<Vec<T>> {
        self.parenthesized(|parser| parser.list(item))
    }

    /// Runs a rule if its clause begins with these keywords.
    fn clause<T>(&mut self, keywords: &[Keyword], rule: impl FnOnce(&mut Self) -> Parsed<T>) -> Parsed<Option<T>> {
        if !self.eat_keyword(keywords[0]) {
            return Ok(None);
        }
        keywords[1..].iter().try_for_each(|keyword| self.expect_keyword(*keyword))?;
        rule(self).map(Some)
    }

    fn token(&self) -> &'a Token {
        self.token_at(0)
    }

    pub(crate) fn token_at(&self, ahead: usize) -> &'a Token {
        self.cursor.rest().get(ahead).map_or(&Token::EOF, |token| &token.token)
    }

    pub(crate) fn is(&self, token: &Token) -> bool {
        self.token() == token
    }

    fn opens_at(&self, ahead: usize) -> bool {
        matches!(self.token_at(ahead), Token::LParen)
    }

    fn span(&self) -> Span {
        self.cursor.rest().first().map_or(Span::empty(), |token| token.span)
    }

    /// Takes the next token for a node that keeps it.
    fn attach(&mut self) -> AttachedToken {
        let attached = self.cursor.rest().first().cloned().map_or_else(AttachedToken::empty, AttachedToken);
        self.skip(1);
        attached
    }

    pub(crate) fn keyword(&self) -> Keyword {
        self.keyword_at(0)
    }

    pub(crate) fn keyword_at(&self, ahead: usize) -> Keyword {
        match self.token_at(ahead) {
            Token::Word(word) => word.keyword,
            _ => Keyword::NoKeyword,
        }
    }

    fn eat_keyword(&mut self, keyword: Keyword) -> bool {
        let is_there = self.keyword() == keyword;
        self.skip(usize::from(is_there));
        is_there
    }

    fn expect_keyword(&mut self, keyword: Keyword) -> Parsed<()> {
        if self.eat_keyword(keyword) { Ok(()) } else { Err(self.error()) }
    }
}

fn too_deep() -> SqlError {
    SqlError::new(STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .with_hint(format!("Statements may nest at most {NESTING_MAX} levels deep, and some forms fewer."))
}
