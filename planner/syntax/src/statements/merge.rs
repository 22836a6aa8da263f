//! MERGE. It becomes one UPDATE, DELETE or INSERT for each WHEN clause, each of which evaluates the source and the
//! conditions anew. A source whose rows may vary is stored first. Conditions that may vary need the form [`Decided`].

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{self, Expr};

use super::assignments::{Assignments, Destination, as_tuple, assignments, is_default, once, whole_columns};
use super::update_delete::{Change, Target, all_of, numbered_items, select};
use crate::name::Name;
use crate::statement::{Insert, InsertSource};

/// Alias that makes the binder show all columns of a source's relations as one list.
pub const FLAT_SOURCE: &str = "meridian.flat";
/// Name of the relation with the rows of that list. As an alias, it makes the binder read them in place of the source.
pub const STORED_SOURCE: &str = "meridian.source";

#[derive(Clone, Debug)]
pub struct Merge {
    pub table: Name,
    pub matched: Vec<Change>,
    /// The INSERTs of WHEN NOT MATCHED, each with the positions in its list that are DEFAULT.
    pub unmatched: Vec<(Insert, Vec<bool>)>,
    pub decided: Decided,
    tree: ast::Merge,
    with: Option<ast::With>,
}

impl Merge {
    /// Query for the rows of [`STORED_SOURCE`].
    pub fn source(&self) -> Result<ast::Query, SqlError> {
        select("SELECT *", self.with.clone(), |select| select.from = from(self.source_as(FLAT_SOURCE)))
    }

    /// The statement as it reads [`STORED_SOURCE`].
    pub fn with_stored_source(&self) -> Result<Self, SqlError> {
        let tree = ast::Merge { source: self.source_as(STORED_SOURCE), ..self.tree.clone() };
        let mut stored = merge(tree, self.with.clone())?;
        for ((insert, _), (original, _)) in stored.unmatched.iter_mut().zip(&self.unmatched) {
            insert.overrides = original.overrides;
        }
        Ok(stored)
    }

    fn source_as(&self, alias: &str) -> ast::TableFactor {
        let name = ast::Ident::with_quote('"', alias);
        ast::TableFactor::NestedJoin {
            table_with_joins: Box::new(ast::TableWithJoins { relation: self.tree.source.clone(), joins: Vec::new() }),
            alias: Some(ast::TableAlias { explicit: true, name, columns: Vec::new(), at: None }),
        }
    }
}

/// Queries that evaluate each condition once for a row. Their rows have the number of the clause among
/// [`Merge::matched`] or [`Merge::unmatched`], and then the values of all clauses, one after the other.
#[derive(Clone, Debug)]
pub struct Decided {
    /// Queries of which one may vary if a condition may.
    pub probes: Vec<ast::Query>,
    /// The matched rows with all values, and the number of their clause.
    pub matched: (Change, Expr),
    pub unmatched: ast::Query,
}

/// The clauses for matched rows, or those for the others.
#[derive(Default)]
struct Clauses {
    /// Each condition with the number of its clause; `None` for DO NOTHING.
    conditions: Vec<(Option<Expr>, Option<usize>)>,
    /// The values of the clauses that do something.
    values: Vec<Vec<(String, Expr)>>,
}

pub(crate) fn merge(parsed: ast::Merge, with: Option<ast::With>) -> Result<Merge, SqlError> {
    let target = Target::of_factor(&parsed.table)?;
    let tree = parsed.clone();
    let partner = select("SELECT 1", None, |select| {
        (select.from, select.selection) = (from(parsed.table.clone()), Some(*parsed.on.clone()))
    })?;
    let joins = [Expr::Exists { subquery: Box::new(partner), negated: true }, *parsed.on];
    let rows = Change { target, with, others: from(parsed.source), selection: None, values: None, returning: None };
    let (mut matched, mut unmatched, mut sides) = (Vec::new(), Vec::new(), [Clauses::default(), Clauses::default()]);
    for clause in parsed.clauses {
        if clause.clause_kind == ast::MergeClauseKind::NotMatchedBySource || parsed.output.is_some() {
            return Err(foreign_syntax());
        }
        let side = usize::from(clause.clause_kind == ast::MergeClauseKind::Matched);
        let selection = sides[side].selection(&joins[side], clause.predicate.as_ref())?;
        let rows = Change { selection, ..rows.clone() };
        let values = match clause.action {
            ast::MergeAction::DoNothing { .. } => None,
            ast::MergeAction::Insert(insert) => {
                let (insert, defaults, values) = insert_of(insert, rows)?;
                unmatched.push((insert, defaults));
                Some(values)
            }
            action => {
                matched.push(change_of(action, rows)?);
                matched.last().map(|change| change.computed().cloned().collect())
            }
        };
        sides[side].conditions.push((clause.predicate, values.as_ref().map(|_| sides[side].values.len())));
        sides[side].values.extend(values);
    }
    let table = rows.target.name.clone();
    let with = rows.with.clone();
    Ok(Merge { table, matched, unmatched, decided: decided(rows, parsed.table, joins, &sides)?, tree, with })
}

fn change_of(action: ast::MergeAction, rows: Change) -> Result<Change, SqlError> {
    match action {
        ast::MergeAction::Delete { .. } => Ok(rows),
        ast::MergeAction::Update(ast::MergeUpdateExpr {
            kind: ast::MergeUpdateKind::Set(set),
            update_predicate: None,
            delete_predicate: None,
            ..
        }) => Ok(Change { values: Some(assignments(set, &rows.target.shown)?), ..rows }),
        _ => Err(foreign_syntax()),
    }
}

/// The INSERT, the positions of DEFAULT in its list, and its other values.
fn insert_of(insert: ast::MergeInsertExpr, rows: Change) -> Result<(Insert, Vec<bool>, Assignments), SqlError> {
    let mut cells = match insert.kind {
        ast::MergeInsertKind::Values(mut values) if values.rows.len() == 1 && insert.insert_predicate.is_none() => {
            values.rows.remove(0).content
        }
        _ => return Err(foreign_syntax()),
    };
    let destinations = insert.columns.iter().map(Destination::try_new).collect::<Result<Vec<_>, _>>()?;
    let mut columns = destinations.iter().map(|of| of.column.clone()).collect();
    if !destinations.iter().all(Destination::is_whole) {
        (columns, cells) = whole_columns(&rows.target.name, &destinations, cells)?.into_iter().unzip();
    }
    let given = || cells.iter().filter(|cell| !is_default(cell));
    let query = select("SELECT 1", rows.with, |select| {
        (select.projection, select.from, select.selection) = (numbered_items(given()), rows.others, rows.selection);
    })?;
    let (table, source) = (rows.target.name, InsertSource::Query(query.into()));
    let insert = Insert { table, columns, source, conflict: None, returning: None, overrides: false };
    Ok((insert, cells.iter().map(is_default).collect(), given().map(|cell| (String::new(), cell.clone())).collect()))
}

fn decided(
    rows: Change,
    target: ast::TableFactor,
    [alone, on]: [Expr; 2],
    [unmatched, matched]: &[Clauses; 2],
) -> Result<Decided, SqlError> {
    let query = |values: Vec<Expr>, from: Vec<ast::TableWithJoins>, selection: Option<&Expr>| {
        select("SELECT 1", rows.with.clone(), |select| {
            (select.projection, select.from, select.selection) =
                (numbered_items(values.iter()), from, selection.cloned());
        })
    };
    let probes = vec![
        query(vec![matched.choice()], [from(target), rows.others.clone()].concat(), Some(&on))?,
        query(vec![unmatched.choice()], rows.others.clone(), None)?,
    ];
    let inserted = [unmatched.number()].into_iter().chain(unmatched.guarded().into_iter().map(|(_, value)| value));
    let unmatched = query(inserted.collect(), rows.others.clone(), Some(&alone))?;
    let change = Change { selection: Some(on), values: Some(matched.guarded()), ..rows };
    Ok(Decided { probes, matched: (change, matched.number()), unmatched })
}

impl Clauses {
    /// The condition for the rows of a further clause, which no earlier one has taken.
    fn selection(&self, join: &Expr, condition: Option<&Expr>) -> Result<Option<Expr>, SqlError> {
        let untaken =
            |(taken, _): &(Option<Expr>, _)| Some(Expr::IsNotTrue(Expr::Nested(taken.clone()?.into()).into()));
        let unreachable =
            || SqlError::new(SYNTAX_ERROR, "unreachable WHEN clause specified after unconditional WHEN clause");
        let earlier = self.conditions.iter().map(untaken).collect::<Option<Vec<_>>>().ok_or_else(unreachable)?;
        Ok(all_of([join.clone()].into_iter().chain(earlier).chain(condition.cloned())))
    }

    /// The number of a row's clause; -1 if none does anything with the row.
    fn choice(&self) -> Expr {
        let always = || Expr::value(ast::Value::Boolean(true));
        let branches =
            self.conditions.iter().map(|(condition, clause)| (condition.clone().unwrap_or_else(always), *clause));
        case(branches.chain([(always(), None)]).map(|(condition, clause)| (condition, integer(clause))).collect())
    }

    /// Like [`Self::choice`], computed once for all items of a select list.
    fn number(&self) -> Expr {
        let record = Expr::Tuple(vec![self.choice(), integer(None)]);
        // Without the CASE, the binder would take the field out of the row.
        once(case(vec![(Expr::value(ast::Value::Boolean(true)), record)]), 2, 1)
    }

    /// The values of all clauses, each computed only for the rows of its clause.
    fn guarded(&self) -> Assignments {
        let all = self.values.iter().enumerate().flat_map(|(clause, values)| values.iter().map(move |of| (clause, of)));
        all.map(|(clause, (column, value))| (column.clone(), self.guard(clause, value))).collect()
    }

    /// A CASE would make a text of a literal or a parameter that is to get the type of its column or field.
    fn guard(&self, clause: usize, value: &Expr) -> Expr {
        match as_tuple(value.clone()) {
            Expr::Value(_) => value.clone(),
            Expr::Nested(inner) => self.guard(clause, &inner),
            Expr::Tuple(fields) if fields.len() > 1 => {
                Expr::Tuple(fields.iter().map(|field| self.guard(clause, field)).collect())
            }
            _ => {
                let (left, right) = (Box::new(self.number()), Box::new(integer(Some(clause))));
                case(vec![(Expr::BinaryOp { left, op: ast::BinaryOperator::Eq, right }, value.clone())])
            }
        }
    }
}

fn case(branches: Vec<(Expr, Expr)>) -> Expr {
    let conditions = branches.into_iter().map(|(condition, result)| ast::CaseWhen { condition, result }).collect();
    let (case_token, end_token) = (AttachedToken::empty(), AttachedToken::empty());
    Expr::Case { case_token, end_token, operand: None, conditions, else_result: None }
}

fn integer(number: Option<usize>) -> Expr {
    Expr::value(ast::Value::Number(number.map_or_else(|| "-1".to_owned(), |number| number.to_string()), false))
}

fn from(relation: ast::TableFactor) -> Vec<ast::TableWithJoins> {
    vec![ast::TableWithJoins { relation, joins: Vec::new() }]
}

pub(crate) fn foreign_syntax() -> SqlError {
    SqlError::new(SYNTAX_ERROR, "syntax error: PostgreSQL 15 does not have this form of the statement")
}
