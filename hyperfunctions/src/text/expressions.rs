//! Regular expressions with PostgreSQL's syntax and its choice among matches
//! (<https://www.postgresql.org/docs/15/functions-matching.html#FUNCTIONS-POSIX-REGEXP>).
//!
//! The `regex` crate takes the first match in the order of a pattern, where PostgreSQL takes the longest or the
//! shortest. It also neither looks around nor refers back. So it answers alone only where both agree.

mod tree;
mod parse;
mod search;

use std::ops::Range;
use std::sync::Arc;

use datafusion::common::Result;
use regex::RegexBuilder;

use self::search::Search;
pub(crate) use self::tree::Options;
use self::tree::Tree;
use crate::failures::pattern_refusal;

/// Largest size of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 10 << 20;
/// Most levels of a pattern in the crate's syntax, which has up to four for each level of a [`Tree`].
const LEVELS_MAX: u32 = 4 * tree::DEPTH_MAX as u32;

#[derive(Clone)]
pub(crate) enum Regex {
    /// The crate's match is PostgreSQL's.
    Plain(regex::Regex),
    /// The crate finds where a match starts.
    Guided(regex::Regex, Arc<Tree>),
    Searched(Arc<Tree>),
}

/// A match, then the part of it that each group took.
pub(crate) struct Captures<'a> {
    text: &'a str,
    spans: Vec<Option<Range<usize>>>,
}

impl Regex {
    pub(crate) fn try_new(pattern: &str, options: Options) -> Result<Self> {
        let tree = match parse::parse(pattern, options) {
            Ok(tree) => tree,
            // Released versions took the crate's own syntax, such as `\p{Greek}`.
            Err(error) => return of_crate(&parse::translate(pattern), options).map(Self::Plain).map_err(|_| error),
        };
        let Some(text) = tree.root.crate_syntax() else { return Ok(Self::Searched(Arc::new(tree))) };
        let regex = of_crate(&text, Options { ignores_case: tree.ignores_case, ..Options::default() })?;
        Ok(if tree.root.is_plain() { Self::Plain(regex) } else { Self::Guided(regex, Arc::new(tree)) })
    }

    pub(crate) fn is_match(&self, text: &str) -> Result<bool> {
        match self {
            Self::Plain(regex) | Self::Guided(regex, _) => Ok(regex.is_match(text)),
            Self::Searched(_) => Ok(self.first_from(text, 0)?.is_some()),
        }
    }

    /// The matches from the byte `start` on. Constraints also see the text before it.
    pub(crate) fn matches<'a>(&'a self, text: &'a str, start: usize) -> impl Iterator<Item = Result<Captures<'a>>> {
        let mut next = Some(start);
        std::iter::from_fn(move || {
            let found = self.first_from(text, next.take()?).transpose()?;
            if let Ok(whole) = found.as_ref().map(Captures::whole) {
                // After an empty match, the search continues one character later.
                let later = || text[whole.end..].chars().next().map(|character| whole.end + character.len_utf8());
                next = if whole.is_empty() { later() } else { Some(whole.end) };
            }
            Some(found)
        })
    }

    /// The match after `skipped` others.
    pub(crate) fn nth<'a>(&'a self, text: &'a str, start: usize, skipped: usize) -> Result<Option<Captures<'a>>> {
        let mut wanted = self.matches(text, start).enumerate().filter(|(at, found)| *at == skipped || found.is_err());
        wanted.next().map(|(_, found)| found).transpose()
    }

    fn first_from<'a>(&self, text: &'a str, start: usize) -> Result<Option<Captures<'a>>> {
        let spans = match self {
            Self::Plain(regex) => regex
                .captures_at(text, start)
                .map(|groups| groups.iter().map(|group| group.map(|group| group.range())).collect()),
            Self::Guided(regex, tree) => match regex.find_at(text, start) {
                Some(found) => Search::new(tree, text).like(found.range())?,
                None => None,
            },
            Self::Searched(tree) => Search::new(tree, text).first_from(start)?,
        };
        Ok(spans.map(|spans| Captures { text, spans }))
    }
}

impl<'a> Captures<'a> {
    pub(crate) fn whole(&self) -> Range<usize> {
        self.span(0).unwrap_or_default()
    }

    pub(crate) fn span(&self, group: usize) -> Option<Range<usize>> {
        self.spans.get(group)?.clone()
    }

    pub(crate) fn text(&self, group: usize) -> Option<&'a str> {
        self.span(group).map(|span| &self.text[span])
    }

    /// The texts of the groups; the whole match if the pattern has none.
    pub(crate) fn groups(&self) -> impl Iterator<Item = Option<&'a str>> {
        (usize::from(self.spans.len() > 1)..self.spans.len()).map(|group| self.text(group))
    }
}

/// A pattern in the syntax of the `regex` crate that matches the same texts; `None` if there is no such pattern.
#[must_use]
pub fn crate_pattern(pattern: &str, ignores_case: bool) -> Option<String> {
    let tree = parse::parse(pattern, Options { ignores_case, ..Options::default() }).ok()?;
    tree.root.crate_syntax().filter(|_| tree.ignores_case == ignores_case)
}

fn of_crate(pattern: &str, options: Options) -> Result<regex::Regex> {
    RegexBuilder::new(pattern)
        .case_insensitive(options.ignores_case)
        .dot_matches_new_line(!options.stops_at_lines)
        .multi_line(options.anchors_at_lines)
        .ignore_whitespace(options.is_expanded)
        .size_limit(PATTERN_BYTES_MAX)
        .nest_limit(LEVELS_MAX)
        .build()
        .map_err(|error| pattern_refusal(&error))
}
