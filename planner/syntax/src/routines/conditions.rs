//! Names of error conditions in PL/pgSQL.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::UNDEFINED_OBJECT;
use meridian_proto::sqlstate::of_condition;

/// The SQLSTATE of a condition, which is given by its name or as an SQLSTATE.
pub fn sqlstate_of(condition: &str) -> Result<String, SqlError> {
    if condition.len() == 5 && condition.bytes().all(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase()) {
        return Ok(condition.to_owned());
    }
    let unknown = || SqlError::new(UNDEFINED_OBJECT, format!("unrecognized exception condition \"{condition}\""));
    of_condition(condition).map(str::to_owned).ok_or_else(unknown)
}
