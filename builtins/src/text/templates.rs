//! `format`: inserts arguments into a template.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::sqlstate::{INVALID_PARAMETER_VALUE, NULL_VALUE_NOT_ALLOWED};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};
use crate::string_budget::BudgetedStringBuilder;
use crate::text::quoting::{quote_identifier, quote_literal};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    // The planner has converted the arguments to strings.
    static FORMAT: &[FunctionForm] = &[
        FunctionForm::new(&[FormType::Text], FormType::Text, formats),
        FunctionForm::repeated(&[FormType::Text, FormType::Any], FormType::Text, formats),
    ];
    of_forms(&[("format", FORMAT)])
}

fn formats(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let templates = strings_of(&columns[0]);
    let arguments: Vec<_> = columns[1..].iter().map(strings_of).collect();
    let mut made = BudgetedStringBuilder::with_rows(templates.len());
    for row in 0..templates.len() {
        if templates.is_null(row) {
            made.push_null();
            continue;
        }
        let arguments: Vec<_> =
            arguments.iter().map(|column| column.is_valid(row).then(|| column.value(row))).collect();
        format(&mut made, templates.value(row), &arguments)?;
        made.end_value();
    }
    made.finish()
}

/// One `%...` specifier of a template.
struct FormatSpecifier {
    argument: usize,
    width: usize,
    /// Whether the value is padded on its right.
    is_left: bool,
    kind: char,
}

/// Writes a template with `%s`, `%I` and `%L`. Specifiers may have a position, a width, and a `-` for padding on the
/// right.
fn format(out: &mut BudgetedStringBuilder, template: &str, arguments: &[Option<&str>]) -> Result<()> {
    let (mut rest, mut next) = (template, 0);
    while let Some((before, behind)) = rest.split_once('%') {
        out.push(before)?;
        rest = behind;
        if let Some(behind) = behind.strip_prefix('%') {
            out.push("%")?;
            rest = behind;
            continue;
        }
        let place = take_place(&mut rest, arguments, &mut next)?;
        let Some(value) = arguments.get(place.argument) else {
            return Err(function_error(INVALID_PARAMETER_VALUE, "too few arguments for format()"));
        };
        push_filled(out, &formatted(place.kind, *value)?, &place)?;
    }
    out.push(rest)
}

/// Reads a specifier. `next`: the argument that is used if no position is given.
fn take_place(rest: &mut &str, arguments: &[Option<&str>], next: &mut usize) -> Result<FormatSpecifier> {
    let position = take_position(rest);
    let is_left = rest.starts_with('-');
    *rest = rest.trim_start_matches('-');
    let width = take_width(rest, arguments, next)?;
    let argument = match position {
        Some(0) => {
            return Err(function_error(
                INVALID_PARAMETER_VALUE,
                "format specifies argument 0, but arguments are numbered from 1",
            ));
        }
        Some(position) => position - 1,
        None => *next,
    };
    *next = argument + 1;
    let mut kinds = rest.chars();
    let Some(kind) = kinds.next() else {
        return Err(function_error(INVALID_PARAMETER_VALUE, "unterminated format() type specifier"));
    };
    *rest = kinds.as_str();
    Ok(FormatSpecifier { argument, width: width.unsigned_abs() as usize, is_left: is_left || width < 0, kind })
}

/// Reads a position, such as `2$`.
fn take_position(rest: &mut &str) -> Option<usize> {
    let (number, behind) = leading_number(rest)?;
    *rest = behind.strip_prefix('$')?;
    Some(number)
}

fn leading_number(text: &str) -> Option<(usize, &str)> {
    let end = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    Some((text[..end].parse().ok()?, &text[end..]))
}

/// Reads a width; `*` takes it from an argument. A negative width pads on the right.
fn take_width(rest: &mut &str, arguments: &[Option<&str>], next: &mut usize) -> Result<i64> {
    let Some(behind) = rest.strip_prefix('*') else {
        let Some((width, behind)) = leading_number(rest) else { return Ok(0) };
        *rest = behind;
        return Ok(i64::try_from(width).unwrap_or(i64::MAX));
    };
    *rest = behind;
    let argument = match take_position(rest) {
        Some(position) => position.saturating_sub(1),
        None => *next,
    };
    *next = argument + 1;
    match arguments.get(argument) {
        Some(width) => Ok(width.and_then(|width| width.trim().parse().ok()).unwrap_or(0)),
        None => Err(function_error(INVALID_PARAMETER_VALUE, "too few arguments for format()")),
    }
}

fn formatted(kind: char, value: Option<&str>) -> Result<String> {
    match (kind, value) {
        ('s', value) => Ok(value.unwrap_or_default().to_owned()),
        ('I', Some(value)) => Ok(quote_identifier(value)),
        ('I', None) => {
            Err(function_error(NULL_VALUE_NOT_ALLOWED, "null values cannot be formatted as an SQL identifier"))
        }
        ('L', value) => Ok(value.map_or_else(|| "NULL".to_owned(), quote_literal)),
        (kind, _) => {
            Err(function_error(INVALID_PARAMETER_VALUE, format!("unrecognized format() type specifier \"{kind}\"")))
        }
    }
}

fn push_filled(out: &mut BudgetedStringBuilder, text: &str, place: &FormatSpecifier) -> Result<()> {
    let missing = place.width.saturating_sub(text.chars().count());
    if place.is_left {
        out.push(text)?;
        return out.push_repeated(" ", missing);
    }
    out.push_repeated(" ", missing)?;
    out.push(text)
}

#[cfg(test)]
mod tests {
    use arrow::array::AsArray;

    use super::*;

    #[test]
    fn templates_are_filled() {
        let check = |template: &str, arguments: &[Option<&str>], expected: &str| {
            let mut out = BudgetedStringBuilder::with_rows(1);
            format(&mut out, template, arguments).unwrap();
            out.end_value();
            assert_eq!(out.finish().unwrap().as_string::<i32>().value(0), expected, "{template}");
        };
        check("Hello %s, %1$s", &[Some("World")], "Hello World, World");
        check("%%", &[], "%");
        check(
            "INSERT INTO %I VALUES(%L)",
            &[Some("Foo bar"), Some("O'Reilly")],
            "INSERT INTO \"Foo bar\" VALUES('O''Reilly')",
        );
        check("|%10s|%-10s|", &[Some("foo"), Some("bar")], "|       foo|bar       |");
        check("|%*s|", &[Some("-5"), Some("a")], "|a    |");
        check("%3$s, %2$s, %s", &[Some("1"), Some("2"), Some("3")], "3, 2, 3");
        check("%s%L", &[None, None], "NULL");
        for template in ["%s %s", "%", "%x", "%0$s"] {
            assert!(format(&mut BudgetedStringBuilder::with_rows(1), template, &[Some("a")]).is_err(), "{template}");
        }
    }
}
