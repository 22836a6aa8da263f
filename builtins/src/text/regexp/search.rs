//! Finds the match that PostgreSQL prefers, in two steps. Sets of positions give all ends of a match. The match is then
//! divided among the nodes, earlier ones first, to find its groups. Only back references can make a division fail.

use std::collections::BTreeSet;
use std::ops::Range;

use datafusion::common::Result;

use super::tree::{LengthPreference, RegexNode, RegexNodeKind, RegexTree, RepeatBounds, too_complex};

/// Steps that one search may take, and more for each byte of its text. Nothing else could stop a search.
const STEPS_MAX: usize = 20_000_000;
const STEPS_PER_BYTE: usize = 200;

type Spans = Vec<Option<Range<usize>>>;
/// Byte positions in ascending order.
type Positions = Vec<usize>;

pub(super) struct RegexSearch<'a> {
    tree: &'a RegexTree,
    text: &'a str,
    spans: Spans,
    steps: usize,
}

#[derive(Clone, Copy)]
struct SearchMode {
    is_backward: bool,
    /// The farthest position.
    limit: usize,
    /// Whether constraints always hold, as in the pattern that stands for a back reference.
    is_loose: bool,
}

/// The next span of a division.
enum NextSpan<'a> {
    Finished,
    Impossible,
    /// A node, the positions from which the rest can match, and whether the node must take a character.
    Next(&'a RegexNode, &'a [usize], bool),
}

impl SearchMode {
    fn forward(limit: usize) -> Self {
        Self { is_backward: false, limit, is_loose: false }
    }

    fn backward(limit: usize) -> Self {
        Self { is_backward: true, limit, is_loose: false }
    }
}

impl<'a> RegexSearch<'a> {
    pub(super) fn new(tree: &'a RegexTree, text: &'a str) -> Self {
        Self { tree, text, spans: vec![None; tree.groups + 1], steps: 0 }
    }

    /// The preferred match among those that start where `known` does.
    pub(super) fn like(mut self, known: Range<usize>) -> Result<Option<Spans>> {
        let limit =
            if self.tree.root.prefers == Some(LengthPreference::Shortest) { known.end } else { self.text.len() };
        Ok(self.matches_at(known.start, limit)?.then_some(self.spans))
    }

    pub(super) fn first_from(mut self, start: usize) -> Result<Option<Spans>> {
        let text = self.text;
        let mut starts = (start..=text.len()).filter(|at| text.is_char_boundary(*at));
        // Failed attempts may each read the whole text. One pass from the end then finds the starts that are left.
        while self.steps / 16 <= text.len() {
            let Some(at) = starts.next() else { return Ok(None) };
            if self.matches_at(at, text.len())? {
                return Ok(Some(self.spans));
            }
        }
        let ends: Positions = starts.collect();
        let way = SearchMode::backward(ends.first().copied().unwrap_or(text.len()));
        for at in self.reach(&self.tree.root, ends, way)? {
            if self.matches_at(at, text.len())? {
                return Ok(Some(self.spans));
            }
        }
        Ok(None)
    }

    fn matches_at(&mut self, start: usize, limit: usize) -> Result<bool> {
        let root = &self.tree.root;
        let mut ends = best_last(self.reach(root, vec![start], SearchMode::forward(limit))?, root.prefers);
        while let Some(end) = ends.pop() {
            self.spans.fill(None);
            if self.divide(root, start..end)? {
                self.spans[0] = Some(start..end);
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn spend(&mut self, steps: usize) -> Result<()> {
        self.steps += steps;
        if self.steps > STEPS_MAX + STEPS_PER_BYTE * self.text.len() { Err(too_complex()) } else { Ok(()) }
    }

    /// The positions to which a node leads from any of `from`.
    fn reach(&mut self, node: &RegexNode, mut from: Positions, way: SearchMode) -> Result<Positions> {
        if from.is_empty() {
            return Ok(from);
        }
        self.spend(from.len())?;
        let text = self.text;
        match &node.part {
            RegexNodeKind::One(class) => from.retain_mut(|at| {
                let next = match way.is_backward {
                    true => text[way.limit..*at].chars().next_back().inspect(|next| *at -= next.len_utf8()),
                    false => text[*at..way.limit].chars().next().inspect(|next| *at += next.len_utf8()),
                };
                next.is_some_and(|next| class.has(next))
            }),
            RegexNodeKind::Edge(_) | RegexNodeKind::Look { .. } if way.is_loose => {}
            RegexNodeKind::Edge(edge) => from.retain(|at| edge.is_at(text, *at, self.tree.word.as_ref())),
            RegexNodeKind::Look { inner, is_behind, is_negated } => {
                let way = if *is_behind { SearchMode::backward(0) } else { SearchMode::forward(text.len()) };
                for at in std::mem::take(&mut from) {
                    from.extend((self.reach(inner, vec![at], way)?.is_empty() == *is_negated).then_some(at));
                }
            }
            RegexNodeKind::Group(_, inner) => return self.reach(inner, from, way),
            RegexNodeKind::Reference(_, group) => return self.reach(group, from, SearchMode { is_loose: true, ..way }),
            RegexNodeKind::Sequence(nodes) if way.is_backward => {
                return nodes.iter().rev().try_fold(from, |from, node| self.reach(node, from, way));
            }
            RegexNodeKind::Sequence(nodes) => {
                return nodes.iter().try_fold(from, |from, node| self.reach(node, from, way));
            }
            RegexNodeKind::Choice(nodes) => {
                let ends = nodes.iter().map(|node| self.reach(node, from.clone(), way));
                from = ends.collect::<Result<Vec<_>>>()?.concat();
                from.sort_unstable();
                from.dedup();
            }
            RegexNodeKind::Repeat(inner, counts) => return self.repeat(inner, *counts, from, way),
        }
        Ok(from)
    }

    fn repeat(
        &mut self,
        inner: &RegexNode,
        counts: RepeatBounds,
        from: Positions,
        way: SearchMode,
    ) -> Result<Positions> {
        let mut newest = (0..counts.min).try_fold(from, |from, _| self.reach(inner, from, way))?;
        let mut all: BTreeSet<usize> = newest.iter().copied().collect();
        for _ in counts.min..counts.max.unwrap_or(usize::MAX) {
            newest = self.reach(inner, newest, way)?;
            newest.retain(|at| all.insert(*at));
            if newest.is_empty() {
                break;
            }
        }
        Ok(all.into_iter().collect())
    }

    fn spans_whole(&mut self, node: &RegexNode, span: &Range<usize>) -> Result<bool> {
        Ok(self.reach(node, vec![span.start], SearchMode::forward(span.end))?.last() == Some(&span.end))
    }

    /// Sets the groups within a node that reaches over `span`. Returns whether its back references hold.
    fn divide(&mut self, node: &RegexNode, span: Range<usize>) -> Result<bool> {
        if !node.has_groups && !node.has_references {
            return Ok(true);
        }
        self.spend(self.spans.len())?;
        match &node.part {
            RegexNodeKind::Group(number, inner) => {
                self.spans[*number] = Some(span.clone());
                self.divide(inner, span)
            }
            RegexNodeKind::Reference(number, _) => Ok(self.repeats_group(*number, &self.text[span])),
            RegexNodeKind::Choice(nodes) => {
                let before = self.spans.clone();
                for node in nodes {
                    if self.spans_whole(node, &span)? && self.divide(node, span.clone())? {
                        return Ok(true);
                    }
                    self.spans.clone_from(&before);
                }
                Ok(false)
            }
            RegexNodeKind::Sequence(nodes) => self.divide_sequence(nodes, span),
            RegexNodeKind::Repeat(_, RepeatBounds { max: Some(0), .. }) => Ok(true),
            RegexNodeKind::Repeat(inner, counts) if counts.min > 0 && !inner.has_references => {
                self.divide_last(inner, *counts, node.prefers, span)
            }
            RegexNodeKind::Repeat(inner, counts) => self.divide_repeats(inner, *counts, span),
            RegexNodeKind::One(_) | RegexNodeKind::Edge(_) | RegexNodeKind::Look { .. } => Ok(true),
        }
    }

    fn repeats_group(&self, number: usize, text: &str) -> bool {
        let Some(group) = self.spans[number].clone().map(|span| &self.text[span]) else { return false };
        let lower = |character| self.tree.letters.lower_character(character);
        group == text || (self.tree.ignores_case && group.chars().map(lower).eq(text.chars().map(lower)))
    }

    fn divide_sequence(&mut self, nodes: &[RegexNode], span: Range<usize>) -> Result<bool> {
        let mut ends = vec![vec![span.end]];
        for node in nodes[1..].iter().rev() {
            ends.push(self.reach(node, ends[ends.len() - 1].clone(), SearchMode::backward(span.start))?);
        }
        ends.reverse();
        self.pieces(span, false, &|count, _| match nodes.get(count) {
            Some(node) => NextSpan::Next(node, &ends[count], false),
            None => NextSpan::Finished,
        })
    }

    /// The groups of `x+` are those of the last `x` in `x*x`.
    fn divide_last(
        &mut self,
        inner: &RegexNode,
        counts: RepeatBounds,
        preference: Option<LengthPreference>,
        span: Range<usize>,
    ) -> Result<bool> {
        let fewer = RepeatBounds { min: counts.min - 1, max: counts.max.map(|max| max - 1) };
        let mut starts = self.repeat(inner, fewer, vec![span.start], SearchMode::forward(span.end))?;
        let possible = self.reach(inner, vec![span.end], SearchMode::backward(span.start))?;
        starts.retain(|at| possible.binary_search(at).is_ok());
        best_last(starts, preference).pop().map_or(Ok(false), |start| self.divide(inner, start..span.end))
    }

    fn divide_repeats(&mut self, inner: &RegexNode, counts: RepeatBounds, span: Range<usize>) -> Result<bool> {
        if matches!(inner.part, RegexNodeKind::Reference(number, _) if self.spans[number].is_none()) {
            return Ok(false);
        }
        if span.is_empty() && counts.min == 0 {
            // One empty round sets the groups.
            let before = self.spans.clone();
            if inner.prefers == Some(LengthPreference::Shortest)
                || !self.spans_whole(inner, &span)?
                || !self.divide(inner, span)?
            {
                self.spans = before;
            }
            return Ok(true);
        }
        let (end, any) = (span.end, RepeatBounds { min: 0, max: None });
        let ends = self.repeat(inner, any, vec![end], SearchMode::backward(span.start))?;
        self.pieces(span, true, &|count, at| match count {
            _ if at == end && count >= counts.min => NextSpan::Finished,
            _ if Some(count) == counts.max => NextSpan::Impossible,
            _ => NextSpan::Next(inner, &ends, count >= counts.min),
        })
    }

    /// Divides a span into pieces, each of its preferred length. `next` gets the number of pieces so far and their end.
    /// With `forgets`, each piece starts without the groups of the earlier ones.
    fn pieces<'n>(
        &mut self,
        span: Range<usize>,
        forgets: bool,
        next: &dyn Fn(usize, usize) -> NextSpan<'n>,
    ) -> Result<bool> {
        let (first, mut at) = (self.spans.clone(), span.start);
        // For each piece: its node, its start, the ends that are left to try, and the groups before it.
        let mut open: Vec<(&RegexNode, usize, Positions, Spans)> = Vec::new();
        loop {
            match next(open.len(), at) {
                NextSpan::Finished => return Ok(true),
                NextSpan::Impossible => {}
                NextSpan::Next(node, possible, must_advance) => {
                    let mut ends = self.reach(node, vec![at], SearchMode::forward(span.end))?;
                    ends.retain(|end| possible.binary_search(end).is_ok() && (*end > at || !must_advance));
                    let before = if forgets { first.clone() } else { self.spans.clone() };
                    open.push((node, at, best_last(ends, node.prefers), before));
                }
            }
            at = loop {
                let Some((node, start, ends, before)) = open.last_mut() else { return Ok(false) };
                let Some(end) = ends.pop() else {
                    open.pop();
                    continue;
                };
                self.spend(before.len())?;
                self.spans.clone_from(before);
                if self.divide(node, *start..end)? {
                    break end;
                }
            };
        }
    }
}

fn best_last(mut ends: Positions, prefers: Option<LengthPreference>) -> Positions {
    if prefers == Some(LengthPreference::Shortest) {
        ends.reverse();
    }
    ends
}
