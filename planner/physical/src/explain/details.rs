//! The title and the lines of each kind of operator, and the SQL that its columns stand for. An operator that is not
//! known here is described by its `DisplayAs`, in the form `Name: key=value, key=[a, b]`.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::FieldRef;
use arrow::datatypes::Schema;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{JoinSide, JoinType, NullEquality, ScalarValue};
use datafusion::logical_expr::{WindowFrame, WindowFrameBound, WindowFrameUnits};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::window::{PlainAggregateWindowExpr, SlidingAggregateWindowExpr, StandardWindowExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode, PhysicalGroupBy};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter, build_join_schema};
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec, WindowUDFExpr};
use datafusion::physical_plan::{DisplayFormatType, ExecutionPlan, WindowExpr};
use meridian_fragment::BroadcastHashJoinExec;
use meridian_fragment::gap_fill::GapFillExec;
use meridian_fragment::{FirstRowsExec, FirstRowsMode, KeySort, RankingKind};
use meridian_fragment::{PartnerChoice, PartnerCount, SeriesJoinExec, ZonedOffset};

use super::node::{ColumnLabel, ExplainNode};
use super::sql::{ExprPrinter, name_of, shortened, sorted};
use crate::operators::facts_of;
use crate::range_join::RangeJoinExec;
use crate::spilling_join::SpillingJoinExec;
use crate::subtotals::SubtotalsExec;

type Plan = Arc<dyn ExecutionPlan>;
type Expr = Arc<dyn PhysicalExpr>;

/// Longest SQL that stands for a column. The rest is cut off, since each level of a statement may double it.
const LABEL_CHARS_MAX: usize = 512;

/// The node of an operator, without its children.
pub(super) fn describe(plan: &Plan, sql: &ExprPrinter<'_>) -> ExplainNode {
    let facts = facts_of(plan.as_ref());
    let mut node = ExplainNode::new(facts.title.unwrap_or(plan.name().trim_end_matches("Exec")));
    let mut columns = None;
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        columns = Some(sql.list(projection.expr().iter().map(|item| &item.expr)));
    } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        node.add("Filter", sql.expr(filter.predicate()));
        columns = Some(picked(label_strings(sql.inputs[0]), filter.projection().as_deref()));
    } else if let Some(sort) = plan.downcast_ref::<SortExec>() {
        node.add("Sort Key", sql.order(sort.expr().iter()));
        node.add("Top", sort.fetch());
        let skipped = sort.fetch().zip(plan.fetch()).map(|(sorted, returned)| sorted.saturating_sub(returned));
        node.add("Offset", skipped.filter(|rows| *rows > 0));
    } else if let Some(merge) = plan.downcast_ref::<SortPreservingMergeExec>() {
        node.add("Sort Key", sql.order(merge.expr().iter()));
        node.add("Top", merge.fetch());
    } else if let Some(limit) = plan.downcast_ref::<GlobalLimitExec>() {
        node.add("Rows", limit.fetch());
        node.add("Offset", Some(limit.skip()).filter(|rows| *rows > 0));
    } else if let Some(limit) = plan.downcast_ref::<LocalLimitExec>() {
        node.add("Rows", limit.fetch());
    } else if let Some(gaps) = plan.downcast_ref::<GapFillExec>() {
        node.add("Sort Key", sql.order(gaps.order().iter()));
    } else if let Some(subtotals) = plan.downcast_ref::<SubtotalsExec>() {
        let mut labels = label_strings(sql.inputs[0]);
        node.add("Grouping Sets", grouping_sets(&subtotals.sets, &labels));
        labels.insert(subtotals.sets.expr().len(), "GROUPING()".to_owned());
        columns = Some(labels);
    } else if let Some(first) = plan.downcast_ref::<FirstRowsExec>() {
        node = first_rows(first, sql);
    } else if let Some((own, named)) =
        aggregate(plan, sql).or_else(|| join(plan, sql)).or_else(|| series_join(plan, sql))
    {
        (node, columns) = (own, Some(named));
    } else if let Some(functions) = window_functions(plan) {
        let functions: Vec<String> = functions.iter().map(|function| window(function.as_ref(), sql)).collect();
        columns = Some([label_strings(sql.inputs[0]), functions.clone()].concat());
        node.add("Functions", functions);
    } else if !facts.is_silent && !sql.hides_constants() {
        displayed(plan, sql).into_iter().for_each(|(name, value)| node.add(&name, value));
    }
    ExplainNode { output: labels(plan, columns, sql.inputs), ..node }
}

/// Without `known` strings, a column stands for the same SQL as the column of its name among the inputs.
fn labels(plan: &Plan, known: Option<Vec<String>>, inputs: &[&[ColumnLabel]]) -> Vec<ColumnLabel> {
    let schema = plan.schema();
    let mut unused: Vec<&ColumnLabel> = inputs.iter().copied().flatten().collect();
    let mut inherited = |name: &String| {
        let at = unused.iter().position(|label| label.field.name() == name)?;
        Some(unused.remove(at).sql.clone())
    };
    let mut known = known.map(Vec::into_iter);
    let label = |field: &FieldRef| {
        let sql = known.as_mut().map_or_else(|| inherited(field.name()), Iterator::next);
        let sql = sql.unwrap_or_else(|| name_of(field.name()));
        ColumnLabel { field: Arc::clone(field), sql: shortened(sql, LABEL_CHARS_MAX) }
    };
    schema.fields().iter().map(label).collect()
}

fn label_strings(labels: &[ColumnLabel]) -> Vec<String> {
    labels.iter().map(|label| label.sql.clone()).collect()
}

fn picked(columns: Vec<String>, projection: Option<&[usize]>) -> Vec<String> {
    let Some(projection) = projection else { return columns };
    projection.iter().filter_map(|column| columns.get(*column).cloned()).collect()
}

fn first_rows(first: &FirstRowsExec, sql: &ExprPrinter<'_>) -> ExplainNode {
    let mut node = ExplainNode::new("First Rows");
    if first.mode() == FirstRowsMode::Part {
        node.title.insert_str(0, "Partial ");
        node = node.with_key("Partial Mode", "Partial");
    }
    node.add("Key", sql.list(first.keys()));
    node.add("First by", sql.order(first.order()));
    match first.ranking() {
        RankingKind::RowNumber if first.count() == 1 => {}
        RankingKind::RowNumber => node.add("Rows per Key", first.count().to_string()),
        RankingKind::Rank => node.add("Rows per Key", format!("{} with ties", first.count())),
        RankingKind::DenseRank => node.add("Ranks per Key", first.count().to_string()),
    }
    let sort = |sort: &KeySort| sorted(sql.expr(&first.keys()[sort.key]), sort.options);
    node.add("Sort Key", first.sorted_by().iter().map(sort).collect::<Vec<_>>());
    node
}

/// The columns of a function's state all stand for the function, so that the aggregate above can name it.
fn aggregate(plan: &Plan, sql: &ExprPrinter<'_>) -> Option<(ExplainNode, Vec<String>)> {
    let aggregate = plan.downcast_ref::<AggregateExec>()?;
    let keys = sql.list(aggregate.group_expr().expr().iter().map(|(key, _)| key));
    let (strategy, kind) = match aggregate.group_clustering_mode() {
        _ if keys.is_empty() => ("Plain", "Aggregate"),
        GroupClusteringMode::Full => ("Sorted", "GroupAggregate"),
        GroupClusteringMode::None | GroupClusteringMode::Partial(_) => ("Hashed", "HashAggregate"),
    };
    let (mode, takes_states, gives_states) = match aggregate.mode() {
        AggregateMode::Partial => ("Partial", false, true),
        AggregateMode::PartialReduce => ("Partial", true, true),
        AggregateMode::Final | AggregateMode::FinalPartitioned => ("Finalize", true, false),
        AggregateMode::Single | AggregateMode::SinglePartitioned => ("Simple", false, false),
    };
    let widths: Vec<usize> =
        aggregate.aggr_expr().iter().map(|function| function.state_fields().map_or(1, |fields| fields.len())).collect();
    let (input, mut functions, mut results) = (sql.inputs[0], Vec::new(), Vec::new());
    let mut state = input.len().saturating_sub(widths.iter().sum());
    for ((function, filter), width) in aggregate.aggr_expr().iter().zip(aggregate.filter_expr()).zip(widths) {
        let text = match input.get(state).filter(|_| takes_states) {
            Some(label) => label.sql.clone(),
            None => sql.aggregate(function, filter.as_ref()),
        };
        results.extend(std::iter::repeat_n(text.clone(), if gives_states { width } else { 1 }));
        functions.push(text);
        state += width;
    }
    let mut node = ExplainNode::new("Aggregate").with_key("Strategy", strategy).with_key("Partial Mode", mode);
    node.title = if takes_states || gives_states { format!("{mode} {kind}") } else { kind.to_owned() };
    node.add("Group Key", keys.clone());
    if aggregate.group_expr().has_grouping_set() {
        node.add("Grouping Sets", grouping_sets(aggregate.group_expr(), &keys));
    }
    node.add("Aggregates", functions);
    let mut columns = keys;
    columns.resize(plan.schema().fields().len().saturating_sub(results.len()), "GROUPING()".to_owned());
    Some((node, [columns, results].concat()))
}

fn grouping_sets(sets: &PhysicalGroupBy, keys: &[String]) -> Vec<String> {
    let set = |absent: &Vec<bool>| {
        let present = keys.iter().zip(absent).filter(|(_, is_absent)| !**is_absent).map(|(key, _)| key.as_str());
        format!("({})", present.collect::<Vec<_>>().join(", "))
    };
    sets.groups().iter().map(set).collect()
}

/// The parts that all of DataFusion's joins have.
struct Join<'a> {
    node_type: &'static str,
    join_type: JoinType,
    keys: &'a [(Expr, Expr)],
    nulls: NullEquality,
    filter: Option<&'a JoinFilter>,
    projection: Option<&'a [usize]>,
}

impl<'a> Join<'a> {
    fn of(plan: &'a Plan) -> Option<Self> {
        let (join_type, nulls) = (JoinType::Inner, NullEquality::NullEqualsNothing);
        let cross = Self { node_type: "Nested Loop", join_type, keys: &[], nulls, filter: None, projection: None };
        if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
            let (join_type, nulls, projection) = (*join.join_type(), join.null_equality(), join.projection.as_deref());
            Some(Self { node_type: "Hash Join", join_type, keys: join.on(), nulls, filter: join.filter(), projection })
        } else if let Some(join) = (plan.downcast_ref().map(BroadcastHashJoinExec::join))
            .or_else(|| plan.downcast_ref().map(SpillingJoinExec::join))
        {
            let node_type = if join.on.is_empty() { cross.node_type } else { "Hash Join" };
            let (filter, projection) = (join.filter.as_ref(), join.projection.as_deref());
            Some(Self {
                node_type,
                join_type: join.kind,
                keys: &join.on,
                nulls: join.null_equality(),
                filter,
                projection,
            })
        } else if let Some(join) = plan.downcast_ref().map(RangeJoinExec::join) {
            let (filter, projection) = (join.filter.as_ref(), join.projection.as_deref());
            Some(Self { node_type: "Range Join", join_type: join.kind, filter, projection, ..cross })
        } else if let Some(join) = plan.downcast_ref::<SortMergeJoinExec>() {
            let (join_type, nulls, filter) = (join.join_type(), join.null_equality(), join.filter().as_ref());
            let projection = join.projection.as_deref();
            Some(Self { node_type: "Merge Join", join_type, keys: join.on(), nulls, filter, projection })
        } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            let projection = join.projection().as_deref();
            Some(Self { join_type: *join.join_type(), filter: join.filter(), projection, ..cross })
        } else {
            plan.is::<CrossJoinExec>().then_some(cross)
        }
    }
}

fn join(plan: &Plan, sql: &ExprPrinter<'_>) -> Option<(ExplainNode, Vec<String>)> {
    let (join, &[left, right]) = (Join::of(plan)?, sql.inputs) else { return None };
    // The side that a join keeps in memory is shown last, so its left side becomes the right one.
    let is_swapped = !plan.is::<SortMergeJoinExec>();
    let word = match if is_swapped { join.join_type.swap() } else { join.join_type } {
        JoinType::Inner => "Inner",
        JoinType::Left => "Left",
        JoinType::Right => "Right",
        JoinType::Full => "Full",
        JoinType::LeftSemi => "Semi",
        JoinType::RightSemi => "Right Semi",
        JoinType::LeftAnti => "Anti",
        JoinType::RightAnti => "Right Anti",
        JoinType::LeftMark => "Mark",
        JoinType::RightMark => "Right Mark",
    };
    let (mut node, method) = (ExplainNode::new(join.node_type), join.node_type.trim_end_matches(" Join"));
    if join.join_type != JoinType::Inner {
        node.title = format!("{method} {word} Join");
    }
    let equals = if join.nulls == NullEquality::NullEqualsNull { "IS NOT DISTINCT FROM" } else { "=" };
    let key = |(of_left, of_right): &(Expr, Expr)| match (sql.over(left, of_left), sql.over(right, of_right)) {
        (left, right) if is_swapped => format!("({right} {equals} {left})"),
        (left, right) => format!("({left} {equals} {right})"),
    };
    let keys = join.keys.iter().map(key).collect::<Vec<_>>().join(" AND ");
    node.add(&format!("{method} Cond"), if join.keys.len() > 1 { format!("({keys})") } else { keys });
    let text = |column: &ColumnIndex| match column.side {
        JoinSide::Left => left[column.index].sql.clone(),
        JoinSide::Right => right[column.index].sql.clone(),
        JoinSide::None => "has_partner".to_owned(),
    };
    if let Some(filter) = join.filter {
        let fields = filter.schema().fields().iter().zip(filter.column_indices());
        let columns: Vec<_> =
            fields.map(|(field, index)| ColumnLabel { field: Arc::clone(field), sql: text(index) }).collect();
        node.add("Join Filter", sql.over(&columns, filter.expression()));
    }
    let schema =
        |side: &[ColumnLabel]| Schema::new(side.iter().map(|label| Arc::clone(&label.field)).collect::<Vec<_>>());
    let (_, columns) = build_join_schema(&schema(left), &schema(right), &join.join_type);
    Some((node.with_key("Join Type", word), picked(columns.iter().map(text).collect(), join.projection)))
}

fn series_join(plan: &Plan, sql: &ExprPrinter<'_>) -> Option<(ExplainNode, Vec<String>)> {
    let (on, &[outer, inner]) = (plan.downcast_ref::<SeriesJoinExec>()?.condition(), sql.inputs) else { return None };
    let compared = |of_inner, sign: &str, of_outer| {
        format!("({} {sign} {})", sql.over(inner, of_inner), sql.over(outer, of_outer))
    };
    let mut terms: Vec<_> = on.keys.iter().map(|(of_outer, of_inner)| compared(of_inner, "=", of_outer)).collect();
    if let Some((time, equal)) = on.time.as_ref().zip(on.equal_time()) {
        terms.push(compared(time, "=", equal));
    } else if let Some(time) = &on.time {
        terms.extend(on.from.iter().map(|from| compared(time, if from.is_included { ">=" } else { ">" }, &from.time)));
        terms.extend(on.to.iter().map(|to| compared(time, if to.is_included { "<=" } else { "<" }, &to.time)));
    }
    let (mut node, all) = (ExplainNode::new(facts_of(plan.as_ref()).title?), [outer, inner].concat());
    node.add("Join Type", on.kind.to_string().replace("LeftSemi", "Semi").replace("LeftAnti", "Anti"));
    node.add("Series Cond", terms.join(" AND "));
    let read: Vec<_> = on.filter_columns.iter().map(|at| all[*at].clone()).collect();
    node.add("Join Filter", on.filter.as_ref().map(|filter| sql.over(&read, filter)));
    node.add(
        "Partner",
        match on.partners {
            PartnerChoice::All => "",
            PartnerChoice::Earliest => "earliest",
            PartnerChoice::Latest => "latest",
        },
    );
    if on.count != PartnerCount::ONE {
        let ties = if on.count.has_ties { " with ties" } else { "" };
        node.add("Partners per Row", format!("{}{ties}", on.count.rows));
    }
    Some((node, picked(label_strings(&all), Some(&on.output))))
}

fn window_functions(plan: &Plan) -> Option<&[Arc<dyn WindowExpr>]> {
    let whole = plan.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr);
    whole.or_else(|| plan.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr))
}

fn window(function: &dyn WindowExpr, sql: &ExprPrinter<'_>) -> String {
    let any = function.as_any();
    let plain = any.downcast_ref::<PlainAggregateWindowExpr>().map(PlainAggregateWindowExpr::get_aggregate_expr);
    let sliding = any.downcast_ref::<SlidingAggregateWindowExpr>().map(SlidingAggregateWindowExpr::get_aggregate_expr);
    let call = plain.or(sliding).map_or_else(
        || {
            let standard = any.downcast_ref::<StandardWindowExpr>().map(StandardWindowExpr::get_standard_func_expr);
            let own = standard.and_then(|standard| standard.as_any().downcast_ref::<WindowUDFExpr>());
            let name = own.map_or_else(|| name_of(function.name()), |own| own.fun().name().to_owned());
            format!("{name}({})", sql.list(&function.expressions()).join(", "))
        },
        |aggregate| sql.aggregate(aggregate, None),
    );
    let clauses = [("PARTITION BY", sql.list(function.partition_by())), ("ORDER BY", sql.order(function.order_by()))];
    let clauses = clauses.iter().filter(|(_, keys)| !keys.is_empty());
    let mut clauses: Vec<String> = clauses.map(|(words, keys)| format!("{words} {}", keys.join(", "))).collect();
    clauses.extend(frame(function.get_window_frame(), !function.order_by().is_empty(), sql));
    format!("{call} OVER ({})", clauses.join(" "))
}

/// The frame clause; `None` for SQL's default.
fn frame(frame: &WindowFrame, is_ordered: bool, sql: &ExprPrinter<'_>) -> Option<String> {
    let is_default_end = match is_ordered {
        true => frame.units == WindowFrameUnits::Range && frame.end_bound == WindowFrameBound::CurrentRow,
        false => frame.end_bound.is_unbounded(),
    };
    let offset = |distance: &ScalarValue| match ZonedOffset::of(distance) {
        Some(zoned) => sql.constant(&ScalarValue::IntervalMonthDayNano(Some(zoned.interval))),
        None => sql.constant(distance),
    };
    let bound = |bound: &WindowFrameBound| match bound {
        WindowFrameBound::Preceding(distance) if !distance.is_null() => format!("{} PRECEDING", offset(distance)),
        WindowFrameBound::Following(distance) if !distance.is_null() => format!("{} FOLLOWING", offset(distance)),
        other => other.to_string(),
    };
    (!frame.start_bound.is_unbounded() || !is_default_end)
        .then(|| format!("{} BETWEEN {} AND {}", frame.units, bound(&frame.start_bound), bound(&frame.end_bound)))
}

/// The lines of an operator in its own words: `on=[a@0, b@1]` becomes `On: a, b`.
fn displayed(plan: &Plan, sql: &ExprPrinter<'_>) -> Vec<(String, String)> {
    let text = fmt::from_fn(|f| plan.fmt_as(DisplayFormatType::Default, f)).to_string();
    let Some((_, text)) = text.split_once(": ") else { return Vec::new() };
    let mut exprs = Vec::new();
    // The closure never fails.
    let _ = plan.apply_expressions(&mut |expr| {
        exprs.push(Arc::clone(expr));
        Ok(TreeNodeRecursion::Continue)
    });
    let line = |(key, value): (&str, &str)| {
        let words = key.split('_').filter(|word| !word.is_empty()).map(|word| word[..1].to_uppercase() + &word[1..]);
        let list = value.strip_circumfix('[', ']');
        (words.collect::<Vec<_>>().join(" "), sql.rewritten(list.unwrap_or(value), &exprs))
    };
    pairs(text).into_iter().map(line).collect()
}

/// Cuts a text before each `key=` that follows a comma outside of brackets. Text before the first key is a detail.
fn pairs(text: &str) -> Vec<(&str, &str)> {
    fn keyed(text: &str) -> Option<(&str, &str)> {
        let is_key = |key: &str| !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        text.split_once('=').filter(|(key, _)| is_key(key))
    }
    let (mut parts, mut start, mut depth) = (Vec::new(), 0, 0_usize);
    for (at, letter) in text.char_indices() {
        match letter {
            '[' | '(' => depth += 1,
            ']' | ')' => depth = depth.saturating_sub(1),
            ',' if depth == 0 && keyed(text[at + 1..].trim_start()).is_some() => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts.into_iter().map(str::trim).map(|part| keyed(part).unwrap_or(("detail", part))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operators_own_words_are_cut_at_their_keys() {
        assert_eq!(
            pairs("backward, on=[(a, b=c), d], join_filter=x = 1, 2"),
            [("detail", "backward"), ("on", "[(a, b=c), d]"), ("join_filter", "x = 1, 2")]
        );
    }
}
