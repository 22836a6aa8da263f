//! Plan parameters of a query: values that may differ in the next statement without changing the plan. They become
//! placeholders that have a type but no value, so that no optimizer rule depends on the value. These are:
//!
//! - a client's parameters and a routine's variables, wherever they stand;
//! - constants that a condition compares with a column, that an UPDATE assigns, or that a user's routine is given;
//! - the start times of the statement and transaction.
//!
//! A value that decides the plan is *held*, and becomes a part of its key: the width of a bucket, a LIMIT, a NULL.
//!
//! Modules in order; each uses only those above it.

mod parameter;
mod placeholders;
mod lifting;

use std::collections::{BTreeMap, BTreeSet};

use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_fragment::{PlanWalk, TreeWalk};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::binder::QueryParameter;
use meridian_planner_binder::types::ExprType;
use meridian_planner_binder::variables::StatementVariables;
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use parking_lot::{Mutex, MutexGuard};
use sqlparser::ast;

pub use self::lifting::LiftedPlaces;
use self::lifting::{LiftedConstant, LiftedKind, LiftedTree, lift_constants};
use self::parameter::text_reading;
pub use self::parameter::{ConstantSyntax, NumberLiteralType, PlanParameter, is_always_held};
pub(crate) use self::placeholders::placeholder_as_function;
pub use self::placeholders::plan_parameters_as_functions;
use self::placeholders::{number_in, placeholder};
use crate::functions::closure::ClosureFunction;
use crate::functions::is_lasting;
use crate::functions::late_call::is_foldable_late_call;
use crate::functions::session::ClockFunction;
use crate::parameters::parameter_uses;

/// The words that the input of a time reads from the clock.
const CLOCK_WORDS: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];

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
        mut variables: Option<StatementVariables>,
        held: &HeldValues,
        places: LiftedPlaces,
    ) -> Option<Self> {
        let all_uses = parameter_uses(query);
        if all_uses.keys().any(|number| *number > parameters.len()) {
            return None;
        }

        let LiftedTree { lifted, uses, has_lifted_arguments } =
            lift_constants(query, fingerprint, parameters.len(), variables.as_ref(), &held.constants, places)?;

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
}
