//! Proves that the `regex` crate gives PostgreSQL's match and groups for a greedy pattern. The crate takes the first
//! path through a pattern, and PostgreSQL the longest. A pattern without a proof is searched, which only costs time.

use super::classes::{ANY_CHARACTER, CharacterClass};
use super::tree::{LengthPreference, RegexAnchor, RegexNode, RegexNodeKind, RepeatBounds};

/// Most branches of a choice, and characters of a branch, that are compared. The work grows with the square of both.
const COMPARED_MAX: usize = 64;

/// A superset of the characters that a match can have at some position.
#[derive(Clone, Copy, Default)]
struct Lookahead {
    /// One bit for each ASCII character.
    ascii: u128,
    /// The kinds of the other characters.
    kinds: u8,
    /// Whether the match may end before this position.
    may_end: bool,
}

pub(super) fn crate_agrees(root: &RegexNode) -> bool {
    is_greedy(root) && (is_longest_first(&items_of(root)) || is_divided_alike(root))
}

fn is_greedy(node: &RegexNode) -> bool {
    // The crate does not count the groups within `{0}`.
    !matches!(
        node.part,
        RegexNodeKind::Look { .. }
            | RegexNodeKind::Reference(..)
            | RegexNodeKind::Repeat(_, RepeatBounds { max: Some(0), .. })
    ) && node.prefers != Some(LengthPreference::Shortest)
        && node.part.inner().into_iter().all(is_greedy)
}

/// A match that must reach the end of the text has only one length. PostgreSQL then makes each part as long as
/// possible, from the left. Neighbours without groups are one part.
fn is_divided_alike(root: &RegexNode) -> bool {
    let RegexNodeKind::Sequence(nodes) = &root.part else { return false };
    let reaches_end = items_of(root).last().is_some_and(|last| match &last.part {
        RegexNodeKind::Repeat(inner, RepeatBounds { max: None, .. }) => {
            class_of(inner).is_some_and(|class| class.text == ANY_CHARACTER)
        }
        part => matches!(part, RegexNodeKind::Edge(RegexAnchor::TextEnd)),
    });
    let divided = nodes.iter().rposition(|node| node.has_groups).map_or(0, |last| last + 1);
    let mut parts = nodes[..divided].chunk_by(|left, right| !left.has_groups && !right.has_groups);
    reaches_end && parts.all(|part| is_longest_first(&part.iter().flat_map(items_of).collect::<Vec<_>>()))
}

/// Whether the first path to any set of allowed ends is the longest, and has PostgreSQL's groups. That holds for
/// deterministic items that are followed by monotonic ones.
fn is_longest_first(items: &[&RegexNode]) -> bool {
    let (head, tail) = items.split_at(items.iter().rposition(|item| !is_monotonic(item)).map_or(0, |last| last + 1));
    head.is_empty() || are_deterministic(head, first_of_all(tail, Lookahead::END))
}

/// Whether the later start and the later end of any two matches of the item also make a match. In a sequence of such
/// items, the greedy path is ahead of all other paths after every item.
fn is_monotonic(item: &RegexNode) -> bool {
    match &item.part {
        RegexNodeKind::Repeat(inner, _) => class_of(inner).is_some(),
        RegexNodeKind::Choice(branches) if branches.len() <= COMPARED_MAX => {
            let Some(words) = branches.iter().map(word_of).collect::<Option<Vec<_>>>() else { return false };
            words.iter().all(|long| words.iter().all(|short| !may_contain(long, short)))
        }
        part => matches!(part, RegexNodeKind::One(_) | RegexNodeKind::Edge(_)),
    }
}

fn word_of(branch: &RegexNode) -> Option<Vec<Lookahead>> {
    let items = Some(items_of(branch)).filter(|items| (1..=COMPARED_MAX).contains(&items.len()))?;
    items.into_iter().map(|item| class_of(item).map(Lookahead::of)).collect()
}

fn may_contain(long: &[Lookahead], short: &[Lookahead]) -> bool {
    short.len() < long.len() && long.windows(short.len()).any(|part| !excludes(part, short))
}

/// Whether the text decides every fork: if the first branch matches, the others fail or give a shorter match. A match
/// then has only one path. `follow` is the lookahead after the nodes.
fn are_deterministic(nodes: &[&RegexNode], follow: Lookahead) -> bool {
    nodes.iter().try_rfold(follow, |follow, node| is_deterministic(node, follow).then(|| first(node, follow))).is_some()
}

fn is_deterministic(node: &RegexNode, follow: Lookahead) -> bool {
    match &node.part {
        RegexNodeKind::Choice(branches) if branches.len() > COMPARED_MAX => false,
        RegexNodeKind::Choice(branches) => {
            let prefixes: Vec<_> = branches.iter().map(|branch| prefix_of(branch, follow)).collect();
            prefixes.iter().enumerate().all(|(at, later)| prefixes[..at].iter().all(|earlier| excludes(earlier, later)))
                && branches.iter().all(|branch| is_deterministic(branch, follow))
        }
        RegexNodeKind::Repeat(inner, RepeatBounds { min, max }) => {
            let (again, is_once) = (first(inner, Lookahead::END), *max == Some(1));
            // The crate keeps a group of an earlier round that the last round skips. PostgreSQL forgets it.
            let may_skip_groups = !is_once && items_of(inner).iter().any(|item| item.has_groups);
            let is_decided = *max == Some(*min) || again.excludes(follow);
            let follow = if is_once { follow } else { follow.union(again) };
            is_decided && !again.may_end && !may_skip_groups && is_deterministic(inner, follow)
        }
        part => are_deterministic(&part.inner(), follow),
    }
}

/// The lookahead at each position of a branch, as far as positions are fixed.
fn prefix_of(branch: &RegexNode, follow: Lookahead) -> Vec<Lookahead> {
    let items = items_of(branch);
    let mut prefix: Vec<_> = items.iter().copied().map_while(class_of).take(COMPARED_MAX).map(Lookahead::of).collect();
    prefix.push(first_of_all(&items[prefix.len()..], follow));
    prefix
}

fn excludes(earlier: &[Lookahead], later: &[Lookahead]) -> bool {
    earlier.iter().zip(later).any(|(earlier, later)| earlier.excludes(*later))
}

/// The lookahead before a node, given the one after it.
fn first(node: &RegexNode, follow: Lookahead) -> Lookahead {
    match &node.part {
        RegexNodeKind::One(class) => Lookahead::of(class),
        RegexNodeKind::Choice(branches) => {
            branches.iter().map(|branch| first(branch, follow)).fold(Lookahead::default(), Lookahead::union)
        }
        RegexNodeKind::Repeat(inner, RepeatBounds { min: 0, .. }) => first(inner, follow).union(follow),
        part => first_of_all(&part.inner(), follow),
    }
}

fn first_of_all(nodes: &[&RegexNode], follow: Lookahead) -> Lookahead {
    nodes.iter().rfold(follow, |follow, node| first(node, follow))
}

/// The node as a flat sequence, without its parentheses.
fn items_of(node: &RegexNode) -> Vec<&RegexNode> {
    match node.part {
        RegexNodeKind::Group(..) | RegexNodeKind::Sequence(_) => {
            node.part.inner().into_iter().flat_map(items_of).collect()
        }
        _ => vec![node],
    }
}

fn class_of(node: &RegexNode) -> Option<&CharacterClass> {
    if let RegexNodeKind::One(class) = &node.part { Some(class) } else { None }
}

impl Lookahead {
    const END: Self = Self { ascii: 0, kinds: 0, may_end: true };

    fn of(class: &CharacterClass) -> Self {
        let ascii = (0..128_u8).filter(|code| class.has(char::from(*code))).fold(0, |bits, code| bits | 1 << code);
        Self { ascii, kinds: class.kinds, may_end: false }
    }

    fn union(self, other: Self) -> Self {
        Self {
            ascii: self.ascii | other.ascii,
            kinds: self.kinds | other.kinds,
            may_end: self.may_end || other.may_end,
        }
    }

    /// Whether this branch needs a character that the other branch cannot take.
    fn excludes(self, other: Self) -> bool {
        !self.may_end && self.ascii & other.ascii == 0 && self.kinds & other.kinds == 0
    }
}
