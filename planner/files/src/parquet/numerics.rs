//! Numerics without a precision in a file. Unlike them, Parquet's decimals have one scale for a whole column.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, StringArray};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::NUMERIC_VALUE_OUT_OF_RANGE;

use crate::export::{export_as, sent_as, without_bounds};
use crate::import::import;

/// Digits of a decimal. Spark and Polars read no wider one, and DuckDB rounds it.
const PRECISION: usize = 38;
/// Decimals of most quotients and averages. A fixed scale gives the files of one query the same schema.
const USUAL_SCALE: usize = 20;

/// The decimal type for a column that begins with these values. It has the usual scale, unless they need another.
pub(super) fn pick_decimal(first: Option<&ArrayRef>, sql_type: &SqlType) -> Result<SqlType, SqlError> {
    let mut scale = USUAL_SCALE;
    if let Some(first) = first {
        let texts = export_as(first, sql_type, &sent_as(sql_type))?;
        let counts = || elements(&texts).iter().flatten().filter_map(count_digits);
        let whole_max = counts().map(|(whole, _)| whole).max().unwrap_or(0);
        let decimals_max = counts().map(|(_, decimals)| decimals).max().unwrap_or(0);
        scale = scale.max(decimals_max).min(PRECISION.saturating_sub(whole_max));
    }
    Ok(SqlType::Numeric(Some((PRECISION as u8, scale as i8))))
}

/// Converts the numerics of a column to the type `written`. A decimal must hold each of them exactly.
pub(super) fn convert_numerics(
    name: &str,
    array: &ArrayRef,
    sql_type: &SqlType,
    written: &SqlType,
) -> Result<ArrayRef, SqlError> {
    let texts = export_as(array, sql_type, &sent_as(sql_type))?;
    if let decimal @ SqlType::Numeric(Some((_, scale))) = written.innermost() {
        let scale = usize::from(scale.unsigned_abs());
        let fits = |(whole, decimals): (usize, usize)| whole + scale <= PRECISION && decimals <= scale;
        if let Some(value) = elements(&texts).iter().flatten().find(|value| !count_digits(value).is_some_and(fits)) {
            let message = format!("the value {value:.80} of column \"{name}\" does not fit Parquet's {decimal}");
            return Err(SqlError::new(NUMERIC_VALUE_OUT_OF_RANGE, message).with_hint(
                "Cast the column to a numeric with a precision, or add NUMERIC_AS double or NUMERIC_AS text.",
            ));
        }
    }
    without_bounds(&import(name, &texts, written, &FormatSettings::default())?)
}

/// The texts of decimals without the zeros that their scale has added.
pub(super) fn trim_scales(texts: &ArrayRef) -> ArrayRef {
    fn trim(text: &str) -> &str {
        if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { text }
    }
    Arc::new(texts.as_string::<i32>().iter().map(|text| text.map(trim)).collect::<StringArray>())
}

fn elements(texts: &ArrayRef) -> &StringArray {
    texts.as_list_opt::<i32>().map_or(texts, |lists| lists.values()).as_string()
}

/// The digits before and after the point, without outer zeros. `None` for NaN and the infinities.
fn count_digits(text: &str) -> Option<(usize, usize)> {
    let (whole, decimals) = text.split_once('.').unwrap_or((text, ""));
    let is_finite = whole.ends_with(|last: char| last.is_ascii_digit());
    is_finite.then(|| (whole.trim_start_matches(['-', '0']).len(), decimals.trim_end_matches('0').len()))
}
