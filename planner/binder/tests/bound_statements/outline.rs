//! Prints a bound statement, one query a line. `^1.0` is the first column of the second relation, one level up.

use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundChange, BoundInsert, BoundOperation, BoundReturning, BoundStatement};
use meridian_planner_binder::tree::{BoundExpr, BoundQuery, ColumnRef, ExprKind, FromItem, RelationSource};

pub fn outline(statement: &BoundStatement) -> Vec<String> {
    let mut lines = Vec::new();
    for (index, part) in statement.parts.iter().enumerate() {
        let way = if part.is_stored { "stored" } else { "copied" };
        lines.extend(operation(&part.operation).iter().map(|line| format!("part{index} {way}: {line}")));
    }
    lines.extend(operation(&statement.main));
    lines
}

fn operation(operation: &BoundOperation) -> Vec<String> {
    match operation {
        BoundOperation::Query(rows) => vec![output(rows)],
        BoundOperation::Lock(lock) => {
            let tables = list(&lock.locked, |locked| locked.table.name.clone());
            let window = lock.window.iter().map(|window| format!("window: {}", output(window)));
            [format!("lock {tables} {:?}: {}", lock.wait, output(&lock.rows))].into_iter().chain(window).collect()
        }
        BoundOperation::Insert(bound) => insert(bound),
        BoundOperation::Change(bound) => change(bound),
        BoundOperation::Merge(merge) => {
            let actions = merge.matched.iter().flat_map(change).chain(merge.unmatched.iter().flat_map(insert));
            [format!("join: {}", output(&merge.join))].into_iter().chain(actions).collect()
        }
    }
}

fn insert(insert: &BoundInsert) -> Vec<String> {
    let source = insert.source.query().map_or_else(|| "values".to_owned(), output);
    let mut lines = vec![format!("INSERT {} {:?}: {source}", insert.table.name, insert.given)];
    lines.extend(insert.source.cells().iter().map(|group| format!("cells {:?}: {}", group.places, output(&group.row))));
    lines.extend(insert.update().map(|update| format!("on conflict {:?}: {}", update.assigned, output(&update.rows))));
    lines.extend(insert.returning.iter().map(returning));
    lines
}

fn change(change: &BoundChange) -> Vec<String> {
    let rows = if change.needs_numbers() { change.numbered_rows() } else { change.rows.clone() };
    let first = format!("{} {} {:?}: {}", change.tag().name(), change.table.name, change.computed, output(&rows));
    [first].into_iter().chain(change.returning.iter().map(returning)).collect()
}

fn returning(returning: &BoundReturning) -> String {
    match &returning.positions {
        Some(positions) => format!("returning {positions:?}"),
        None => format!("returning: {}", output(&returning.rows)),
    }
}

fn output(rows: &OutputQuery) -> String {
    let inputs = rows.inputs.as_ref().map(|inputs| format!(" given {}", list(inputs, column)));
    query(&rows.query) + &inputs.unwrap_or_default()
}

fn query(query: &BoundQuery) -> String {
    let from = query.from.as_ref().map(|from| format!(" from {}", joined(query, from))).unwrap_or_default();
    let condition =
        query.condition.as_ref().map(|condition| format!(" where {}", value(condition))).unwrap_or_default();
    format!("select {}{from}{condition}", list(&query.targets, value))
}

fn joined(owner: &BoundQuery, from: &FromItem) -> String {
    match from {
        FromItem::Join(join) => {
            let on = join.condition.as_ref().map(|on| format!(" on {}", value(on))).unwrap_or_default();
            format!("{} {:?} {}{on}", joined(owner, &join.left), join.kind, joined(owner, &join.right))
        }
        FromItem::Relation(index) => match &owner.relations[*index].source {
            RelationSource::Table { table, .. } => {
                format!("{}.{}", table.name.schema.as_ref().unwrap(), table.name.name)
            }
            RelationSource::Query(inner) => format!("({})", query(inner)),
            RelationSource::Part { index, .. } => format!("part{index}"),
            other => format!("{other:?}"),
        },
    }
}

fn value(expr: &BoundExpr) -> String {
    let name = match &expr.node {
        ExprKind::Column(reference) => return column(reference),
        ExprKind::Constant(constant) => return constant.to_string(),
        ExprKind::Parameter(index) => return format!("${}::{}", index + 1, expr.value_type),
        ExprKind::Subquery(_, inner) => return format!("({})", query(inner)),
        ExprKind::Call(call) => call.function.name.clone(),
        ExprKind::Cast(..) => expr.value_type.to_string(),
        ExprKind::Test(_, test) => format!("{test:?}"),
        other => format!("{other:?}").chars().take_while(char::is_ascii_alphabetic).collect(),
    };
    format!("{name}({})", list(expr.operands(), value))
}

fn column(column: &ColumnRef) -> String {
    match column.relation {
        usize::MAX => format!("join.{}", column.position),
        relation => format!("{}{relation}.{}", "^".repeat(column.up), column.position),
    }
}

fn list<T>(items: impl IntoIterator<Item = T>, print: impl Fn(T) -> String) -> String {
    items.into_iter().map(print).collect::<Vec<_>>().join(", ")
}
