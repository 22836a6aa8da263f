//! Regular expressions with PostgreSQL's syntax and its choice among matches
//! (<https://www.postgresql.org/docs/15/functions-matching.html#FUNCTIONS-POSIX-REGEXP>).
//!
//! The `regex` crate takes the first match in the order of a pattern, where PostgreSQL takes the longest or the
//! shortest. It also neither looks around nor refers back. So it answers alone only where both agree.

mod classes;
mod tree;
mod parse;
mod search;
mod agreement;

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use datafusion::common::Result;
use meridian_types::collation::Letters;
use regex::RegexBuilder;

use self::classes::CharacterClass;
use self::search::RegexSearch;
pub(crate) use self::tree::RegexOptions;
use self::tree::RegexTree;
use crate::failures::pattern_error;

/// Largest size of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 10 << 20;
/// Most levels of a pattern in the crate's syntax, which has up to four for each level of a [`RegexTree`].
const LEVELS_MAX: u32 = 4 * tree::DEPTH_MAX as u32;

/// Stand around the name of the letters at the start of a pattern. PostgreSQL rejects a pattern that begins so.
const LETTERS_MARKS: [&str; 2] = ["***<", ">"];

pub(crate) enum PgRegex {
    /// The crate's match is PostgreSQL's.
    Plain(regex::Regex),
    /// The crate finds where a match starts. The flag tells whether its whole answer holds. That is proved at the first
    /// need, since [`Self::is_match`] does without.
    Guided(regex::Regex, Arc<RegexTree>, OnceLock<bool>),
    Searched(Arc<RegexTree>),
    /// A pattern with the edges of words, for which the crate has its own letters.
    Worded {
        by_crate: Box<PgRegex>,
        searched: Box<PgRegex>,
        /// The characters that belong to words only for the crate, or only for the collation.
        disputed: CharacterClass,
    },
}

/// A match, then the part of it that each group took.
pub(crate) struct RegexCaptures<'a> {
    text: &'a str,
    spans: Vec<Option<Range<usize>>>,
}

impl PgRegex {
    pub(crate) fn try_new(pattern: &str, options: RegexOptions) -> Result<Self> {
        let (letters, pattern) = split_letters(pattern);
        let tree = match parse::parse(pattern, RegexOptions { letters, ..options }) {
            Ok(tree) => Arc::new(tree),
            // Released versions took the crate's own syntax, such as `\p{Greek}`.
            Err(error) => return of_crate(&parse::translate(pattern), options).map(Self::Plain).map_err(|_| error),
        };
        let Some(text) = tree.root.crate_syntax() else { return Ok(Self::Searched(tree)) };

        let regex = of_crate(&text, RegexOptions::default())?;
        let by_crate = if tree.root.is_plain() {
            Self::Plain(regex)
        } else {
            Self::Guided(regex, Arc::clone(&tree), OnceLock::new())
        };
        let Some(word) = &tree.word else { return Ok(by_crate) };
        let disputed = CharacterClass::new(format!(r"[\w~~{}]", word.text));
        Ok(Self::Worded { by_crate: Box::new(by_crate), searched: Box::new(Self::Searched(tree)), disputed })
    }

    /// The matcher that is right for a text.
    fn matcher_for(&self, text: &str) -> &Self {
        let Self::Worded { by_crate, searched, disputed } = self else { return self };
        let is_disputed = |character: char| !character.is_ascii() && disputed.has(character);
        if text.is_ascii() || !text.chars().any(is_disputed) { by_crate } else { searched }
    }

    pub(crate) fn is_match(&self, text: &str) -> Result<bool> {
        match self {
            Self::Plain(regex) | Self::Guided(regex, ..) => Ok(regex.is_match(text)),
            Self::Searched(_) => Ok(self.first_from(text, 0)?.is_some()),
            Self::Worded { .. } => self.matcher_for(text).is_match(text),
        }
    }

    /// The matches from the byte `start` on. Constraints also see the text before it.
    pub(crate) fn matches<'a>(
        &'a self,
        text: &'a str,
        start: usize,
    ) -> impl Iterator<Item = Result<RegexCaptures<'a>>> {
        let matcher = self.matcher_for(text);
        let mut next = Some(start);
        std::iter::from_fn(move || {
            let found = matcher.first_from(text, next.take()?).transpose()?;
            if let Ok(whole) = found.as_ref().map(RegexCaptures::whole) {
                // After an empty match, the search continues one character later.
                let later = || text[whole.end..].chars().next().map(|character| whole.end + character.len_utf8());
                next = if whole.is_empty() { later() } else { Some(whole.end) };
            }
            Some(found)
        })
    }

    /// The match after `skipped` others.
    pub(crate) fn nth<'a>(&'a self, text: &'a str, start: usize, skipped: usize) -> Result<Option<RegexCaptures<'a>>> {
        let mut wanted = self.matches(text, start).enumerate().filter(|(at, found)| *at == skipped || found.is_err());
        wanted.next().map(|(_, found)| found).transpose()
    }

    fn first_from<'a>(&self, text: &'a str, start: usize) -> Result<Option<RegexCaptures<'a>>> {
        let spans = match self {
            Self::Plain(regex) => crate_spans(regex, text, start),
            Self::Guided(regex, tree, agrees) if *agrees.get_or_init(|| agreement::crate_agrees(&tree.root)) => {
                crate_spans(regex, text, start)
            }
            Self::Guided(regex, tree, _) => match regex.find_at(text, start) {
                Some(found) => RegexSearch::new(tree, text).like(found.range())?,
                None => None,
            },
            Self::Searched(tree) => RegexSearch::new(tree, text).first_from(start)?,
            Self::Worded { .. } => return self.matcher_for(text).first_from(text, start),
        };
        Ok(spans.map(|spans| RegexCaptures { text, spans }))
    }
}

impl<'a> RegexCaptures<'a> {
    pub(crate) fn whole(&self) -> Range<usize> {
        self.span(0).unwrap_or_default()
    }

    pub(crate) fn span(&self, group: usize) -> Option<Range<usize>> {
        self.spans.get(group)?.clone()
    }

    pub(crate) fn text(&self, group: usize) -> Option<&'a str> {
        self.span(group).map(|span| &self.text[span])
    }

    /// The captured substrings; the whole match if the pattern has no groups.
    pub(crate) fn groups(&self) -> impl Iterator<Item = Option<&'a str>> {
        (usize::from(self.spans.len() > 1)..self.spans.len()).map(|group| self.text(group))
    }
}

/// A pattern in the syntax of the `regex` crate that matches the same strings without any flag; `None` if there is no
/// such pattern.
#[must_use]
pub fn crate_pattern(pattern: &str, ignores_case: bool) -> Option<String> {
    let (letters, pattern) = split_letters(pattern);
    let tree = parse::parse(pattern, RegexOptions { ignores_case, letters, ..RegexOptions::default() }).ok()?;
    if tree.word.is_some() { None } else { tree.root.crate_syntax() }
}

/// The text that the planner puts before a pattern, so that every function of patterns gets a collation's letters.
#[must_use]
pub fn letters_prefix(letters: Letters) -> String {
    format!("{}{letters}{}", LETTERS_MARKS[0], LETTERS_MARKS[1])
}

/// Takes a [`letters_prefix`] off a pattern.
fn split_letters(pattern: &str) -> (Letters, &str) {
    let split = || {
        let (name, rest) = pattern.strip_prefix(LETTERS_MARKS[0])?.split_once(LETTERS_MARKS[1])?;
        Some((Letters::parse(name)?, rest))
    };
    split().unwrap_or((Letters::default(), pattern))
}

fn of_crate(pattern: &str, options: RegexOptions) -> Result<regex::Regex> {
    RegexBuilder::new(pattern)
        .case_insensitive(options.ignores_case)
        .dot_matches_new_line(!options.stops_at_lines)
        .multi_line(options.anchors_at_lines)
        .ignore_whitespace(options.is_expanded)
        .size_limit(PATTERN_BYTES_MAX)
        .nest_limit(LEVELS_MAX)
        .build()
        .map_err(|error| pattern_error(&error))
}

fn crate_spans(regex: &regex::Regex, text: &str, start: usize) -> Option<Vec<Option<Range<usize>>>> {
    if regex.captures_len() == 1 {
        return Some(vec![Some(regex.find_at(text, start)?.range())]);
    }
    Some(regex.captures_at(text, start)?.iter().map(|group| group.map(|group| group.range())).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_proved(pattern: &str) -> bool {
        agreement::crate_agrees(&parse::parse(pattern, RegexOptions::default()).unwrap().root)
    }

    #[test]
    fn common_patterns_need_no_search() {
        for pattern in [
            r"^(GET|PUT|POST) /([a-z]+)/.*",
            r"(?i)(warn|warning|error):\s+(\S+)",
            r"(\d{1,3}\.){3}\d{1,3}",
            r"(\w+)\s*=(-?\d+(\.\d+)?)(?:,|$)",
            r".*(ERROR|WARN) (\d+)",
            r"^(?:user-)?([^@]+)@.*$",
        ] {
            assert!(is_proved(pattern), "{pattern}");
        }
    }

    #[test]
    fn patterns_that_differ_in_the_regex_crate_use_search() {
        for pattern in ["a|ab", "a?(ab)?", "((a)|b)+", "(a*)+", "(a|b)c*?", ".*(abc|b)", "(a|ab)(.*)", r"\w?(éa)?"] {
            assert!(!is_proved(pattern), "{pattern}");
        }
    }

    struct Random(u64);

    impl Random {
        fn below(&mut self, count: usize) -> usize {
            self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (self.0 >> 33) as usize % count
        }

        fn pick(&mut self, texts: &[&'static str]) -> &'static str {
            texts[self.below(texts.len())]
        }

        fn pattern(&mut self, depth: usize) -> String {
            (0..=self.below(2 + depth % 2)).map(|_| self.item(depth)).collect()
        }

        fn item(&mut self, depth: usize) -> String {
            let atom = match self.below(if depth == 0 { 6 } else { 14 }) {
                0 => return self.pick(&["", "", "^", "$", r"\y"]).to_owned(),
                1..6 => self.pick(&["a", "a", "b", "b", " ", "é", "[ab]", "[^a]", r"\s", "."]).to_owned(),
                kind => {
                    let branches: Vec<_> = (0..=kind % 2).map(|_| self.pattern(depth - 1)).collect();
                    format!("({}{})", self.pick(&["", "", "?:"]), branches.join("|"))
                }
            };
            atom + self.pick(&["", "", "", "", "", "", "", "", "?", "?", "*", "+", "{2}", "{1,2}", "*?"])
        }
    }

    #[test]
    fn regex_crate_and_search_agree_on_proven_patterns() {
        let (mut random, mut compared) = (Random(1), 0);
        for round in 0..1000 {
            let flags = random.pick(&["", "", "", "", "(?i)", "(?n)"]);
            let pattern = format!(
                "{flags}{}{}",
                random.pattern(1 + usize::from(round % 4 == 0)),
                random.pick(&["", "", "$", "(.*)"])
            );
            let tree = parse::parse(&pattern, RegexOptions::default()).unwrap();
            if tree.root.is_plain() || !agreement::crate_agrees(&tree.root) {
                continue;
            }
            let regex = PgRegex::try_new(&pattern, RegexOptions::default()).unwrap();
            for length in 0..40 {
                let text: String = (0..length / 4)
                    .map(|_| random.pick(&["a", "a", "a", "b", "b", "b", " ", "é", "A", "\n"]))
                    .collect();
                let found = regex.first_from(&text, 0).unwrap().map(|found| found.spans);
                assert_eq!(found, RegexSearch::new(&tree, &text).first_from(0).unwrap(), "{pattern} in {text:?}");
                compared += usize::from(found.is_some());
            }
        }
        assert!(compared > 2000, "{compared}");
    }
}
