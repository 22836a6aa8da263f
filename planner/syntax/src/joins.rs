//! Joins without ON or USING. sqlparser accepts them, and the definitions of releases up to 0.3.0 may have them.

use sqlparser::ast::{Expr, JoinConstraint, JoinOperator, TableWithJoins, Value};

/// The pattern of all joins that need a condition. An ASOF join has its MATCH_CONDITION.
macro_rules! conditional_join {
    ($constraint:pat) => {
        JoinOperator::Join($constraint)
            | JoinOperator::Inner($constraint)
            | JoinOperator::Left($constraint)
            | JoinOperator::LeftOuter($constraint)
            | JoinOperator::Right($constraint)
            | JoinOperator::RightOuter($constraint)
            | JoinOperator::FullOuter($constraint)
            | JoinOperator::Semi($constraint)
            | JoinOperator::LeftSemi($constraint)
            | JoinOperator::RightSemi($constraint)
            | JoinOperator::Anti($constraint)
            | JoinOperator::LeftAnti($constraint)
            | JoinOperator::RightAnti($constraint)
    };
}

pub(crate) fn lacks_condition(join: &JoinOperator) -> bool {
    matches!(join, conditional_join!(JoinConstraint::None))
}

/// Adds the ON true that such joins mean, so that a dump of their definition can be restored.
pub(crate) fn spell_out_conditions(joined: &mut TableWithJoins) {
    for join in &mut joined.joins {
        if let conditional_join!(constraint @ JoinConstraint::None) = &mut join.join_operator {
            *constraint = JoinConstraint::On(Expr::value(Value::Boolean(true)));
        }
    }
}
