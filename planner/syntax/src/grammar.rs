//! The rules by which a routine's text is read. The catalog stores a body as its author wrote it, so the body keeps its
//! meaning only under the rules of its time. The choice belongs to the thread, since the parsers of all statements need
//! it.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum SqlGrammar {
    #[default]
    Current,
    /// The rules of 0.3.0, by which a join without a condition is a cross join.
    Second,
    /// The rules of the releases up to 0.2.0, which also ignore more clauses and read some names as keywords.
    Legacy,
}

thread_local! {
    static ACTIVE: Cell<SqlGrammar> = const { Cell::new(SqlGrammar::Current) };
}

/// Restores the outer grammar, also when the parser is interrupted by a panic.
struct GrammarGuard(SqlGrammar);

impl SqlGrammar {
    /// Runs a parser under these rules.
    pub fn apply<T>(self, parse: impl FnOnce() -> T) -> T {
        let _guard = GrammarGuard(ACTIVE.replace(self));
        parse()
    }

    pub(crate) fn active() -> Self {
        ACTIVE.get()
    }
}

impl Drop for GrammarGuard {
    fn drop(&mut self) {
        ACTIVE.set(self.0);
    }
}

pub(crate) fn is_legacy() -> bool {
    SqlGrammar::active() == SqlGrammar::Legacy
}
