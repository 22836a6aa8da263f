//! Changes the expressions of a bound tree in place.

use std::sync::Arc;

use meridian_planner_syntax::name::QualifiedName;

use crate::deeper;
use crate::registry::FunctionOverload;
use crate::tree::{
    BoundAggregate, BoundExpr, BoundQuery, BoundSample, ColumnRef, ExprKind, FrameBound, FromItem, JoinKind,
    RelationSource, ResolvedCall, SublinkKind,
};

/// Gets each part after its operands, with the number of queries around it. A replacement is not visited again.
type Rewriter<'a> = &'a mut dyn FnMut(&mut BoundExpr, usize);

impl BoundExpr {
    /// The expression as the query `levels` above would have it. It must read no query below that one.
    #[must_use]
    pub fn lifted(&self, levels: usize) -> Self {
        let mut lifted = self.clone();
        rewrite_expr(&mut lifted, 0, &mut |part, depth| match &mut part.node {
            ExprKind::Column(ColumnRef { up, .. }) | ExprKind::Aggregate { up, .. } if *up >= depth + levels => {
                *up -= levels
            }
            _ => {}
        });
        lifted
    }
}

impl BoundQuery {
    /// Gives a function another name in all its calls, except for those within views.
    pub fn rename_calls(&mut self, is_renamed: &dyn Fn(&FunctionOverload) -> bool, to: &QualifiedName) {
        let rename = |call: &mut ResolvedCall| {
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
                ExprKind::Call(call) => rename(call),
                ExprKind::Subquery(_, query) => deeper(|| Arc::make_mut(query).rename_calls(is_renamed, to)),
                _ => {}
            }
            values.extend(operands(&mut value.node));
        }
        inner.into_iter().for_each(|query| deeper(|| query.rename_calls(is_renamed, to)));
    }
}

pub(crate) fn rewrite_expr(expr: &mut BoundExpr, depth: usize, each: Rewriter<'_>) {
    deeper(|| {
        operands(&mut expr.node).into_iter().for_each(|operand| rewrite_expr(operand, depth, each));
        if let ExprKind::Subquery(_, query) = &mut expr.node {
            rewrite_query(Arc::make_mut(query), depth + 1, each);
        }
    });
    each(expr, depth);
}

/// Views, parts and the bodies of functions read nothing around them, and are left out.
pub(crate) fn rewrite_query(query: &mut BoundQuery, depth: usize, each: Rewriter<'_>) {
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

/// Like [`BoundQuery::expressions`] and [`BoundQuery::inner`].
pub(crate) fn children(query: &mut BoundQuery) -> (Vec<&mut BoundExpr>, Vec<&mut BoundQuery>) {
    let mut values: Vec<&mut BoundExpr> = query.targets.iter_mut().chain(&mut query.sets).collect();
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
            RelationSource::Table { sample, .. } => {
                if let Some(BoundSample { percent, seed }) = sample.as_deref_mut() {
                    values.push(percent);
                    values.extend(seed);
                }
            }
            RelationSource::Functions { calls, .. } => values.extend(calls),
            RelationSource::Values(rows) => values.extend(rows.iter_mut().flatten()),
            RelationSource::Query(query) => inner.push(Arc::make_mut(query)),
            RelationSource::Set(set) => inner.extend(&mut set.inputs),
            RelationSource::View { .. }
            | RelationSource::Cte { .. }
            | RelationSource::WorkTable { .. }
            | RelationSource::Part { .. }
            | RelationSource::Given => {}
        }
    }
    (values, inner)
}

pub(crate) fn operands(node: &mut ExprKind) -> Vec<&mut BoundExpr> {
    match node {
        ExprKind::Call(call) | ExprKind::Quantified { call, .. } => call.arguments.iter_mut().collect(),
        ExprKind::Cast(value, _) | ExprKind::TryCast(value) | ExprKind::Not(value) | ExprKind::Test(value, _) => {
            vec![value]
        }
        ExprKind::Field(value, _) | ExprKind::Collate(value, _) => vec![value],
        ExprKind::And(all)
        | ExprKind::Or(all)
        | ExprKind::In(all)
        | ExprKind::Choice(_, all)
        | ExprKind::Array(all)
        | ExprKind::Subscript(all)
        | ExprKind::Slice(all) => all.iter_mut().collect(),
        ExprKind::Grouping(all) | ExprKind::Subquery(SublinkKind::Quantified { values: all, .. }, _) => {
            all.iter_mut().collect()
        }
        ExprKind::IsDistinct(pair) => pair.iter_mut().collect(),
        ExprKind::Between { parts, .. } => parts.iter_mut().collect(),
        ExprKind::Row { fields, marker } => fields.iter_mut().chain(marker.as_deref_mut()).collect(),
        ExprKind::Case(case) => {
            let branches = case.branches.iter_mut().flat_map(|(when, then)| [when, then]);
            case.operand.iter_mut().chain(branches).chain(&mut case.otherwise).collect()
        }
        ExprKind::Column(_) | ExprKind::Literal(_) | ExprKind::Constant(_) | ExprKind::Parameter(_) => Vec::new(),
        ExprKind::Subquery(..) | ExprKind::Aggregate { .. } | ExprKind::Window(_) | ExprKind::Set(_) => Vec::new(),
    }
}

fn arguments(aggregate: &mut BoundAggregate) -> impl Iterator<Item = &mut BoundExpr> {
    let keys = aggregate.order.iter_mut().map(|order| &mut order.by);
    aggregate.call.arguments.iter_mut().chain(&mut aggregate.filter).chain(keys)
}

fn join_conditions(from: &mut FromItem) -> Vec<&mut BoundExpr> {
    let mut found = Vec::new();
    let mut rest = vec![from];
    while let Some(part) = rest.pop() {
        let FromItem::Join(join) = part else { continue };
        found.extend(&mut join.condition);
        if let JoinKind::AsOf(nearest) = &mut join.kind {
            found.push(nearest);
        }
        rest.extend([&mut join.left, &mut join.right]);
    }
    found
}
