//! Evaluates a SQL/JSON path. A lax path looks into arrays, and skips items without the structure that a step needs.

use std::cell::Cell;
use std::cmp::Ordering;
use std::ops::RangeInclusive;

use datafusion::common::DataFusionError;
use meridian_types::numeric::{Numeric, ceiling, floor, truncate};
use meridian_types::sqlstate::{STATEMENT_TOO_COMPLEX, UNDEFINED_OBJECT};

use super::item::{Item, number};
use super::parse::{LAST_LEVEL, Method, Operation, Path, Predicate, Step, Value};
use crate::failures::refusal;
use crate::json::value::{Json, Quoted, find_key};
use crate::number::numerics::refused;

const INVALID_SUBSCRIPT: &str = "22033";
const NON_NUMERIC_ITEM: &str = "22036";
pub(super) const SINGLETON_REQUIRED: &str = "22038";
const ARRAY_NOT_FOUND: &str = "22039";
const MEMBER_NOT_FOUND: &str = "2203A";
const NUMBER_NOT_FOUND: &str = "2203B";
const OBJECT_NOT_FOUND: &str = "2203C";
/// Most items that one evaluation may look at. A few `.**` in a row would otherwise take for ever.
const ITEMS_MAX: usize = 50_000_000;

pub(super) enum Fault {
    /// An error that makes a predicate unknown, and that the argument `silent` suppresses.
    Data(DataFusionError),
    Other(DataFusionError),
    /// The receiver of the items needs no more.
    Enough,
}

type Outcome<T = ()> = Result<T, Fault>;
type Receiver<'r, 'a> = &'r mut dyn FnMut(Item<'a>) -> Outcome;

#[derive(Clone, Copy)]
struct Scope<'s, 'a> {
    root: &'a Json<'a>,
    variables: &'a [(Quoted<'a>, Json<'a>)],
    current: &'s Item<'a>,
    /// The length of the array whose subscript is being computed.
    length: usize,
    is_lax: bool,
    /// Whether a step skips an item of the wrong structure. That also holds after `.**` in a strict path.
    is_lenient: bool,
    items: &'s Cell<usize>,
}

pub(super) fn evaluate<'a>(
    path: &Path,
    root: &'a Json<'a>,
    variables: &'a [(Quoted<'a>, Json<'a>)],
    needs_one: bool,
    found: &mut Vec<Item<'a>>,
) -> Outcome {
    let (is_lax, items) = (!path.is_strict, &Cell::new(0));
    let scope = Scope { root, variables, current: &Item::Null, length: 0, is_lax, is_lenient: is_lax, items };
    scope.value(&path.value, &mut |item| {
        found.push(item);
        if needs_one && is_lax { Err(Fault::Enough) } else { Ok(()) }
    })
}

fn wrong<T>(sqlstate: &'static str, message: impl Into<String>) -> Outcome<T> {
    Err(Fault::Data(refusal(sqlstate, message)))
}

/// `None` for an error in the data.
fn unless_wrong<T>(outcome: Outcome<T>) -> Outcome<Option<T>> {
    if let Err(Fault::Data(_)) = outcome { Ok(None) } else { outcome.map(Some) }
}

fn descends(value: &Value) -> bool {
    matches!(value, Value::Step(base, step) if matches!(step, Step::Descendants(_)) || descends(base))
}

impl<'a> Scope<'_, 'a> {
    fn count(self) -> Outcome {
        if self.items.replace(self.items.get() + 1) < ITEMS_MAX {
            return Ok(());
        }
        Err(Fault::Other(refusal(STATEMENT_TOO_COMPLEX, "jsonpath looks at too many items")))
    }

    fn value(self, value: &Value, out: Receiver<'_, 'a>) -> Outcome {
        self.count()?;
        match value {
            Value::Root => out(Item::of(self.root)),
            Value::Current => out(self.current.clone()),
            Value::Last => out(Item::Number(Numeric::of_integer(self.length as i128 - 1))),
            Value::Constant(item) => out(item.clone()),
            Value::Variable(name) => {
                let missing = || refusal(UNDEFINED_OBJECT, format!("could not find jsonpath variable \"{name}\""));
                let place = find_key(self.variables, &Quoted::new(name)).map_err(|_| Fault::Other(missing()))?;
                out(Item::of(&self.variables[place].1))
            }
            Value::Step(base, step) => {
                let scope = Self { is_lenient: self.is_lenient || descends(base), ..self };
                self.value(base, &mut |item| scope.step(step, item, self.is_lax, out))
            }
            Value::Signed(operand, sign) => self.operands(operand)?.into_iter().try_for_each(|item| match item {
                Item::Number(value) => out(Item::Number(if *sign == '-' { value.negated() } else { value })),
                _ => {
                    wrong(NUMBER_NOT_FOUND, format!("operand of unary jsonpath operator {sign} is not a numeric value"))
                }
            }),
            Value::Arithmetic(sides, mark, operation) => out(self.arithmetic(sides, *mark, *operation)?),
            Value::Predicate(predicate) => out(self.holds(predicate)?.map_or(Item::Null, Item::Bool)),
        }
    }

    fn all(self, value: &Value, unwraps: bool) -> Outcome<Vec<Item<'a>>> {
        let mut items = Vec::new();
        self.value(value, &mut |item| {
            items.extend(if unwraps && item.elements().is_some() { item.parts() } else { vec![item] });
            Ok(())
        })?;
        Ok(items)
    }

    fn operands(self, value: &Value) -> Outcome<Vec<Item<'a>>> {
        self.all(value, self.is_lax)
    }

    fn arithmetic(self, [left, right]: &[Value; 2], mark: char, operation: Operation) -> Outcome<Item<'a>> {
        let operand = |value: &Value, side: &str| match self.operands(value)?.as_slice() {
            [Item::Number(value)] => Ok(value.clone()),
            _ => wrong(
                SINGLETON_REQUIRED,
                format!("{side} operand of jsonpath operator {mark} is not a single numeric value"),
            ),
        };
        let result = operation(&operand(left, "left")?, &operand(right, "right")?);
        result.map(Item::Number).map_err(|fault| Fault::Data(refused(fault)))
    }

    fn lacks(self, sqlstate: &'static str, message: &str) -> Outcome {
        if self.is_lenient { Ok(()) } else { wrong(sqlstate, message) }
    }

    fn step(self, step: &Step, item: Item<'a>, unwraps: bool, out: Receiver<'_, 'a>) -> Outcome {
        self.count()?;
        let is_array = item.elements().is_some();
        match (step, &item) {
            (Step::Descendants(levels), _) => self.descend(item, levels, out),
            (Step::Method(Method::Type, _), _) => out(Item::Text(item.kind().to_owned())),
            (Step::Method(Method::Size, _), _) if is_array || self.is_lax => {
                out(Item::Number(Numeric::of_integer(item.elements().map_or(1, <[_]>::len) as i128)))
            }
            (Step::Method(Method::Size, _), _) => {
                self.lacks(ARRAY_NOT_FOUND, "jsonpath item method .size() can only be applied to an array")
            }
            (Step::Elements, _) if is_array => item.parts().into_iter().try_for_each(out),
            (Step::Elements, _) if self.is_lax => out(item),
            (Step::Subscripts(all), _) if is_array || self.is_lax => self.subscripts(all, &item, out),
            (Step::Elements | Step::Subscripts(_), _) => {
                self.lacks(ARRAY_NOT_FOUND, "jsonpath array accessor can only be applied to an array")
            }
            _ if is_array && unwraps => item.parts().into_iter().try_for_each(|part| self.step(step, part, false, out)),
            (Step::Member(key), Item::Nested(Json::Object(members))) => match find_key(members, key) {
                Ok(place) => out(Item::of(&members[place].1)),
                Err(_) => self.lacks(MEMBER_NOT_FOUND, &format!("JSON object does not contain key {}", key.0)),
            },
            (Step::Member(_), _) => {
                self.lacks(MEMBER_NOT_FOUND, "jsonpath member accessor can only be applied to an object")
            }
            (Step::Members, Item::Nested(Json::Object(_))) => item.parts().into_iter().try_for_each(out),
            (Step::Members, _) => {
                self.lacks(OBJECT_NOT_FOUND, "jsonpath wildcard member accessor can only be applied to an object")
            }
            (Step::Filter(condition), _) => {
                if (Scope { current: &item, ..self }).holds(condition)? == Some(true) {
                    out(item)
                } else {
                    Ok(())
                }
            }
            (Step::Method(method, name), _) => out(Item::Number(of_number(*method, name, item)?)),
        }
    }

    /// The level `last` alone means the scalars at any level.
    fn descend(self, item: Item<'a>, levels: &RangeInclusive<usize>, out: Receiver<'_, 'a>) -> Outcome {
        let mut open = vec![(item, 0)];
        while let Some((item, level)) = open.pop() {
            self.count()?;
            if level < *levels.end() {
                open.extend(item.parts().into_iter().rev().map(|part| (part, level + 1)));
            }
            let is_leaf = level > 0 && !matches!(item, Item::Nested(_));
            if levels.contains(&level) || (*levels.start() == LAST_LEVEL && is_leaf) {
                out(item)?;
            }
        }
        Ok(())
    }

    fn subscripts(self, all: &[(Value, Option<Value>)], item: &Item<'a>, out: Receiver<'_, 'a>) -> Outcome {
        let length = item.elements().map_or(1, <[_]>::len);
        for (first, last) in all {
            let first = Self { length, ..self }.subscript(first)?;
            let last = last.as_ref().map_or(Ok(first), |last| Self { length, ..self }.subscript(last))?;
            if first < 0 || first > last || last >= length as i64 {
                self.lacks(INVALID_SUBSCRIPT, "jsonpath array subscript is out of bounds")?;
            }
            for place in first.max(0)..=last.min(length as i64 - 1) {
                out(item.elements().map_or_else(|| item.clone(), |elements| Item::of(&elements[place as usize])))?;
            }
        }
        Ok(())
    }

    fn subscript(self, value: &Value) -> Outcome<i64> {
        let items = self.all(value, false)?;
        let [Item::Number(value)] = items.as_slice() else {
            return wrong(INVALID_SUBSCRIPT, "jsonpath array subscript is not a single numeric value");
        };
        let whole = if let Ok(Numeric::Finite(whole)) = truncate(value, 0) { whole.to_i128() } else { None };
        match whole.and_then(|whole| i32::try_from(whole).ok()) {
            Some(place) => Ok(place.into()),
            None => wrong(INVALID_SUBSCRIPT, "jsonpath array subscript is out of integer range"),
        }
    }

    /// `None` is unknown.
    fn holds(self, predicate: &Predicate) -> Outcome<Option<bool>> {
        match predicate {
            Predicate::And(sides) | Predicate::Or(sides) => {
                let decisive = Some(matches!(predicate, Predicate::Or(_)));
                let left = self.holds(&sides[0])?;
                let right = if left == decisive { left } else { self.holds(&sides[1])? };
                Ok(if right == decisive { right } else { left.and(right) })
            }
            Predicate::Not(inner) => Ok(self.holds(inner)?.map(|holds| !holds)),
            Predicate::IsUnknown(inner) => Ok(Some(self.holds(inner)?.is_none())),
            Predicate::Exists(value) if self.is_lax => match self.value(value, &mut |_| Err(Fault::Enough)) {
                Err(Fault::Enough) => Ok(Some(true)),
                outcome => unless_wrong(outcome.map(|()| false)),
            },
            Predicate::Exists(value) => unless_wrong(self.all(value, false).map(|items| !items.is_empty())),
            Predicate::Compare([left, right], orders) => {
                self.for_any(left, self.operands(right), &|left, right| Ok(compared(left, right, orders)))
            }
            Predicate::StartsWith([text, start]) => {
                self.for_any(text, self.all(start, false), &|text, start| match (text, start) {
                    (Item::Text(text), Item::Text(start)) => Ok(Some(text.starts_with(start))),
                    _ => Ok(None),
                })
            }
            Predicate::LikeRegex(text, regex) => self.for_any(text, Ok(vec![Item::Null]), &|text, _| match text {
                Item::Text(text) => regex.is_match(text).map(Some).map_err(Fault::Other),
                _ => Ok(None),
            }),
        }
    }

    /// Whether any pair passes a test. An unknown pair decides a strict path, and a pair that passes a lax one.
    fn for_any(
        self,
        left: &Value,
        right: Outcome<Vec<Item<'a>>>,
        test: &dyn Fn(&Item, &Item) -> Outcome<Option<bool>>,
    ) -> Outcome<Option<bool>> {
        let (Some(left), Some(right)) = (unless_wrong(self.operands(left))?, unless_wrong(right)?) else {
            return Ok(None);
        };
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

/// A null is unequal to every other value, but neither less nor greater.
fn compared(left: &Item, right: &Item, orders: &[Ordering]) -> Option<bool> {
    let has_null = matches!(left, Item::Null) || matches!(right, Item::Null);
    let order = left.compare(right).map(|order| orders.contains(&order));
    order.or(has_null.then_some(orders == [Ordering::Less, Ordering::Greater]))
}

fn of_number(method: Method, name: &str, item: Item) -> Outcome<Numeric> {
    let double = |text: &str| text.trim().parse::<f64>().ok().filter(|value| value.is_finite());
    let result = match (method, &item) {
        (Method::Abs, Item::Number(value)) => {
            Ok(if value.sign() < 0 { value.clone().negated() } else { value.clone() })
        }
        (Method::Ceiling, Item::Number(value)) => ceiling(value),
        (Method::Floor, Item::Number(value)) => floor(value),
        (Method::Double, Item::Number(value)) if double(&item.written()).is_some() => Ok(value.clone()),
        (Method::Double, Item::Text(text)) if let Some(value) = double(text).and_then(of_double) => Ok(value),
        _ => {
            let message = format!("jsonpath item method .{name}() can only be applied to a numeric value");
            return wrong(NON_NUMERIC_ITEM, message);
        }
    };
    result.map_err(|fault| Fault::Data(refused(fault)))
}

/// A double becomes a numeric with 15 digits, as in a cast.
fn of_double(value: f64) -> Option<Numeric> {
    number(&format!("{:e}", format!("{value:.14e}").parse::<f64>().ok()?))
}
