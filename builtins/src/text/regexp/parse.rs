//! Reads PostgreSQL's advanced regular expressions. As in released versions, `\b` and `\B` mean `\y` and `\Y`.

use std::sync::Arc;

use datafusion::common::{DataFusionError, Result};

use super::classes::{ANY_CHARACTER, CharacterClass, ClassBuilder};
use super::tree::{
    DEPTH_MAX, LengthPreference, RegexAnchor, RegexNode, RegexNodeKind, RegexOptions, RegexTree, RepeatBounds, invalid,
    too_complex,
};

/// PostgreSQL's highest count in braces.
const COUNT_MAX: usize = 255;
/// Longest pattern. Its tree takes about 200 bytes for each character.
const PATTERN_BYTES_MAX: usize = 64 << 10;

pub(super) fn parse(pattern: &str, options: RegexOptions) -> Result<RegexTree> {
    if pattern.len() > PATTERN_BYTES_MAX && !options.is_literal {
        return Err(too_complex());
    }
    let mut parser =
        Parser { rest: pattern, options, groups: Vec::new(), depth: 0, is_looking: false, has_words: false };
    parser.prefixes()?;
    let RegexOptions { ignores_case, letters, .. } = parser.options;
    let root = match parser.options.is_literal {
        // A literal text is plain, so only the crate sees it. It needs no node for each character.
        true => {
            let characters = std::mem::take(&mut parser.rest).chars();
            let text: String = characters.map(|one| CharacterClass::of(one, letters, ignores_case).text).collect();
            RegexNode::new(RegexNodeKind::One(CharacterClass::new(text)))
        }
        false => parser.choice()?,
    };
    if !parser.rest.is_empty() {
        return Err(invalid("parentheses () not balanced"));
    }
    let word = parser.has_words.then(|| CharacterClass::word(letters));
    Ok(RegexTree { root, groups: parser.groups.len(), ignores_case, letters, word })
}

struct Parser<'a> {
    rest: &'a str,
    options: RegexOptions,
    /// The pattern of each group so far; `None` while the group is open.
    groups: Vec<Option<Arc<RegexNode>>>,
    depth: usize,
    /// Whether a lookahead or lookbehind is open. Its parentheses make no groups.
    is_looking: bool,
    /// Whether the pattern so far looks for the edge of a word.
    has_words: bool,
}

/// A part of brackets.
enum Member<'a> {
    Character(char),
    Class { name: &'a str, is_negated: bool },
}

impl<'a> Parser<'a> {
    fn eat(&mut self, mark: &str) -> bool {
        self.rest.strip_prefix(mark).inspect(|rest| self.rest = rest).is_some()
    }

    fn next(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|next| self.rest = &self.rest[next.len_utf8()..])
    }

    /// Reads at most `most` digits.
    fn number(&mut self, radix: u32, most: usize) -> Option<u32> {
        let (digits, rest) = self.rest.split_at(self.rest.chars().take(most).take_while(|c| c.is_digit(radix)).count());
        self.rest = rest;
        (!digits.is_empty()).then(|| u32::from_str_radix(digits, radix).unwrap_or(u32::MAX))
    }

    /// `***=`, `***:` and options such as `(?i)`.
    fn prefixes(&mut self) -> Result<()> {
        if self.options.is_literal || self.eat("***=") {
            self.options.is_literal = true;
            return Ok(());
        }
        self.eat("***:");
        if self.rest.strip_prefix("(?").is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_alphabetic())) {
            self.eat("(?");
            while !self.eat(")") {
                if !self.next().is_some_and(|flag| self.options.set(flag)) {
                    return Err(invalid("invalid embedded option"));
                }
            }
        }
        Ok(())
    }

    fn skip_comments(&mut self) {
        loop {
            if self.options.is_expanded {
                self.rest = self.rest.trim_start();
            }
            let end = match () {
                () if self.eat("(?#") => ')',
                () if self.options.is_expanded && self.eat("#") => '\n',
                () => return,
            };
            self.rest = self.rest.split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn choice(&mut self) -> Result<RegexNode> {
        self.depth += 1;
        if self.depth > DEPTH_MAX / 2 {
            return Err(too_complex());
        }
        let mut branches = vec![self.sequence()?];
        while self.eat("|") {
            branches.push(self.sequence()?);
        }
        self.depth -= 1;
        let node =
            if branches.len() == 1 { branches.remove(0) } else { RegexNode::new(RegexNodeKind::Choice(branches)) };
        if node.depth > DEPTH_MAX { Err(too_complex()) } else { Ok(node) }
    }

    fn sequence(&mut self) -> Result<RegexNode> {
        let mut nodes = Vec::new();
        self.skip_comments();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            if self.quantifier()?.is_some() {
                return Err(invalid("quantifier operand invalid"));
            }
            let atom = self.atom()?;
            self.has_words |= matches!(atom.part, RegexNodeKind::Edge(edge) if edge.is_of_word());
            self.skip_comments();
            let is_constraint = matches!(atom.part, RegexNodeKind::Edge(_) | RegexNodeKind::Look { .. });
            nodes.push(match if is_constraint { None } else { self.quantifier()? } {
                Some((counts, prefers)) => {
                    let repeat = RegexNode::new(RegexNodeKind::Repeat(Box::new(atom), counts));
                    RegexNode { prefers: prefers.or(repeat.prefers), ..repeat }
                }
                None => atom,
            });
            self.skip_comments();
        }
        Ok(RegexNode::new(RegexNodeKind::Sequence(nodes)))
    }

    /// `{m}` prefers no length of its own.
    fn quantifier(&mut self) -> Result<Option<(RepeatBounds, Option<LengthPreference>)>> {
        let (counts, is_fixed) = match self.rest.as_bytes() {
            [b'{', b'0'..=b'9', ..] => self.bounds()?,
            _ if self.eat("*") => (RepeatBounds { min: 0, max: None }, false),
            _ if self.eat("+") => (RepeatBounds { min: 1, max: None }, false),
            _ if self.eat("?") => (RepeatBounds { min: 0, max: Some(1) }, false),
            _ => return Ok(None),
        };
        let length = if self.eat("?") { LengthPreference::Shortest } else { LengthPreference::Longest };
        Ok(Some((counts, (!is_fixed).then_some(length))))
    }

    fn bounds(&mut self) -> Result<(RepeatBounds, bool)> {
        self.eat("{");
        let min = self.number(10, usize::MAX).unwrap_or(0) as usize;
        let is_fixed = !self.eat(",");
        let max = if is_fixed { Some(min) } else { self.number(10, usize::MAX).map(|max| max as usize) };
        if self.rest.is_empty() {
            return Err(invalid("braces {} not balanced"));
        }
        if !self.eat("}") || !(min..=COUNT_MAX).contains(&max.unwrap_or(min)) {
            return Err(invalid("invalid repetition count(s)"));
        }
        Ok((RepeatBounds { min, max }, is_fixed))
    }

    fn atom(&mut self) -> Result<RegexNode> {
        let RegexOptions { stops_at_lines, anchors_at_lines, .. } = self.options;
        Ok(RegexNode::new(match self.next() {
            Some('(') => self.parenthesis()?,
            Some('[') if self.eat("[:<:]]") => RegexNodeKind::Edge(RegexAnchor::WordStart),
            Some('[') if self.eat("[:>:]]") => RegexNodeKind::Edge(RegexAnchor::WordEnd),
            Some('[') => RegexNodeKind::One(self.brackets()?),
            Some('.') => RegexNodeKind::One(CharacterClass::new(if stops_at_lines { "[^\\n]" } else { ANY_CHARACTER })),
            Some('^') => {
                RegexNodeKind::Edge(if anchors_at_lines { RegexAnchor::LineStart } else { RegexAnchor::TextStart })
            }
            Some('$') => {
                RegexNodeKind::Edge(if anchors_at_lines { RegexAnchor::LineEnd } else { RegexAnchor::TextEnd })
            }
            Some('\\') | None => self.escape()?,
            Some(other) => RegexNodeKind::One(self.class_of(Member::Character(other))),
        }))
    }

    fn parenthesis(&mut self) -> Result<RegexNodeKind> {
        let part = if let Some(mark) = ["?=", "?!", "?<=", "?<!"].into_iter().find(|mark| self.eat(mark)) {
            let was_looking = std::mem::replace(&mut self.is_looking, true);
            let inner = Box::new(self.choice()?);
            self.is_looking = was_looking;
            RegexNodeKind::Look { inner, is_behind: mark.contains('<'), is_negated: mark.contains('!') }
        } else if self.eat("?:") || self.is_looking {
            RegexNodeKind::Sequence(vec![self.choice()?])
        } else {
            self.groups.push(None);
            let number = self.groups.len();
            let inner = Arc::new(self.choice()?);
            self.groups[number - 1] = Some(Arc::clone(&inner));
            RegexNodeKind::Group(number, inner)
        };
        if self.eat(")") { Ok(part) } else { Err(invalid("parentheses () not balanced")) }
    }

    fn escape(&mut self) -> Result<RegexNodeKind> {
        let edge = match self.rest.chars().next() {
            Some('A') => RegexAnchor::TextStart,
            Some('Z') => RegexAnchor::TextEnd,
            Some('m') => RegexAnchor::WordStart,
            Some('M') => RegexAnchor::WordEnd,
            Some('y' | 'b') => RegexAnchor::Word,
            Some('Y' | 'B') => RegexAnchor::NoWord,
            Some('1'..='9') if let Some(reference) = self.reference()? => return Ok(reference),
            _ => {
                let member = self.escaped_member()?;
                return Ok(RegexNodeKind::One(self.class_of(member)));
            }
        };
        self.next();
        Ok(RegexNodeKind::Edge(edge))
    }

    fn class_of(&self, member: Member<'_>) -> CharacterClass {
        let RegexOptions { ignores_case, letters, .. } = self.options;
        match member {
            Member::Character(character) => CharacterClass::of(character, letters, ignores_case),
            Member::Class { name, is_negated } => {
                let mut builder = ClassBuilder::new(letters, ignores_case);
                builder.add_class(name, is_negated);
                builder.finish(false)
            }
        }
    }

    /// `None` for several digits that number no group. They are a character's octal code.
    fn reference(&mut self) -> Result<Option<RegexNodeKind>> {
        let before = self.rest;
        let number = self.number(10, usize::MAX).unwrap_or(0) as usize;
        if number > 9 && number > self.groups.len() {
            self.rest = before;
            return Ok(None);
        }
        match self.groups.get(number - 1).filter(|_| !self.is_looking) {
            Some(Some(group)) => Ok(Some(RegexNodeKind::Reference(number, Arc::clone(group)))),
            _ => Err(invalid("invalid backreference number")),
        }
    }

    fn escaped_member(&mut self) -> Result<Member<'a>> {
        let code = match self.rest.starts_with(|first: char| first.is_digit(8)) {
            true => self.number(8, 3),
            false => match self.next().ok_or_else(invalid_escape)? {
                letter @ ('d' | 'D') => return Ok(Member::Class { name: "digit", is_negated: letter == 'D' }),
                letter @ ('s' | 'S') => return Ok(Member::Class { name: "space", is_negated: letter == 'S' }),
                letter @ ('w' | 'W') => return Ok(Member::Class { name: "word", is_negated: letter == 'W' }),
                'a' => Some(7),
                'b' => Some(8),
                't' => Some(9),
                'n' => Some(10),
                'v' => Some(11),
                'f' => Some(12),
                'r' => Some(13),
                'e' => Some(27),
                'B' => Some('\\'.into()),
                'c' => self.next().map(|letter| u32::from(letter) & 31),
                'x' => self.number(16, usize::MAX),
                'u' => self.code_of(4),
                'U' => self.code_of(8),
                other => (!other.is_ascii_alphanumeric()).then_some(other.into()),
            },
        };
        code.and_then(char::from_u32).map(Member::Character).ok_or_else(invalid_escape)
    }

    fn code_of(&mut self, digits: usize) -> Option<u32> {
        let before = self.rest.len();
        self.number(16, digits).filter(|_| before - self.rest.len() == digits)
    }

    /// The set after an opening bracket.
    fn brackets(&mut self) -> Result<CharacterClass> {
        let is_negated = self.eat("^");
        let mut builder = ClassBuilder::new(self.options.letters, self.options.ignores_case);
        // A closing bracket at the start is an ordinary character.
        while builder.is_empty() || !self.eat("]") {
            let first = self.member()?;
            let is_range = !self.rest.starts_with("-]") && self.eat("-");
            match (first, is_range.then(|| self.member()).transpose()?) {
                (Member::Character(only), None) => builder.add_range(only, only),
                (Member::Class { name, is_negated }, None) => builder.add_class(name, is_negated),
                (Member::Character(first), Some(Member::Character(last))) if first <= last => {
                    builder.add_range(first, last)
                }
                _ => return Err(invalid("invalid character range")),
            }
        }

        if is_negated && self.options.stops_at_lines {
            builder.add_range('\n', '\n');
        }
        Ok(builder.finish(is_negated))
    }

    fn member(&mut self) -> Result<Member<'a>> {
        let unbalanced = || invalid("brackets [] not balanced");
        for (open, close) in [("[:", ":]"), ("[.", ".]"), ("[=", "=]")] {
            if self.eat(open) {
                let (name, rest) = self.rest.split_once(close).ok_or_else(unbalanced)?;
                self.rest = rest;
                return match open {
                    "[:" if self.options.letters.class(name).is_some() => Ok(Member::Class { name, is_negated: false }),
                    "[:" => Err(invalid("invalid character class")),
                    _ => name.parse().map(Member::Character).map_err(|_| invalid("invalid collating element")),
                };
            }
        }
        match self.next().ok_or_else(unbalanced)? {
            '\\' => self.escaped_member(),
            other => Ok(Member::Character(other)),
        }
    }
}

fn invalid_escape() -> DataFusionError {
    invalid("invalid escape \\ sequence")
}

/// A pattern in the crate's own syntax, with PostgreSQL's escapes for the edges of words and of the text.
pub(super) fn translate(pattern: &str) -> String {
    let (mut out, mut characters) = (String::with_capacity(pattern.len()), pattern.chars());
    while let Some(character) = characters.next() {
        out.push(character);
        match characters.clone().next().filter(|_| character == '\\') {
            None => continue,
            Some('m') => out.push_str("b{start}"),
            Some('M') => out.push_str("b{end}"),
            Some('y') => out.push('b'),
            Some('Y') => out.push('B'),
            Some('Z') => out.push('z'),
            Some(other) => out.push(other),
        }
        characters.next();
    }
    out
}
