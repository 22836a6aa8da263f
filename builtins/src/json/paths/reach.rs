//! The parts of a document that a path can reach. Only these become a tree: `$.radio.rssi` reads one number.

use std::borrow::Cow;

use datafusion::common::Result;

use crate::json::scan::KeySearch;
use crate::json::value::{JsonTree, QuotedString, parse};

pub(super) enum PathReach {
    Whole,
    /// Of an object only these members, in the order of their keys. Any other value is reached as a whole.
    Members(Vec<ReachedMember>),
}

pub(super) struct ReachedMember {
    key: QuotedString<'static>,
    search: KeySearch,
    reach: PathReach,
}

impl PathReach {
    /// Adds the whole value that these keys lead to from the root.
    pub(super) fn add(&mut self, keys: &[QuotedString<'static>]) {
        let (Self::Members(members), Some((key, rest))) = (&mut *self, keys.split_first()) else {
            *self = Self::Whole;
            return;
        };

        let place = match members.binary_search_by(|member| member.key.compare_keys(key)) {
            Ok(place) => place,
            Err(place) => {
                let search = KeySearch::new(&key.text());
                members.insert(place, ReachedMember { key: key.clone(), search, reach: Self::Members(Vec::new()) });
                place
            }
        };
        members[place].reach.add(rest);
    }

    pub(super) fn parse<'a>(&'a self, text: &'a str) -> Result<JsonTree<'a>> {
        let (Self::Members(wanted), true) = (self, text.starts_with('{')) else { return parse(text) };

        let mut members = Vec::with_capacity(wanted.len());
        for member in wanted {
            if let Some(value) = member.search.find(text) {
                members.push((QuotedString(Cow::Borrowed(&*member.key.0)), member.reach.parse(value)?));
            }
        }
        Ok(JsonTree::Object(members))
    }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::SeedableRng;

    use super::super::evaluate::evaluate;
    use super::super::parse::{ParsedJsonPath, parse as parse_path};
    use super::*;
    use crate::json::scan::tests::{draw, written};

    /// The items up to an error, and whether there was none.
    fn find(path: &ParsedJsonPath, document: &JsonTree) -> (Vec<String>, bool) {
        let mut items = Vec::new();
        let is_complete = evaluate(path, document, &[], None, false, &mut items).is_ok();
        (items.iter().map(|item| item.written()).collect(), is_complete)
    }

    #[test]
    fn paths_find_the_same_in_their_reach_as_in_the_whole() {
        let paths = [
            "$",
            "$.a",
            "$.a.b",
            "$.ab.a.*",
            "$.a[*].b",
            "($.a).b",
            "$.a.**",
            "$.b.type()",
            "$.a.size()",
            "$.a.keyvalue()",
            "$.a.a ? (@ == $.b.a || exists($.a))",
            "$.b ? (exists($ ? (@.a == 1)))",
            "$.a.b > $.\"\".a",
            "$.b[$.a]",
        ];
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let documents: Vec<_> = (0..300).map(|case| draw(&mut random, 2 + case % 6, 3)).collect();

        for source in paths.iter().flat_map(|path| [format!("lax {path}"), format!("strict {path}")]) {
            let path = parse_path(&source).unwrap();
            for document in &documents {
                let text = written(document);
                assert_eq!(find(&path, &path.reach.parse(&text).unwrap()), find(&path, document), "{source} of {text}");
            }
        }
    }

    #[test]
    fn other_members_are_left_out() {
        let path = parse_path("$.b.a ? (@ > $.a)").unwrap();
        let reached = path.reach.parse(r#"{"a": [1], "b": {"a": 2, "b": 3}, "c": 4}"#).unwrap();
        assert_eq!(written(&reached), r#"{"a": [1], "b": {"a": 2}}"#);
    }
}
