//! MERGE.

use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    Merge, MergeAction, MergeClause, MergeClauseKind, MergeInsertExpr, MergeInsertKind, MergeUpdateExpr,
    MergeUpdateKind, Parens, Statement, Values,
};
use sqlparser::keywords::Keyword as K;

use super::joins::into_factor;
use super::{Parsed, Parser};
use crate::leniency::SyntaxExtension;

impl Parser<'_> {
    pub(super) fn merge(&mut self) -> Parsed<Statement> {
        let merge_token = self.attach();
        if !self.eat_keyword(K::INTO) {
            self.require(SyntaxExtension::MissingWord)?;
        }
        let table = self.write_target()?;
        self.expect_keyword(K::USING)?;
        let source = into_factor(self.table_reference()?);
        self.expect_keyword(K::ON)?;
        let on = Box::new(self.expression()?);

        let mut clauses = Vec::new();
        while self.keyword() == K::WHEN {
            clauses.push(self.when_clause()?);
        }
        if clauses.is_empty() {
            self.require(SyntaxExtension::EmptyList)?;
        }

        let optimizer_hints = Vec::new();
        Ok(Statement::Merge(Merge {
            merge_token,
            optimizer_hints,
            into: true,
            table,
            source,
            on,
            clauses,
            output: None,
        }))
    }

    fn when_clause(&mut self) -> Parsed<MergeClause> {
        let when_token = self.attach();
        let is_matched = !self.eat_keyword(K::NOT);
        self.expect_keyword(K::MATCHED)?;
        if !is_matched {
            self.eat_extension(&["by", "target"], SyntaxExtension::OtherSpelling);
        }
        let predicate = self.clause(&[K::AND], Self::expression)?;
        self.expect_keyword(K::THEN)?;

        let action = match (self.keyword(), is_matched) {
            (K::DO, _) => {
                let do_token = self.attach();
                self.expect_keyword(K::NOTHING)?;
                MergeAction::DoNothing { do_token, nothing_token: AttachedToken::empty() }
            }
            (K::DELETE, true) => MergeAction::Delete { delete_token: self.attach() },
            (K::UPDATE, true) => {
                let update_token = self.attach();
                let kind = MergeUpdateKind::Set(self.set_clause()?);
                MergeAction::Update(MergeUpdateExpr {
                    update_token,
                    kind,
                    update_predicate: None,
                    delete_predicate: None,
                })
            }
            (K::INSERT, false) => MergeAction::Insert(self.merge_insert()?),
            _ => return Err(self.error()),
        };
        let clause_kind = if is_matched { MergeClauseKind::Matched } else { MergeClauseKind::NotMatched };
        Ok(MergeClause { when_token, clause_kind, predicate, action })
    }

    /// DEFAULT VALUES is a row without cells.
    fn merge_insert(&mut self) -> Parsed<MergeInsertExpr> {
        let insert_token = self.attach();
        let mut columns = Vec::new();
        let mut cells = Vec::new();
        if !self.eat_words(&["default", "values"]) {
            if self.opens_at(0) {
                columns = self.parenthesized_list(Self::target_column)?;
            }
            columns.extend(self.overriding()?);
            self.expect_keyword(K::VALUES)?;
            self.eat_extension(&["row"], SyntaxExtension::OtherSpelling);
            cells = self.parenthesized_list(Self::expression)?;
        }

        let values = Values { explicit_row: false, value_keyword: false, rows: vec![Parens::with_empty_span(cells)] };
        let kind = MergeInsertKind::Values(values);
        Ok(MergeInsertExpr { insert_token, columns, kind_token: AttachedToken::empty(), kind, insert_predicate: None })
    }
}
