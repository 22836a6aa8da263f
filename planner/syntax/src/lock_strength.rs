//! The four strengths of a row lock. sqlparser knows only FOR UPDATE and FOR SHARE, so in a tree the weaker form of
//! each has a marker as the first part of its name after OF.

use sqlparser::ast::{Ident, LockClause, LockType, ObjectName, ObjectNamePart};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

use crate::keywords::keyword;

const WEAKER_MARKER: &str = "meridian.weaker";

/// Takes the marker's place while a tree is printed. No SQL text has this character.
const PRINTED_MARKER: &str = "\0";

/// The weakest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LockStrength {
    KeyShare,
    Share,
    NoKeyUpdate,
    Update,
}

impl LockStrength {
    #[must_use]
    pub fn of_clause(clause: &LockClause) -> Self {
        match (clause.lock_type, has_marker(clause)) {
            (LockType::Share, true) => Self::KeyShare,
            (LockType::Share, false) => Self::Share,
            (LockType::Update, true) => Self::NoKeyUpdate,
            (LockType::Update, false) => Self::Update,
        }
    }

    /// The words of the clause.
    #[must_use]
    pub fn words(self) -> &'static str {
        match self {
            Self::KeyShare => "FOR KEY SHARE",
            Self::Share => "FOR SHARE",
            Self::NoKeyUpdate => "FOR NO KEY UPDATE",
            Self::Update => "FOR UPDATE",
        }
    }
}

/// The name that was written after OF.
#[must_use]
pub fn locked_name(clause: &LockClause) -> Option<ObjectName> {
    let written = &clause.of.as_ref()?.0[usize::from(has_marker(clause))..];
    (!written.is_empty()).then(|| ObjectName(written.to_vec()))
}

fn has_marker(clause: &LockClause) -> bool {
    let first = clause.of.as_ref().and_then(|name| name.0.first()?.as_ident());
    first.is_some_and(|part| part.value == WEAKER_MARKER)
}

/// Replaces the words NO KEY or KEY by the marker, in the clause that starts at `at`.
pub(crate) fn mark_weaker_lock(tokens: &mut Vec<TokenWithSpan>, at: usize) {
    let word_at = |position: usize| tokens.get(position).map_or(Keyword::NoKeyword, keyword);
    let kind = if word_at(at + 1) == Keyword::NO { at + 3 } else { at + 2 };
    if !matches!(word_at(kind), Keyword::UPDATE | Keyword::SHARE) {
        return;
    }

    let span = tokens[kind].span;
    let placed = |token| TokenWithSpan::new(token, span);
    let marker = placed(Token::make_word(WEAKER_MARKER, Some('"')));
    if word_at(kind + 1) == Keyword::OF {
        // `OF a, b` becomes one clause for each table.
        if tokens.get(kind + 3).is_some_and(|next| next.token == Token::Comma) {
            let clause = tokens[at..kind + 2].to_vec();
            tokens.splice(kind + 3..kind + 4, clause);
        }
        tokens.splice(kind + 2..kind + 2, [marker, placed(Token::Period)]);
    } else {
        tokens.splice(kind + 1..kind + 1, [placed(Token::make_keyword("OF")), marker]);
    }

    tokens.drain(at + 1..kind);
}

/// Prepares a clause for printing. [`with_weaker_locks`] completes the printed text.
pub(crate) fn prepare_printing(clause: &mut LockClause) {
    if has_marker(clause)
        && let Some(name) = &mut clause.of
    {
        name.0[0] = ObjectNamePart::Identifier(Ident::new(PRINTED_MARKER));
    }
}

pub(crate) fn with_weaker_locks(mut text: String) -> String {
    if !text.contains(PRINTED_MARKER) {
        return text;
    }

    for (printed, meant) in
        [(LockStrength::Update, LockStrength::NoKeyUpdate), (LockStrength::Share, LockStrength::KeyShare)]
    {
        let marked = format!("{} OF {PRINTED_MARKER}", printed.words());
        text = text.replace(&format!("{marked}."), &format!("{} OF ", meant.words())).replace(&marked, meant.words());
    }
    text
}
