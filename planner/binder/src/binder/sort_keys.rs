//! The direction of a sort key, and the place of its NULLs.

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::WRONG_OBJECT_TYPE;
use sqlparser::ast::{self, OrderBySort};

use crate::Result;
use crate::tree::OrderKey;

pub(super) fn order_of<T>(by: T, item: &ast::OrderByExpr) -> Result<OrderKey<T>> {
    let ast::OrderByExpr { expr: _, options: ast::OrderByOptions { sort, nulls_first }, with_fill: _ } = item;
    let is_descending = match sort {
        None | Some(OrderBySort::Asc) => false,
        Some(OrderBySort::Desc) => true,
        Some(OrderBySort::Using(operator)) => match symbol_of(operator).as_deref() {
            Some("<" | "~<~") => false,
            Some(">" | "~>~") => true,
            _ => {
                let message = format!("operator {operator} is not a valid ordering operator");
                return Err(SqlError::new(WRONG_OBJECT_TYPE, message));
            }
        },
    };
    Ok(OrderKey { by, is_descending, nulls_first: nulls_first.unwrap_or(is_descending) })
}

/// Whether a key has `USING ~<~` or `USING ~>~`, which sort strings by their bytes whatever their collation is.
pub(super) fn uses_byte_order(item: &ast::OrderByExpr) -> bool {
    let Some(OrderBySort::Using(operator)) = &item.options.sort else { return false };
    matches!(symbol_of(operator).as_deref(), Some("~<~" | "~>~"))
}

fn symbol_of(operator: &ast::ObjectName) -> Option<String> {
    operator.0.last().map(ToString::to_string)
}
