//! `jsonb_pretty`: one member or element per line, indented by four blanks per level.

use std::sync::Arc;

use arrow::array::{ArrayRef, StringArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;

use super::value::{JsonTree, parse};
use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};

const INDENT: &str = "    ";

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static PRETTY: &[FunctionForm] = &[FunctionForm::new(&[FormType::Jsonb], FormType::Text, pretty_strings)];
    of_forms(&[("jsonb_pretty", PRETTY)])
}

fn pretty_strings(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let one = |text: Option<&str>| text.map(pretty).transpose();
    Ok(Arc::new(strings_of(&columns[0]).iter().map(one).collect::<Result<StringArray>>()?))
}

fn pretty(text: &str) -> Result<String> {
    let mut out = String::new();
    write(&parse(text)?, 0, &mut out);
    Ok(out)
}

fn write(value: &JsonTree, level: usize, out: &mut String) {
    let line = |level: usize, out: &mut String| {
        out.push('\n');
        out.push_str(&INDENT.repeat(level));
    };
    let is_object = matches!(value, JsonTree::Object(_));
    match value {
        JsonTree::Array(elements) => {
            out.push('[');
            for (place, element) in elements.iter().enumerate() {
                out.push_str(if place > 0 { "," } else { "" });
                line(level + 1, out);
                write(element, level + 1, out);
            }
        }
        JsonTree::Object(members) => {
            out.push('{');
            for (place, (key, value)) in members.iter().enumerate() {
                out.push_str(if place > 0 { "," } else { "" });
                line(level + 1, out);
                out.push_str(&key.0);
                out.push_str(": ");
                write(value, level + 1, out);
            }
        }
        value => return value.write(out),
    }
    line(level, out);
    out.push(if is_object { '}' } else { ']' });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_is_indented() {
        let expected = "{\n    \"a\": {\n    },\n    \"b\": [\n        1\n    ]\n}";
        assert_eq!(pretty(r#"{"a": {}, "b": [1]}"#).unwrap(), expected);
        assert_eq!(pretty("1").unwrap(), "1");
    }
}
