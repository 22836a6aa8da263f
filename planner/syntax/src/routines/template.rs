//! Finds the variables in a statement of a routine. Their values are filled in as constants before each execution, so
//! that chunks are pruned and plans are cached as for a client's statement.
//!
//! The tokens tell which names could be variables. The syntax tree tells which of those stand for values.

use std::collections::{BTreeMap, HashMap};
use std::ops::{ControlFlow, Range};

use datafusion::sql::sqlparser::ast::{self, Expr, SelectItem, SetExpr, TableFactor, TableWithJoins, Visit, Visitor};
use datafusion::sql::sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::AMBIGUOUS_COLUMN;

use super::program::OnConflict;
use super::reading::{ahead, spelling};
use crate::name::{Name, identifier, object_name};
use crate::tokens::{Cursor, offset_of, tokenize};
use crate::trees::parse_sql;
use crate::walk::Walk;

/// The place of a variable in a text.
#[derive(Clone, Debug)]
pub struct Placeholder {
    pub range: Range<usize>,
    pub reference: Reference,
    pub usage: Usage,
    /// Name of the result's column, if the variable is a whole item of a select list.
    pub alias: Option<String>,
}

#[derive(Clone, Debug)]
pub struct Reference {
    /// Position of the variable among those in scope.
    pub variable: usize,
    pub field: Option<String>,
}

/// The form in which a record is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Wplaceholder,
    /// `record.*` in a select list or in VALUES.
    Fields,
    Json,
    /// IS NULL holds if all fields are NULL.
    IsNull,
    /// IS NOT NULL holds if no field is NULL.
    IsNotNull,
}

/// The names that a statement can use.
pub struct Scope<'a> {
    pub variable: &'a dyn Fn(&[String]) -> Option<Reference>,
    pub columns: &'a dyn Fn(&Name) -> Vec<String>,
    pub on_conflict: OnConflict,
}

const WITH_VARIABLES: [&str; 10] =
    ["select", "(", "with", "values", "insert", "update", "delete", "merge", "call", "explain"];

/// The placeholders of a statement, in the order of its text.
pub fn placeholders_of(text: &str, scope: &Scope) -> Result<Vec<Placeholder>, SqlError> {
    let tokens = tokenize(text)?;
    let words: Vec<String> = tokens.iter().map(|token| spelling(&token.token)).collect();
    let is_table_of_query =
        words.iter().take(3).any(|word| word == "table") && words.iter().any(|word| word == "select");
    if !is_table_of_query && !words.first().is_some_and(|first| WITH_VARIABLES.contains(&first.as_str())) {
        return Ok(Vec::new());
    }
    let mut finder =
        Finder { scope, candidates: BTreeMap::new(), visible: Vec::new(), hidden: Vec::new(), ctes: HashMap::new() };
    let tokens = finder.read_names(&mut Cursor::new(text, &tokens));
    if finder.candidates.values().any(|candidate| !candidate.is_value)
        && let ControlFlow::Break(name) = parse_sql(text, &tokens)?.walk(&mut finder)
    {
        return Err(SqlError::new(AMBIGUOUS_COLUMN, format!("column reference \"{name}\" is ambiguous"))
            .with_detail("It could refer to either a PL/pgSQL variable or a table column."));
    }
    Ok(finder
        .candidates
        .into_values()
        .filter(|candidate| candidate.is_value)
        .map(|candidate| candidate.placeholder)
        .collect())
}

struct Candidate {
    placeholder: Placeholder,
    parts: Vec<String>,
    is_value: bool,
}

struct Finder<'a> {
    scope: &'a Scope<'a>,
    candidates: BTreeMap<Location, Candidate>,
    /// Columns of the enclosing statements and SELECTs.
    visible: Vec<Vec<String>>,
    /// Columns of the SELECTs whose FROM is being visited.
    hidden: Vec<Vec<String>>,
    ctes: HashMap<String, Vec<String>>,
}

impl Finder<'_> {
    /// Notes the candidates. Returns the tokens with a single word for each of them.
    fn read_names(&mut self, cursor: &mut Cursor) -> Vec<TokenWithSpan> {
        let mut tokens: Vec<TokenWithSpan> = Vec::new();
        while !cursor.is_end() {
            // sqlparser does not know this clause.
            if cursor.eat_words(&["overriding", "system", "value"]) {
                continue;
            }
            let rest = cursor.rest();
            let parts = self.enclosed_record(cursor).unwrap_or_else(|| dotted_name(cursor));
            let read = &rest[..rest.len() - cursor.rest().len()];
            let is_other = ["(", "=>", ":="].contains(&ahead(cursor, 0).as_str())
                || tokens.last().is_some_and(|last| last.token == Token::Period);
            let Some(mut reference) = (self.scope.variable)(&parts).filter(|_| !is_other) else {
                tokens.extend_from_slice(read);
                continue;
            };
            reference.field.take_if(|field| field == "*");
            let span = Span::new(read[0].span.start, read[read.len() - 1].span.end);
            let range = offset_of(cursor.text, span.start)..offset_of(cursor.text, span.end);
            let placeholder = Placeholder { range, reference, usage: usage(&tokens, cursor), alias: None };
            let is_value = parts.len() == 1 && matches!(read[0].token, Token::Placeholder(_));
            tokens.push(if let [word] = read {
                word.clone()
            } else {
                TokenWithSpan::new(Token::make_word(&parts.join("."), Some('"')), span)
            });
            self.candidates.insert(span.start, Candidate { placeholder, parts, is_value });
        }
        tokens
    }

    /// Reads `(record).field`, `(record).*` or `ROW(record.*)`, if the record is a variable.
    fn enclosed_record(&self, cursor: &mut Cursor) -> Option<Vec<String>> {
        let mut inner = Cursor::new(cursor.text, cursor.rest());
        let is_row = inner.eat_word("row");
        let mut parts = inner.eat(&Token::LParen).then(|| dotted_name(&mut inner))?;
        inner.eat(&Token::RParen).then_some(())?;
        if !is_row {
            inner.eat(&Token::Period).then_some(())?;
            parts.push(if inner.eat(&Token::Mul) { "*".to_owned() } else { inner.identifier().ok()? });
        }
        (self.scope.variable)(&parts)?.field.filter(|field| !is_row || field == "*")?;
        parts.truncate(parts.len() - usize::from(is_row));
        cursor.skip(cursor.rest().len() - inner.rest().len());
        Some(parts)
    }

    /// Notes that an expression is a whole item of a select list or of VALUES.
    fn note_item(&mut self, expr: &Expr, is_named: bool) {
        let Expr::Identifier(name) = expr else { return };
        let Some(Candidate { placeholder, parts, .. }) = self.candidates.get_mut(&name.span.start) else { return };
        placeholder.alias = parts.last().filter(|_| is_named).cloned();
        if parts.last().is_some_and(|last| last == "*") {
            placeholder.usage = Usage::Fields;
        }
    }

    /// Notes that a plain name in GROUP BY or ORDER BY means the output column of that name.
    fn note_key(&mut self, expr: &Expr, outputs: &[String]) {
        if let Expr::Identifier(name) = expr
            && outputs.contains(&identifier(name))
        {
            self.candidates.remove(&name.span.start);
        }
    }

    fn columns_of(&self, from: &[TableWithJoins]) -> Vec<String> {
        let tables =
            from.iter().flat_map(|of| std::iter::once(&of.relation).chain(of.joins.iter().map(|join| &join.relation)));
        tables.flat_map(|table| self.columns_of_table(table)).collect()
    }

    fn columns_of_table(&self, table: &TableFactor) -> Vec<String> {
        match table {
            TableFactor::Table { name, alias, args: None, .. } => renamed(self.columns_of_name(name), alias.as_ref()),
            TableFactor::Derived { subquery, alias, .. } => renamed(self.outputs(&subquery.body), alias.as_ref()),
            TableFactor::NestedJoin { table_with_joins, .. } => self.columns_of(std::slice::from_ref(table_with_joins)),
            TableFactor::Table { alias: Some(alias), .. } | TableFactor::UNNEST { alias: Some(alias), .. } => {
                renamed(vec![identifier(&alias.name)], Some(alias))
            }
            _ => Vec::new(),
        }
    }

    fn columns_of_name(&self, name: &ast::ObjectName) -> Vec<String> {
        let Ok(name) = object_name(name) else { return Vec::new() };
        self.ctes
            .get(&name.name)
            .filter(|_| name.schema.is_none())
            .cloned()
            .unwrap_or_else(|| (self.scope.columns)(&name))
    }

    fn outputs(&self, body: &SetExpr) -> Vec<String> {
        let select = match body {
            SetExpr::Select(select) => select,
            SetExpr::Query(query) => return self.outputs(&query.body),
            SetExpr::SetOperation { left, .. } => return self.outputs(left),
            _ => return Vec::new(),
        };
        let names = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { alias: name, .. } | SelectItem::UnnamedExpr(Expr::Identifier(name)) => {
                vec![identifier(name)]
            }
            SelectItem::UnnamedExpr(Expr::CompoundIdentifier(parts)) => {
                parts.last().map(identifier).into_iter().collect()
            }
            SelectItem::UnnamedExpr(Expr::Function(call)) => {
                object_name(&call.name).map(|name| name.name).into_iter().collect()
            }
            SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) => self.columns_of(&select.from),
            _ => Vec::new(),
        };
        // Words with a dot stand for fields of records.
        select.projection.iter().flat_map(names).filter(|name| !name.contains('.')).collect()
    }

    /// Visits a part ahead of its turn, with columns that only this part sees.
    fn visit_with(&mut self, part: &impl Visit, columns: Vec<String>) -> ControlFlow<String> {
        self.visible.push(columns);
        part.walk(self)?;
        self.visible.pop();
        ControlFlow::Continue(())
    }
}

impl Visitor for Finder<'_> {
    /// An ambiguous name.
    type Break = String;

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<String> {
        use ast::FromTable::{WithFromKeyword, WithoutKeyword};
        use ast::UpdateTableFromKind::{AfterSet, BeforeSet};
        let columns = match statement {
            ast::Statement::Update(update) => {
                let others = update.from.iter().flat_map(|(AfterSet(from) | BeforeSet(from))| self.columns_of(from));
                others.chain(self.columns_of_table(&update.table.relation)).collect()
            }
            ast::Statement::Delete(delete) => {
                let (WithFromKeyword(from) | WithoutKeyword(from)) = &delete.from;
                [self.columns_of(from), self.columns_of(delete.using.as_deref().unwrap_or_default())].concat()
            }
            ast::Statement::Merge(merge) => {
                [self.columns_of_table(&merge.table), self.columns_of_table(&merge.source)].concat()
            }
            ast::Statement::Insert(insert) => {
                if let ast::TableObject::TableName(name) = &insert.table {
                    self.visit_with(&insert.on, self.columns_of_name(name))?;
                    self.visit_with(&insert.returning, self.columns_of_name(name))?;
                }
                Vec::new()
            }
            _ => Vec::new(),
        };
        self.visible.push(columns);
        ControlFlow::Continue(())
    }

    fn post_visit_statement(&mut self, _: &ast::Statement) -> ControlFlow<String> {
        self.visible.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_query(&mut self, query: &ast::Query) -> ControlFlow<String> {
        for cte in query.with.iter().flat_map(|with| &with.cte_tables) {
            self.ctes.insert(identifier(&cte.alias.name), renamed(self.outputs(&cte.query.body), Some(&cte.alias)));
        }
        if let Some(ast::OrderBy { kind: ast::OrderByKind::Expressions(keys), .. }) = &query.order_by {
            let outputs = self.outputs(&query.body);
            keys.iter().for_each(|key| self.note_key(&key.expr, &outputs));
        }
        match query.body.as_ref() {
            SetExpr::Select(select) => self.visit_with(&query.order_by, self.columns_of(&select.from))?,
            SetExpr::Values(values) => {
                values.rows.iter().flat_map(|row| &row.content).for_each(|cell| self.note_item(cell, false))
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &ast::Select) -> ControlFlow<String> {
        for item in &select.projection {
            if let SelectItem::UnnamedExpr(expr) = item {
                self.note_item(expr, true);
            }
        }
        let outputs = self.outputs(&SetExpr::Select(Box::new(select.clone())));
        if let ast::GroupByExpr::Expressions(keys, _) = &select.group_by {
            keys.iter().for_each(|key| self.note_key(key, &outputs));
        }
        if let Some(ast::Distinct::On(keys)) = &select.distinct {
            keys.iter().for_each(|key| self.note_key(key, &outputs));
        }
        self.visible.push(self.columns_of(&select.from));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &ast::Select) -> ControlFlow<String> {
        self.visible.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<String> {
        let all = self.visible.pop().unwrap_or_default();
        // Functions and LATERAL subqueries see the other tables of their FROM.
        let own = self.columns_of_table(table);
        let is_lateral = !matches!(table, TableFactor::Derived { lateral: false, .. });
        self.visible.push(all.iter().filter(|name| is_lateral && !own.contains(name)).cloned().collect());
        self.hidden.push(all);
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, _: &TableFactor) -> ControlFlow<String> {
        self.visible.pop();
        self.visible.extend(self.hidden.pop());
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<String> {
        let Expr::Identifier(name) = expr else { return ControlFlow::Continue(()) };
        let Some(candidate) = self.candidates.get_mut(&name.span.start) else { return ControlFlow::Continue(()) };
        let is_column = matches!(candidate.parts.as_slice(), [name] if self.visible.iter().any(|of| of.contains(name)));
        match self.scope.on_conflict {
            OnConflict::Error if is_column => return ControlFlow::Break(identifier(name)),
            OnConflict::Column if is_column => drop(self.candidates.remove(&name.span.start)),
            _ => candidate.is_value = true,
        }
        ControlFlow::Continue(())
    }
}

/// Reads `a.b.c`, `a.*` or `$1`. Any other token is skipped, and has no parts.
fn dotted_name(cursor: &mut Cursor) -> Vec<String> {
    let mut parts = Vec::new();
    while parts.is_empty() || cursor.eat(&Token::Period) {
        match cursor.advance() {
            Some(Token::Word(word)) if word.quote_style.is_some() => parts.push(word.value.clone()),
            Some(token @ (Token::Word(_) | Token::Placeholder(_))) => parts.push(spelling(token)),
            Some(Token::Mul) if !parts.is_empty() => parts.push("*".to_owned()),
            _ => return Vec::new(),
        }
    }
    parts
}

fn usage(before: &[TokenWithSpan], behind: &Cursor) -> Usage {
    let is_to_json = matches!(before, [.., function, open] if open.token == Token::LParen
        && ["to_json", "to_jsonb", "row_to_json"].contains(&spelling(&function.token).as_str()));
    match [0, 1, 2].map(|place| ahead(behind, place)).each_ref().map(String::as_str) {
        [")", ..] if is_to_json => Usage::Json,
        ["is", "null", _] => Usage::IsNull,
        ["is", "not", "null"] => Usage::IsNotNull,
        _ => Usage::Wplaceholder,
    }
}

fn renamed(columns: Vec<String>, alias: Option<&ast::TableAlias>) -> Vec<String> {
    let given = alias.map_or(&[][..], |alias| &alias.columns);
    given.iter().map(|column| identifier(&column.name)).chain(columns.into_iter().skip(given.len())).collect()
}
