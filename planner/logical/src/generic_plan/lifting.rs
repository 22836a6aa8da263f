//! Replaces the constants of a syntax tree by placeholders, and notes where its parameters stand.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::common::ScalarValue;
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_planner_base::typed_values::without_type;
use meridian_planner_binder::registry;
use meridian_planner_binder::variables::{ScopedVariable, StatementVariables};
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_planner_syntax::routines::names::written_name;
use meridian_planner_syntax::routines::program::OnConflict;
use meridian_planner_syntax::types::{modifier, sql_type};
use meridian_planner_syntax::walk::{AstWalkMut, visit_expressions};
use meridian_proto::SqlType;
use sqlparser::ast::{self, BinaryOperator, UnaryOperator, Value, ValueWithSpan, VisitorMut};
use sqlparser::tokenizer::Span;

use super::parameter::{NumberLiteralType, is_always_held};

/// The places at which values become plan parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiftedPlaces {
    Anywhere,
    /// Only where a condition compares them with a column, or an UPDATE assigns them.
    Operands,
}

/// The findings of [`lift_constants`].
pub(super) struct LiftedTree {
    pub lifted: Vec<LiftedConstant>,
    /// By the index of each parameter.
    pub uses: Vec<ParameterUses>,
    pub has_lifted_arguments: bool,
}

/// A constant that was replaced by a placeholder in the query's tree.
pub(super) struct LiftedConstant {
    pub index: usize,
    pub what: LiftedKind,
}

pub(super) enum LiftedKind {
    Number(NumberLiteralType),
    Text,
    /// A text or a whole number that is cast to this type.
    Cast(SqlType),
}

/// Lifts all constants but those whose indexes are `held`. `None` if the tree and its text disagree about them.
pub(super) fn lift_constants(
    query: &mut (impl ast::Visit + ast::VisitMut),
    fingerprint: &Fingerprint,
    parameter_count: usize,
    variables: Option<&StatementVariables>,
    held: &BTreeSet<usize>,
    places: LiftedPlaces,
) -> Option<LiftedTree> {
    let mut lifter = ConstantLifter {
        fingerprint,
        held,
        places,
        first: parameter_count + 1,
        lifted: Vec::new(),
        uses: vec![ParameterUses::default(); parameter_count],
        has_lifted_arguments: false,
        variables,
    };
    if query.walk_mut(&mut lifter).is_break() {
        return None;
    }

    let ConstantLifter { lifted, uses, has_lifted_arguments, .. } = lifter;
    Some(LiftedTree { lifted, uses, has_lifted_arguments })
}

/// The places in a tree at which a parameter stands.
#[derive(Clone, Default)]
pub(super) struct ParameterUses {
    /// Number of the places at which it is compared with a column, or assigned.
    operand_count: usize,
    is_compared: bool,
    is_row_count: bool,
}

impl ParameterUses {
    /// The places that must be lifted for the parameter to be generic; `None` if it is held. `written_count` is the
    /// number of all its uses, or `None` for a routine's variable.
    pub(super) fn needed_places(&self, value: &ScalarValue, written_count: Option<usize>) -> Option<LiftedPlaces> {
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
    variables: Option<&'a StatementVariables>,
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
                index_directives: _,
                inheritance: _,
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
            ast::Expr::In { expr, target: ast::InTarget::List(list), negated: _, global: _ }
                if self.is_column(expr) =>
            {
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
            ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_) => self.variables.is_none_or(|variables| {
                let is_variable =
                    written_name(expr).is_some_and(|name| matches!(variables.scope.find(&name.parts), Some(Ok(_))));
                !is_variable || variables.scope.on_conflict() == OnConflict::Column
            }),
            ast::Expr::Nested(inner) => self.is_column(inner),
            _ => false,
        }
    }

    /// The uses of the parameter or variable that an expression names.
    fn uses_of(&mut self, expr: &ast::Expr) -> Option<&mut ParameterUses> {
        let index = match (self.variables, expr) {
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
