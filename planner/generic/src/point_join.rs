//! The compiled form of a query with joins or subqueries in which each table is read by a unique key. The values of a
//! key come from the statement, or from a row that was read before. If a statement's values do not fit, it runs the
//! general plan, which is kept beside.

use std::fmt;
use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use datafusion::common::{JoinSide, JoinType, Result, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Literal};
use datafusion::physical_expr::utils::conjunction_opt;
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::ColumnIndex;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties};
use meridian_fragment::join::{InMemoryJoin, column, columns_read, position_of, substituted};
use meridian_fragment::{KeyFilter, operator_methods};
use meridian_planner_physical::keyed_join::{
    GivenColumn, KeyedJoinExec, KeyedRead, RowJoin, RowJoinKind, RowPlan, RowRead, RowStep, SingleGroup,
};

use crate::bound_expressions::needs_binding;
use crate::generic_scan::{GenericScanExec, PlanBindings};
use crate::point_plan::{PointPlan, keys_among};

type Expression = Arc<dyn PhysicalExpr>;
type Plan = Arc<dyn ExecutionPlan>;

/// Most operators that the compiler visits. It tries both orders of each inner join, so its work could double with
/// each of them.
const VISITS_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct PointJoin {
    general: Plan,
    root: RowPlan<PointRead>,
    register_count: usize,
    /// The properties of the compiled form, which has one partition.
    properties: Arc<PlanProperties>,
}

#[derive(Debug)]
enum PointRead {
    Row {
        scan: Box<GenericScanExec>,
        given: Vec<GivenColumn>,
        /// The table's columns of the key whose values come from the statement.
        constants: Vec<usize>,
    },
    Series(Box<PointPlan>),
}

/// Its methods return `None` for a plan that is not of this kind. `given` are the output columns that outer rows fix.
/// The compiled plan returns only rows with those values.
#[derive(Default)]
struct JoinCompiler {
    visit_count: usize,
    register_count: usize,
}

impl PointJoin {
    pub(crate) fn compile(plan: &Plan) -> Option<Self> {
        let mut compiler = JoinCompiler::default();
        let root = compiler.compile(plan, &[])?;
        let properties = PlanProperties::new(
            EquivalenceProperties::new(plan.schema()),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let register_count = compiler.register_count;
        Some(Self { general: Arc::clone(plan), root, register_count, properties: Arc::new(properties) })
    }

    pub(crate) fn general(&self) -> &Plan {
        &self.general
    }

    /// The reads of one statement; `None` if it needs the general plan. `bind_general` binds a part of that.
    pub(crate) fn bind(
        &self,
        bindings: &PlanBindings,
        bind_general: &dyn Fn(&Plan) -> Result<Option<Plan>>,
    ) -> Result<Option<KeyedJoinExec>> {
        // A key from another table is no condition that the rules have found safe below a policy.
        if !bindings.takes_fast_path || bindings.values.is_guarded {
            return Ok(None);
        }
        let Some(root) = bind_rows(&self.root, bindings, bind_general)? else { return Ok(None) };
        Ok(Some(KeyedJoinExec::new(*root, self.register_count, Arc::clone(&self.properties))))
    }
}

impl JoinCompiler {
    fn compile(&mut self, plan: &Plan, given: &[GivenColumn]) -> Option<RowPlan<PointRead>> {
        self.visit_count += 1;
        if self.visit_count > VISITS_MAX {
            return None;
        }

        let schema = plan.schema();
        if given.is_empty()
            && let Some(series) = PointPlan::compile_first_of_series(plan)
        {
            return Some(RowPlan { schema, step: RowStep::Read(PointRead::Series(Box::new(series))) });
        }

        match plan.fetch() {
            None => self.compile_operator(plan, given),
            // A limit chooses among all rows, whatever their keys are.
            Some(rows_max) if rows_max > 0 && given.is_empty() => {
                let input = self.compile_operator(plan, given)?;
                Some(RowPlan { schema, step: RowStep::Limit(Box::new(input), rows_max) })
            }
            Some(_) => None,
        }
    }

    /// Compiles an operator without its limit.
    fn compile_operator(&mut self, plan: &Plan, given: &[GivenColumn]) -> Option<RowPlan<PointRead>> {
        let is_limit = plan.is::<LocalLimitExec>()
            || plan.downcast_ref::<GlobalLimitExec>().is_some_and(|limit| limit.skip() == 0);
        if is_limit || is_exchange(plan) {
            return self.compile(plan.children()[0], given);
        }

        let step = if let Some(scan) = plan.downcast_ref::<GenericScanExec>() {
            RowStep::Read(compile_read(scan, given)?)
        } else if let Some(filter) = plan.downcast_ref::<FilterExec>() {
            self.compile_filter(filter, given)?
        } else if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            let values: Vec<_> = projection.expr().iter().map(|item| Arc::clone(&item.expr)).collect();
            let below = move_columns(given, |position| position_of(&values[position]))?;
            RowStep::Project(Box::new(self.compile(projection.input(), &below)?), values)
        } else if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
            self.compile_aggregate(aggregate, given)?
        } else if plan.is::<PlaceholderRowExec>() && plan.schema().fields().is_empty() {
            RowStep::OneRow
        } else {
            self.compile_join(plan, given)?
        };
        Some(RowPlan { schema: plan.schema(), step })
    }

    fn compile_filter(&mut self, filter: &FilterExec, given: &[GivenColumn]) -> Option<RowStep<PointRead>> {
        let predicate = Arc::clone(filter.predicate());
        let Some(kept) = filter.projection() else {
            return Some(RowStep::Filter(Box::new(self.compile(filter.input(), given)?), predicate));
        };

        let input = self.compile(filter.input(), &move_columns(given, |position| Some(kept[position]))?)?;
        let schema = Arc::clone(&input.schema);
        let values = kept.iter().map(|position| column(&schema, *position)).collect();
        let filtered = RowPlan { schema, step: RowStep::Filter(Box::new(input), predicate) };
        Some(RowStep::Project(Box::new(filtered), values))
    }

    fn compile_aggregate(&mut self, last: &AggregateExec, given: &[GivenColumn]) -> Option<RowStep<PointRead>> {
        let first = find_first_step(last)?;
        let group = first.group_expr();
        let has_filter = first.filter_expr().iter().any(Option::is_some);
        if group.has_grouping_set() || has_filter || first.limit_options().is_some() {
            return None;
        }
        for function in first.aggr_expr() {
            let is_bound = |argument: &Expression| needs_binding(argument).is_ok_and(|needs| !needs);
            if !function.order_bys().is_empty() || !function.expressions().iter().all(is_bound) {
                return None;
            }
        }

        let keys = group.expr().iter().map(|(key, _)| position_of(key)).collect::<Option<Vec<_>>>()?;
        if !(0..keys.len()).all(|key| given.iter().any(|given| given.position == key)) {
            return None;
        }
        let input = self.compile(first.input(), &move_columns(given, |position| keys.get(position).copied())?)?;
        Some(RowStep::Aggregate(Box::new(input), Arc::new(SingleGroup { keys, functions: first.aggr_expr().to_vec() })))
    }

    fn compile_join(&mut self, plan: &Plan, given: &[GivenColumn]) -> Option<RowStep<PointRead>> {
        let join = InMemoryJoin::of(plan)?;
        if join.nulls_equal || join.null_aware_keys.is_some() {
            return None;
        }
        self.compile_join_from(JoinSide::Left, plan, &join, given)
            .or_else(|| self.compile_join_from(JoinSide::Right, plan, &join, given))
    }

    fn compile_join_from(
        &mut self,
        outer_side: JoinSide,
        plan: &Plan,
        join: &InMemoryJoin,
        given: &[GivenColumn],
    ) -> Option<RowStep<PointRead>> {
        let is_swapped = outer_side == JoinSide::Right;
        let kind = kind_of(if is_swapped { join.kind.swap() } else { join.kind })?;
        let [left, right] = plan.children()[..] else { return None };
        let (outer, inner) = if is_swapped { (right, left) } else { (left, right) };

        let outer_width = outer.schema().fields().len();
        let fields = [outer.schema().fields().to_vec(), inner.schema().fields().to_vec()].concat();
        let pair_schema = Arc::new(Schema::new(fields));
        let place_of = |source: &ColumnIndex| source.index + if source.side == outer_side { 0 } else { outer_width };
        let sources = join.columns(&left.schema(), &right.schema());

        let mut outer_given = Vec::new();
        let mut inner_given = Vec::new();
        for GivenColumn { position, register } in given.iter().copied() {
            let source = &sources[position];
            if source.side == outer_side {
                outer_given.push(GivenColumn { position: source.index, register });
            } else if kind == RowJoinKind::Inner {
                inner_given.push(GivenColumn { position: source.index, register });
            } else {
                return None;
            }
        }

        let mut keys = Vec::new();
        let mut conditions: Vec<Expression> = Vec::new();
        for (left_key, right_key) in &join.on {
            let (outer_key, inner_key) = if is_swapped { (right_key, left_key) } else { (left_key, right_key) };
            // For these types, a hash join and `=` agree.
            let data_type = outer_key.data_type(&outer.schema()).ok().filter(KeyFilter::takes)?;
            if inner_key.data_type(&inner.schema()).ok()? != data_type {
                return None;
            }

            if let Some(position) = position_of(inner_key) {
                keys.push((Arc::clone(outer_key), self.register_count));
                inner_given.push(GivenColumn { position, register: self.register_count });
                self.register_count += 1;
            } else {
                let inner_key = substituted(inner_key, &|at| column(&pair_schema, outer_width + at)).ok()?;
                conditions.push(Arc::new(BinaryExpr::new(Arc::clone(outer_key), Operator::Eq, inner_key)));
            }
        }
        conditions.extend(join.filter_over(|source| column(&pair_schema, place_of(source))).ok()?);

        let column_of =
            |source: &ColumnIndex| if source.side == JoinSide::None { None } else { Some(place_of(source)) };
        let columns = sources.iter().map(column_of).collect();
        Some(RowStep::Join {
            outer: Box::new(self.compile(outer, &outer_given)?),
            inner: Box::new(self.compile(inner, &inner_given)?),
            condition: conjunction_opt(conditions),
            join: Arc::new(RowJoin { kind, keys, pair_schema, columns }),
        })
    }
}

/// `None` unless the given columns and the scan's equalities cover a unique key.
fn compile_read(scan: &GenericScanExec, given: &[GivenColumn]) -> Option<PointRead> {
    let fixed: Vec<_> = given.iter().map(|given| scan.leaf().projection()[given.position]).collect();
    let equated = scan.predicates().iter().filter_map(split_equality).map(|(position, _)| position);
    let mut known: Vec<_> = equated.chain(fixed.iter().copied()).collect();
    known.retain(|position| is_point_type(scan.leaf().table_schema().field(*position).data_type()));

    let mut constants = keys_among(scan.table(), &known).into_iter().next()?;
    constants.retain(|position| !fixed.contains(position));
    Some(PointRead::Row { scan: Box::new(scan.clone()), given: given.to_vec(), constants })
}

/// The position of a column, and the value without columns that it must equal.
fn split_equality(predicate: &Expression) -> Option<(usize, &Expression)> {
    let binary = predicate.downcast_ref::<BinaryExpr>().filter(|binary| *binary.op() == Operator::Eq)?;
    let (position, value) = match position_of(binary.left()) {
        Some(position) => (position, binary.right()),
        None => (position_of(binary.right())?, binary.left()),
    };
    if columns_read(value).is_empty() { Some((position, value)) } else { None }
}

/// Whether a shard finds the rows with one value of this type, and returns no others.
fn is_point_type(data_type: &DataType) -> bool {
    use DataType::{Binary, Date32, FixedSizeBinary, Int16, Int32, Int64, Timestamp, Utf8};
    matches!(data_type, Binary | Date32 | FixedSizeBinary(_) | Int16 | Int32 | Int64 | Timestamp(..) | Utf8)
}

fn is_exchange(plan: &Plan) -> bool {
    plan.is::<CooperativeExec>() || plan.is::<RepartitionExec>() || plan.is::<CoalescePartitionsExec>()
}

/// The step of an aggregate that reads the rows.
fn find_first_step(last: &AggregateExec) -> Option<&AggregateExec> {
    match last.mode() {
        AggregateMode::Single | AggregateMode::SinglePartitioned => Some(last),
        AggregateMode::Final | AggregateMode::FinalPartitioned => {
            let mut input = last.input();
            while is_exchange(input) && input.fetch().is_none() {
                input = input.children()[0];
            }
            input.downcast_ref::<AggregateExec>().filter(|first| *first.mode() == AggregateMode::Partial)
        }
        _ => None,
    }
}

/// The given columns at their positions in an operator's input; `None` if the input lacks one.
fn move_columns(given: &[GivenColumn], source_of: impl Fn(usize) -> Option<usize>) -> Option<Vec<GivenColumn>> {
    given.iter().map(|given| Some(GivenColumn { position: source_of(given.position)?, ..*given })).collect()
}

/// `None` if a right row without a partner can be a result.
fn kind_of(kind: JoinType) -> Option<RowJoinKind> {
    match kind {
        JoinType::Inner => Some(RowJoinKind::Inner),
        JoinType::Left => Some(RowJoinKind::Left),
        JoinType::LeftSemi => Some(RowJoinKind::Semi),
        JoinType::LeftAnti => Some(RowJoinKind::Anti),
        JoinType::LeftMark => Some(RowJoinKind::Mark),
        _ => None,
    }
}

fn bind_rows(
    plan: &RowPlan<PointRead>,
    bindings: &PlanBindings,
    bind_general: &dyn Fn(&Plan) -> Result<Option<Plan>>,
) -> Result<Option<Box<RowPlan<KeyedRead>>>> {
    let bind_input = |input: &RowPlan<PointRead>| bind_rows(input, bindings, bind_general);
    let values = &bindings.values;
    let step = match &plan.step {
        RowStep::OneRow => Some(RowStep::OneRow),
        RowStep::Read(PointRead::Row { scan, given, constants }) => {
            bind_read(scan, given, constants, bindings)?.map(|read| RowStep::Read(KeyedRead::Row(Box::new(read))))
        }
        RowStep::Read(PointRead::Series(series)) => {
            series.bind(bindings, bind_general)?.map(|read| RowStep::Read(KeyedRead::Series(Box::new(read))))
        }
        RowStep::Filter(input, predicate) => {
            let Some(input) = bind_input(input)? else { return Ok(None) };
            let predicate = values.bind(predicate, &input.schema)?;
            Some(RowStep::Filter(input, predicate))
        }
        RowStep::Project(input, results) => {
            let Some(input) = bind_input(input)? else { return Ok(None) };
            let results = results.iter().map(|result| values.bind(result, &input.schema)).collect::<Result<_>>()?;
            Some(RowStep::Project(input, results))
        }
        RowStep::Limit(input, rows_max) => bind_input(input)?.map(|input| RowStep::Limit(input, *rows_max)),
        RowStep::Aggregate(input, group) => {
            bind_input(input)?.map(|input| RowStep::Aggregate(input, Arc::clone(group)))
        }
        RowStep::Join { outer, inner, condition, join } => {
            let (Some(outer), Some(inner)) = (bind_input(outer)?, bind_input(inner)?) else { return Ok(None) };
            let condition =
                condition.as_ref().map(|condition| values.bind(condition, &join.pair_schema)).transpose()?;
            Some(RowStep::Join { outer, inner, condition, join: Arc::clone(join) })
        }
    };
    Ok(step.map(|step| Box::new(RowPlan { schema: Arc::clone(&plan.schema), step })))
}

/// `None` if a part of the key has no value. The read would then cover more than that key.
fn bind_read(
    scan: &GenericScanExec,
    given: &[GivenColumn],
    constants: &[usize],
    bindings: &PlanBindings,
) -> Result<Option<RowRead>> {
    let predicates = scan.bound_predicates(bindings)?;
    let is_value = |value: &Expression| value.downcast_ref::<Literal>().is_some_and(|known| !known.value().is_null());
    let has_value = |wanted: &usize| {
        predicates.iter().filter_map(split_equality).any(|(position, value)| position == *wanted && is_value(value))
    };
    if !constants.iter().all(has_value) {
        return Ok(None);
    }

    Ok(Some(RowRead {
        reader: bindings.reader.clone(),
        table: Arc::clone(scan.table()),
        leaf: Arc::clone(scan.leaf()),
        predicates,
        given: given.to_vec(),
    }))
}

impl DisplayAs for PointJoin {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for PointJoin {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "PointJoin"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, _context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        internal_err!("a cached plan was executed before it was bound")
    }
}
