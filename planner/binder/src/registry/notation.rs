//! Reads the registry's tables. A head gives names and a description, and each indented line below it an overload:
//!
//! ```text
//! ceil ceiling: The least whole number that is not less.
//!     (T) -> T for T in float8 numeric
//! lpad: Fills a text on the left.
//!     (text, length int4, fill text?) -> text stable = lpad
//! ```
//!
//! - A parameter is `[variadic] [name] type`. After it `?` says that it may be omitted, and `:=value` gives a default.
//! - A result is `[setof] type`, `[setof] (name type, ...)`, or `setof name:type`.
//! - `for T in ...` repeats the line with each type for `T`. There may be a second variable.
//! - The flags are `stable`, `volatile`, `effects`, `aggregate`, `ordered`, `window`, `procedure` and `extension`.
//! - After ` = ` stands a kernel's name, `zoned name`, `textual name`, `keyed name`, `sql ...`, `query ...`, `compare`,
//!   or `@Variant`. Without it the kernel has the first name of the head; `*` is each name itself. The kernel of a set
//!   returns an array, and a set of rows may have one kernel for each column. `session` is a function that the
//!   session runs, as it does the routines of users.
//!
//! The tables are a part of the program, so a wrong line is a panic, which every test meets.

use std::sync::{Arc, OnceLock};

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::summary_types::SummaryType;
use meridian_proto::SqlType;

use super::function::{
    ComparisonOp, FunctionImpl, FunctionKind, FunctionOverload, MissingArgument, OverloadParameter, SpecialFunction,
    TypePattern, Volatility,
};
use crate::types::{BoundField, ExprType};

pub(super) fn parse(table: &'static str) -> Vec<FunctionOverload> {
    let (mut functions, mut names, mut description) = (Vec::new(), Vec::<&str>::new(), "");
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with("# ")) {
        if line.starts_with(' ') {
            let overload = Overload::parse(line.trim()).unwrap_or_else(|| panic!("the registry cannot read {line}"));
            for name in &names {
                let made = overload.functions(name, names[0], description);
                functions.extend(made.unwrap_or_else(|| panic!("the registry cannot read {name} {line}")));
            }
        } else {
            let (head, text) = line.split_once(": ").unwrap_or_else(|| panic!("{line} has no description"));
            (names, description) = (head.split(' ').collect(), text);
        }
    }
    functions
}

struct Overload {
    parameters: &'static str,
    result: &'static str,
    returns_set: bool,
    flags: Vec<&'static str>,
    /// Each combination of types for the variables.
    bindings: Vec<Vec<(&'static str, &'static str)>>,
    implementation: Option<&'static str>,
}

impl Overload {
    fn parse(line: &'static str) -> Option<Self> {
        let (line, implementation) = line.split_once(" = ").map_or((line, None), |(line, rest)| (line, Some(rest)));
        let mut clauses = line.split(" for ");
        let (parameters, rest) = clauses.next()?.strip_prefix('(')?.split_once(") -> ")?;
        let (returns_set, rest) = rest.strip_prefix("setof ").map_or((false, rest), |rest| (true, rest));
        let end = if rest.starts_with('(') { rest.find(')')? + 1 } else { rest.find(' ').unwrap_or(rest.len()) };
        let mut bindings = vec![Vec::new()];
        for clause in clauses {
            let (variable, types) = clause.split_once(" in ")?;
            let with_each = |known: &Vec<_>| {
                types
                    .split(' ')
                    .map(|type_name| [known.as_slice(), &[(variable, type_name)]].concat())
                    .collect::<Vec<_>>()
            };
            bindings = bindings.iter().flat_map(with_each).collect();
        }
        let flags = rest[end..].split_whitespace().collect();
        Some(Self { parameters, result: &rest[..end], returns_set, flags, bindings, implementation })
    }

    fn functions(
        &self,
        name: &'static str,
        first: &'static str,
        description: &'static str,
    ) -> Option<Vec<FunctionOverload>> {
        let function = |binding: &Vec<(&str, &str)>| {
            let parameters = self.parameters.split(", ").filter(|text| !text.is_empty());
            let (result_name, result) = self.result.split_once(':').map_or((None, self.result), |(a, b)| (Some(a), b));
            let mut function = FunctionOverload {
                name: name.to_owned(),
                schema: None,
                kind: FunctionKind::Scalar,
                parameters: parameters.map(|text| parameter(text, binding)).collect::<Option<_>>()?,
                result: pattern(result, binding)?,
                result_name: result_name.map(str::to_owned),
                result_collation: None,
                returns_set: self.returns_set,
                volatility: Volatility::Immutable,
                is_extension: false,
                is_strict: false,
                transition: None,
                implementation: implementation(self.implementation.unwrap_or(first), name)?,
                description,
            };
            self.flags.iter().try_for_each(|flag| set_flag(&mut function, flag))?;
            Some(function)
        };
        self.bindings.iter().map(function).collect()
    }
}

fn set_flag(function: &mut FunctionOverload, flag: &str) -> Option<()> {
    match flag {
        "stable" => function.volatility = Volatility::Stable,
        "volatile" => function.volatility = Volatility::Volatile,
        "effects" => function.volatility = Volatility::Effects,
        "aggregate" => function.kind = FunctionKind::Aggregate,
        "ordered" => function.kind = FunctionKind::OrderedSet,
        "window" => function.kind = FunctionKind::Window,
        "procedure" => function.kind = FunctionKind::Procedure,
        "extension" => function.is_extension = true,
        _ => return None,
    }
    Some(())
}

fn implementation(text: &'static str, name: &'static str) -> Option<FunctionImpl> {
    let named = |kernel: &'static str| if kernel == "*" { name } else { kernel };
    Some(match text.split_once(' ') {
        Some(("zoned", kernel)) => FunctionImpl::Zoned(named(kernel)),
        Some(("keyed", kernel)) => FunctionImpl::Keyed(named(kernel)),
        Some(("textual", kernel)) => FunctionImpl::Textual(named(kernel)),
        Some(("sql", sql)) => FunctionImpl::Sql(sql, OnceLock::new()),
        Some(("query", sql)) => FunctionImpl::Query(sql),
        Some(_) => return None,
        None if text == "session" => FunctionImpl::Routine(Arc::new(())),
        None if text == "compare" => FunctionImpl::Compare(ComparisonOp::parse(name)?),
        None => match text.strip_prefix('@') {
            Some(special) => FunctionImpl::Special(SpecialFunction::parse(special)?),
            None => FunctionImpl::Kernel(named(text)),
        },
    })
}

fn parameter(text: &'static str, binding: &[(&str, &str)]) -> Option<OverloadParameter> {
    let (is_variadic, text) = text.strip_prefix("variadic ").map_or((false, text), |rest| (true, rest));
    let (text, absent) = match (text.split_once(":="), text.strip_suffix('?')) {
        (Some((text, value)), _) => (text, MissingArgument::Default((value != "NULL").then_some(value))),
        (_, Some(text)) => (text, MissingArgument::Omitted),
        _ => (text, MissingArgument::Rejected),
    };
    let (name, type_text) =
        text.split_once(' ').map_or((None, text), |(name, type_text)| (Some(name.to_owned()), type_text));
    Some(OverloadParameter { name, value_type: pattern(type_text, binding)?, absent, is_variadic })
}

fn pattern(text: &str, binding: &[(&str, &str)]) -> Option<TypePattern> {
    let text = binding.iter().find(|(variable, _)| *variable == text).map_or(text, |(_, type_text)| type_text);
    Some(match text {
        "any" => TypePattern::Any,
        _ if let Some(polymorphic) = TypePattern::polymorphic(text) => polymorphic,
        "record" => TypePattern::Record,
        "object" => TypePattern::Object,
        "width" => TypePattern::Width,
        "zone" => TypePattern::Zone,
        "widest" => TypePattern::Widest,
        "innermost" => TypePattern::Innermost,
        "numbered" => TypePattern::Numbered,
        "derived" => TypePattern::Derived,
        _ if let Some(fields) = text.strip_prefix('(').filter(|fields| fields.contains("anyelement")) => {
            let field = |text: &str| {
                text.split_once(' ').and_then(|(name, type_text)| Some((name.to_owned(), pattern(type_text, binding)?)))
            };
            TypePattern::Row(fields.strip_suffix(')')?.split(", ").map(field).collect::<Option<_>>()?)
        }
        text => TypePattern::Exact(exact(text, binding)?),
    })
}

fn exact(text: &str, binding: &[(&str, &str)]) -> Option<ExprType> {
    if let Some(fields) = text.strip_prefix('(') {
        let field = |text: &str| {
            text.split_once(' ').and_then(|(name, type_text)| Some(BoundField::new(name, exact(type_text, binding)?)))
        };
        return fields.strip_suffix(')')?.split(", ").map(field).collect::<Option<_>>().map(ExprType::record);
    }
    if let Some(element) = text.strip_suffix("[]") {
        return exact(element, binding).map(ExprType::array);
    }
    let text = binding.iter().find(|(variable, _)| *variable == text).map_or(text, |(_, type_text)| type_text);
    let named =
        CatalogType::parse(text).map(ExprType::Catalog).or_else(|| SummaryType::parse(text).map(ExprType::Summary));
    named.or_else(|| SqlType::parse(text).map(|sql_type| ExprType::of_sql(&sql_type).0))
}
