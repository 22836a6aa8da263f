//! The test of one constraint in a cast to a domain.

use std::hash::{Hash, Hasher};

use arrow::array::AsArray;
use arrow::datatypes::DataType;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_hyperfunctions::properties::Properties;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;

/// The value, which fails with `violation` where `holds` is false.
pub(crate) fn check_domain(value: Expr, holds: Expr, violation: SqlError) -> Expr {
    ScalarUDF::from(CheckDomain { violation, signature: Signature::any(2, Volatility::Immutable) })
        .call(vec![value, holds])
}

#[derive(Debug)]
pub(super) struct CheckDomain {
    violation: SqlError,
    signature: Signature,
}

impl PartialEq for CheckDomain {
    fn eq(&self, other: &Self) -> bool {
        self.violation.message == other.violation.message
    }
}

impl Eq for CheckDomain {}

impl Hash for CheckDomain {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.violation.message.hash(state);
    }
}

impl Properties for CheckDomain {
    fn is_lasting(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for CheckDomain {
    fn name(&self) -> &'static str {
        "check_domain"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [value, holds] = args.args.as_slice() else { return internal_err!("{} takes two arguments", self.name()) };
        let is_valid = holds.to_array(args.number_rows)?.as_boolean().false_count() == 0;
        if is_valid { Ok(value.clone()) } else { Err(external(self.violation.clone())) }
    }
}
