//! The two readings of `s ~ a || b`. A statement is bound with PostgreSQL's, `(s ~ a) || b`. If its types rule that
//! out, as in a condition, it is bound again with the reading of releases up to 0.3.0, `s ~ (a || b)`.

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::open_matches::{extend_patterns, follows_pattern, is_open_match};
use meridian_proto::sqlstate::{
    AMBIGUOUS_FUNCTION, CANNOT_COERCE, DATATYPE_MISMATCH, UNDEFINED_FUNCTION, WRONG_OBJECT_TYPE,
};
use sqlparser::ast::{self, BinaryOperator};

use super::{Binder, QueryParameter, QueryParameters};
use crate::Result;
use crate::tree::{BoundExpr, ExprKind};
use crate::types::ExprType;

#[derive(Clone, Debug, Default)]
pub enum MatchReading {
    /// The statement has had no open match so far.
    #[default]
    Unneeded,
    /// PostgreSQL's reading, with the parameters as they were before the first open match.
    Enclosed(Vec<QueryParameter>),
    /// The reading in which the pattern includes the operators behind it.
    Extended,
}

impl QueryParameters {
    /// Runs a binder, and runs it again if the statement needs the other reading of its open matches.
    pub fn bind_in_either_reading<T>(&mut self, bind: impl Fn(&mut Self) -> Result<T>) -> Result<T> {
        let first = bind(self);
        let (first_error, before) = match (first, std::mem::take(&mut self.match_reading)) {
            (Err(error), MatchReading::Enclosed(before)) if is_type_error(&error) => (error, before),
            (first, _) => return first,
        };

        self.all = before;
        self.match_reading = MatchReading::Extended;
        let second = bind(self);
        self.match_reading = MatchReading::Unneeded;
        second.map_err(|error| if is_type_error(&error) { first_error } else { error })
    }
}

impl Binder<'_> {
    /// Binds the operation `written`, whose parts are the other arguments.
    pub(super) fn operation(
        &mut self,
        written: &ast::Expr,
        left: &ast::Expr,
        op: &BinaryOperator,
        right: &ast::Expr,
    ) -> Result<BoundExpr> {
        if matches!(self.parameters.match_reading, MatchReading::Extended) && is_open_match(written) {
            return self.with_extended_patterns(written);
        }
        if !follows_pattern(written) {
            return self.binary(left, op, right);
        }

        if matches!(self.parameters.match_reading, MatchReading::Unneeded) {
            self.parameters.match_reading = MatchReading::Enclosed(self.parameters.all.clone());
        }
        let value = self.binary(left, op, right)?;
        self.enclosed_matches.push(value.place);
        Ok(value)
    }

    fn with_extended_patterns(&mut self, written: &ast::Expr) -> Result<BoundExpr> {
        let mut extended = Box::new(written.clone());
        extend_patterns(extended.as_mut());
        self.expr(&extended)
    }

    /// A text such as `trueb` is neither a boolean nor a number. So a conversion to these asks for the other reading.
    pub(super) fn check_converted_match(&self, value: &BoundExpr, to: &ExprType) -> Result<()> {
        if self.is_enclosed_match(value) && (*to == ExprType::Bool || to.is_integer()) {
            return Err(ambiguous_match(value));
        }
        Ok(())
    }

    /// A routine converts its values only when it has them, and may need a boolean. So it gets the match itself.
    pub(super) fn check_routines_match(&self, value: &BoundExpr) -> Result<()> {
        if self.is_enclosed_match(value) && self.parameters.variables.is_some() {
            return Err(ambiguous_match(value));
        }
        Ok(())
    }

    /// All operators of a chain have the place of its first operand.
    fn is_enclosed_match(&self, value: &BoundExpr) -> bool {
        self.enclosed_matches.contains(&value.place)
            && value.value_type == ExprType::Text
            && matches!(&value.node, ExprKind::Call(call) if call.function.name == "||")
    }
}

fn is_type_error(error: &SqlError) -> bool {
    let states = [DATATYPE_MISMATCH, UNDEFINED_FUNCTION, AMBIGUOUS_FUNCTION, CANNOT_COERCE, WRONG_OBJECT_TYPE];
    states.contains(&error.sqlstate.as_str())
}

fn ambiguous_match(value: &BoundExpr) -> SqlError {
    SqlError::new(DATATYPE_MISMATCH, "the operator || behind a pattern is ambiguous here")
        .with_hint("Put the pattern or the match in parentheses.")
        .at(value.place)
}
