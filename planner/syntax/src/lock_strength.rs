//! The four strengths of a row lock. sqlparser knows only FOR UPDATE and FOR SHARE, so in a tree the weaker form of
//! each has an extra part at the start of its name after OF.

use sqlparser::ast::{Ident, LockClause, LockType, NonBlock, ObjectName, ObjectNamePart};

use crate::extra_nodes::extra_part;

/// Takes that part's place while a tree is printed. No SQL text has this character.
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
        match (clause.lock_type, is_weaker(clause)) {
            (LockType::Share, true) => Self::KeyShare,
            (LockType::Share, false) => Self::Share,
            (LockType::Update, true) => Self::NoKeyUpdate,
            (LockType::Update, false) => Self::Update,
        }
    }

    pub(crate) fn to_clause(self, table: Option<ObjectName>, nonblock: Option<NonBlock>) -> LockClause {
        let lock_type = if self >= Self::NoKeyUpdate { LockType::Update } else { LockType::Share };
        let mut of = table;
        if matches!(self, Self::KeyShare | Self::NoKeyUpdate) {
            of.get_or_insert_with(|| ObjectName(Vec::new())).0.insert(0, extra_part(Ident::new("KEY")));
        }
        LockClause { lock_type, of, nonblock }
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
    let written = &clause.of.as_ref()?.0[usize::from(is_weaker(clause))..];
    (!written.is_empty()).then(|| ObjectName(written.to_vec()))
}

fn is_weaker(clause: &LockClause) -> bool {
    clause.of.as_ref().is_some_and(|name| matches!(name.0.first(), Some(ObjectNamePart::Function(_))))
}

/// Prepares a clause for printing. [`with_weaker_locks`] completes the printed text.
pub(crate) fn prepare_printing(clause: &mut LockClause) {
    if is_weaker(clause)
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
