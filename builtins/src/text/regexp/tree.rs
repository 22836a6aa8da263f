//! A regular expression as a tree. Each node knows whether it prefers its longest or its shortest match.

use std::sync::Arc;

use datafusion::common::DataFusionError;
use meridian_types::collation::Letters;
use meridian_types::sqlstate::INVALID_REGULAR_EXPRESSION;

use super::classes::CharacterClass;
use crate::failures::function_error;

/// Most levels of a tree, which is processed recursively.
pub(super) const DEPTH_MAX: usize = 200;

#[derive(Clone, Copy, Default)]
pub(crate) struct RegexOptions {
    pub ignores_case: bool,
    /// Whether a dot and negated brackets exclude line breaks.
    pub stops_at_lines: bool,
    pub anchors_at_lines: bool,
    /// Whether white space and comments in the pattern are skipped.
    pub is_expanded: bool,
    pub is_literal: bool,
    pub letters: Letters,
}

pub(crate) struct RegexTree {
    pub(super) root: RegexNode,
    pub(super) groups: usize,
    pub(super) ignores_case: bool,
    pub(super) letters: Letters,
    /// The characters of words, if the pattern looks for their edges.
    pub(super) word: Option<CharacterClass>,
}

pub(super) struct RegexNode {
    pub part: RegexNodeKind,
    pub prefers: Option<LengthPreference>,
    pub depth: usize,
    pub has_groups: bool,
    pub has_references: bool,
}

pub(super) enum RegexNodeKind {
    One(CharacterClass),
    Edge(RegexAnchor),
    Look {
        inner: Box<RegexNode>,
        is_behind: bool,
        is_negated: bool,
    },
    Group(usize, Arc<RegexNode>),
    /// The text of a group again, with that group's pattern.
    Reference(usize, Arc<RegexNode>),
    Sequence(Vec<RegexNode>),
    Choice(Vec<RegexNode>),
    Repeat(Box<RegexNode>, RepeatBounds),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LengthPreference {
    Longest,
    Shortest,
}

#[derive(Clone, Copy)]
pub(super) struct RepeatBounds {
    pub min: usize,
    pub max: Option<usize>,
}

#[derive(Clone, Copy)]
pub(super) enum RegexAnchor {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordStart,
    WordEnd,
    Word,
    NoWord,
}

impl RegexOptions {
    /// Applies a letter of the flags. Returns whether it is one.
    pub(crate) fn set(&mut self, flag: char) -> bool {
        match flag {
            'i' | 'c' => self.ignores_case = flag == 'i',
            'n' | 'm' | 'p' | 'w' | 's' => {
                self.stops_at_lines = matches!(flag, 'n' | 'm' | 'p');
                self.anchors_at_lines = matches!(flag, 'n' | 'm' | 'w');
            }
            'x' | 't' => self.is_expanded = flag == 'x',
            'q' => self.is_literal = true,
            'b' | 'e' => {}
            _ => return false,
        }
        true
    }
}

impl RegexNode {
    pub(super) fn new(part: RegexNodeKind) -> Self {
        let inner = part.inner();
        let prefers = match part {
            RegexNodeKind::Choice(_) => Some(LengthPreference::Longest),
            RegexNodeKind::Look { .. } | RegexNodeKind::Reference(..) => None,
            _ => inner.iter().find_map(|node| node.prefers),
        };
        Self {
            prefers,
            depth: 1 + inner.iter().map(|node| node.depth).max().unwrap_or(0),
            has_groups: matches!(part, RegexNodeKind::Group(..)) || inner.iter().any(|node| node.has_groups),
            has_references: matches!(part, RegexNodeKind::Reference(..))
                || inner.iter().any(|node| node.has_references),
            part,
        }
    }

    /// Whether the first match in the order of the pattern is the preferred one. That holds for a row of single
    /// characters whose counts all prefer the same length.
    pub(super) fn is_plain(&self) -> bool {
        self.is_row(self.prefers)
    }

    fn is_row(&self, prefers: Option<LengthPreference>) -> bool {
        match &self.part {
            RegexNodeKind::One(_) | RegexNodeKind::Edge(_) => true,
            RegexNodeKind::Repeat(inner, _) => {
                matches!(inner.part, RegexNodeKind::One(_)) && (self.prefers.is_none() || self.prefers == prefers)
            }
            RegexNodeKind::Group(..) | RegexNodeKind::Sequence(_) => {
                self.part.inner().iter().all(|node| node.is_row(prefers))
            }
            RegexNodeKind::Look { .. } | RegexNodeKind::Reference(..) | RegexNodeKind::Choice(_) => false,
        }
    }

    /// `None` if the node looks around or refers back.
    pub(super) fn crate_syntax(&self) -> Option<String> {
        let all = |nodes: &[Self]| nodes.iter().map(Self::crate_syntax).collect::<Option<Vec<_>>>();
        Some(match &self.part {
            RegexNodeKind::One(class) => class.text.clone(),
            RegexNodeKind::Edge(edge) => edge.crate_syntax().to_owned(),
            RegexNodeKind::Look { .. } | RegexNodeKind::Reference(..) => return None,
            RegexNodeKind::Group(_, inner) => format!("({})", inner.crate_syntax()?),
            RegexNodeKind::Sequence(nodes) => all(nodes)?.concat(),
            RegexNodeKind::Choice(nodes) => format!("(?:{})", all(nodes)?.join("|")),
            RegexNodeKind::Repeat(inner, RepeatBounds { min, max }) => {
                let max = max.map_or_default(|max| max.to_string());
                let lazy = if self.prefers == Some(LengthPreference::Shortest) { "?" } else { "" };
                format!("(?:{}){{{min},{max}}}{lazy}", inner.crate_syntax()?)
            }
        })
    }
}

impl RegexNodeKind {
    pub(super) fn inner(&self) -> Vec<&RegexNode> {
        match self {
            Self::One(_) | Self::Edge(_) => Vec::new(),
            Self::Look { inner, .. } | Self::Repeat(inner, _) => vec![inner],
            Self::Group(_, inner) | Self::Reference(_, inner) => vec![inner],
            Self::Sequence(nodes) | Self::Choice(nodes) => nodes.iter().collect(),
        }
    }
}

impl RegexAnchor {
    fn crate_syntax(self) -> &'static str {
        match self {
            Self::TextStart => "^",
            Self::TextEnd => "$",
            Self::LineStart => "(?m:^)",
            Self::LineEnd => "(?m:$)",
            Self::WordStart => "\\b{start}",
            Self::WordEnd => "\\b{end}",
            Self::Word => "\\b",
            Self::NoWord => "\\B",
        }
    }

    pub(super) fn is_of_word(self) -> bool {
        matches!(self, Self::WordStart | Self::WordEnd | Self::Word | Self::NoWord)
    }

    pub(super) fn is_at(self, text: &str, at: usize, word: Option<&CharacterClass>) -> bool {
        let is_word = |next: Option<char>| word.zip(next).is_some_and(|(word, character)| word.has(character));
        let (before, after) = (text[..at].chars().next_back(), text[at..].chars().next());
        match self {
            Self::TextStart => before.is_none(),
            Self::TextEnd => after.is_none(),
            Self::LineStart => matches!(before, None | Some('\n')),
            Self::LineEnd => matches!(after, None | Some('\n')),
            Self::WordStart => !is_word(before) && is_word(after),
            Self::WordEnd => is_word(before) && !is_word(after),
            Self::Word => is_word(before) != is_word(after),
            Self::NoWord => is_word(before) == is_word(after),
        }
    }
}

pub(super) fn invalid(reason: &str) -> DataFusionError {
    function_error(INVALID_REGULAR_EXPRESSION, format!("invalid regular expression: {reason}"))
}

pub(super) fn too_complex() -> DataFusionError {
    invalid("regular expression is too complex")
}
