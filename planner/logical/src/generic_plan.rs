//! Plan parameters of a query: values that may differ in the next statement without changing the plan. They become
//! placeholders that have a type but no value, so that no optimizer rule depends on the value. These are:
//!
//! - a client's parameters and a routine's variables, wherever they stand;
//! - constants that a condition compares with a column, that an UPDATE assigns, or that a user's routine is given;
//! - the start times of the statement and transaction.
//!
//! A value that decides the plan is *held*, and becomes a part of its key: the width of a bucket, a LIMIT, a NULL.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::typed_values::without_type;
use meridian_planner_binder::binder::QueryParameter;
use meridian_planner_binder::registry;
use meridian_planner_binder::types::ExprType;
use meridian_planner_binder::variables::{ScopedVariable, StatementVariables};
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_planner_syntax::routines::names::written_name;
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_planner_syntax::types::{modifier, sql_type};
use meridian_planner_syntax::walk::{AstWalkMut, visit_expressions};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use parking_lot::{Mutex, MutexGuard};
use sqlparser::ast::{self, BinaryOperator, UnaryOperator, Value, ValueWithSpan, VisitorMut};
use sqlparser::tokenizer::Span;

use crate::functions::closure::ClosureFunction;
use crate::functions::convert::constant;
use crate::functions::is_lasting;
use crate::functions::late_call::is_foldable_late_call;
use crate::functions::plan_parameter::plan_parameter;
use crate::functions::session::ClockFunction;
use crate::parameters::parameter_uses;
use crate::session_values::SessionValue;

/// A plan parameter, described by the source of its value.
#[derive(Clone, Debug, PartialEq)]
pub enum PlanParameter {
    /// A constant of the text, by its index in [`Fingerprint`].
    Constant(usize, ConstantSyntax),
    /// A parameter, counted from 0. A client's string may be read as another type.
    Parameter(usize, Option<SqlType>),
    Clock(ClockFunction),
    Session(SessionValue),
}

/// How the text of a constant is read as a value.
#[derive(Clone, Debug, PartialEq)]
pub enum ConstantSyntax {
    Number(NumberLiteralType),
    Text,
    /// A text without a type that is compared with a value of this type, or cast to it.
    Typed(SqlType),
}

/// The type of a number, which depends on its digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NumberLiteralType {
    Int4,
    Int8,
    /// A numeric with its precision and scale.
    Numeric(u8, i8),
}

/// Maximum precision of numerics in plan parameters. A double represents up to 15 digits exactly, so a cast of the plan
/// parameter to double is as precise as a literal's. Queries with longer numerics are planned each time.
const NUMERIC_DIGITS_MAX: usize = 15;

/// The words that the input of a time reads from the clock.
const CLOCK_WORDS: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];

impl NumberLiteralType {
    /// The type of a number as written. `None` if it is too long, or neither a plain integer nor a plain decimal
    /// fraction.
    pub fn of(written: &str) -> Option<Self> {
        let is_plain = |digits: &str| digits.bytes().all(|byte| byte.is_ascii_digit());
        if written.parse::<i32>().is_ok() {
            return Some(Self::Int4);
        }
        if written.parse::<i64>().is_ok() {
            return Some(Self::Int8);
        }
        let (whole, fraction) = written.split_once('.')?;
        if !is_plain(whole) || !is_plain(fraction) || fraction.is_empty() {
            return None;
        }
        // Digits of the number without its decimal point and leading zeros.
        let digits = whole.trim_start_matches('0').len();
        let significant = if digits == 0 { fraction.trim_start_matches('0').len() } else { digits + fraction.len() };
        let precision = significant.max(1).max(fraction.len());
        (precision <= NUMERIC_DIGITS_MAX).then_some(Self::Numeric(precision as u8, fraction.len() as i8))
    }

    fn value(self, written: &str) -> Option<ScalarValue> {
        Some(match self {
            Self::Int4 => ScalarValue::Int32(Some(written.parse().ok()?)),
            Self::Int8 => ScalarValue::Int64(Some(written.parse().ok()?)),
            Self::Numeric(precision, scale) => {
                let digits: String = written.chars().filter(|c| *c != '.').collect();
                ScalarValue::Decimal128(Some(digits.parse().ok()?), precision, scale)
            }
        })
    }

    fn sql_type(self) -> SqlType {
        match self {
            Self::Int4 => SqlType::Int4,
            Self::Int8 => SqlType::Int8,
            Self::Numeric(precision, scale) => SqlType::Numeric(Some((precision, scale))),
        }
    }
}

impl PlanParameter {
    /// The plan parameter's value in a statement. A text that cannot be read fails with the same error as a constant.
    pub fn value(
        &self,
        fingerprint: &Fingerprint,
        parameters: &[ScalarValue],
        environment: &StatementEnvironment,
    ) -> Result<ScalarValue, SqlError> {
        let lost = || SqlError::new(INTERNAL_ERROR, "a plan parameter has no value");
        match self {
            Self::Constant(index, ConstantSyntax::Number(number)) => {
                number.value(fingerprint.written(*index)).ok_or_else(lost)
            }
            Self::Constant(index, ConstantSyntax::Text) => {
                Ok(ScalarValue::Utf8(Some(fingerprint.unquoted(*index).into_owned())))
            }
            Self::Constant(index, ConstantSyntax::Typed(sql_type)) => {
                read(&fingerprint.unquoted(*index), sql_type, &environment.format)
            }
            Self::Parameter(index, None) => parameters.get(*index).cloned().ok_or_else(lost),
            Self::Parameter(index, Some(sql_type)) => {
                let text = parameters.get(*index).and_then(|text| text.try_as_str()?).ok_or_else(lost)?;
                let value = read(text, sql_type, &environment.format)?;
                if is_always_held(&value) { Err(SqlError::unsupported("a parameter is infinite")) } else { Ok(value) }
            }
            Self::Clock(clock) => Ok(clock.value(environment)),
            Self::Session(value) => value.value(environment),
        }
    }
}

fn read(text: &str, sql_type: &SqlType, format: &FormatSettings) -> Result<ScalarValue, SqlError> {
    Ok(constant(text, sql_type, format)?)
}

/// Whether a parameter with this value is a part of its plan wherever it stands. A comparison with NULL is never true,
/// and an infinite time changes the type that `extract` returns.
pub fn is_always_held(value: &ScalarValue) -> bool {
    use ScalarValue::{Date32, TimestampMicrosecond};
    value.is_null()
        || matches!(value, Date32(Some(i32::MIN | i32::MAX)) | TimestampMicrosecond(Some(i64::MIN | i64::MAX), _))
}

/// Constants and parameters, by their indexes, that are a part of the plan after all.
#[derive(Clone, Debug, Default)]
pub struct HeldValues {
    pub constants: BTreeSet<usize>,
    pub parameters: BTreeSet<usize>,
}

impl HeldValues {
    pub fn is_empty(&self) -> bool {
        self.constants.is_empty() && self.parameters.is_empty()
    }
}

/// The places at which values become plan parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiftedPlaces {
    Anywhere,
    /// Only where a condition compares them with a column, or an UPDATE assigns them.
    Operands,
}

/// A query whose constants and parameters are being turned into plan parameters.
#[derive(Default)]
pub struct GenericPlanBuilder<'a> {
    /// Whether the expressions are those of a cached write, and not a plan's.
    pub(crate) is_for_write: bool,
    parameters: &'a [ScalarValue],
    pub(crate) variables: Option<StatementVariables>,
    constants: Vec<LiftedConstant>,
    /// Indexes of the parameters that stay without a value in the plan.
    generic_parameters: Vec<usize>,
    /// Whether [`LiftedPlaces::Operands`] would give fewer plan parameters.
    has_other_places: bool,
    findings: Mutex<LoweringFindings>,
}

/// The facts about the plan parameters that turn up while a plan is built.
#[derive(Default)]
struct LoweringFindings {
    /// The clocks and the other values of the session.
    computed: Vec<PlanParameter>,
    /// How each text is read, by the number of its plan parameter.
    readings: BTreeMap<usize, ConstantSyntax>,
    /// Numbers of the plan parameters whose values the plan needs.
    unfit: BTreeSet<usize>,
    refusal: Option<&'static str>,
}

/// A constant that was replaced by a placeholder in the query's tree.
struct LiftedConstant {
    index: usize,
    what: LiftedKind,
}

enum LiftedKind {
    Number(NumberLiteralType),
    Text,
    /// A text or a whole number that is cast to this type.
    Cast(SqlType),
}

/// The plan parameters of a plan.
pub struct GenericPlan {
    pub plan_parameters: Vec<PlanParameter>,
    /// The values that have to be a part of the plan after all.
    pub unfit: HeldValues,
    /// The reason for which the plan serves no other statement.
    pub refusal: Option<&'static str>,
}

impl<'a> GenericPlanBuilder<'a> {
    #[must_use]
    pub fn for_write() -> Self {
        Self { is_for_write: true, ..Self::default() }
    }

    /// Replaces constants in `query` by placeholders. `fingerprint` is the query's text. `None` if the tree and the
    /// text disagree about the constants.
    pub fn lift(
        query: &mut (impl ast::Visit + ast::VisitMut),
        fingerprint: &Fingerprint,
        parameters: &'a [ScalarValue],
        variables: Option<StatementVariables>,
        held: &HeldValues,
        places: LiftedPlaces,
    ) -> Option<Self> {
        let all_uses = parameter_uses(query);
        if all_uses.keys().any(|number| *number > parameters.len()) {
            return None;
        }

        let mut lifter = ConstantLifter {
            fingerprint,
            held: &held.constants,
            places,
            first: parameters.len() + 1,
            lifted: Vec::new(),
            uses: vec![ParameterUses::default(); parameters.len()],
            has_lifted_arguments: false,
            variables,
        };
        if query.walk_mut(&mut lifter).is_break() {
            return None;
        }
        let ConstantLifter { lifted, uses, has_lifted_arguments, mut variables, .. } = lifter;

        let mut generic_parameters = Vec::new();
        let mut has_other_places = has_lifted_arguments;
        for (index, (value, uses)) in parameters.iter().zip(&uses).enumerate() {
            let written_count = variables.is_none().then(|| all_uses.get(&(index + 1)).copied().unwrap_or(0));
            let Some(needed) = uses.needed_places(value, written_count) else { continue };
            if held.parameters.contains(&index) || needed == LiftedPlaces::Anywhere && places != needed {
                continue;
            }
            generic_parameters.push(index);
            has_other_places |= needed == LiftedPlaces::Anywhere;
        }
        if let Some(variables) = &mut variables {
            variables.generic_parameters.clone_from(&generic_parameters);
        }
        Some(Self { parameters, variables, constants: lifted, generic_parameters, has_other_places, ..Self::default() })
    }

    /// The placeholders in the tree: first the client's parameters, then the replaced constants.
    pub(crate) fn parameters(&self) -> Vec<QueryParameter> {
        let given = |(index, value): (usize, &ScalarValue)| match value {
            _ if self.variables.is_some() || !self.generic_parameters.contains(&index) => {
                QueryParameter::Value(value.clone())
            }
            ScalarValue::Utf8(_) => QueryParameter::OpenString,
            _ => QueryParameter::Typed(ExprType::of_arrow(&value.data_type())),
        };
        let lifted = |lifted: &LiftedConstant| match &lifted.what {
            LiftedKind::Number(number) => QueryParameter::Typed(ExprType::of_sql(&number.sql_type()).0),
            LiftedKind::Text => QueryParameter::Open,
            LiftedKind::Cast(sql_type) => QueryParameter::Typed(ExprType::of_sql(sql_type).0),
        };
        self.parameters.iter().enumerate().map(given).chain(self.constants.iter().map(lifted)).collect()
    }

    /// The plan parameter for one of the session's clocks.
    pub(crate) fn clock(&self, clock: ClockFunction) -> Expr {
        self.computed(PlanParameter::Clock(clock), Field::new("clock", clock.data_type(), true))
    }

    pub(crate) fn computed(&self, parameter: PlanParameter, field: Field) -> Expr {
        let computed = &mut self.findings().computed;
        // Every call gets a plan parameter of its own. The optimizer would take equal calls for a common subexpression
        // and compute it apart from its uses.
        computed.push(parameter);
        let number = self.constants.len() + self.generic_parameters.len() + computed.len() - 1;
        placeholder(number, field)
    }

    /// The plan parameter for one of [`Self::parameters`], to which the binder has given `value_type`.
    pub(crate) fn placeholder(&self, index: usize, value_type: &ExprType) -> Result<(Expr, DataType), SqlError> {
        let (number, held) = match index.checked_sub(self.parameters.len()) {
            Some(number) => (number, self.read_constant(number, value_type)),
            None => {
                let position = self.generic_parameters.iter().position(|other| *other == index);
                let lost = || SqlError::new(INTERNAL_ERROR, "a held parameter has no value");
                let number = self.constants.len() + position.ok_or_else(lost)?;
                match &self.parameters[index] {
                    ScalarValue::Utf8(_) if self.variables.is_none() => (number, self.read_text(number, value_type)),
                    value => (number, value.data_type()),
                }
            }
        };
        Ok((placeholder(number, Field::new("lit", held.clone(), false)), held))
    }

    /// Notes how a constant is read, and returns the type of its value.
    fn read_constant(&self, number: usize, value_type: &ExprType) -> DataType {
        let (reading, held) = match &self.constants[number].what {
            LiftedKind::Number(digits) => (ConstantSyntax::Number(*digits), digits.sql_type().arrow()),
            LiftedKind::Cast(sql_type) => (ConstantSyntax::Typed(sql_type.clone()), value_type.arrow(None)),
            LiftedKind::Text => return self.read_text(number, value_type),
        };
        self.findings().readings.insert(number, reading);
        held
    }

    fn read_text(&self, number: usize, value_type: &ExprType) -> DataType {
        let mut findings = self.findings();
        let fits = text_reading(value_type)
            .is_some_and(|reading| *findings.readings.entry(number).or_insert_with(|| reading.clone()) == reading);
        if !fits {
            findings.unfit.insert(number);
        }
        value_type.arrow(None)
    }

    /// Makes the values in an expression a part of the plan, unless the expression reads rows.
    pub(crate) fn hold_values_of(&self, expr: &Expr) {
        if !expr.any_column_refs() && !expr.contains_outer() {
            self.hold_values_in(expr);
        }
    }

    /// Like [`Self::hold_values_of`], for a plan that would be much slower without the expression's value.
    pub(crate) fn require_value_of(&self, expr: &Expr) {
        if expr.any_column_refs() || expr.contains_outer() {
            return;
        }
        self.hold_values_in(expr);
        if expr.exists(|part| Ok(is_foldable_late_call(part))).unwrap_or(true) {
            self.findings().refusal = Some("the plan depends on the result of a function");
        }
    }

    fn hold_values_in(&self, expr: &Expr) {
        let given_count = self.constants.len() + self.generic_parameters.len();
        // The closure never fails.
        let _ = expr.apply(|part| {
            if let Expr::Placeholder(placeholder) = part {
                self.findings().unfit.extend(number_in(&placeholder.id).filter(|number| *number < given_count));
            }
            Ok(TreeNodeRecursion::Continue)
        });
    }

    /// Holds the values at the places of an optimized plan where no statement could bind them.
    pub fn hold_unbindable_values(&self, plan: &LogicalPlan) -> Result<()> {
        plan.apply_nested(|node| {
            match node {
                LogicalPlan::Filter(_) | LogicalPlan::Projection(_) | LogicalPlan::TableScan(_) => {}
                LogicalPlan::Join(join) => {
                    join.on.iter().flat_map(|(left, right)| [left, right]).for_each(|key| self.hold_values_in(key));
                }
                LogicalPlan::Aggregate(aggregate) => {
                    aggregate.group_expr.iter().for_each(|key| self.hold_values_of(key));
                }
                other => other.expressions().iter().for_each(|expr| self.hold_values_in(expr)),
            }
            node.apply_exprs(|expr| {
                expr.apply(|part| {
                    self.hold_unbindable_arguments(part);
                    Ok(TreeNodeRecursion::Continue)
                })
            })
        })?;
        Ok(())
    }

    fn hold_unbindable_arguments(&self, expr: &Expr) {
        match expr {
            // An aggregate may take the form of its state from a constant.
            Expr::AggregateFunction(call) => call.params.args.iter().for_each(|argument| self.hold_values_of(argument)),
            Expr::ScalarFunction(call) if ClosureFunction::called_by(expr).is_some() && !is_lasting(&call.func) => {
                call.args.iter().for_each(|argument| self.hold_values_of(argument));
            }
            _ => {}
        }
    }

    /// Rejects a string in the plan that may be read as a time while planning: `today` means another day tomorrow.
    pub(crate) fn check_constant(&self, value: &ScalarValue) {
        let tells_time = |text: &str| {
            let mut words = text.split(|letter: char| !letter.is_ascii_alphabetic());
            words.any(|word| CLOCK_WORDS.iter().any(|known| word.eq_ignore_ascii_case(known)))
        };
        let is_refused = match value {
            ScalarValue::Utf8(Some(text)) => tells_time(text),
            nested if nested.data_type().is_nested() => tells_time(&nested.to_string()),
            _ => false,
        };
        if is_refused {
            self.findings().refusal = Some("a string may be read as the present time or day");
        }
    }

    /// The plan parameters of the plan that has been built.
    pub fn finish(&self) -> GenericPlan {
        let findings = self.findings();
        let mut plan_parameters = Vec::new();
        let mut unfit = HeldValues::default();

        for (number, lifted) in self.constants.iter().enumerate() {
            // A constant that does not occur in the plan is never read, so any reading will do.
            let reading = findings.readings.get(&number).cloned().unwrap_or(ConstantSyntax::Text);
            plan_parameters.push(PlanParameter::Constant(lifted.index, reading));
            unfit.constants.extend(findings.unfit.contains(&number).then_some(lifted.index));
        }
        for (number, index) in (self.constants.len()..).zip(&self.generic_parameters) {
            let read_as = match findings.readings.get(&number) {
                Some(ConstantSyntax::Typed(sql_type)) => Some(sql_type.clone()),
                _ => None,
            };
            plan_parameters.push(PlanParameter::Parameter(*index, read_as));
            unfit.parameters.extend(findings.unfit.contains(&number).then_some(*index));
        }
        plan_parameters.extend(findings.computed.iter().cloned());
        GenericPlan { plan_parameters, unfit, refusal: findings.refusal }
    }

    /// Indexes of the parameters that are plan parameters, counted from 0.
    pub fn generic_parameters(&self) -> &[usize] {
        &self.generic_parameters
    }

    pub fn generic_constants(&self) -> impl Iterator<Item = usize> {
        self.constants.iter().map(|lifted| lifted.index)
    }

    /// Whether [`LiftedPlaces::Operands`] would give fewer plan parameters.
    pub fn has_other_places(&self) -> bool {
        self.has_other_places
    }

    fn findings(&self) -> MutexGuard<'_, LoweringFindings> {
        self.findings.lock()
    }
}

/// The places in a tree at which a parameter stands.
#[derive(Clone, Default)]
struct ParameterUses {
    /// Number of the places at which it is compared with a column, or assigned.
    operand_count: usize,
    is_compared: bool,
    is_row_count: bool,
}

impl ParameterUses {
    /// The places that must be lifted for the parameter to be generic; `None` if it is held. `written_count` is the
    /// number of all its uses, or `None` for a routine's variable.
    fn needed_places(&self, value: &ScalarValue, written_count: Option<usize>) -> Option<LiftedPlaces> {
        // The comparison of a numeric without limits depends on its digits.
        let needs_digits = self.is_compared && value.data_type() == UNLIMITED;
        let names_type = written_count.is_some() && without_type(value).is_some();
        if is_always_held(value) || self.is_row_count || needs_digits || names_type {
            return None;
        }
        if self.operand_count > 0 && written_count.is_none_or(|count| count == self.operand_count) {
            return Some(LiftedPlaces::Operands);
        }
        match value {
            // A flag has two plans, each without the branches that it turns off.
            ScalarValue::Boolean(_) => None,
            // Each use of a client's string may read it as another type.
            ScalarValue::Utf8(_) if written_count.is_some_and(|count| count > 1) => None,
            _ => Some(LiftedPlaces::Anywhere),
        }
    }
}

/// Replaces a plan's placeholders by functions, which can be compiled to physical expressions.
pub fn plan_parameters_as_functions(plan: LogicalPlan) -> Result<LogicalPlan> {
    rewrite(plan, &mut placeholder_as_function)
}

pub(crate) fn placeholder_as_function(expr: Expr) -> Result<Transformed<Expr>> {
    let Expr::Placeholder(Placeholder { id, field: Some(field) }) = &expr else { return Ok(Transformed::no(expr)) };
    Ok(match number_in(id) {
        Some(number) => Transformed::yes(plan_parameter(number, Arc::clone(field)).call(vec![])),
        None => Transformed::no(expr),
    })
}

/// Changes all expressions of a plan.
fn rewrite(plan: LogicalPlan, change: &mut dyn FnMut(Expr) -> Result<Transformed<Expr>>) -> Result<LogicalPlan> {
    let rewritten = plan.transform_up_nested(|plan| {
        let plan = plan.map_exprs(|expr| expr.transform_up(&mut *change))?;
        // Recomputed for every node, since its inputs may have changed.
        plan.map_data(LogicalPlan::recompute_schema)
    });
    rewritten.data()
}

/// The placeholder of a plan parameter. It has the same text as the function that replaces it, since columns are named
/// after expressions.
fn placeholder(number: usize, field: Field) -> Expr {
    Expr::Placeholder(Placeholder { id: format!("plan_parameter{number}()"), field: Some(Arc::new(field)) })
}

fn number_in(id: &str) -> Option<usize> {
    id.strip_prefix("plan_parameter")?.strip_suffix("()")?.parse().ok()
}

/// How a text is read as a value of a type. `None` if the plan depends on the text's value.
fn text_reading(value_type: &ExprType) -> Option<ConstantSyntax> {
    use ExprType::{Bool, Date, Float4, Float8, Int2, Int4, Int8, Jsonb, Text, Timestamp, Timestamptz, Uuid, Varchar};
    match value_type {
        Text | Varchar => Some(ConstantSyntax::Text),
        Bool | Int2 | Int4 | Int8 | Float4 | Float8 | Timestamptz | Timestamp | Date | Uuid | Jsonb => {
            Some(ConstantSyntax::Typed(value_type.sql_type(None)))
        }
        _ => None,
    }
}

/// Replaces constants in a tree by placeholders.
struct ConstantLifter<'a> {
    fingerprint: &'a Fingerprint,
    held: &'a BTreeSet<usize>,
    places: LiftedPlaces,
    /// Number of the first new placeholder.
    first: usize,
    lifted: Vec<LiftedConstant>,
    /// By the index of each parameter.
    uses: Vec<ParameterUses>,
    has_lifted_arguments: bool,
    variables: Option<StatementVariables>,
}

impl VisitorMut for ConstantLifter<'_> {
    type Break = ();

    /// The binder places row locks by these counts, so both bindings of a statement must know them.
    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<()> {
        let mut note = |expr: &ast::Expr| {
            if let Some(uses) = self.uses_of(expr) {
                uses.is_row_count = true;
            }
            ControlFlow::<()>::Continue(())
        };
        visit_expressions(&query.limit_clause, &mut note)?;
        visit_expressions(&query.fetch, &mut note)
    }

    fn pre_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        match expr {
            ast::Expr::Function(function) => match &mut function.args {
                ast::FunctionArguments::List(list) => self.arguments(&function.name, &mut list.args),
                _ => ControlFlow::Continue(()),
            },
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_table_factor(&mut self, factor: &mut ast::TableFactor) -> ControlFlow<()> {
        match factor {
            ast::TableFactor::Table {
                name,
                args: Some(list),
                alias: _,
                with_hints: _,
                version: _,
                with_ordinality: _,
                partitions: _,
                json_path: _,
                sample: _,
                index_hints: _,
            } => self.arguments(name, &mut list.args),
            _ => ControlFlow::Continue(()),
        }
    }

    fn pre_visit_select(&mut self, select: &mut ast::Select) -> ControlFlow<()> {
        let joins = select.from.iter_mut().flat_map(|from| &mut from.joins);
        let on = joins.filter_map(|join| join_condition(&mut join.join_operator));
        let mut conditions: Vec<&mut ast::Expr> = on.collect();
        conditions.extend(select.selection.as_mut());
        for condition in conditions {
            self.condition(condition)?;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_statement(&mut self, statement: &mut ast::Statement) -> ControlFlow<()> {
        let (assignments, condition) = match statement {
            ast::Statement::Update(update) => (update.assignments.as_mut_slice(), &mut update.selection),
            ast::Statement::Delete(delete) => (Default::default(), &mut delete.selection),
            ast::Statement::Insert(insert) => {
                let Some(ast::OnInsert::OnConflict(conflict)) = &mut insert.on else {
                    return ControlFlow::Continue(());
                };
                let ast::OnConflictAction::DoUpdate(update) = &mut conflict.action else {
                    return ControlFlow::Continue(());
                };
                (update.assignments.as_mut_slice(), &mut update.selection)
            }
            _ => return ControlFlow::Continue(()),
        };
        condition.iter_mut().try_for_each(|condition| self.condition(condition))?;
        assignments.iter_mut().try_for_each(|assignment| match (&assignment.target, &mut assignment.value) {
            (ast::AssignmentTarget::Tuple(_), ast::Expr::Tuple(values)) => {
                values.iter_mut().try_for_each(|value| self.assigned(value))
            }
            (_, value) => self.assigned(value),
        })
    }
}

fn join_condition(join: &mut ast::JoinOperator) -> Option<&mut ast::Expr> {
    use ast::JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
    match join {
        Join(constraint)
        | Inner(constraint)
        | Left(constraint)
        | LeftOuter(constraint)
        | Right(constraint)
        | RightOuter(constraint)
        | FullOuter(constraint) => match constraint {
            ast::JoinConstraint::On(condition) => Some(condition),
            _ => None,
        },
        _ => None,
    }
}

impl ConstantLifter<'_> {
    fn condition(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
        match expr {
            ast::Expr::Nested(inner) | ast::Expr::UnaryOp { op: UnaryOperator::Not, expr: inner } => {
                self.condition(inner)
            }
            ast::Expr::BinaryOp { left, op: And | Or, right } => {
                self.condition(left)?;
                self.condition(right)
            }
            ast::Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right } => {
                if self.is_column(left) {
                    self.compared(right)
                } else if self.is_column(right) {
                    self.compared(left)
                } else {
                    ControlFlow::Continue(())
                }
            }
            ast::Expr::Between { expr, low, high, negated: _ } if self.is_column(expr) => {
                self.compared(low)?;
                self.compared(high)
            }
            ast::Expr::InList { expr, list, negated: _ } if self.is_column(expr) => {
                // In a list that also has values of other types, a text is read as the common type of all. So it stays
                // a constant.
                let alike = list.iter().all(is_text) || !list.iter().any(is_text);
                list.iter_mut().filter(|item| alike || !is_text(item)).try_for_each(|item| self.compared(item))
            }
            _ => ControlFlow::Continue(()),
        }
    }

    /// Whether an operand is a column, or a call or a cast of one. A plan may compare the column itself instead.
    fn is_column(&self, expr: &ast::Expr) -> bool {
        let has_column = |argument: &ast::FunctionArg| match argument {
            ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(argument)) => self.is_column(argument),
            _ => false,
        };
        match expr {
            ast::Expr::Function(ast::Function {
                args: ast::FunctionArguments::List(list),
                name: _,
                uses_odbc_syntax: _,
                parameters: _,
                within_group: _,
                filter: _,
                null_treatment: _,
                over: _,
            }) => list.args.iter().any(has_column),
            ast::Expr::Cast { expr: inner, kind: _, data_type: _, format: _ }
            | ast::Expr::Extract { expr: inner, field: _, syntax: _ }
            | ast::Expr::AtTimeZone { timestamp: inner, time_zone: _ } => self.is_column(inner),
            ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_) => {
                self.variables.as_ref().is_none_or(|variables| {
                    let is_variable =
                        written_name(expr).is_some_and(|name| matches!(variables.scope.find(&name.parts), Some(Ok(_))));
                    !is_variable || variables.scope.on_conflict() == OnConflict::Column
                })
            }
            ast::Expr::Nested(inner) => self.is_column(inner),
            _ => false,
        }
    }

    /// The uses of the parameter or variable that an expression names.
    fn uses_of(&mut self, expr: &ast::Expr) -> Option<&mut ParameterUses> {
        let index = match (&self.variables, expr) {
            (_, ast::Expr::Nested(inner)) => return self.uses_of(inner),
            (Some(variables), _) => match variables.scope.find(&written_name(expr)?.parts)? {
                Ok(ScopedVariable::Value(parameter)) => parameter.index,
                _ => return None,
            },
            (None, ast::Expr::Value(ValueWithSpan { value: Value::Placeholder(name), span: _ })) => {
                name.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)?
            }
            _ => return None,
        };
        self.uses.get_mut(index)
    }

    /// Lifts the constants that a user's routine is given.
    fn arguments(&mut self, function: &ast::ObjectName, arguments: &mut [ast::FunctionArg]) -> ControlFlow<()> {
        let name = function.0.last().and_then(|part| part.as_ident()).map(identifier);
        if self.places != LiftedPlaces::Anywhere || name.is_none_or(|name| !may_be_routine(&name)) {
            return ControlFlow::Continue(());
        }

        let lifted_count = self.lifted.len();
        for argument in arguments {
            // The least integer has another type than its digits alone, and the type chooses among overloads.
            if let ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(argument)) = argument
                && constant_of(argument).is_some()
            {
                self.lift_constant(argument)?;
            }
        }
        self.has_lifted_arguments |= self.lifted.len() > lifted_count;
        ControlFlow::Continue(())
    }

    fn compared(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if let Some(uses) = self.uses_of(expr) {
            uses.is_compared = true;
        }
        self.operand(expr)
    }

    /// Lifts the new value of a column, or the amount by which it changes.
    fn assigned(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        match expr {
            ast::Expr::BinaryOp { left, op: BinaryOperator::Plus | BinaryOperator::Minus, right }
                if self.is_column(left) =>
            {
                self.operand(right)
            }
            _ => self.operand(expr),
        }
    }

    fn operand(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if let Some(uses) = self.uses_of(expr) {
            uses.operand_count += 1;
            return ControlFlow::Continue(());
        }
        self.lift_constant(expr)
    }

    fn lift_constant(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        match expr {
            ast::Expr::Nested(inner) => return self.lift_constant(inner),
            ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } if is_number(inner) => {
                return self.lift_constant(inner);
            }
            _ => {}
        }
        let Some((value, cast)) = constant_of(expr) else { return ControlFlow::Continue(()) };
        let Some(index) = self.fingerprint.constant_at(value.span.start) else {
            return ControlFlow::Break(());
        };
        let what = match (&value.value, cast) {
            (Value::Number(written, _), cast) if self.fingerprint.written(index) == written => {
                match NumberLiteralType::of(written) {
                    Some(number) => cast.map_or(LiftedKind::Number(number), LiftedKind::Cast),
                    None => return ControlFlow::Break(()),
                }
            }
            (Value::SingleQuotedString(text), cast) if self.fingerprint.unquoted(index) == text.as_str() => {
                cast.map_or(LiftedKind::Text, LiftedKind::Cast)
            }
            _ => return ControlFlow::Break(()),
        };
        if !self.held.contains(&index) {
            let name = format!("${}", self.first + self.lifted.len());
            self.lifted.push(LiftedConstant { index, what });
            *expr = ast::Expr::Value(ValueWithSpan { value: Value::Placeholder(name), span: Span::empty() });
        }
        ControlFlow::Continue(())
    }
}

/// Whether a name is neither that of a built-in function, nor a form of SQL that is written as a call.
fn may_be_routine(name: &str) -> bool {
    const FORMS: [&str; 7] = ["array", "coalesce", "greatest", "grouping", "least", "nullif", "row"];
    registry::find(name).is_empty() && !FORMS.contains(&name) && !name.starts_with(HIDDEN)
}

fn is_text(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Nested(inner) => is_text(inner),
        ast::Expr::Value(value) => matches!(value.value, Value::SingleQuotedString(_)),
        _ => false,
    }
}

fn is_number(expr: &ast::Expr) -> bool {
    matches!(expr, ast::Expr::Value(ValueWithSpan { value: Value::Number(..), span: _ }))
}

/// The constant in an operand, and the type that it is cast to, if any.
fn constant_of(expr: &ast::Expr) -> Option<(&ValueWithSpan, Option<SqlType>)> {
    use SqlType::{Date, Float8, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid};
    let plain_type = |data_type: &ast::DataType| {
        // A type with a precision rounds the value, so the constant stays part of the plan.
        let sql_type = sql_type(data_type).ok().filter(|_| matches!(modifier(data_type), Ok(None)))?;
        matches!(sql_type, Date | Float8 | Int2 | Int4 | Int8 | Text | Timestamp | Timestamptz | Uuid)
            .then_some(sql_type)
    };
    match expr {
        ast::Expr::Value(value) => match value.value {
            Value::Number(_, false) | Value::SingleQuotedString(_) => Some((value, None)),
            _ => None,
        },
        ast::Expr::TypedString(typed) if !typed.uses_odbc_syntax => {
            Some((&typed.value, Some(plain_type(&typed.data_type)?)))
        }
        ast::Expr::Cast { kind: ast::CastKind::Cast | ast::CastKind::DoubleColon, expr, data_type, format: None } => {
            match expr.as_ref() {
                ast::Expr::Value(value) if matches!(value.value, Value::SingleQuotedString(_)) => {
                    Some((value, Some(plain_type(data_type)?)))
                }
                // Only the digits of a whole number mean the same as a text.
                ast::Expr::Value(value @ ValueWithSpan { value: Value::Number(digits, false), span: _ }) => {
                    let is_whole = digits.bytes().all(|digit| digit.is_ascii_digit());
                    Some((
                        value,
                        Some(
                            plain_type(data_type)
                                .filter(|sql_type| is_whole && matches!(sql_type, Int2 | Int4 | Int8))?,
                        ),
                    ))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_planner_syntax::trees::parse_query_text;

    fn lifted(text: &str) -> (String, Vec<usize>) {
        lifted_at(text, LiftedPlaces::Operands)
    }

    fn lifted_at(text: &str, places: LiftedPlaces) -> (String, Vec<usize>) {
        let fingerprint = Fingerprint::of(text).unwrap();
        let mut query = (*parse_query_text(text).unwrap()).clone();
        let parameters = [ScalarValue::Int32(Some(1)), ScalarValue::Int32(None)];
        let generic =
            GenericPlanBuilder::lift(&mut query, &fingerprint, &parameters, None, &HeldValues::default(), places)
                .unwrap();
        (query.to_string(), generic.generic_parameters().to_vec())
    }

    #[test]
    fn constants_beside_columns_of_conditions_are_lifted() {
        let check = |text: &str, expected: &str| assert_eq!(lifted(text).0, expected);
        check(
            "SELECT a = 1 FROM t WHERE a = 5 AND (t.b IN ('x', 'y') OR NOT 2.5 < c) ORDER BY a LIMIT 3",
            "SELECT a = 1 FROM t WHERE a = $3 AND (t.b IN ($4, $5) OR NOT $6 < c) ORDER BY a LIMIT 3",
        );
        check(
            "SELECT 1 FROM t WHERE a IN ('1', 2) AND b IN (5, c)",
            "SELECT 1 FROM t WHERE a IN ('1', $3) AND b IN ($4, c)",
        );
        check(
            "SELECT 1 FROM t WHERE d BETWEEN '2024-01-01' AND timestamp '2024-01-02' AND e > -7",
            "SELECT 1 FROM t WHERE d BETWEEN $3 AND $4 AND e > -$5",
        );
        check(
            "SELECT 1 FROM t JOIN u ON t.a = u.a AND u.b > 5 WHERE f(a) = 3 AND a + 1 > 2 AND b LIKE 'x%'",
            "SELECT 1 FROM t JOIN u ON t.a = u.a AND u.b > $3 WHERE f(a) = $4 AND a + 1 > 2 AND b LIKE 'x%'",
        );
        check(
            "SELECT 1 FROM t WHERE a IN (SELECT b FROM u WHERE c = '2024-01-01'::date) AND d = 'x'::text",
            "SELECT 1 FROM t WHERE a IN (SELECT b FROM u WHERE c = $4) AND d = $3",
        );
    }

    #[test]
    fn only_parameters_beside_columns_stay_generic() {
        assert_eq!(lifted("SELECT 1 FROM t WHERE a = $1 AND b IN ($1, 5)").1, [0]);
        assert_eq!(lifted("SELECT $1 FROM t WHERE a = $1").1, [0_usize; 0]);
        // The second parameter is NULL, which is never a plan parameter.
        assert_eq!(lifted("SELECT 1 FROM t WHERE a = $2").1, [0_usize; 0]);
    }

    #[test]
    fn parameters_and_the_arguments_of_routines_are_lifted_anywhere_but_in_a_limit() {
        let lifted = |text| lifted_at(text, LiftedPlaces::Anywhere);
        assert_eq!(lifted("SELECT a + $1, $2 FROM t").1, [0]);
        assert_eq!(lifted("SELECT a + $1 FROM t LIMIT $1").1, [0_usize; 0]);
        assert_eq!(lifted("SELECT f(5), abs(5) FROM g('x')").0, "SELECT f($3), abs(5) FROM g($4)");
    }

    #[test]
    fn numbers_have_the_types_of_their_digits() {
        let check = |written: &str, number: Option<NumberLiteralType>, value: Option<ScalarValue>| {
            assert_eq!(NumberLiteralType::of(written), number, "{written}");
            assert_eq!(number.and_then(|number| number.value(written)), value, "{written}");
        };
        let numeric = |value, precision, scale| Some(ScalarValue::Decimal128(Some(value), precision, scale));
        check("7", Some(NumberLiteralType::Int4), Some(ScalarValue::Int32(Some(7))));
        check("3000000000", Some(NumberLiteralType::Int8), Some(ScalarValue::Int64(Some(3_000_000_000))));
        check("90.0", Some(NumberLiteralType::Numeric(3, 1)), numeric(900, 3, 1));
        check("0.05", Some(NumberLiteralType::Numeric(2, 2)), numeric(5, 2, 2));
        check("007.50", Some(NumberLiteralType::Numeric(3, 2)), numeric(750, 3, 2));
        check("0.0", Some(NumberLiteralType::Numeric(1, 1)), numeric(0, 1, 1));
        check(".5", Some(NumberLiteralType::Numeric(1, 1)), numeric(5, 1, 1));
        for written in ["1e3", "1.", "9223372036854775808", "0.1234567890123456789"] {
            check(written, None, None);
        }
    }
}
