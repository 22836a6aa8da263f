//! Functions that mark expressions while a query is planned. They mark texts without a type yet, texts that are jsonb,
//! and numerics to be converted to double.

use std::sync::{Arc, LazyLock};

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use meridian_hyperfunctions::numerics::UNLIMITED;
use meridian_hyperfunctions::properties::Properties;
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_proto::SqlType;

const AS_DOUBLE: &str = "as_double";
/// Name of the function. Statements call it by this name: under another name its result would get an alias.
const UNTYPED: &str = "\u{1}untyped";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    /// `untyped('1')` has no type while the functions around it are chosen. It becomes a literal again before types are
    /// coerced.
    Untyped,
    /// `as_jsonb(text)` returns a jsonb. The text is normalized already.
    Jsonb,
    /// `as_double(number)` converts numerics without limits to double; other values stay as they are. The call is
    /// replaced by a cast or by its argument before types are coerced.
    Double,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct Marked {
    kind: Kind,
    signature: Signature,
}

/// The marker function of that name; `None` for other names.
pub(crate) fn find(name: &str) -> Option<Arc<ScalarUDF>> {
    static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 3]> = LazyLock::new(|| {
        [Kind::Untyped, Kind::Jsonb, Kind::Double]
            .map(|kind| Arc::new(ScalarUDF::from(Marked { kind, signature: Signature::any(1, Volatility::Immutable) })))
    });
    FUNCTIONS.iter().find(|function| function.name().trim_start_matches(HIDDEN) == name).cloned()
}

/// The literal in a call of `untyped`; `None` for other expressions.
pub(crate) fn untyped_literal(expr: &Expr) -> Option<&Expr> {
    marked(expr, Kind::Untyped)
}

/// The number in a call of `as_double`; `None` for other expressions.
pub(crate) fn number_as_double(expr: &Expr) -> Option<&Expr> {
    marked(expr, Kind::Double)
}

fn marked(expr: &Expr, kind: Kind) -> Option<&Expr> {
    let Expr::ScalarFunction(function) = expr else { return None };
    let marked = function.func.inner().downcast_ref::<Marked>()?;
    if marked.kind == kind { function.args.first() } else { None }
}

/// Wraps a number in a call of `as_double`.
pub(crate) fn as_double(number: &mut Expr) {
    if let Some(function) = find(AS_DOUBLE) {
        *number = function.call(vec![std::mem::replace(number, lit(0))]);
    }
}

impl Properties for Marked {
    fn is_total(&self) -> bool {
        matches!(self.kind, Kind::Jsonb)
    }

    fn is_lasting(&self) -> bool {
        matches!(self.kind, Kind::Jsonb)
    }
}

impl ScalarUDFImpl for Marked {
    fn name(&self) -> &'static str {
        match self.kind {
            Kind::Untyped => UNTYPED,
            Kind::Jsonb => "as_jsonb",
            Kind::Double => AS_DOUBLE,
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(match (self.kind, types) {
            (Kind::Jsonb, _) => DataType::Utf8,
            (Kind::Double, [UNLIMITED]) => DataType::Float64,
            (Kind::Double, [other]) => other.clone(),
            _ => DataType::Null,
        })
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let types: Vec<_> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        Ok(Arc::new(match self.kind {
            Kind::Untyped | Kind::Double => arrow::datatypes::Field::new(self.name(), self.return_type(&types)?, true),
            Kind::Jsonb => SqlType::Jsonb.field(self.name(), true),
        }))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match (self.kind, <[ColumnarValue; 1]>::try_from(args.args)) {
            (Kind::Jsonb, Ok([value])) => Ok(value),
            _ => internal_err!("{} was not planned", self.name()),
        }
    }
}
