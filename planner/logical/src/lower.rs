//! Builds DataFusion's plan for a bound query. No decision about meaning is left, only how values are held: a numeric
//! is a decimal where all its values fit one, and values that are equal with other bytes are compared by keys.
//!
//! Every column of a statement has a name of its own, so no rule of DataFusion can take one for another.

mod value;
mod wire_types;
mod kernels;
mod closures;
mod side_effects;
mod numbers;
mod records;
mod strings;
mod casts;
mod collations;
mod keys;
mod json;
mod verbatim;
mod domains;
mod infinities;
mod inlining;
mod arrays;
mod calls;
mod choices;
mod aggregates;
mod folds;
mod subplans;
mod row_locks;
mod subqueries;
mod lazy;
mod expressions;
mod sets;
mod windows;
mod gaps;
mod one_scale;
mod groups;
mod ctes;
mod set_operations;
mod pull_up;
mod fences;
mod policies;
mod positions;
mod row_numbers;
mod from;
mod limits;
mod select;
mod outputs;
mod writes;

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Column, DFSchema, TableReference};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{EmptyRelation, Expr, Filter, LogicalPlan};
use meridian_fragment::TreeWalk;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::Binder;
use meridian_planner_binder::registry::FunctionOverload;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::tree;
use meridian_planner_syntax::output_names::HIDDEN;

use self::ctes::CteRows;
use self::infinities::InfiniteTimes;
pub(crate) use self::kernels::derive;
pub(crate) use self::select::calls_routine;
pub(crate) use self::value::LoweredExpr;
use crate::functions::session::SessionInput;
use crate::generic_plan::GenericPlanBuilder;
use crate::passes::SpecialCalls;
use crate::relations::RelationProvider;
use crate::rules::denied_calls::DeniedCall;
use crate::spool::StoredRows;
use crate::wide_schemas::projection;

/// Longest name that a column keeps above its operator. DataFusion names a key of a group after its whole expression.
const NAME_BYTES_MAX: usize = 128;

type Result<T> = std::result::Result<T, SqlError>;
/// Calls a function with a binder, which lives only for that call.
type BinderLender = fn(LoweringContext<'_>, &mut dyn FnMut(Binder<'_>));

/// The facts about a statement that its plan depends on.
#[derive(Clone, Copy)]
pub(crate) struct LoweringContext<'a> {
    pub base: &'a SessionState,
    pub environment: &'a Arc<StatementEnvironment>,
    pub relations: &'a dyn RelationProvider,
    /// The plan parameters, if the plan is to be cached. It must then contain nothing of this statement alone.
    pub generic: Option<&'a GenericPlanBuilder<'a>>,
    /// Whether the plan only tells its columns, so that parameters need no values.
    pub is_described: bool,
    /// Lends a binder with the statement's names. Those are resolved with the help of this module.
    pub with_binder: BinderLender,
}

pub(crate) struct QueryLowering<'a> {
    statement: LoweringContext<'a>,
    pub stored: StoredRows,
    /// The catalogs of the views around the expression at hand, the innermost last.
    owners: Vec<Box<dyn RelationProvider>>,
    /// One frame for each level of the bound tree, the innermost last.
    frames: Vec<Frame>,
    /// The number of subqueries of the plan around the expression at hand.
    depth: usize,
    /// The types of all columns so far.
    columns: HashMap<Column, DataType>,
    qualifiers: HashSet<String>,
    /// The number of names that were made up.
    names: usize,
    /// The number of relations so far, with all copies of CTEs and views.
    relations: usize,
    pub has_subqueries: bool,
    /// The outer columns that plans have named so far, each with the depth at which it is a plain column.
    outer_depths: RefCell<HashMap<Column, usize>>,
    /// The number of subqueries in expressions around the expression at hand.
    subquery_depth: usize,
    /// The number of recursive terms around the expression at hand.
    recursion_depth: usize,
    is_lazy: bool,
    /// Whether the session would rather not run the statement a second time.
    is_cautious: bool,
    /// Whether a call rules out a second attempt, so that even an overflow must be avoided now.
    runs_once: bool,
    /// Whether the reader acts on each row before it asks for the next, and all calls must keep step with it.
    pub streams_rows: bool,
    /// Whether a routine of the statement is known to have side effects. All are volatile by default.
    has_acting_routine: bool,
    /// Whether no call of the statement can observe another, so that all may get whole batches.
    ignores_order: bool,
    /// The functions whose bodies are being lowered, the innermost last.
    inlined_functions: Vec<Arc<FunctionOverload>>,
    /// The calls so far of routines for which the role lacks a privilege.
    pub denied_calls: Vec<DeniedCall>,
    /// Number of the bodies that have been bound so far.
    inlined_count: usize,
    /// Whether a lazy plan would differ in a way that the operators of this one do not show.
    is_speculative: bool,
    /// Whether a lazy plan would compute a value that may overflow for fewer rows.
    may_overflow: bool,
    /// Whether a call has side effects, or runs a routine.
    has_effects: bool,
    /// Whether two runs at one snapshot may give different rows.
    may_vary: bool,
    is_volatile: bool,
    has_row_locks: bool,
    /// Whether a subquery locks each row only when its reader asks for it.
    locks_single_rows: bool,
    /// Whether a term of WHERE waits for the sort, and must then end with the limit.
    has_single_row_terms: bool,
    /// Whether a function waits for other nodes or sessions.
    pub has_awaited_calls: bool,
    /// Whether the statement itself calls `setseed`.
    has_seed: bool,
    /// The kinds of calls that must keep step with other operators, row by row.
    pub interleaved: Vec<StateAccess>,
    /// Levels of the highest operand so far of the expression at hand.
    height: usize,
    infinite_times: InfiniteTimes,
    has_policies: bool,
    is_in_policy: bool,
    /// Whether values are written in the default format instead of the session's.
    writes_default_format: bool,
    /// Whether a literal, or a part of one, is being read. The reader of a view or a policy cannot redirect its names.
    reads_literal: bool,
    /// Whether a routine's result is being read. The routine has already been allowed to look its names up.
    reads_result: bool,
    /// The calls so far of the session value at hand; `None` outside of one.
    session_inputs: Option<Vec<SessionInput>>,
}

/// The values of one level's columns, aggregates, windows and sets in the plan that is being built.
#[derive(Default)]
struct Frame {
    /// The depth at which these values are columns of the input. Deeper subqueries see them as outer columns.
    depth: usize,
    relations: HashMap<usize, Vec<LoweredExpr>>,
    /// The plan of the rows that the caller gives, whose columns are in `relations` from the start.
    given: Option<LogicalPlan>,
    /// Expressions that an operator below has computed: keys of groups, and filled gaps.
    computed: Vec<(tree::BoundExpr, LoweredExpr)>,
    /// For each key of grouping sets, whether a row's set lacks it.
    absences: Vec<(tree::BoundExpr, LoweredExpr)>,
    aggregates: Vec<LoweredExpr>,
    windows: Vec<LoweredExpr>,
    sets: HashMap<usize, LoweredExpr>,
    /// Whether the expression at hand gives a column its value.
    is_in_target: bool,
    /// Whether the expression at hand is a LIMIT or an OFFSET.
    is_in_limit: bool,
    /// Whether the expression at hand is one of very many subqueries in an OR.
    is_in_long_or: bool,
    /// Whether the expression at hand is an operand of AND, OR, CASE or COALESCE.
    is_in_branch: bool,
    /// Whether the level has a LIMIT without a sort or an aggregate, and so reads only a part of its input.
    stops_early: bool,
    /// Whether the level has a LIMIT or an OFFSET, and side effects in its select list.
    limits_effects: bool,
    /// Whether the level has an OFFSET.
    skips_rows: bool,
    /// The terms of WHERE that filter the sorted rows, until the limit has enough.
    terms_after_sort: Vec<Expr>,
    /// The last subquery that stands for a row, and its depth. The binder repeats it for each field.
    row_subquery: Option<(Arc<tree::BoundQuery>, usize, LoweredExpr)>,
    ctes: Vec<CteRows>,
    /// The scans by which the recursive terms of CTEs read the rows of the step before.
    work_tables: HashMap<usize, LogicalPlan>,
}

/// A plan and the columns of its query.
pub(crate) struct LoweredQuery {
    pub plan: LogicalPlan,
    pub columns: Vec<LoweredExpr>,
}

impl<'a> QueryLowering<'a> {
    pub(crate) fn new(statement: LoweringContext<'a>) -> Self {
        Self {
            statement,
            stored: StoredRows::default(),
            owners: Vec::new(),
            frames: Vec::new(),
            depth: 0,
            columns: HashMap::new(),
            qualifiers: HashSet::new(),
            names: 0,
            relations: 0,
            has_subqueries: false,
            outer_depths: RefCell::default(),
            subquery_depth: 0,
            recursion_depth: 0,
            is_lazy: statement.environment.evaluation.get().is_lazy,
            is_cautious: statement.environment.evaluation.get().is_cautious,
            runs_once: false,
            streams_rows: false,
            has_acting_routine: false,
            ignores_order: false,
            inlined_functions: Vec::new(),
            denied_calls: Vec::new(),
            inlined_count: 0,
            is_speculative: false,
            may_overflow: false,
            has_effects: false,
            may_vary: false,
            is_volatile: false,
            has_row_locks: false,
            locks_single_rows: false,
            has_single_row_terms: false,
            has_awaited_calls: false,
            has_seed: false,
            writes_default_format: false,
            reads_literal: false,
            reads_result: false,
            interleaved: Vec::new(),
            height: 0,
            infinite_times: InfiniteTimes::default(),
            has_policies: false,
            is_in_policy: false,
            session_inputs: None,
        }
    }

    pub(crate) fn special_calls(&self) -> SpecialCalls {
        let need_single_rows = self.has_row_locks || self.has_single_row_terms || !self.interleaved.is_empty();
        SpecialCalls {
            have_policies: self.has_policies,
            are_awaited: self.has_awaited_calls,
            stream_rows: false,
            need_single_rows,
            grow_batches: !need_single_rows && self.calls_subplans_for_batches(),
        }
    }

    fn catalog(&self) -> &dyn RelationProvider {
        self.owners.last().map_or(self.statement.relations, AsRef::as_ref)
    }

    fn frame(&mut self) -> &mut Frame {
        self.frames.last_mut().expect("expressions are lowered within a query")
    }

    fn in_frame<T>(&mut self, frame: Frame, lower: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.frames.push(Frame { depth: self.depth, ..frame });
        let lowered = meridian_planner_binder::deeper(|| lower(self));
        self.frames.pop();
        lowered
    }

    /// Lowers a part that is a plan of its own, for which all columns so far are outer ones.
    fn apart<T>(&mut self, lower: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        self.depth += 1;
        let lowered = lower(self);
        self.depth -= 1;
        lowered
    }

    /// A value of the frame `up` levels above, as the expression at hand sees it.
    fn seen(&self, up: usize, pick: impl FnOnce(&Frame) -> Option<&LoweredExpr>) -> Result<LoweredExpr> {
        let frame = self.frames.len().checked_sub(up + 1).map(|at| &self.frames[at]);
        let (Some(frame), Some(value)) = (frame, frame.and_then(pick)) else { return Err(lost("a column")) };
        if frame.depth == self.depth {
            return Ok(value.clone());
        }
        let outer = value.expr.clone().transform_up(|expr| match expr {
            Expr::Column(column) => {
                self.outer_depths.borrow_mut().insert(column.clone(), frame.depth);
                let field =
                    Field::new(&column.name, self.columns.get(&column).cloned().unwrap_or(DataType::Null), true);
                Ok(Transformed::yes(Expr::OuterReferenceColumn(Arc::new(field), column)))
            }
            other => Ok(Transformed::no(other)),
        });
        Ok(LoweredExpr::new(outer.data()?, value.data_type.clone()))
    }

    /// A search at each level of a long chain of CTEs would take quadratic time.
    fn names_outer_columns(&self, plan: &LogicalPlan) -> bool {
        !self.outer_depths.borrow().is_empty() && !plan.all_out_ref_exprs().is_empty()
    }

    /// A name that no other column has. EXPLAIN shows its first part.
    fn name(&mut self, label: &str) -> String {
        self.names += 1;
        format!("{}{HIDDEN}{}", meridian_planner_syntax::output_names::shown(label), self.names)
    }

    /// A qualifier that no other relation has.
    fn qualifier(&mut self, label: &str) -> TableReference {
        let is_free = !label.is_empty() && self.qualifiers.insert(label.to_owned());
        TableReference::bare(if is_free { label.to_owned() } else { self.name(label) })
    }

    fn column(&mut self, column: Column, data_type: DataType) -> LoweredExpr {
        self.columns.insert(column.clone(), data_type.clone());
        LoweredExpr::new(Expr::Column(column), data_type)
    }

    fn columns_of(&mut self, schema: &DFSchema) -> Vec<LoweredExpr> {
        schema
            .iter()
            .map(|(qualifier, field)| self.column((qualifier, field).into(), field.data_type().clone()))
            .collect()
    }

    /// Gives a value a new name. Returns the item for an operator, and the column that it makes.
    fn named(&mut self, label: &str, value: LoweredExpr) -> (Expr, LoweredExpr) {
        let name = self.name(label);
        (value.expr.alias(&name), self.column(Column::new_unqualified(name), value.data_type))
    }

    /// A plan with exactly these values as its columns, whose names differ also without their qualifiers.
    fn project(&mut self, input: LogicalPlan, values: Vec<(&str, LoweredExpr)>) -> Result<LoweredQuery> {
        let (mut items, mut columns, mut names) = (Vec::new(), Vec::new(), HashSet::new());
        for (label, value) in values {
            let (item, column) = match &value.expr {
                Expr::Column(column) if column.name.len() <= NAME_BYTES_MAX && names.insert(column.name.clone()) => {
                    (value.expr.clone(), value)
                }
                _ => self.named(label, value),
            };
            items.push(item);
            columns.push(column);
        }
        Ok(LoweredQuery { plan: projected(input, items)?, columns })
    }

    /// Adds columns to a plan, and returns the new ones.
    fn extend(&mut self, input: LogicalPlan, label: &str, values: Vec<LoweredExpr>) -> Result<LoweredQuery> {
        let mut items: Vec<Expr> = input.schema().columns().into_iter().map(Expr::Column).collect();
        let (more, columns): (Vec<_>, Vec<_>) = values.into_iter().map(|value| self.named(label, value)).unzip();
        items.extend(more);
        Ok(LoweredQuery { plan: projected(input, items)?, columns })
    }
}

fn projected(input: LogicalPlan, items: Vec<Expr>) -> Result<LogicalPlan> {
    let is_same = |(item, column): (&Expr, Column)| matches!(item, Expr::Column(own) if *own == column);
    if matches!(input, LogicalPlan::Projection(_))
        && items.len() == input.schema().fields().len()
        && items.iter().zip(input.schema().columns()).all(is_same)
    {
        return Ok(input);
    }
    Ok(LogicalPlan::Projection(projection(items, Arc::new(input))?))
}

fn filtered(input: LogicalPlan, condition: Expr) -> Result<LogicalPlan> {
    Ok(LogicalPlan::Filter(Filter::try_new(condition, Arc::new(input))?))
}

pub(crate) fn one_row() -> LogicalPlan {
    LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: true, schema: Arc::new(DFSchema::empty()) })
}

fn lost(what: &str) -> SqlError {
    SqlError::new(meridian_proto::sqlstate::INTERNAL_ERROR, format!("{what} was lost while the query was planned"))
}
