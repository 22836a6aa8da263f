//! Evaluates a SQL/JSON path. A lax path looks into arrays, and skips items without the structure that a step needs.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::HashMap;
use std::ops::RangeInclusive;

use datafusion::common::DataFusionError;
use meridian_types::numeric::{Numeric, ceiling, floor, truncate};
use meridian_types::sqlstate::{STATEMENT_TOO_COMPLEX, UNDEFINED_OBJECT};
use meridian_types::zone::ZoneRules;

use super::item::{JsonItem, number};
use super::parse::{LAST_LEVEL, ParsedJsonPath, PathAccessor, PathArithmetic, PathExpr, PathMethod, PathPredicate};
use crate::failures::function_error;
use crate::formatting::standard_times::{StandardTemplate, StandardTime};
use crate::json::value::{JsonTree, QuotedString, find_key};
use crate::number::numerics::numeric_error;

const INVALID_TIME_ARGUMENT: &str = "22031";
const INVALID_SUBSCRIPT: &str = "22033";
const NON_NUMERIC_ITEM: &str = "22036";
pub(super) const SINGLETON_REQUIRED: &str = "22038";
const ARRAY_NOT_FOUND: &str = "22039";
const MEMBER_NOT_FOUND: &str = "2203A";
const NUMBER_NOT_FOUND: &str = "2203B";
const OBJECT_NOT_FOUND: &str = "2203C";
/// Most items that one evaluation may look at. A few `.**` in a row would otherwise take for ever.
const ITEMS_MAX: usize = 50_000_000;

pub(super) enum JsonPathError {
    /// An error that makes a predicate unknown, and that the argument `silent` suppresses.
    Data(DataFusionError),
    Other(DataFusionError),
    /// The receiver of the items needs no more.
    Enough,
}

type Outcome<T = ()> = Result<T, JsonPathError>;
type Receiver<'r, 'a> = &'r mut dyn FnMut(JsonItem<'a>) -> Outcome;

#[derive(Clone, Copy)]
struct Scope<'s, 'a> {
    root: &'a JsonTree<'a>,
    variables: &'a [(QuotedString<'a>, JsonTree<'a>)],
    current: &'s JsonItem<'a>,
    /// The length of the array whose subscript is being computed.
    length: usize,
    is_lax: bool,
    /// Whether a step skips an item of the wrong structure. That also holds after `.**` in a strict path.
    is_lenient: bool,
    items: &'s Cell<usize>,
    object_ids: &'s RefCell<ObjectIds>,
    /// The zone of times without one; `None` if they cannot be compared with times that have one.
    zone: Option<ZoneRules>,
}

/// The numbers by which `.keyvalue()` tells objects apart. The root has 0.
#[derive(Default)]
struct ObjectIds {
    by_address: HashMap<usize, usize>,
    last: usize,
}

pub(super) fn evaluate<'a>(
    path: &ParsedJsonPath,
    root: &'a JsonTree<'a>,
    variables: &'a [(QuotedString<'a>, JsonTree<'a>)],
    zone: Option<ZoneRules>,
    needs_one: bool,
    found: &mut Vec<JsonItem<'a>>,
) -> Outcome {
    let (is_lax, items) = (!path.is_strict, &Cell::new(0));
    let object_ids = &RefCell::default();
    let current = &JsonItem::Null;
    let scope = Scope { root, variables, current, length: 0, is_lax, is_lenient: is_lax, items, object_ids, zone };
    scope.value(&path.value, &mut |item| {
        found.push(item);
        if needs_one && is_lax { Err(JsonPathError::Enough) } else { Ok(()) }
    })
}

fn wrong<T>(sqlstate: &'static str, message: impl Into<String>) -> Outcome<T> {
    Err(JsonPathError::Data(function_error(sqlstate, message)))
}

/// `None` for an error in the data.
fn unless_wrong<T>(outcome: Outcome<T>) -> Outcome<Option<T>> {
    if let Err(JsonPathError::Data(_)) = outcome { Ok(None) } else { outcome.map(Some) }
}

fn descends(value: &PathExpr) -> bool {
    matches!(value, PathExpr::Step(base, step) if matches!(step, PathAccessor::Descendants(_)) || descends(base))
}

impl<'a> Scope<'_, 'a> {
    fn count(self) -> Outcome {
        if self.items.replace(self.items.get() + 1) < ITEMS_MAX {
            return Ok(());
        }
        Err(JsonPathError::Other(function_error(STATEMENT_TOO_COMPLEX, "jsonpath looks at too many items")))
    }

    fn value(self, value: &PathExpr, out: Receiver<'_, 'a>) -> Outcome {
        self.count()?;
        match value {
            PathExpr::Root => out(JsonItem::of(self.root)),
            PathExpr::Current => out(self.current.clone()),
            PathExpr::Last => out(JsonItem::Number(Numeric::of_integer(self.length as i128 - 1))),
            PathExpr::Constant(item) => out(item.clone()),
            PathExpr::Variable(name) => {
                let missing =
                    || function_error(UNDEFINED_OBJECT, format!("could not find jsonpath variable \"{name}\""));
                let place =
                    find_key(self.variables, &QuotedString::new(name)).map_err(|_| JsonPathError::Other(missing()))?;
                out(JsonItem::of(&self.variables[place].1))
            }
            PathExpr::Step(base, step) => {
                let scope = Self { is_lenient: self.is_lenient || descends(base), ..self };
                self.value(base, &mut |item| scope.step(step, item, self.is_lax, out))
            }
            PathExpr::Signed(operand, sign) => self.operands(operand)?.into_iter().try_for_each(|item| match item {
                JsonItem::Number(value) => out(JsonItem::Number(if *sign == '-' { value.negated() } else { value })),
                _ => {
                    wrong(NUMBER_NOT_FOUND, format!("operand of unary jsonpath operator {sign} is not a numeric value"))
                }
            }),
            PathExpr::Arithmetic(sides, mark, operation) => out(self.arithmetic(sides, *mark, *operation)?),
            PathExpr::Predicate(predicate) => out(self.holds(predicate)?.map_or(JsonItem::Null, JsonItem::Bool)),
        }
    }

    fn all(self, value: &PathExpr, unwraps: bool) -> Outcome<Vec<JsonItem<'a>>> {
        let mut items = Vec::new();
        self.value(value, &mut |item| {
            match item.elements() {
                Some(elements) if unwraps => items.extend(elements.iter().map(JsonItem::of)),
                _ => items.push(item),
            }
            Ok(())
        })?;
        Ok(items)
    }

    fn operands(self, value: &PathExpr) -> Outcome<Vec<JsonItem<'a>>> {
        self.all(value, self.is_lax)
    }

    fn arithmetic(self, [left, right]: &[PathExpr; 2], mark: char, operation: PathArithmetic) -> Outcome<JsonItem<'a>> {
        let operand = |value: &PathExpr, side: &str| match self.operands(value)?.as_slice() {
            [JsonItem::Number(value)] => Ok(value.clone()),
            _ => wrong(
                SINGLETON_REQUIRED,
                format!("{side} operand of jsonpath operator {mark} is not a single numeric value"),
            ),
        };
        let result = operation(&operand(left, "left")?, &operand(right, "right")?);
        result.map(JsonItem::Number).map_err(|fault| JsonPathError::Data(numeric_error(fault)))
    }

    fn lacks(self, sqlstate: &'static str, message: &str) -> Outcome {
        if self.is_lenient { Ok(()) } else { wrong(sqlstate, message) }
    }

    fn step(self, step: &PathAccessor, item: JsonItem<'a>, unwraps: bool, out: Receiver<'_, 'a>) -> Outcome {
        self.count()?;
        let is_array = item.elements().is_some();
        match (step, &item) {
            (PathAccessor::Descendants(levels), _) => self.descend(item, levels, out),
            (PathAccessor::Method(PathMethod::Type, _), _) => out(JsonItem::Text(item.kind().into())),
            (PathAccessor::Method(PathMethod::Size, _), _) if is_array || self.is_lax => {
                out(JsonItem::Number(Numeric::of_integer(item.elements().map_or(1, <[_]>::len) as i128)))
            }
            (PathAccessor::Method(PathMethod::Size, _), _) => {
                self.lacks(ARRAY_NOT_FOUND, "jsonpath item method .size() can only be applied to an array")
            }
            (PathAccessor::Elements, _) if is_array => item.parts().into_iter().try_for_each(out),
            (PathAccessor::Elements, _) if self.is_lax => out(item),
            (PathAccessor::Subscripts(all), _) if is_array || self.is_lax => self.subscripts(all, &item, out),
            (PathAccessor::Elements | PathAccessor::Subscripts(_), _) => {
                self.lacks(ARRAY_NOT_FOUND, "jsonpath array accessor can only be applied to an array")
            }
            _ if is_array && unwraps => item.parts().into_iter().try_for_each(|part| self.step(step, part, false, out)),
            (PathAccessor::Member(key), JsonItem::Nested(JsonTree::Object(members))) => match find_key(members, key) {
                Ok(place) => out(JsonItem::of(&members[place].1)),
                Err(_) if self.is_lenient => Ok(()),
                Err(_) => wrong(MEMBER_NOT_FOUND, format!("JSON object does not contain key {}", key.0)),
            },
            (PathAccessor::Member(key), JsonItem::Pair(members)) => {
                match members.iter().find(|(name, _)| *name == key.text()) {
                    Some((_, value)) => out(value.clone()),
                    None => self.lacks(MEMBER_NOT_FOUND, &format!("JSON object does not contain key {}", key.0)),
                }
            }
            (PathAccessor::Member(_), _) => {
                self.lacks(MEMBER_NOT_FOUND, "jsonpath member accessor can only be applied to an object")
            }
            (PathAccessor::Members, JsonItem::Nested(JsonTree::Object(_)) | JsonItem::Pair(_)) => {
                item.parts().into_iter().try_for_each(out)
            }
            (PathAccessor::Members, _) => {
                self.lacks(OBJECT_NOT_FOUND, "jsonpath wildcard member accessor can only be applied to an object")
            }
            (PathAccessor::Filter(condition), _) => {
                if (Scope { current: &item, ..self }).holds(condition)? == Some(true) { out(item) } else { Ok(()) }
            }
            (PathAccessor::Method(method, name), _) => out(JsonItem::Number(of_number(*method, name, item)?)),
            (PathAccessor::Time(template), _) => out(JsonItem::Time(read_time(&item, template.as_ref())?)),
            (PathAccessor::Pairs, _) => self.pairs(&item, out),
        }
    }

    fn pairs(self, object: &JsonItem<'a>, out: Receiver<'_, 'a>) -> Outcome {
        let Some(members) = object.members() else {
            return wrong(OBJECT_NOT_FOUND, "jsonpath item method .keyvalue() can only be applied to an object");
        };

        let id = JsonItem::Number(Numeric::of_integer(self.id_of(object) as i128));
        for (key, value) in members {
            out(JsonItem::Pair(Box::new([("id", id.clone()), ("key", JsonItem::Text(key.into())), ("value", value)])))?;
        }
        Ok(())
    }

    fn id_of(self, object: &JsonItem<'a>) -> usize {
        let mut ids = self.object_ids.borrow_mut();
        ids.last += 1;
        let unused = ids.last;

        match object {
            JsonItem::Nested(tree) if std::ptr::eq(*tree, self.root) => 0,
            JsonItem::Nested(tree) => *ids.by_address.entry(std::ptr::from_ref(*tree).addr()).or_insert(unused),
            _ => unused,
        }
    }

    /// The level `last` alone means the scalars at any level.
    fn descend(self, item: JsonItem<'a>, levels: &RangeInclusive<usize>, out: Receiver<'_, 'a>) -> Outcome {
        let mut open = vec![(item, 0)];
        while let Some((item, level)) = open.pop() {
            self.count()?;
            if level < *levels.end() {
                open.extend(item.parts().into_iter().rev().map(|part| (part, level + 1)));
            }
            let is_leaf = level > 0 && !matches!(item, JsonItem::Nested(_) | JsonItem::Pair(_));
            if levels.contains(&level) || (*levels.start() == LAST_LEVEL && is_leaf) {
                out(item)?;
            }
        }
        Ok(())
    }

    fn subscripts(self, all: &[(PathExpr, Option<PathExpr>)], item: &JsonItem<'a>, out: Receiver<'_, 'a>) -> Outcome {
        let length = item.elements().map_or(1, <[_]>::len);
        for (first, last) in all {
            let first = Self { length, ..self }.subscript(first)?;
            let last = last.as_ref().map_or(Ok(first), |last| Self { length, ..self }.subscript(last))?;
            if first < 0 || first > last || last >= length as i64 {
                self.lacks(INVALID_SUBSCRIPT, "jsonpath array subscript is out of bounds")?;
            }
            for place in first.max(0)..=last.min(length as i64 - 1) {
                out(item.elements().map_or_else(|| item.clone(), |elements| JsonItem::of(&elements[place as usize])))?;
            }
        }
        Ok(())
    }

    fn subscript(self, value: &PathExpr) -> Outcome<i64> {
        let items = self.all(value, false)?;
        let [JsonItem::Number(value)] = items.as_slice() else {
            return wrong(INVALID_SUBSCRIPT, "jsonpath array subscript is not a single numeric value");
        };
        let whole = if let Ok(Numeric::Finite(whole)) = truncate(value, 0) { whole.to_i128() } else { None };
        match whole.and_then(|whole| i32::try_from(whole).ok()) {
            Some(place) => Ok(place.into()),
            None => wrong(INVALID_SUBSCRIPT, "jsonpath array subscript is out of integer range"),
        }
    }

    /// `None` is unknown.
    fn holds(self, predicate: &PathPredicate) -> Outcome<Option<bool>> {
        match predicate {
            PathPredicate::And(sides) | PathPredicate::Or(sides) => {
                let decisive = Some(matches!(predicate, PathPredicate::Or(_)));
                let left = self.holds(&sides[0])?;
                let right = if left == decisive { left } else { self.holds(&sides[1])? };
                Ok(if right == decisive { right } else { left.and(right) })
            }
            PathPredicate::Not(inner) => Ok(self.holds(inner)?.map(|holds| !holds)),
            PathPredicate::IsUnknown(inner) => Ok(Some(self.holds(inner)?.is_none())),
            PathPredicate::Exists(value) if self.is_lax => match self.value(value, &mut |_| Err(JsonPathError::Enough))
            {
                Err(JsonPathError::Enough) => Ok(Some(true)),
                outcome => unless_wrong(outcome.map(|()| false)),
            },
            PathPredicate::Exists(value) => unless_wrong(self.all(value, false).map(|items| !items.is_empty())),
            PathPredicate::Compare([left, right], orders) => {
                let test = |left: &JsonItem, right: &JsonItem| compared(left, right, orders, self.zone);
                match right {
                    PathExpr::Constant(item) => self.for_any(left, Ok(std::slice::from_ref(item)), &test),
                    _ => self.for_any(left, self.operands(right), &test),
                }
            }
            PathPredicate::StartsWith([text, start]) => {
                self.for_any(text, self.all(start, false), &|text, start| match (text, start) {
                    (JsonItem::Text(text), JsonItem::Text(start)) => Ok(Some(text.starts_with(&**start))),
                    _ => Ok(None),
                })
            }
            PathPredicate::LikeRegex(text, regex) => self.for_any(text, Ok([JsonItem::Null]), &|text, _| match text {
                JsonItem::Text(text) => regex.is_match(text).map(Some).map_err(JsonPathError::Other),
                _ => Ok(None),
            }),
        }
    }

    /// Whether any pair passes a test. An unknown pair decides a strict path, and a pair that passes a lax one.
    fn for_any(
        self,
        left: &PathExpr,
        right: Outcome<impl AsRef<[JsonItem<'a>]>>,
        test: &dyn Fn(&JsonItem, &JsonItem) -> Outcome<Option<bool>>,
    ) -> Outcome<Option<bool>> {
        let (Some(left), Some(right)) = (unless_wrong(self.operands(left))?, unless_wrong(right)?) else {
            return Ok(None);
        };
        let right = right.as_ref();
        let (decisive, mut result) = (self.is_lax.then_some(true), Some(false));
        for (left, right) in left.iter().flat_map(|left| right.iter().map(move |right| (left, right))) {
            self.count()?;
            match test(left, right)? {
                outcome if outcome == decisive => return Ok(outcome),
                Some(false) => {}
                outcome => result = outcome,
            }
        }
        Ok(result)
    }
}

fn compared(left: &JsonItem, right: &JsonItem, orders: &[Ordering], zone: Option<ZoneRules>) -> Outcome<Option<bool>> {
    if let (JsonItem::Time(left), JsonItem::Time(right)) = (left, right) {
        let order = left.compare(*right, zone).map_err(JsonPathError::Other)?;
        return Ok(order.map(|order| orders.contains(&order)));
    }
    Ok(compare_items(left, right, orders))
}

/// Compares any items but two times. A null is unequal to every other value, but neither less nor greater.
pub(super) fn compare_items(left: &JsonItem, right: &JsonItem, orders: &[Ordering]) -> Option<bool> {
    let has_null = matches!(left, JsonItem::Null) || matches!(right, JsonItem::Null);
    let order = left.compare(right).map(|order| orders.contains(&order));
    order.or(has_null.then_some(orders == [Ordering::Less, Ordering::Greater]))
}

fn read_time(item: &JsonItem, template: Option<&StandardTemplate>) -> Outcome<StandardTime> {
    let JsonItem::Text(text) = item else {
        return wrong(INVALID_TIME_ARGUMENT, "jsonpath item method .datetime() can only be applied to a string");
    };

    if let Some(template) = template {
        return template.read(text).map_err(JsonPathError::Data);
    }
    match StandardTime::recognize(text) {
        Some(time) => Ok(time),
        None => wrong(INVALID_TIME_ARGUMENT, format!("datetime format is not recognized: \"{text}\"")),
    }
}

fn of_number(method: PathMethod, name: &str, item: JsonItem) -> Outcome<Numeric> {
    let double = |text: &str| text.trim().parse::<f64>().ok().filter(|value| value.is_finite());
    let result = match (method, &item) {
        (PathMethod::Abs, JsonItem::Number(value)) => {
            Ok(if value.sign() < 0 { value.clone().negated() } else { value.clone() })
        }
        (PathMethod::Ceiling, JsonItem::Number(value)) => ceiling(value),
        (PathMethod::Floor, JsonItem::Number(value)) => floor(value),
        (PathMethod::Double, JsonItem::Number(value)) if double(&item.written()).is_some() => Ok(value.clone()),
        (PathMethod::Double, JsonItem::Text(text)) if let Some(value) = double(text).and_then(of_double) => Ok(value),
        _ => {
            let message = format!("jsonpath item method .{name}() can only be applied to a numeric value");
            return wrong(NON_NUMERIC_ITEM, message);
        }
    };
    result.map_err(|fault| JsonPathError::Data(numeric_error(fault)))
}

/// A double becomes a numeric with 15 digits, as in a cast.
fn of_double(value: f64) -> Option<Numeric> {
    number(&format!("{:e}", format!("{value:.14e}").parse::<f64>().ok()?))
}
