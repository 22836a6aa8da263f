//! The functions and operators of SQL/JSON paths, such as `jsonb_path_query` and `@?`
//! (<https://www.postgresql.org/docs/15/functions-json.html#FUNCTIONS-SQLJSON-PATH>). A path is given as a text.

mod item;
mod reach;
mod parse;
mod evaluate;
mod plain;

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, ListBuilder, StringArray, StringBuilder};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::INVALID_PARAMETER_VALUE;

use self::evaluate::{JsonPathError, SINGLETON_REQUIRED, evaluate};
use self::item::JsonItem;
use self::parse::ParsedJsonPath;
use self::plain::PlainPath;
use super::value::{JsonTree, parse};
use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms, strings_of};
use crate::formatting::zone_of;
use crate::string_budget::check_bytes;

const ZONE_COLUMN: usize = 4;

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bool, Jsonb, Jsonbs, Text};
    const TAKES: &[FormType] = &[Jsonb, Text, Jsonb, Bool];
    static EXISTS: &[FunctionForm] = &[FunctionForm::new(TAKES, Bool, exist::<false>)];
    static MATCH: &[FunctionForm] = &[FunctionForm::new(TAKES, Bool, matches::<false>)];
    static ALL: &[FunctionForm] = &[FunctionForm::new(TAKES, Jsonbs, lists::<false>)];
    static ARRAY: &[FunctionForm] = &[FunctionForm::new(TAKES, Jsonb, arrays::<false>)];
    static FIRST: &[FunctionForm] = &[FunctionForm::new(TAKES, Jsonb, firsts::<false>)];

    // The planner adds the session's time zone as the last argument, unless that is UTC.
    const ZONED: &[FormType] = &[Jsonb, Text, Jsonb, Bool, Text];
    static EXISTS_TZ: &[FunctionForm] =
        &[FunctionForm::new(TAKES, Bool, exist::<true>), FunctionForm::new(ZONED, Bool, exist::<true>)];
    static MATCH_TZ: &[FunctionForm] =
        &[FunctionForm::new(TAKES, Bool, matches::<true>), FunctionForm::new(ZONED, Bool, matches::<true>)];
    static ALL_TZ: &[FunctionForm] =
        &[FunctionForm::new(TAKES, Jsonbs, lists::<true>), FunctionForm::new(ZONED, Jsonbs, lists::<true>)];
    static ARRAY_TZ: &[FunctionForm] =
        &[FunctionForm::new(TAKES, Jsonb, arrays::<true>), FunctionForm::new(ZONED, Jsonb, arrays::<true>)];
    static FIRST_TZ: &[FunctionForm] =
        &[FunctionForm::new(TAKES, Jsonb, firsts::<true>), FunctionForm::new(ZONED, Jsonb, firsts::<true>)];

    of_forms(&[
        ("jsonb_path_exists", EXISTS),
        ("jsonb_path_match", MATCH),
        ("jsonb_path_query", ALL),
        ("jsonb_path_query_array", ARRAY),
        ("jsonb_path_query_first", FIRST),
        ("jsonb_path_exists_tz", EXISTS_TZ),
        ("jsonb_path_match_tz", MATCH_TZ),
        ("jsonb_path_query_tz", ALL_TZ),
        ("jsonb_path_query_array_tz", ARRAY_TZ),
        ("jsonb_path_query_first_tz", FIRST_TZ),
    ])
}

/// The items that a path has found in one row.
struct PathMatches<'a> {
    items: Vec<JsonItem<'a>>,
    /// Whether a suppressed error has ended the search.
    has_failed: bool,
    is_silent: bool,
}

/// With `uses_zone`, times with and without a zone can be compared.
/// With `needs_one`, a lax path ends at its first item, so that later ones cannot fail.
fn each<T>(
    columns: &[ArrayRef],
    uses_zone: bool,
    needs_one: bool,
    mut result: impl FnMut(PathMatches) -> Result<Option<T>>,
) -> Result<Vec<Option<T>>> {
    let [values, paths, variables] = [0, 1, 2].map(|at| strings_of(&columns[at]));
    let mut last: Option<(&str, ParsedJsonPath, Option<PlainPath>)> = None;
    let one = |row: usize| {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        let (_, path, plain) = match &mut last {
            Some(known) if known.0 == paths.value(row) => &*known,
            last => {
                let path = parse::parse(paths.value(row))?;
                let plain = PlainPath::compile(&path);
                &*last.insert((paths.value(row), path, plain))
            }
        };
        let JsonTree::Object(variables) = parse(variables.value(row))? else {
            return Err(function_error(INVALID_PARAMETER_VALUE, "\"vars\" argument is not an object"));
        };
        let is_silent = columns[3].as_boolean().value(row);
        let zone = if uses_zone { Some(zone_of(columns.get(ZONE_COLUMN), row)?) } else { None };

        if let Some(plain) = plain
            && let Ok(found) = plain.find(values.value(row), "null")
        {
            let value = found.map(parse).transpose()?;
            let items = value.iter().map(JsonItem::of).collect();
            return result(PathMatches { items, has_failed: false, is_silent });
        }

        let value = path.reach.parse(values.value(row))?;
        let mut items = Vec::new();
        let has_failed = match evaluate(path, &value, &variables, zone, needs_one, &mut items) {
            Ok(()) | Err(JsonPathError::Enough) => false,
            Err(JsonPathError::Data(_)) if is_silent => true,
            Err(JsonPathError::Data(error) | JsonPathError::Other(error)) => return Err(error),
        };
        result(PathMatches { items, has_failed, is_silent })
    };
    (0..values.len()).map(one).collect()
}

fn exist<const USES_ZONE: bool>(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let found = each(columns, USES_ZONE, true, |found| Ok((!found.has_failed).then_some(!found.items.is_empty())))?;
    Ok(Arc::new(BooleanArray::from(found)))
}

fn matches<const USES_ZONE: bool>(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let found = each(columns, USES_ZONE, false, |found| match found.items.as_slice() {
        [JsonItem::Bool(value)] => Ok(Some(*value)),
        [JsonItem::Null] => Ok(None),
        _ if found.is_silent => Ok(None),
        _ => Err(function_error(SINGLETON_REQUIRED, "single boolean result is expected")),
    })?;
    Ok(Arc::new(BooleanArray::from(found)))
}

fn matched_strings(columns: &[ArrayRef], uses_zone: bool) -> Result<Vec<Option<Vec<String>>>> {
    let mut bytes = 0;
    each(columns, uses_zone, false, |found| {
        let written = |item: &JsonItem| {
            let text = item.written();
            bytes += text.len();
            check_bytes(bytes, columns[0].len()).map(|()| text)
        };
        found.items.iter().map(written).collect::<Result<_>>().map(Some)
    })
}

fn lists<const USES_ZONE: bool>(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringBuilder::new());
    lists.extend(
        matched_strings(columns, USES_ZONE)?.into_iter().map(|texts| texts.map(|texts| texts.into_iter().map(Some))),
    );
    Ok(Arc::new(lists.finish()))
}

fn arrays<const USES_ZONE: bool>(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let array = |texts: Option<Vec<String>>| texts.map(|texts| format!("[{}]", texts.join(", ")));
    Ok(Arc::new(matched_strings(columns, USES_ZONE)?.into_iter().map(array).collect::<StringArray>()))
}

fn firsts<const USES_ZONE: bool>(columns: &[ArrayRef]) -> Result<ArrayRef> {
    Ok(Arc::new(StringArray::from(each(columns, USES_ZONE, false, |found| {
        Ok(found.items.first().map(JsonItem::written))
    })?)))
}
