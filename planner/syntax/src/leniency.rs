//! The kinds of syntax that Meridian accepts and PostgreSQL's grammar rejects. The manual lists each kind, and a test
//! compares both parsers to prove that there is no other. The record belongs to the thread, since the parsers of all
//! statements add to it.

use std::cell::Cell;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyntaxExtension {
    ReservedName,
    StringName,
    BareLabel,
    MissingAlias,
    MissingWord,
    MissingParentheses,
    EmptyList,
    ChainedComparison,
    ClauseOrder,
    TypedValue,
    OtherSpelling,
    OtherFeature,
    IdleClause,
}

thread_local! {
    /// One bit for each kind.
    static USED: Cell<u32> = const { Cell::new(0) };
}

impl SyntaxExtension {
    pub const ALL: [Self; 13] = [
        Self::ReservedName,
        Self::StringName,
        Self::BareLabel,
        Self::MissingAlias,
        Self::MissingWord,
        Self::MissingParentheses,
        Self::EmptyList,
        Self::ChainedComparison,
        Self::ClauseOrder,
        Self::TypedValue,
        Self::OtherSpelling,
        Self::OtherFeature,
        Self::IdleClause,
    ];

    /// The first cell of the kind's row in the manual.
    #[must_use]
    pub fn heading(self) -> &'static str {
        match self {
            Self::ReservedName => "a reserved word as a name",
            Self::StringName => "a string as a name",
            Self::BareLabel => "a label without AS",
            Self::MissingAlias => "a subquery without an alias",
            Self::MissingWord => "a word left out",
            Self::MissingParentheses => "parentheses left out",
            Self::EmptyList => "an empty list",
            Self::ChainedComparison => "a chain of comparisons",
            Self::ClauseOrder => "clauses in another order, or repeated",
            Self::TypedValue => "a type before a value that is no string",
            Self::OtherSpelling => "another spelling",
            Self::OtherFeature => "a feature of another database",
            Self::IdleClause => "a clause without effect",
        }
    }

    pub(crate) fn note(self) {
        USED.set(USED.get() | self.bit());
    }

    fn bit(self) -> u32 {
        1 << (self as u32)
    }
}

/// The result of a parser, and the extensions that it has met.
pub fn with_extensions<T>(parse: impl FnOnce() -> T) -> (T, Vec<SyntaxExtension>) {
    USED.set(0);
    let parsed = parse();
    let used = USED.take();
    (parsed, SyntaxExtension::ALL.into_iter().filter(|extension| used & extension.bit() != 0).collect())
}
