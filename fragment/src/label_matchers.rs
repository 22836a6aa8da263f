//! The labels that a condition demands of a jsonb column: by `->>` with `=` or IN, by `@>`, and by OR of these.

use std::sync::{Arc, LazyLock};

use datafusion::logical_expr::{Operator, ScalarUDF};
use datafusion::physical_expr::expressions::{BinaryExpr, Column, InListExpr, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr, split_conjunction};
use meridian_hyperfunctions::scalar_function;
use meridian_proto::labels::{LabelMatcher, label_hash, labels_of};

type Expr = Arc<dyn PhysicalExpr>;

static MEMBER_TEXT: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| scalar_function("json_get_text").expect("jsonb has ->>"));
static CONTAINS: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| scalar_function("jsonb_contains").expect("jsonb has @>"));

/// A row that satisfies the condition meets all of these.
pub(crate) fn label_matchers(condition: &Expr) -> Vec<LabelMatcher> {
    split_conjunction(condition).into_iter().filter_map(matchers_of_term).flatten().collect()
}

fn matchers_of_term(term: &Expr) -> Option<Vec<LabelMatcher>> {
    if let Some((column, part)) = call_of(term, &CONTAINS) {
        // Equal numbers may differ in their zeros.
        let strings = labels_of(part)?.into_iter().filter(|label| label.is_string);
        return Some(
            strings.map(|label| LabelMatcher { column, hashes: vec![label_hash(label.name, label.value)] }).collect(),
        );
    }
    if let Some(list) = term.downcast_ref::<InListExpr>().filter(|list| !list.negated()) {
        return member_among(list.expr(), list.list());
    }
    let binary = term.downcast_ref::<BinaryExpr>()?;
    let (left, right) = (binary.left(), binary.right());
    match binary.op() {
        Operator::Eq => member_among(left, [right]).or_else(|| member_among(right, [left])),
        Operator::Or => {
            let mut either = label_matchers(left).pop()?;
            let other = label_matchers(right).into_iter().rfind(|other| other.column == either.column)?;
            either.hashes.extend(other.hashes);
            Some(vec![either])
        }
        _ => None,
    }
}

fn member_among<'a>(member: &Expr, values: impl IntoIterator<Item = &'a Expr>) -> Option<Vec<LabelMatcher>> {
    let (column, name) = call_of(member, &MEMBER_TEXT)?;
    let hashes = values.into_iter().map(|value| Some(label_hash(name, string_of(value)?))).collect::<Option<_>>()?;
    Some(vec![LabelMatcher { column, hashes }])
}

/// The arguments of a call with a column and a constant string.
fn call_of<'a>(expr: &'a Expr, function: &ScalarUDF) -> Option<(usize, &'a str)> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.fun() == function)?;
    let [column, constant] = call.args() else { return None };
    Some((column.downcast_ref::<Column>()?.index(), string_of(constant)?))
}

fn string_of(expr: &Expr) -> Option<&str> {
    expr.downcast_ref::<Literal>()?.value().try_as_str()?
}
