//! Plan parameters of a query: values that may differ in the next statement without changing the plan. These are
//! constants and parameters that a condition compares with a column or that an UPDATE assigns, and the start times of
//! the statement and transaction. They become placeholders that have a type but no value, so that no optimizer rule
//! depends on the value.
//!
//! Any other constant is part of the plan: the width of a bucket, a LIMIT, an argument.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use arrow::datatypes::{DataType, Field};
use datafusion::common::tree_node::{Transformed, TransformedResult};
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
use meridian_planner_binder::types::ExprType;
use meridian_planner_binder::variables::{ScopedVariable, StatementVariables};
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_planner_syntax::routines::names::written_name;
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_planner_syntax::types::{modifier, sql_type};
use meridian_planner_syntax::walk::AstWalkMut;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator, Value, ValueWithSpan, VisitorMut};
use sqlparser::tokenizer::Span;

use crate::functions::convert::constant;
use crate::functions::plan_parameter::plan_parameter;
use crate::functions::session::ClockFunction;
use crate::parameters::parameter_uses;
use crate::session_values::SessionValue;

/// A plan parameter, described by the source of its value.
#[derive(Clone, Debug, PartialEq)]
pub enum PlanParameter {
    /// A constant of the text, by its index in [`Fingerprint`].
    Constant(usize, ConstantSyntax),
    /// A parameter, counted from 0.
    Parameter(usize),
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
            Self::Parameter(index) => parameters.get(*index).cloned().ok_or_else(lost),
            Self::Clock(clock) => Ok(clock.value(environment)),
            Self::Session(value) => value.value(environment),
        }
    }
}

fn read(text: &str, sql_type: &SqlType, format: &FormatSettings) -> Result<ScalarValue, SqlError> {
    Ok(constant(text, sql_type, format)?)
}

/// A query whose constants and parameters are being turned into plan parameters.
#[derive(Default)]
pub struct GenericPlanBuilder<'a> {
    /// Whether the expressions are those of a cached write, and not a plan's.
    pub(crate) is_for_write: bool,
    parameters: &'a [ScalarValue],
    pub(crate) variables: Option<StatementVariables>,
    constants: Vec<LiftedConstant>,
    /// Indexes of the client's parameters that stay without a value in the plan.
    generic_parameters: Vec<usize>,
    /// The clocks and the other values of the session.
    computed: Mutex<Vec<PlanParameter>>,
    /// How each replaced constant is read, by its position among the replaced ones; `None` if it is unfit.
    readings: Mutex<BTreeMap<usize, Option<ConstantSyntax>>>,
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

/// The plan parameters of a plan. `unfit` are constants that have to be part of the plan after all.
pub struct GenericPlan {
    pub plan_parameters: Vec<PlanParameter>,
    pub unfit: BTreeSet<usize>,
}

impl<'a> GenericPlanBuilder<'a> {
    #[must_use]
    pub fn for_write() -> Self {
        Self { is_for_write: true, ..Self::default() }
    }

    /// Replaces constants in `query` by placeholders. `fingerprint` is the query's text; `held` are constants that stay
    /// part of the plan. `None` if the tree and the text disagree about the constants.
    pub fn lift(
        query: &mut (impl ast::Visit + ast::VisitMut),
        fingerprint: &Fingerprint,
        parameters: &'a [ScalarValue],
        variables: Option<StatementVariables>,
        held: &BTreeSet<usize>,
    ) -> Option<Self> {
        let all_uses = parameter_uses(query);
        if all_uses.keys().any(|number| *number > parameters.len()) {
            return None;
        }
        let mut lift = ConstantLifter {
            fingerprint,
            held,
            first: parameters.len() + 1,
            lifted: Vec::new(),
            uses: BTreeMap::new(),
            variables,
        };
        if query.walk_mut(&mut lift).is_break() {
            return None;
        }
        let ConstantLifter { lifted, uses, mut variables, .. } = lift;
        // A client's parameter is generic only if all its uses are such operands. A NULL is part of the
        // plan, since comparisons with NULL are never true.
        let is_generic = |index: &usize| {
            let compared = uses.get(&(index + 1)).copied().unwrap_or(0);
            let value = &parameters[*index];
            // The comparison of a numeric without limits depends on its digits.
            let is_plain = !value.is_null() && value.data_type() != UNLIMITED && without_type(value).is_none();
            compared > 0 && all_uses.get(&(index + 1)) == Some(&compared) && is_plain
        };
        let generic_parameters = match &mut variables {
            Some(variables) => {
                variables.generic_parameters.retain(|index| !parameters[*index].is_null());
                variables.generic_parameters.clone()
            }
            None => (0..parameters.len()).filter(is_generic).collect(),
        };
        Some(Self {
            is_for_write: false,
            parameters,
            variables,
            constants: lifted,
            generic_parameters,
            computed: Mutex::default(),
            readings: Mutex::default(),
        })
    }

    /// The placeholders in the tree: first the client's parameters, then the replaced constants.
    pub(crate) fn parameters(&self) -> Vec<QueryParameter> {
        let given = |(index, value): (usize, &ScalarValue)| match value {
            _ if self.variables.is_some() || !self.generic_parameters.contains(&index) => {
                QueryParameter::Value(value.clone())
            }
            ScalarValue::Utf8(_) => QueryParameter::Open,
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
        let mut computed = self.computed.lock().unwrap_or_else(PoisonError::into_inner);
        // Every call gets a plan parameter of its own. The optimizer would take equal calls for a common subexpression
        // and compute it apart from its uses.
        computed.push(parameter);
        let number = self.constants.len() + self.generic_parameters.len() + computed.len() - 1;
        placeholder(number, field)
    }

    /// The plan parameter for one of [`Self::parameters`], to which the binder has given `value_type`.
    pub(crate) fn placeholder(&self, index: usize, value_type: &ExprType) -> Result<(Expr, DataType), SqlError> {
        let made =
            |number, data_type: DataType| (placeholder(number, Field::new("lit", data_type.clone(), false)), data_type);
        let Some(number) = index.checked_sub(self.parameters.len()) else {
            let held = self.parameters[index].data_type();
            let position = self.generic_parameters.iter().position(|other| *other == index);
            let position =
                position.filter(|_| held != DataType::Utf8 || text_reading(value_type) == Some(ConstantSyntax::Text));
            let rejected = || SqlError::unsupported("a plan with a string beside another type is not cached");
            return Ok(made(self.constants.len() + position.ok_or_else(rejected)?, held));
        };
        let reading = match &self.constants[number].what {
            LiftedKind::Number(number) => Some(ConstantSyntax::Number(*number)),
            LiftedKind::Cast(sql_type) => Some(ConstantSyntax::Typed(sql_type.clone())),
            LiftedKind::Text => text_reading(value_type),
        };
        let held = match &reading {
            Some(ConstantSyntax::Number(number)) => number.sql_type().arrow(),
            _ => value_type.arrow(None),
        };
        self.readings.lock().unwrap_or_else(PoisonError::into_inner).insert(number, reading);
        Ok(made(number, held))
    }

    /// The plan parameters of the plan that has been built.
    pub fn finish(&self) -> GenericPlan {
        let readings = self.readings.lock().unwrap_or_else(PoisonError::into_inner);
        let constant = |(number, lifted): (usize, &LiftedConstant)| {
            // A constant that does not occur in the plan is never read, so any reading will do.
            PlanParameter::Constant(
                lifted.index,
                readings.get(&number).cloned().flatten().unwrap_or(ConstantSyntax::Text),
            )
        };
        let mut plan_parameters: Vec<PlanParameter> = self.constants.iter().enumerate().map(constant).collect();
        plan_parameters.extend(self.generic_parameters.iter().copied().map(PlanParameter::Parameter));
        plan_parameters.extend(self.computed.lock().unwrap_or_else(PoisonError::into_inner).iter().cloned());
        let unfit = readings.iter().filter(|(_, reading)| reading.is_none());
        GenericPlan { plan_parameters, unfit: unfit.map(|(number, _)| self.constants[*number].index).collect() }
    }

    /// Indexes of the parameters that are plan parameters, counted from 0.
    pub fn generic_parameters(&self) -> &[usize] {
        &self.generic_parameters
    }

    pub fn generic_constants(&self) -> impl Iterator<Item = usize> {
        self.constants.iter().map(|lifted| lifted.index)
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
    use ExprType::{Bool, Date, Float4, Float8, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Uuid, Varchar};
    match value_type {
        Text | Varchar => Some(ConstantSyntax::Text),
        Bool | Int2 | Int4 | Int8 | Float4 | Float8 | Timestamptz | Timestamp | Date | Uuid => {
            Some(ConstantSyntax::Typed(value_type.sql_type(None)))
        }
        _ => None,
    }
}

/// Replaces constants in a tree by placeholders.
struct ConstantLifter<'a> {
    fingerprint: &'a Fingerprint,
    held: &'a BTreeSet<usize>,
    /// Number of the first new placeholder.
    first: usize,
    lifted: Vec<LiftedConstant>,
    /// Number of comparisons with columns for each parameter.
    uses: BTreeMap<usize, usize>,
    variables: Option<StatementVariables>,
}

impl VisitorMut for ConstantLifter<'_> {
    type Break = ();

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
                    self.note_variable(left);
                    self.operand(right)
                } else if self.is_column(right) {
                    self.operand(left)
                } else {
                    ControlFlow::Continue(())
                }
            }
            ast::Expr::Between { expr, low, high, negated: _ } if self.is_column(expr) => {
                self.operand(low)?;
                self.operand(high)
            }
            ast::Expr::InList { expr, list, negated: _ } if self.is_column(expr) => {
                // In a list that also has values of other types, a text is read as the common type of all. So it stays
                // a constant.
                let alike = list.iter().all(is_text) || !list.iter().any(is_text);
                list.iter_mut().filter(|item| alike || !is_text(item)).try_for_each(|item| self.operand(item))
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

    /// Notes that an operand becomes a plan parameter if the binder takes it for a variable.
    fn note_variable(&mut self, operand: &ast::Expr) {
        if let Some(variables) = &mut self.variables
            && let Some(name) = written_name(operand)
            && let Some(Ok(ScopedVariable::Value(parameter))) = variables.scope.find(&name.parts)
            && text_reading(&parameter.declared.value_type)
                .is_some_and(|reading| reading != ConstantSyntax::Typed(SqlType::Bool))
        {
            variables.generic_parameters.push(parameter.index);
            variables.generic_places.push(name.place);
        }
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
        self.note_variable(expr);
        match expr {
            ast::Expr::Nested(inner) => return self.operand(inner),
            ast::Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } if is_number(inner) => {
                return self.operand(inner);
            }
            ast::Expr::Value(ValueWithSpan { value: Value::Placeholder(name), span: _ }) => {
                if let Some(number) = name.strip_prefix('$').and_then(|digits| digits.parse().ok()) {
                    *self.uses.entry(number).or_default() += 1;
                }
                return ControlFlow::Continue(());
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
        let fingerprint = Fingerprint::of(text).unwrap();
        let mut query = (*parse_query_text(text).unwrap()).clone();
        let parameters = [ScalarValue::Int32(Some(1)), ScalarValue::Int32(None)];
        let generic = GenericPlanBuilder::lift(&mut query, &fingerprint, &parameters, None, &BTreeSet::new()).unwrap();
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
