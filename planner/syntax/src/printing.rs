//! Prints a syntax tree so that the parser reads the same tree again. sqlparser's `Display` does not: it takes two
//! quotes, or a quote after a backslash, as escaped already, joins some prefix operators to one operator, and
//! knows none of the extra nodes. A name without quotes is printed as it is, so it can carry any text.

use std::fmt::Display;
use std::ops::ControlFlow;

use sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, Ident, NamedWindowDefinition, NamedWindowExpr, ObjectName, ObjectNamePart,
    Query, Select, TableFactor, TableFunctionArgs, TableSampleKind, TableSampleSeed, TableSampleSeedModifier,
    UnaryOperator, Value, ValueWithSpan, VisitMut, VisitorMut, WindowSpec, WindowType,
};

use crate::extra_nodes::{FrameExclusion, RowsFromItem, is_rows_from};
use crate::lock_strength::{prepare_printing, with_weaker_locks};
use crate::walk::AstWalkMut;

/// Stands after the FROM that `Display` puts before SEARCH and CYCLE. No SQL text has this character.
const SURPLUS_MARKER: char = '\0';

/// Functions that are written without parentheses.
const KEYWORD_FUNCTIONS: [&str; 6] =
    ["current_catalog", "current_date", "current_role", "current_schema", "current_user", "session_user"];
/// Such functions that also take a number of digits.
const CLOCK_FUNCTIONS: [&str; 4] = ["current_time", "current_timestamp", "localtime", "localtimestamp"];

pub fn sql_text<T: Clone + Display + VisitMut>(tree: &T) -> String {
    let mut escaped = tree.clone();
    let _ = escaped.walk_mut(&mut EscapeVisitor);

    let text = with_weaker_locks(escaped.to_string());
    if !text.contains(SURPLUS_MARKER) {
        return text;
    }
    text.replace(&format!(" FROM {SURPLUS_MARKER}"), "")
}

struct EscapeVisitor;

impl VisitorMut for EscapeVisitor {
    type Break = ();

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        query.locks.iter_mut().for_each(prepare_printing);
        for clauses in query.with.iter_mut().flat_map(|with| &mut with.cte_tables).filter_map(|cte| cte.from.as_mut()) {
            clauses.value.insert(0, SURPLUS_MARKER);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        for NamedWindowDefinition(_, definition) in &mut select.named_window {
            if let NamedWindowExpr::WindowSpec(window) = definition {
                spell_out_exclusion(window);
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_value(&mut self, literal: &mut ValueWithSpan) -> ControlFlow<()> {
        if let Value::SingleQuotedString(text) | Value::NationalStringLiteral(text) = &mut literal.value {
            *text = text.replace('\'', "''");
        }
        ControlFlow::Continue(())
    }

    fn post_visit_ident(&mut self, name: &mut Ident) -> ControlFlow<()> {
        if let Some(quote @ ('"' | '\'')) = name.quote_style {
            name.value = name.value.replace(quote, &format!("{quote}{quote}"));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table {
            sample,
            name,
            alias: _,
            args,
            with_hints: _,
            version: _,
            with_ordinality: _,
            partitions: _,
            json_path: _,
            index_directives: _,
            inheritance: _,
        } = factor
        {
            if let Some(sample) = sample {
                spell_out_seed(sample);
            }
            if is_rows_from(name) {
                args.iter_mut().flat_map(|list| &mut list.args).for_each(spell_out_columns);
            }
            spell_as_keyword(name, args);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::UnaryOp { op, expr: operand } = expr
            && *op != UnaryOperator::Not
            && starts_with_operator(operand)
        {
            **operand = Expr::Nested(Box::new(std::mem::replace(operand.as_mut(), Expr::value(Value::Null))));
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        use UnaryOperator::{BitwiseNot, PGAbs, PGCubeRoot, PGSquareRoot};

        if let Expr::Function(call) = expr
            && let Some(WindowType::WindowSpec(window)) = &mut call.over
        {
            spell_out_exclusion(window);
        }

        // A restore compares stored conditions as texts, and released versions print no space after these operators.
        if let Expr::UnaryOp { op: op @ (BitwiseNot | PGAbs | PGSquareRoot | PGCubeRoot), expr: operand } = expr {
            *expr = Expr::Identifier(Ident::new(format!("{op}{operand}")));
        }
        ControlFlow::Continue(())
    }
}

fn spell_out_exclusion(window: &mut WindowSpec) {
    let (_, Some(exclusion)) = FrameExclusion::split(&window.order_by) else { return };
    window.order_by.pop();
    let window_name = Some(Ident::new(format!("{window} EXCLUDE {}", exclusion.words())));
    *window = WindowSpec { window_name, partition_by: Vec::new(), order_by: Vec::new(), window_frame: None };
}

fn spell_out_seed(sample: &mut TableSampleKind) {
    let (TableSampleKind::BeforeTableAlias(sample) | TableSampleKind::AfterTableAlias(sample)) = sample;
    sample.seed = sample.offset.take().map(|seed| TableSampleSeed {
        modifier: TableSampleSeedModifier::Repeatable,
        value: Value::Placeholder(seed.to_string()).with_empty_span(),
    });
}

fn spell_out_columns(argument: &mut FunctionArg) {
    let Some(RowsFromItem { call, columns }) = RowsFromItem::of(argument) else { return };
    if columns.is_empty() {
        return;
    }

    let columns: Vec<String> = columns.iter().map(ToString::to_string).collect();
    let text = format!("{call} AS ({})", columns.join(", "));
    *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Identifier(Ident::new(text))));
}

/// A function such as `current_date` in FROM has the node of a call with quotes. PostgreSQL has no such function.
fn spell_as_keyword(name: &mut ObjectName, call: &mut Option<TableFunctionArgs>) {
    let ([ObjectNamePart::Identifier(function)], Some(TableFunctionArgs { args, settings: _ })) =
        (name.0.as_mut_slice(), call.as_ref())
    else {
        return;
    };

    let word = function.value.as_str();
    let is_keyword = match args.as_slice() {
        [] => KEYWORD_FUNCTIONS.contains(&word) || CLOCK_FUNCTIONS.contains(&word),
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(digits)))] => {
            CLOCK_FUNCTIONS.contains(&word) && matches!(digits.value, Value::Number(..))
        }
        _ => false,
    };
    if !is_keyword || function.quote_style.is_none() {
        return;
    }

    *function = Ident::new(word.to_uppercase());
    if args.is_empty() {
        *call = None;
    }
}

fn starts_with_operator(mut expr: &Expr) -> bool {
    while let Expr::BinaryOp { left, op: _, right: _ } = expr {
        expr = left;
    }
    matches!(expr, Expr::UnaryOp { .. })
}
