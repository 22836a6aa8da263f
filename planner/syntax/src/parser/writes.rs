//! INSERT, UPDATE and DELETE.

use sqlparser::ast::{
    Assignment, AssignmentTarget, ConflictTarget, Delete, DoUpdate, Expr, FromTable, Insert, ObjectName, OnConflict,
    OnConflictAction, OnInsert, Query, SelectItem, Statement, TableAlias, TableAliasWithoutColumns, TableFactor,
    TableObject, TableWithJoins, Update, UpdateTableFromKind,
};
use sqlparser::keywords::Keyword as K;
use sqlparser::tokenizer::Token;

use super::nodes::NamedFactor;
use super::{Parsed, Parser};
use crate::extra_nodes::{ExprPrefix, TargetItem, conflict_names};
use crate::leniency::SyntaxExtension;
use crate::printing::sql_text;

impl Parser<'_> {
    /// `None` if no write begins here.
    pub(super) fn write(&mut self) -> Parsed<Option<Statement>> {
        match self.keyword() {
            K::INSERT => self.insert().map(Some),
            K::UPDATE => self.update().map(Some),
            K::DELETE => self.delete().map(Some),
            K::MERGE => self.merge().map(Some),
            _ => Ok(None),
        }
    }

    fn insert(&mut self) -> Parsed<Statement> {
        let insert_token = self.attach();
        self.words_before_insert_target()?;
        let table = TableObject::TableName(self.relation_name()?);
        let table_alias = self.insert_alias()?;

        let mut columns = Vec::new();
        if self.begins_target_columns() {
            columns = self.parenthesized_list(Self::target_column)?;
        }
        let has_columns = !columns.is_empty();
        if !self.is_strict && self.keyword() == K::PARTITION && self.opens_at(1) {
            self.reject_unless_legacy("PARTITION in INSERT")?;
            self.skip(2);
            self.up_to_close()?;
        }
        self.skip_output()?;
        let source = self.inserted_rows(&mut columns, has_columns)?;

        let on = self.clause(&[K::ON, K::CONFLICT], Self::on_conflict)?.map(OnInsert::OnConflict);
        Ok(Statement::Insert(Insert {
            insert_token,
            optimizer_hints: Vec::new(),
            or: None,
            ignore: false,
            into: true,
            table,
            table_alias,
            columns,
            by_name: false,
            overwrite: false,
            source,
            assignments: Vec::new(),
            partitioned: None,
            after_columns: Vec::new(),
            overriding: None,
            has_table_keyword: false,
            on,
            returning: self.returning()?,
            output: None,
            replace_into: false,
            priority: None,
            insert_alias: None,
            settings: None,
            format_clause: None,
            multi_table_insert_type: None,
            multi_table_into_clauses: Vec::new(),
            multi_table_when_clauses: Vec::new(),
            multi_table_else_clause: None,
        }))
    }

    /// INTO, and the words that other databases have around it.
    fn words_before_insert_target(&mut self) -> Parsed<()> {
        if self.is_strict {
            return self.expect_keyword(K::INTO);
        }

        // A conflict aborts the statement and its transaction in any case.
        let aborts = |word: &&str| self.eat_extension(&["or", *word], SyntaxExtension::IdleClause);
        if ["abort", "fail", "rollback"].iter().any(aborts) {
            self.ignore("OR ABORT, FAIL or ROLLBACK");
        } else if self.eat_words(&["or", "replace"]) || self.eat_words(&["or", "ignore"]) {
            self.reject_unless_legacy("a conflict clause other than ON CONFLICT")?;
        }
        if self.keyword() == K::OVERWRITE && matches!(self.token_at(1), Token::Word(_)) {
            self.reject_unless_legacy("INSERT OVERWRITE")?;
            self.skip(1);
        }

        if !self.eat_keyword(K::INTO) {
            self.accepts(SyntaxExtension::MissingWord);
        }
        if self.begins_own_clause() {
            return Err(self.error());
        }
        if matches!(self.token_at(1), Token::Word(_)) && !self.begins_query(1) {
            self.eat_extension(&["table"], SyntaxExtension::OtherSpelling);
        }
        Ok(())
    }

    fn insert_alias(&mut self) -> Parsed<Option<TableAliasWithoutColumns>> {
        let begins_rest = matches!(self.keyword(), K::SELECT | K::WITH | K::TABLE | K::VALUES | K::VALUE | K::DEFAULT)
            || (self.is_word("overriding") && self.keyword_at(2) == K::VALUE);
        let is_bare = matches!(self.token(), Token::Word(_)) && !begins_rest;
        if !(self.eat_keyword(K::AS) || is_bare && self.accepts(SyntaxExtension::MissingWord)) {
            return Ok(None);
        }
        Ok(Some(TableAliasWithoutColumns { explicit: true, alias: self.column_name()? }))
    }

    /// Whether a parenthesis begins a list of columns, and no query.
    fn begins_target_columns(&self) -> bool {
        let is_reserved_name = !self.is_strict && matches!(self.token_at(2), Token::Comma | Token::RParen);
        self.opens_at(0) && !self.opens_at(1) && (!self.begins_query(1) || is_reserved_name)
    }

    pub(super) fn target_column(&mut self) -> Parsed<ObjectName> {
        let name = self.column_name()?;
        Ok(TargetItem::column(name, self.access_chain()?))
    }

    /// `OVERRIDING {SYSTEM | USER} VALUE`, which joins the list of columns.
    pub(super) fn overriding(&mut self) -> Parsed<Option<ObjectName>> {
        if !self.eat_word("overriding") {
            return Ok(None);
        }
        let is_system = self.eat_keyword(K::SYSTEM);
        if !is_system {
            self.expect_keyword(K::USER)?;
        }
        self.expect_keyword(K::VALUE)?;
        Ok(Some(TargetItem::overriding(is_system)))
    }

    /// `None` for DEFAULT VALUES.
    fn inserted_rows(&mut self, columns: &mut Vec<ObjectName>, has_columns: bool) -> Parsed<Option<Box<Query>>> {
        let overriding = self.overriding()?;
        if has_columns || self.keyword() != K::DEFAULT {
            columns.extend(overriding);
            return self.query().map(Some);
        }

        if overriding.is_some() {
            self.require(SyntaxExtension::IdleClause)?;
        }
        self.skip(1);
        self.expect_keyword(K::VALUES).map(|()| None)
    }

    fn on_conflict(&mut self) -> Parsed<OnConflict> {
        let conflict_target = if self.opens_at(0) {
            let parts = self.parenthesized_list(|parser| Ok(sql_text(&parser.index_element()?.value)))?;
            let condition = self.clause(&[K::WHERE], Self::expression)?;
            let columns = conflict_names(parts, condition.as_ref().map(sql_text));
            Some(ConflictTarget::Columns { columns, predicate: None })
        } else {
            self.clause(&[K::ON, K::CONSTRAINT], Self::constraint_name)?.map(ConflictTarget::OnConstraint)
        };

        self.expect_keyword(K::DO)?;
        if self.eat_keyword(K::NOTHING) {
            return Ok(OnConflict { conflict_target, action: OnConflictAction::DoNothing });
        }
        self.expect_keyword(K::UPDATE)?;
        let assignments = self.set_clause()?;
        let selection = self.clause(&[K::WHERE], Self::expression)?;
        Ok(OnConflict { conflict_target, action: OnConflictAction::DoUpdate(DoUpdate { assignments, selection }) })
    }

    fn constraint_name(&mut self) -> Parsed<ObjectName> {
        if *self.token_at(1) == Token::Period {
            self.require(SyntaxExtension::IdleClause)?;
        }
        self.relation_name()
    }

    fn update(&mut self) -> Parsed<Statement> {
        let update_token = self.attach();
        let table = TableWithJoins { relation: self.write_target()?, joins: Vec::new() };
        let assignments = self.set_clause()?;
        self.skip_output()?;

        let from = self.clause(&[K::FROM], |parser| parser.list(Self::table_reference))?;
        Ok(Statement::Update(Update {
            update_token,
            optimizer_hints: Vec::new(),
            table,
            assignments,
            from: from.map(UpdateTableFromKind::AfterSet),
            selection: self.clause(&[K::WHERE], Self::condition_or_cursor)?,
            returning: self.returning()?,
            output: None,
            or: None,
            order_by: Vec::new(),
            limit: None,
            on_cluster: None,
            settings: None,
        }))
    }

    fn delete(&mut self) -> Parsed<Statement> {
        let delete_token = self.attach();
        self.expect_keyword(K::FROM)?;
        let table = TableWithJoins { relation: self.write_target()?, joins: Vec::new() };
        self.skip_output()?;

        Ok(Statement::Delete(Delete {
            delete_token,
            optimizer_hints: Vec::new(),
            tables: Vec::new(),
            from: FromTable::WithFromKeyword(vec![table]),
            using: self.clause(&[K::USING], |parser| parser.list(Self::table_reference))?,
            selection: self.clause(&[K::WHERE], Self::condition_or_cursor)?,
            returning: self.returning()?,
            output: None,
            order_by: Vec::new(),
            limit: None,
            on_cluster: None,
            settings: None,
        }))
    }

    /// The table of an UPDATE, a DELETE or a MERGE, with its alias.
    pub(super) fn write_target(&mut self) -> Parsed<TableFactor> {
        if self.begins_own_clause() {
            return Err(self.error());
        }
        let (name, is_only) = self.table_name()?;

        let explicit = self.eat_keyword(K::AS);
        let mut alias = None;
        let is_set = self.keyword() == K::SET;
        if explicit || (self.begins_alias() && (!is_set || self.accepts(SyntaxExtension::ReservedName))) {
            alias = Some(TableAlias { explicit, name: self.alias_name()?, columns: Vec::new(), at: None });
        }
        if alias.is_some() && self.opens_at(0) && !self.is_strict {
            self.reject_unless_legacy("a list after the alias of the target table")?;
            self.column_aliases(false)?;
        }

        let is_only = self.hints()? || is_only;
        Ok(NamedFactor { alias, is_only, ..NamedFactor::default() }.into_node(name))
    }

    pub(super) fn set_clause(&mut self) -> Parsed<Vec<Assignment>> {
        self.expect_keyword(K::SET)?;
        self.list(|parser| {
            let target = match parser.token() {
                Token::LParen => AssignmentTarget::Tuple(parser.parenthesized_list(Self::target_column)?),
                _ => AssignmentTarget::ColumnName(parser.target_column()?),
            };
            parser.expect(&Token::Eq)?;
            Ok(Assignment { target, value: parser.expression()? })
        })
    }

    fn condition_or_cursor(&mut self) -> Parsed<Expr> {
        if self.eat_words(&["current", "of"]) {
            return Ok(ExprPrefix::CurrentOf.put_before(Expr::Identifier(self.column_name()?)));
        }
        self.expression()
    }

    fn returning(&mut self) -> Parsed<Option<Vec<SelectItem>>> {
        self.clause(&[K::RETURNING], |parser| parser.list(Self::select_item))
    }

    /// `OUTPUT items [INTO table [(columns)]]`, which the first releases ignored.
    fn skip_output(&mut self) -> Parsed<()> {
        if self.is_strict || !self.eat_keyword(K::OUTPUT) {
            return Ok(());
        }
        self.reject_unless_legacy("OUTPUT")?;
        self.list(Self::select_item)?;
        self.clause(&[K::INTO], |parser| parser.list(Self::expression)).map(drop)
    }
}
