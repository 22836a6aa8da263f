//! The targets of SET and of INSERT's list of columns. An assignment to a field or an element becomes one to the whole
//! column, by forms of expressions that no text can have and that the binder knows.

use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use sqlparser::ast::{self, AccessExpr, Expr, Ident};

use crate::name::{Name, identifier};
use crate::spellings::SUBSCRIPTED;
use crate::trees::{parse_expression, parse_query_text};
use crate::walk::visit_expressions_mut;

/// The name of the step that [`once`] adds to an expression.
const ONCE: &str = "meridian.once";

/// Columns with their new values.
pub type Assignments = Vec<(String, Expr)>;

/// A column, and the fields and subscripts that lead to the assigned part.
pub(crate) struct Destination {
    pub column: String,
    path: Vec<AccessExpr>,
}

impl Destination {
    pub(crate) fn try_new(name: &ast::ObjectName) -> Result<Self, SqlError> {
        let mut parts = name.0.iter().filter_map(|part| part.as_ident());
        let column = parts.next().map(identifier).ok_or_else(|| SqlError::new(SYNTAX_ERROR, "a column has no name"))?;
        Ok(Self { column, path: parts.map(|field| AccessExpr::Dot(Expr::Identifier(field.clone()))).collect() })
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.path.is_empty()
    }

    /// Adds the assignment of a value. `old` gives the value of a column before the statement.
    pub(crate) fn assign(
        &self,
        value: Expr,
        values: &mut Assignments,
        old: &dyn Fn(&str) -> Result<Expr, SqlError>,
    ) -> Result<(), SqlError> {
        let earlier = values.iter().position(|(column, _)| *column == self.column);
        let is_part = |at: usize| match &values[at].1 {
            Expr::CompoundFieldAccess { access_chain, .. } => as_assignment(access_chain).is_some(),
            _ => false,
        };
        if earlier.is_some_and(|at| self.is_whole() || !is_part(at)) {
            let message = format!("multiple assignments to same column \"{}\"", self.column);
            return Err(SqlError::new(SYNTAX_ERROR, message));
        }
        if self.is_whole() {
            values.push((self.column.clone(), value));
            return Ok(());
        }
        if is_default(&value) {
            return Err(SqlError::unsupported("cannot set a subfield or an array element to DEFAULT"));
        }
        let whole = match earlier {
            Some(at) => values.remove(at).1,
            None => old(&self.column)?,
        };
        let last = AccessExpr::Dot(Expr::Named { expr: Box::new(value), name: Ident::new(&self.column) });
        values.push((self.column.clone(), access(whole, self.path.iter().cloned().chain([last]).collect())));
        Ok(())
    }
}

/// The new values of SET, in a statement that knows its table as `shown`.
pub(crate) fn assignments(all: Vec<ast::Assignment>, shown: &Ident) -> Result<Assignments, SqlError> {
    let old = |column: &str| Ok(Expr::CompoundIdentifier(vec![shown.clone(), Ident::with_quote('"', column)]));
    let (mut values, mut subscripts) = (Vec::new(), Vec::new());
    for (number, ast::Assignment { target, value }) in all.into_iter().enumerate() {
        match (target, value) {
            (ast::AssignmentTarget::ColumnName(name), Expr::CompoundFieldAccess { access_chain, .. })
                if Destination::try_new(&name)?.column == SUBSCRIPTED =>
            {
                subscripts = access_chain
            }
            (ast::AssignmentTarget::ColumnName(name), value) => {
                let mut destination = Destination::try_new(&name)?;
                destination.path.append(&mut subscripts);
                destination.assign(value, &mut values, &old)?;
            }
            (ast::AssignmentTarget::Tuple(names), value) => {
                for (name, value) in names.iter().zip(values_of_row(value, names.len(), number)?) {
                    Destination::try_new(name)?.assign(value, &mut values, &old)?;
                }
            }
        }
    }
    Ok(values)
}

/// Gives another qualifier to the columns whose fields or elements [`assignments`] replaces.
pub(super) fn qualify_old_values(values: &mut impl ast::VisitMut, qualifier: &[Ident]) {
    let _: ControlFlow<()> = visit_expressions_mut(values, |value| {
        if let Expr::CompoundFieldAccess { root, access_chain } = value
            && as_assignment(access_chain).is_some()
            && let Expr::Nested(old) = root.as_mut()
            && let Expr::CompoundIdentifier(names) = old.as_mut()
        {
            *names = qualifier.iter().chain(names.last()).cloned().collect();
        }
        ControlFlow::Continue(())
    });
}

/// The values of `SET (a, b) = ...`. `number` tells a subquery from an equal one in another assignment.
fn values_of_row(row: Expr, count: usize, number: usize) -> Result<Vec<Expr>, SqlError> {
    match as_tuple(row) {
        Expr::Tuple(given) if given.len() == count => Ok(given),
        Expr::Tuple(_) => Err(SqlError::new(SYNTAX_ERROR, "number of columns does not match number of values")),
        Expr::Subquery(query) => {
            let text = format!("SELECT ROW(\"meridian.set\".*, {number}) FROM (SELECT 1) \"meridian.set\"");
            let mut row = ast::Query::clone(&*parse_query_text(&text)?);
            if let ast::SetExpr::Select(select) = row.body.as_mut()
                && let ast::TableFactor::Derived { subquery, .. } = &mut select.from[0].relation
            {
                *subquery = query;
            }
            let row = Expr::Subquery(Box::new(row));
            Ok((1..=count).map(|field| once(row.clone(), count + 1, field)).collect())
        }
        // Only the binder knows the number of values in `ROW(t.*)`.
        Expr::Function(row) if is_row(&row.name) => {
            Ok((1..=count).map(|field| once(Expr::Function(row.clone()), count, field)).collect())
        }
        _ => Err(SqlError::unsupported("source for a multiple-column UPDATE item must be a sub-SELECT or a list")),
    }
}

/// A field of a record that has `count` of them, counted from 1. Equal records of a select list are computed once.
pub(crate) fn once(record: Expr, count: usize, field: usize) -> Expr {
    let count = Box::new(Expr::value(ast::Value::Number(count.to_string(), false)));
    let steps = [
        Expr::Named { expr: count, name: Ident::with_quote('"', ONCE) },
        Expr::Identifier(Ident::new(format!("f{field}"))),
    ];
    access(record, steps.map(AccessExpr::Dot).into())
}

fn access(root: Expr, access_chain: Vec<AccessExpr>) -> Expr {
    Expr::CompoundFieldAccess { root: Box::new(Expr::Nested(Box::new(root))), access_chain }
}

/// The column, the path to its part, and the part's new value, if the steps are those of an assignment.
#[must_use]
pub fn as_assignment(steps: &[AccessExpr]) -> Option<(&str, &[AccessExpr], &Expr)> {
    let [path @ .., AccessExpr::Dot(Expr::Named { expr, name })] = steps else { return None };
    Some((&name.value, path, expr))
}

/// The number of fields, if the step asks for a record that is computed once.
#[must_use]
pub fn as_once(step: &AccessExpr) -> Option<usize> {
    let AccessExpr::Dot(Expr::Named { expr, name }) = step else { return None };
    (name.value == ONCE).then(|| expr.to_string().parse().ok())?
}

/// One row of an INSERT into `table`, with one value for each column. The parts that it leaves out are NULL.
pub(crate) fn whole_columns(
    table: &Name,
    destinations: &[Destination],
    row: Vec<Expr>,
) -> Result<Assignments, SqlError> {
    if row.len() != destinations.len() {
        let message = match row.len() > destinations.len() {
            true => "INSERT has more expressions than target columns",
            false => "INSERT has more target columns than expressions",
        };
        return Err(SqlError::new(SYNTAX_ERROR, message));
    }
    let quoted = |name: &String| Ident::with_quote('"', name).to_string();
    let row_type = table.schema.iter().chain([&table.name]).map(quoted).collect::<Vec<_>>().join(".");
    let null = |column: &str| parse_expression(&format!("(NULL::{row_type}).{}", Ident::with_quote('"', column)));
    let mut values = Vec::new();
    destinations.iter().zip(row).try_for_each(|(destination, value)| destination.assign(value, &mut values, &null))?;
    Ok(values)
}

/// Spells `ROW(a, b)` as `(a, b)`.
pub(crate) fn as_tuple(value: Expr) -> Expr {
    let Expr::Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. }) = &value else {
        return value;
    };
    if !is_row(name) {
        return value;
    }
    let field = |argument: &ast::FunctionArg| match argument {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(field)) => Some(field.clone()),
        _ => None,
    };
    let fields: Option<Vec<_>> = list.args.iter().map(field).collect();
    fields.map_or(value, Expr::Tuple)
}

/// Whether an expression is the keyword DEFAULT. Elsewhere that word cannot stand alone.
pub fn is_default(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(name)
        if name.quote_style.is_none() && name.value.eq_ignore_ascii_case("default"))
}

fn is_row(name: &ast::ObjectName) -> bool {
    name.to_string().eq_ignore_ascii_case("row")
}
