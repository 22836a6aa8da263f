//! Proves that the `regex` crate gives PostgreSQL's match and groups for a greedy pattern. The crate takes the first
//! path through a pattern, and PostgreSQL the longest. A pattern without a proof is searched, which only costs time.

use super::tree::{ANY_CHARACTER, Class, Counts, Edge, Length, Node, Part};

/// Most branches of a choice, and characters of a branch, that are compared. The work grows with the square of both.
const COMPARED_MAX: usize = 64;

// Each character beyond ASCII is of one of these kinds.
const DIGIT: u8 = 1;
const LETTER: u8 = 2;
const SPACE: u8 = 4;
const OTHER: u8 = 8;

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

pub(super) fn crate_agrees(root: &Node) -> bool {
    is_greedy(root) && (is_longest_first(&items_of(root)) || is_divided_alike(root))
}

fn is_greedy(node: &Node) -> bool {
    // The crate does not count the groups within `{0}`.
    !matches!(node.part, Part::Look { .. } | Part::Reference(..) | Part::Repeat(_, Counts { max: Some(0), .. }))
        && node.prefers != Some(Length::Shortest)
        && node.part.inner().into_iter().all(is_greedy)
}

/// A match that must reach the end of the text has only one length. PostgreSQL then makes each part as long as
/// possible, from the left. Neighbours without groups are one part.
fn is_divided_alike(root: &Node) -> bool {
    let Part::Sequence(nodes) = &root.part else { return false };
    let reaches_end = items_of(root).last().is_some_and(|last| match &last.part {
        Part::Repeat(inner, Counts { max: None, .. }) => {
            class_of(inner).is_some_and(|class| class.text == ANY_CHARACTER)
        }
        part => matches!(part, Part::Edge(Edge::TextEnd)),
    });
    let divided = nodes.iter().rposition(|node| node.has_groups).map_or(0, |last| last + 1);
    let mut parts = nodes[..divided].chunk_by(|left, right| !left.has_groups && !right.has_groups);
    reaches_end && parts.all(|part| is_longest_first(&part.iter().flat_map(items_of).collect::<Vec<_>>()))
}

/// Whether the first path to any set of allowed ends is the longest, and has PostgreSQL's groups. That holds for
/// deterministic items that are followed by monotonic ones.
fn is_longest_first(items: &[&Node]) -> bool {
    let (head, tail) = items.split_at(items.iter().rposition(|item| !is_monotonic(item)).map_or(0, |last| last + 1));
    head.is_empty() || are_deterministic(head, first_of_all(tail, Lookahead::END))
}

/// Whether the later start and the later end of any two matches of the item also make a match. In a sequence of such
/// items, the greedy path is ahead of all other paths after every item.
fn is_monotonic(item: &Node) -> bool {
    match &item.part {
        Part::Repeat(inner, _) => class_of(inner).is_some(),
        Part::Choice(branches) if branches.len() <= COMPARED_MAX => {
            let Some(words) = branches.iter().map(word_of).collect::<Option<Vec<_>>>() else { return false };
            words.iter().all(|long| words.iter().all(|short| !may_contain(long, short)))
        }
        part => matches!(part, Part::One(_) | Part::Edge(_)),
    }
}

fn word_of(branch: &Node) -> Option<Vec<Lookahead>> {
    let items = Some(items_of(branch)).filter(|items| (1..=COMPARED_MAX).contains(&items.len()))?;
    items.into_iter().map(|item| class_of(item).map(Lookahead::of)).collect()
}

fn may_contain(long: &[Lookahead], short: &[Lookahead]) -> bool {
    short.len() < long.len() && long.windows(short.len()).any(|part| !excludes(part, short))
}

/// Whether the text decides every fork: if the first branch matches, the others fail or give a shorter match. A match
/// then has only one path. `follow` is the lookahead after the nodes.
fn are_deterministic(nodes: &[&Node], follow: Lookahead) -> bool {
    nodes.iter().try_rfold(follow, |follow, node| is_deterministic(node, follow).then(|| first(node, follow))).is_some()
}

fn is_deterministic(node: &Node, follow: Lookahead) -> bool {
    match &node.part {
        Part::Choice(branches) if branches.len() > COMPARED_MAX => false,
        Part::Choice(branches) => {
            let prefixes: Vec<_> = branches.iter().map(|branch| prefix_of(branch, follow)).collect();
            prefixes.iter().enumerate().all(|(at, later)| prefixes[..at].iter().all(|earlier| excludes(earlier, later)))
                && branches.iter().all(|branch| is_deterministic(branch, follow))
        }
        Part::Repeat(inner, Counts { min, max }) => {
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
fn prefix_of(branch: &Node, follow: Lookahead) -> Vec<Lookahead> {
    let items = items_of(branch);
    let mut prefix: Vec<_> = items.iter().copied().map_while(class_of).take(COMPARED_MAX).map(Lookahead::of).collect();
    prefix.push(first_of_all(&items[prefix.len()..], follow));
    prefix
}

fn excludes(earlier: &[Lookahead], later: &[Lookahead]) -> bool {
    earlier.iter().zip(later).any(|(earlier, later)| earlier.excludes(*later))
}

/// The lookahead before a node, given the one after it.
fn first(node: &Node, follow: Lookahead) -> Lookahead {
    match &node.part {
        Part::One(class) => Lookahead::of(class),
        Part::Choice(branches) => {
            branches.iter().map(|branch| first(branch, follow)).fold(Lookahead::default(), Lookahead::union)
        }
        Part::Repeat(inner, Counts { min: 0, .. }) => first(inner, follow).union(follow),
        part => first_of_all(&part.inner(), follow),
    }
}

fn first_of_all(nodes: &[&Node], follow: Lookahead) -> Lookahead {
    nodes.iter().rfold(follow, |follow, node| first(node, follow))
}

/// The node as a flat sequence, without its parentheses.
fn items_of(node: &Node) -> Vec<&Node> {
    match node.part {
        Part::Group(..) | Part::Sequence(_) => node.part.inner().into_iter().flat_map(items_of).collect(),
        _ => vec![node],
    }
}

fn class_of(node: &Node) -> Option<&Class> {
    if let Part::One(class) = &node.part { Some(class) } else { None }
}

impl Lookahead {
    const END: Self = Self { ascii: 0, kinds: 0, may_end: true };

    fn of(class: &Class) -> Self {
        let ascii = (0..128_u8).filter(|code| class.has(char::from(*code))).fold(0, |bits, code| bits | 1 << code);
        Self { ascii, kinds: kinds_of(class), may_end: false }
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

fn kinds_of(class: &Class) -> u8 {
    let text = &class.text;
    if !text.is_ascii() || text.starts_with("[^") || text == ANY_CHARACTER {
        return DIGIT | LETTER | SPACE | OTHER;
    }
    // The Kelvin sign and the long s are the only other cases of ASCII letters.
    let folded = if class.ignores_case && (class.has('k') || class.has('s')) { LETTER } else { 0 };
    let word = DIGIT | LETTER;
    let escapes = [(r"\d", DIGIT), (r"\D", !DIGIT), (r"\s", SPACE), (r"\S", !SPACE), (r"\w", word), (r"\W", !word)];
    escapes.into_iter().filter(|(escape, _)| text.contains(escape)).fold(folded, |all, (_, kinds)| all | kinds)
}
