//! Changes the expressions of a bound tree in place.

use std::sync::Arc;

use meridian_planner_syntax::name::Name;

use crate::deeper;
use crate::registry::Function;
use crate::tree::{Aggregate, Call, ColumnRef, Expr, FrameBound, From, JoinKind, Node, Query, Source, Sublink};

/// Gets each part after its operands, with the number of queries around it. A replacement is not visited again.
type Rewriter<'a> = &'a mut dyn FnMut(&mut Expr, usize);

impl Expr {
    /// The expression as the query `levels` above would have it. It must read no query below that one.
    #[must_use]
    pub fn lifted(&self, levels: usize) -> Self {
        let mut lifted = self.clone();
        rewrite_expr(&mut lifted, 0, &mut |part, depth| match &mut part.node {
            Node::Column(ColumnRef { up, .. }) | Node::Aggregate { up, .. } if *up >= depth + levels => *up -= levels,
            _ => {}
        });
        lifted
    }
}

impl Query {
    /// Gives a function another name in all its calls, except for those within views.
    pub fn rename_calls(&mut self, is_renamed: &dyn Fn(&Function) -> bool, to: &Name) {
        let rename = |call: &mut Call| {
            if is_renamed(&call.function) {
                let function = Arc::make_mut(&mut call.function);
                function.schema.clone_from(&to.schema);
                function.name.clone_from(&to.name);
            }
        };
        let windows = self.windows.iter_mut().map(|window| &mut window.function);
        self.aggregates.iter_mut().chain(windows).for_each(|aggregate| rename(&mut aggregate.call));
        let (mut values, inner) = children(self);
        while let Some(value) = values.pop() {
            match &mut value.node {
                Node::Call(call) => rename(call),
                Node::Subquery(_, query) => deeper(|| Arc::make_mut(query).rename_calls(is_renamed, to)),
                _ => {}
            }
            values.extend(operands(&mut value.node));
        }
        inner.into_iter().for_each(|query| deeper(|| query.rename_calls(is_renamed, to)));
    }
}

pub(crate) fn rewrite_expr(expr: &mut Expr, depth: usize, each: Rewriter<'_>) {
    deeper(|| {
        operands(&mut expr.node).into_iter().for_each(|operand| rewrite_expr(operand, depth, each));
        if let Node::Subquery(_, query) = &mut expr.node {
            rewrite_query(Arc::make_mut(query), depth + 1, each);
        }
    });
    each(expr, depth);
}

/// Views, parts and the bodies of functions read nothing around them, and are left out.
pub(crate) fn rewrite_query(query: &mut Query, depth: usize, each: Rewriter<'_>) {
    let mut volatility = query.volatility;
    let (values, inner) = children(query);
    for value in values {
        rewrite_expr(value, depth, each);
        volatility = volatility.max(value.volatility());
    }
    for inner in inner {
        deeper(|| rewrite_query(inner, depth + 1, each));
        volatility = volatility.max(inner.volatility);
    }
    query.volatility = volatility;
}

/// Like [`Query::expressions`] and [`Query::inner`].
pub(crate) fn children(query: &mut Query) -> (Vec<&mut Expr>, Vec<&mut Query>) {
    let mut values: Vec<&mut Expr> = query.targets.iter_mut().chain(&mut query.sets).collect();
    let clauses = [&mut query.condition, &mut query.having, &mut query.qualify, &mut query.offset, &mut query.limit];
    values.extend(clauses.into_iter().flatten());
    values.extend(query.groups.iter_mut().flat_map(|groups| &mut groups.keys));
    values.extend(query.aggregates.iter_mut().flat_map(arguments));
    values.extend(query.from.iter_mut().flat_map(join_conditions));
    for window in &mut query.windows {
        values.extend(arguments(&mut window.function).chain(&mut window.partition));
        values.extend(window.order.iter_mut().map(|order| &mut order.by));
        for bound in window.frame.iter_mut().flat_map(|frame| [&mut frame.start, &mut frame.end]) {
            if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                values.extend(offset);
            }
        }
    }
    let mut inner = Vec::new();
    for cte in &mut query.ctes {
        inner.push(Arc::make_mut(&mut cte.query));
        inner.extend(cte.step.iter_mut().map(|step| Arc::make_mut(&mut step.query)));
    }
    for relation in &mut query.relations {
        match &mut relation.source {
            Source::Table { sample, .. } => values.extend(sample),
            Source::Functions { calls, .. } => values.extend(calls),
            Source::Values(rows) => values.extend(rows.iter_mut().flatten()),
            Source::Query(query) => inner.push(Arc::make_mut(query)),
            Source::Set(set) => inner.extend(&mut set.inputs),
            Source::View { .. }
            | Source::Cte { .. }
            | Source::WorkTable { .. }
            | Source::Part { .. }
            | Source::Given => {}
        }
    }
    (values, inner)
}

pub(crate) fn operands(node: &mut Node) -> Vec<&mut Expr> {
    match node {
        Node::Call(call) | Node::Quantified { call, .. } => call.arguments.iter_mut().collect(),
        Node::Cast(value, _) | Node::TryCast(value) | Node::Not(value) | Node::Test(value, _) => vec![value],
        Node::Field(value, _) => vec![value],
        Node::And(all) | Node::Or(all) | Node::In(all) | Node::Choice(_, all) | Node::Array(all) => {
            all.iter_mut().collect()
        }
        Node::Grouping(all) | Node::Subquery(Sublink::Quantified { values: all, .. }, _) => all.iter_mut().collect(),
        Node::IsDistinct(pair) | Node::Subscript(pair) => pair.iter_mut().collect(),
        Node::Slice(parts) | Node::Between { parts, .. } => parts.iter_mut().collect(),
        Node::Row { fields, marker } => fields.iter_mut().chain(marker.as_deref_mut()).collect(),
        Node::Case(case) => {
            let branches = case.branches.iter_mut().flat_map(|(when, then)| [when, then]);
            case.operand.iter_mut().chain(branches).chain(&mut case.otherwise).collect()
        }
        Node::Column(_) | Node::Literal(_) | Node::Constant(_) | Node::Parameter(_) => Vec::new(),
        Node::Subquery(..) | Node::Aggregate { .. } | Node::Window(_) | Node::Set(_) => Vec::new(),
    }
}

fn arguments(aggregate: &mut Aggregate) -> impl Iterator<Item = &mut Expr> {
    let keys = aggregate.order.iter_mut().map(|order| &mut order.by);
    aggregate.call.arguments.iter_mut().chain(&mut aggregate.filter).chain(keys)
}

fn join_conditions(from: &mut From) -> Vec<&mut Expr> {
    let mut found = Vec::new();
    let mut rest = vec![from];
    while let Some(part) = rest.pop() {
        let From::Join(join) = part else { continue };
        found.extend(&mut join.condition);
        if let JoinKind::AsOf(nearest) = &mut join.kind {
            found.push(nearest);
        }
        rest.extend([&mut join.left, &mut join.right]);
    }
    found
}
