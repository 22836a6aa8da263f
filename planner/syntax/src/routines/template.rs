//! Finds the variables in a statement of a routine. Their values are filled in as constants before each execution, so
//! that chunks are pruned and plans are cached as for a client's statement.
//!
//! The tokens tell which names could be variables. The syntax tree tells which of those stand for values.

use std::collections::{BTreeMap, HashMap};
use std::ops::{ControlFlow, Range};

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::AMBIGUOUS_COLUMN;
use sqlparser::ast::{self, Expr, SelectItem, SetExpr, TableFactor, TableWithJoins, Visit, Visitor};
use sqlparser::tokenizer::{Location, Span, Token, TokenWithSpan};

use super::program::OnConflict;
use super::reading::{ahead, spelling};
use crate::name::{Name, identifier, object_name};
use crate::output_names::column_name;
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

/// A table, subquery or function whose rows a statement reads.
#[derive(Clone, PartialEq)]
struct Relation {
    /// The alias, or else the table's name as it is written.
    name: Option<Name>,
    columns: Vec<String>,
    /// Whether there may be further columns, as in the result of a function.
    has_more: bool,
}

impl Relation {
    /// Whether a dotted name means a column or the whole row.
    fn has(&self, parts: &[String]) -> bool {
        let is_named = |name: &String| self.name.as_ref().is_some_and(|own| own.name == *name);
        let is_within = |column: &String| column == "*" || self.has_more || self.columns.contains(column);
        match parts {
            [name] => self.columns.contains(name) || is_named(name),
            [name, column] => is_named(name) && is_within(column),
            [schema, name, column] => {
                self.name.as_ref().is_some_and(|own| own.schema.as_ref() == Some(schema))
                    && is_named(name)
                    && is_within(column)
            }
            _ => false,
        }
    }
}

struct Finder<'a> {
    scope: &'a Scope<'a>,
    candidates: BTreeMap<Location, Candidate>,
    /// Relations of the enclosing statements and SELECTs.
    visible: Vec<Vec<Relation>>,
    /// Relations of the SELECTs whose FROM is being visited.
    hidden: Vec<Vec<Relation>>,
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

    fn relations_of(&self, from: &[TableWithJoins]) -> Vec<Relation> {
        let tables =
            from.iter().flat_map(|of| std::iter::once(&of.relation).chain(of.joins.iter().map(|join| &join.relation)));
        tables.flat_map(|table| self.relations_of_table(table)).collect()
    }

    fn relations_of_table(&self, table: &TableFactor) -> Vec<Relation> {
        let aliased = |columns, alias: Option<&ast::TableAlias>| Relation {
            name: alias.map(|alias| Name { schema: None, name: identifier(&alias.name) }),
            columns: renamed(columns, alias),
            has_more: false,
        };
        vec![match table {
            TableFactor::Table { name, alias: None, args: None, .. } => self.relation(name, None),
            TableFactor::Table { name, alias, args: None, .. } => aliased(self.columns_of_name(name), alias.as_ref()),
            TableFactor::Derived { subquery, alias, .. } => aliased(self.outputs(&subquery.body), alias.as_ref()),
            TableFactor::NestedJoin { table_with_joins, alias } => {
                let inner = self.relations_of(std::slice::from_ref(table_with_joins));
                let Some(alias) = alias else { return inner };
                aliased(inner.into_iter().flat_map(|of| of.columns).collect(), Some(alias))
            }
            TableFactor::Table { alias: Some(alias), .. }
            | TableFactor::Function { alias: Some(alias), .. }
            | TableFactor::UNNEST { alias: Some(alias), .. } => {
                Relation { has_more: alias.columns.is_empty(), ..aliased(vec![identifier(&alias.name)], Some(alias)) }
            }
            _ => aliased(Vec::new(), None),
        }]
    }

    fn relation(&self, name: &ast::ObjectName, alias: Option<String>) -> Relation {
        let shown = alias.map(|name| Name { schema: None, name }).or_else(|| object_name(name).ok());
        Relation { name: shown, columns: self.columns_of_name(name), has_more: false }
    }

    /// The relations that the clauses of a statement see.
    fn relations_of_statement(&self, statement: &ast::Statement) -> Vec<Relation> {
        use ast::FromTable::{WithFromKeyword, WithoutKeyword};
        use ast::UpdateTableFromKind::{AfterSet, BeforeSet};
        match statement {
            ast::Statement::Update(update) => {
                let others = update.from.iter().flat_map(|(AfterSet(from) | BeforeSet(from))| self.relations_of(from));
                self.relations_of_table(&update.table.relation).into_iter().chain(others).collect()
            }
            ast::Statement::Delete(delete) => {
                let (WithFromKeyword(from) | WithoutKeyword(from)) = &delete.from;
                [self.relations_of(from), self.relations_of(delete.using.as_deref().unwrap_or_default())].concat()
            }
            ast::Statement::Merge(merge) => {
                [self.relations_of_table(&merge.source), self.relations_of_table(&merge.table)].concat()
            }
            ast::Statement::Insert(ast::Insert { table: ast::TableObject::TableName(name), table_alias, .. }) => {
                vec![self.relation(name, table_alias.as_ref().map(|alias| identifier(&alias.alias)))]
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
        let (items, relations) = match body {
            SetExpr::Select(select) => (Some(&select.projection), self.relations_of(&select.from)),
            SetExpr::Query(query) => return self.outputs(&query.body),
            SetExpr::SetOperation { left, .. } => return self.outputs(left),
            SetExpr::Insert(statement) | SetExpr::Update(statement) | SetExpr::Delete(statement) => {
                (returning(statement), self.relations_of_statement(statement))
            }
            _ => return Vec::new(),
        };
        let names = |item: &SelectItem| match item {
            SelectItem::ExprWithAlias { alias, .. } => vec![identifier(alias)],
            // A word with a dot stands for a field of a record, and is named after the field.
            SelectItem::UnnamedExpr(expr) => column_name(expr).rsplit('.').take(1).map(str::to_owned).collect(),
            SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..) => {
                relations.iter().flat_map(|of| of.columns.clone()).collect()
            }
            _ => Vec::new(),
        };
        items.into_iter().flatten().flat_map(names).collect()
    }

    /// Visits a part ahead of its turn, with relations that only this part sees.
    fn visit_with(&mut self, part: &impl Visit, relations: Vec<Relation>) -> ControlFlow<String> {
        self.visible.push(relations);
        part.walk(self)?;
        self.visible.pop();
        ControlFlow::Continue(())
    }
}

impl Visitor for Finder<'_> {
    /// An ambiguous name.
    type Break = String;

    fn pre_visit_statement(&mut self, statement: &ast::Statement) -> ControlFlow<String> {
        let mut relations = self.relations_of_statement(statement);
        // The rows to insert do not see their table.
        if let ast::Statement::Insert(insert) = statement {
            let target = std::mem::take(&mut relations);
            let name = Some(Name { schema: None, name: "excluded".to_owned() });
            let excluded = target.iter().map(|of| Relation { name: name.clone(), ..of.clone() });
            self.visit_with(&insert.on, excluded.chain(target.clone()).collect())?;
            self.visit_with(&insert.returning, target)?;
        }
        self.visible.push(relations);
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
            SetExpr::Select(select) => self.visit_with(&query.order_by, self.relations_of(&select.from))?,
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
        self.visible.push(self.relations_of(&select.from));
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, _: &ast::Select) -> ControlFlow<String> {
        self.visible.pop();
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<String> {
        let all = self.visible.pop().unwrap_or_default();
        // Functions and LATERAL subqueries see the earlier tables of their FROM.
        let own = self.relations_of_table(table);
        let is_lateral = !matches!(table, TableFactor::Derived { lateral: false, .. });
        self.visible.push(all.iter().take_while(|of| is_lateral && !own.contains(of)).cloned().collect());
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
        let is_column = self.visible.iter().flatten().any(|relation| relation.has(&candidate.parts));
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

fn returning(statement: &ast::Statement) -> Option<&Vec<SelectItem>> {
    match statement {
        ast::Statement::Insert(insert) => insert.returning.as_ref(),
        ast::Statement::Update(update) => update.returning.as_ref(),
        ast::Statement::Delete(delete) => delete.returning.as_ref(),
        _ => None,
    }
}

fn renamed(columns: Vec<String>, alias: Option<&ast::TableAlias>) -> Vec<String> {
    let given = alias.map_or(&[][..], |alias| &alias.columns);
    given.iter().map(|column| identifier(&column.name)).chain(columns.into_iter().skip(given.len())).collect()
}
