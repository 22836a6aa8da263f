//! Collations in plans. Wherever strings are ordered by a collation, their sort keys take their place. So operators,
//! statistics and pruning only ever see the order of bytes. Equality needs no key.

use std::sync::Arc;

use arrow::datatypes::DataType;
use meridian_hyperfunctions::{letters_prefix, quote_identifier};
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::derivation::DerivedCollation;
use meridian_planner_binder::registry::{FunctionImpl, SpecialFunction};
use meridian_planner_binder::tree::{BoundExpr, ResolvedCall, collation_path};
use meridian_planner_binder::types::ExprType;
use meridian_proto::collation::{Collation, Letters};
use meridian_proto::sqlstate::DATATYPE_MISMATCH;

use super::value::reject_citext;
use super::{LoweredExpr, QueryLowering, Result};

/// The kernels that change the case of their only argument.
const CASE_KERNELS: [&str; 3] = ["lower", "upper", "initcap"];

/// The kernels whose second argument is a regular expression.
const PATTERN_KERNELS: [&str; 9] = [
    "regexp_all_matches",
    "regexp_count",
    "regexp_instr",
    "regexp_like",
    "regexp_match",
    "regexp_replace",
    "regexp_split_to_array",
    "regexp_substr",
    "substring_matching",
];

/// The order of the strings within the values of a type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TextOrder {
    /// The values have no string that needs a key.
    Bytes,
    /// The values, or the elements of arrays of any depth, are strings in the order of this tag.
    Strings(String),
    /// The same for records, with the order of each field.
    Fields(Vec<Self>),
}

impl QueryLowering<'_> {
    /// The order in which operands are compared with one another.
    pub(super) fn text_order<'e>(&self, operands: impl IntoIterator<Item = &'e BoundExpr>) -> Result<TextOrder> {
        let mut operands = operands.into_iter().peekable();
        let has_strings = |first: &&BoundExpr| {
            first.value_type.is_collatable() || matches!(first.value_type.innermost(), ExprType::Record(_))
        };
        if !operands.peek().is_some_and(has_strings) {
            return Ok(TextOrder::Bytes);
        }
        self.order_of_parts(&operands.map(|operand| (&operand.value_type, &operand.collation)).collect::<Vec<_>>())
    }

    fn order_of_parts(&self, parts: &[(&ExprType, &DerivedCollation)]) -> Result<TextOrder> {
        let first_type = parts[0].0;
        if first_type.is_collatable() {
            let collation = self.collation_for("string comparison", parts.iter().map(|(_, collation)| *collation))?;
            let tag = collation.as_deref().and_then(Collation::order);
            return Ok(tag.map_or(TextOrder::Bytes, |tag| TextOrder::Strings(tag.to_owned())));
        }

        let ExprType::Record(first) = first_type.innermost() else { return Ok(TextOrder::Bytes) };
        let mut orders = Vec::with_capacity(first.fields.len());
        for position in 0..first.fields.len() {
            let fields = parts.iter().filter_map(|(value_type, _)| match value_type.innermost() {
                ExprType::Record(record) => record.fields.get(position),
                _ => None,
            });
            let fields: Vec<_> = fields.map(|field| (&field.value_type, &field.collation)).collect();
            orders.push(self.order_of_parts(&fields)?);
        }
        Ok(if orders.iter().all(|order| *order == TextOrder::Bytes) {
            TextOrder::Bytes
        } else {
            TextOrder::Fields(orders)
        })
    }

    /// `None` for the database's, if that has no locale.
    fn collation_for<'c>(
        &self,
        operation: &str,
        operands: impl IntoIterator<Item = &'c DerivedCollation>,
    ) -> Result<Option<Arc<Collation>>> {
        let combined = DerivedCollation::combined(operands)?;
        Ok(combined.needed_for(operation)?.cloned().or_else(|| self.catalog().default_collation()))
    }

    /// The value of a sort key, with the keys of its strings.
    pub(super) fn collated(&mut self, value: LoweredExpr, key: &BoundExpr) -> Result<LoweredExpr> {
        key.collation.check_sortable().map_err(|error| error.at(key.place))?;
        let order = self.text_order([key])?;
        self.with_sort_keys(value, &order)
    }

    /// The values of operands that are ordered among one another, with the keys of their strings.
    pub(super) fn collated_together<'e>(
        &mut self,
        values: Vec<LoweredExpr>,
        operands: impl IntoIterator<Item = &'e BoundExpr>,
    ) -> Result<Vec<LoweredExpr>> {
        let order = self.text_order(operands)?;
        values.into_iter().map(|value| self.with_sort_keys(value, &order)).collect()
    }

    pub(super) fn with_sort_keys(&mut self, value: LoweredExpr, order: &TextOrder) -> Result<LoweredExpr> {
        match order {
            TextOrder::Bytes => Ok(value),
            _ if matches!(value.data_type, DataType::List(_)) => {
                self.each(value, |lowering, element| lowering.with_sort_keys(element, order))
            }
            TextOrder::Strings(tag) => self.kernel("collation_key", vec![value, LoweredExpr::constant(tag.as_str())]),
            TextOrder::Fields(orders) => self.with_fields(value, |lowering, is_there, fields| {
                let keys = fields.into_iter().zip(orders).map(|(field, order)| lowering.with_sort_keys(field, order));
                let keys = keys.collect::<Result<_>>()?;
                lowering.row(is_there, keys)
            }),
        }
    }

    /// The reverse of [`Self::with_sort_keys`], for strings and their arrays.
    pub(super) fn without_sort_keys(&mut self, keys: LoweredExpr, order: &TextOrder) -> Result<LoweredExpr> {
        match order {
            TextOrder::Strings(_) if matches!(keys.data_type, DataType::List(_)) => {
                self.each(keys, |lowering, key| lowering.without_sort_keys(key, order))
            }
            TextOrder::Strings(_) => self.kernel("text_of_collation_key", vec![keys]),
            TextOrder::Bytes | TextOrder::Fields(_) => Ok(keys),
        }
    }

    /// The arguments of a built-in function or operator, in the form in which its kernel follows the call's collation.
    pub(super) fn collate_arguments(
        &mut self,
        call: &ResolvedCall,
        mut values: Vec<LoweredExpr>,
    ) -> Result<Vec<LoweredExpr>> {
        use SpecialFunction::{IMatch, Match, NotIMatch, NotMatch};
        let is_pattern = match &call.function.implementation {
            FunctionImpl::Compare(comparison) if comparison.orders() => {
                return self.collated_together(values, &call.arguments);
            }
            FunctionImpl::Kernel("width_bucket") => {
                reject_citext(call.arguments.iter().map(|argument| &argument.value_type), "width_bucket")?;
                return self.collated_together(values, &call.arguments);
            }
            FunctionImpl::Kernel(name) if CASE_KERNELS.contains(name) => {
                values.extend(self.letters_argument(call, &format!("{name}() function"))?);
                return Ok(values);
            }
            FunctionImpl::Kernel(name) => PATTERN_KERNELS.contains(name),
            FunctionImpl::Special(special) => matches!(special, Match | NotMatch | IMatch | NotIMatch),
            _ => false,
        };

        if is_pattern && let Some(letters) = self.letters(call, "regular expression")? {
            let prefix = LoweredExpr::constant(letters_prefix(letters).as_str());
            values[1] = self.kernel("text_concat", vec![prefix, values[1].clone()])?;
        }
        Ok(values)
    }

    /// An operand of ILIKE, which is LIKE of both operands in lower case.
    pub(super) fn in_lower_case(&mut self, value: LoweredExpr, call: &ResolvedCall) -> Result<LoweredExpr> {
        let letters = self.letters_argument(call, "ILIKE")?;
        self.kernel("lower", [value].into_iter().chain(letters).collect())
    }

    fn letters_argument(&self, call: &ResolvedCall, operation: &str) -> Result<Option<LoweredExpr>> {
        Ok(self.letters(call, operation)?.map(|letters| LoweredExpr::constant(letters.to_string().as_str())))
    }

    /// `None` for the letters that kernels have by default.
    fn letters(&self, call: &ResolvedCall, operation: &str) -> Result<Option<Letters>> {
        let collation = self.collation_for(operation, call.arguments.iter().map(|argument| &argument.collation))?;
        Ok(collation.map(|collation| collation.letters()).filter(|letters| *letters != Letters::default()))
    }
}

/// The result of `pg_collation_for`.
pub(super) fn collation_name_of(value: &BoundExpr) -> Result<LoweredExpr> {
    if !value.value_type.is_collatable() {
        let message = format!("collations are not supported by type {}", value.value_type);
        return Err(SqlError::new(DATATYPE_MISMATCH, message));
    }
    if value.value_type == ExprType::Unknown || matches!(value.collation, DerivedCollation::Conflict(_)) {
        return LoweredExpr::null(&DataType::Utf8);
    }
    let name = value.collation.named().map_or_else(|| quote_identifier("default"), |named| collation_path(named));
    Ok(LoweredExpr::constant(name.as_str()))
}
