//! Where the values of a statement's parameters come from.

use datafusion::scalar::ScalarValue;
use meridian_proto::SqlType;
use sqlparser::ast;

#[derive(Clone, Copy)]
pub(crate) enum ParameterSource<'a> {
    Values(&'a [ScalarValue]),
    /// The arguments of EXECUTE, which each attempt evaluates at its own snapshot.
    Arguments(ExecuteArguments<'a>),
}

#[derive(Clone, Copy)]
pub(crate) struct ExecuteArguments<'a> {
    pub expressions: &'a [ast::Expr],
    pub types: &'a [SqlType],
}

impl<'a> ExecuteArguments<'a> {
    pub fn iter(self) -> impl Iterator<Item = (&'a ast::Expr, &'a SqlType)> {
        self.expressions.iter().zip(self.types)
    }
}
