//! Evaluates the most common paths on the text of a document: members, and filters that compare members with
//! constants, as in `$.radio.rssi ? (@ < -80)`. No tree is built. A document in which such a path meets an array is
//! left to the general evaluation.

use std::cmp::Ordering;

use super::evaluate::compare_items;
use super::item::JsonItem;
use super::parse::{ParsedJsonPath, PathAccessor, PathExpr, PathPredicate};
use crate::json::scan::KeySearch;
use crate::json::value::parse;

/// A lax path that finds at most one item, and fails on no document.
pub(super) enum PlainPath {
    Root,
    Current,
    Member(Box<PlainPath>, Box<KeySearch>),
    Filter(Box<PlainPath>, Box<PlainPredicate>),
    Predicate(Box<PlainPredicate>),
}

pub(super) enum PlainPredicate {
    /// Two sides, and the value with which one side decides: false for `&&`, and true for `||`.
    Connective(Box<[PlainPredicate; 2]>, bool),
    Not(Box<PlainPredicate>),
    Exists(PlainPath),
    Compare(PlainPath, JsonItem<'static>, &'static [Ordering]),
}

/// The document needs the general evaluation.
pub(super) struct NotPlain;

impl PlainPath {
    pub(super) fn compile(path: &ParsedJsonPath) -> Option<Self> {
        if path.is_strict { None } else { Self::of(&path.value) }
    }

    fn of(value: &PathExpr) -> Option<Self> {
        Some(match value {
            PathExpr::Root => Self::Root,
            PathExpr::Current => Self::Current,
            PathExpr::Step(base, PathAccessor::Member(key)) => {
                Self::Member(Box::new(Self::of(base)?), Box::new(KeySearch::new(&key.text())))
            }
            PathExpr::Step(base, PathAccessor::Filter(condition)) => {
                Self::Filter(Box::new(Self::of(base)?), Box::new(PlainPredicate::of(condition)?))
            }
            PathExpr::Predicate(predicate) => Self::Predicate(Box::new(PlainPredicate::of(predicate)?)),
            _ => return None,
        })
    }

    /// The text of the item, if there is one. `current` is the item that a filter tests.
    pub(super) fn find<'a>(&self, root: &'a str, current: &'a str) -> Result<Option<&'a str>, NotPlain> {
        Ok(match self {
            Self::Root => Some(root),
            Self::Current => Some(current),
            Self::Member(base, search) => base.find_single(root, current)?.and_then(|item| search.find(item)),
            Self::Filter(base, condition) => match base.find_single(root, current)? {
                Some(item) if condition.holds(root, item)? == Some(true) => Some(item),
                _ => None,
            },
            Self::Predicate(predicate) => Some(match predicate.holds(root, current)? {
                Some(true) => "true",
                Some(false) => "false",
                None => "null",
            }),
        })
    }

    /// Like [`Self::find`], for a step that would look at each element of an array.
    fn find_single<'a>(&self, root: &'a str, current: &'a str) -> Result<Option<&'a str>, NotPlain> {
        match self.find(root, current)? {
            Some(item) if item.starts_with('[') => Err(NotPlain),
            found => Ok(found),
        }
    }
}

impl PlainPredicate {
    fn of(predicate: &PathPredicate) -> Option<Self> {
        Some(match predicate {
            PathPredicate::And(sides) | PathPredicate::Or(sides) => {
                let sides = Box::new([Self::of(&sides[0])?, Self::of(&sides[1])?]);
                Self::Connective(sides, matches!(predicate, PathPredicate::Or(_)))
            }
            PathPredicate::Not(inner) => Self::Not(Box::new(Self::of(inner)?)),
            PathPredicate::Exists(value) => Self::Exists(PlainPath::of(value)?),
            PathPredicate::Compare([left, right], orders) => {
                Self::Compare(PlainPath::of(left)?, constant_of(right)?, orders)
            }
            _ => return None,
        })
    }

    /// `None` is unknown.
    fn holds(&self, root: &str, current: &str) -> Result<Option<bool>, NotPlain> {
        Ok(match self {
            Self::Connective(sides, decisive) => {
                let decisive = Some(*decisive);
                let left = sides[0].holds(root, current)?;
                let right = if left == decisive { left } else { sides[1].holds(root, current)? };
                if right == decisive { right } else { left.and(right) }
            }
            Self::Not(inner) => inner.holds(root, current)?.map(|holds| !holds),
            Self::Exists(path) => Some(path.find(root, current)?.is_some()),
            Self::Compare(path, constant, orders) => {
                let Some(text) = path.find_single(root, current)? else { return Ok(Some(false)) };
                let value = parse(text).map_err(|_| NotPlain)?;
                compare_items(&JsonItem::of(&value), constant, orders)
            }
        })
    }
}

fn constant_of(value: &PathExpr) -> Option<JsonItem<'static>> {
    match value {
        PathExpr::Constant(item) => Some(item.clone()),
        PathExpr::Signed(operand, '-') => match constant_of(operand)? {
            JsonItem::Number(number) => Some(JsonItem::Number(number.negated())),
            _ => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::SeedableRng;

    use super::super::evaluate::evaluate;
    use super::super::parse::parse as parse_path;
    use super::*;
    use crate::json::scan::tests::{draw, written};

    #[test]
    fn plain_paths_find_what_the_general_evaluation_finds() {
        let sources = [
            "$.a.b",
            "$.a ? (@ > -2.5)",
            "$ ? (@.a == 1 || !(@.b != null)).b",
            "$.a ? (exists(@.b) && $.b <= \"a\")",
            "$.a.a == true",
            "$.b >= 1 && $.a < 10",
        ];
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let documents: Vec<_> = (0..500).map(|case| draw(&mut random, 2 + case % 3, 2)).collect();

        for source in sources {
            let path = parse_path(source).unwrap();
            let plain = PlainPath::compile(&path).unwrap();
            for document in &documents {
                let text = written(document);
                let Ok(found) = plain.find(&text, "null") else { continue };

                let mut items = Vec::new();
                assert!(evaluate(&path, document, &[], None, false, &mut items).is_ok(), "{source} of {text}");
                let expected: Vec<String> = items.iter().map(JsonItem::written).collect();
                assert_eq!(expected, Vec::from_iter(found), "{source} of {text}");
            }
        }
    }
}
