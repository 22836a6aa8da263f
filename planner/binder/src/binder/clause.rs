//! The clauses that can hold an expression, and their restrictions.

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClauseKind {
    #[default]
    Select,
    Where,
    JoinCondition,
    GroupBy,
    Having,
    Qualify,
    OrderBy,
    WindowDefinition,
    Filter,
    Limit,
    Offset,
    FunctionInFrom,
    Values,
    /// The only row of an INSERT, which may have functions that return sets.
    SingleRow,
    Update,
    Returning,
    MergeCondition,
    Default,
    Check,
    Generation,
    IndexExpression,
    IndexPredicate,
    Transform,
    CopyCondition,
    Argument,
    CallArgument,
}

impl ClauseKind {
    /// Whether the clause belongs to the definition of a table or a domain.
    pub(super) fn is_of_table(self) -> bool {
        matches!(self, Self::Default | Self::Check | Self::Generation | Self::IndexExpression | Self::IndexPredicate)
    }

    /// The clause in PostgreSQL's errors about aggregates, windows and sets.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Select => "SELECT",
            Self::Where => "WHERE",
            Self::JoinCondition => "JOIN conditions",
            Self::GroupBy => "GROUP BY",
            Self::Having => "HAVING",
            Self::Qualify => "QUALIFY",
            Self::OrderBy => "ORDER BY",
            Self::WindowDefinition => "window definitions",
            Self::Filter => "FILTER",
            Self::Limit => "LIMIT",
            Self::Offset => "OFFSET",
            Self::FunctionInFrom => "functions in FROM",
            Self::Values | Self::SingleRow => "VALUES",
            Self::Update => "UPDATE",
            Self::Returning => "RETURNING",
            Self::MergeCondition => "MERGE WHEN conditions",
            Self::Default => "DEFAULT expressions",
            Self::Check => "check constraints",
            Self::Generation => "column generation expressions",
            Self::IndexExpression => "index expressions",
            Self::IndexPredicate => "index predicates",
            Self::Transform => "transform expressions",
            Self::CopyCondition => "COPY FROM WHERE conditions",
            Self::Argument => "EXECUTE parameters",
            Self::CallArgument => "CALL arguments",
        }
    }

    /// The word before a condition.
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::Check => "CHECK",
            Self::MergeCondition => "WHEN",
            Self::JoinCondition => "JOIN/ON",
            Self::IndexPredicate | Self::CopyCondition => "WHERE",
            other => other.name(),
        }
    }

    pub(super) fn is_condition(self) -> bool {
        matches!(self, Self::Check | Self::IndexPredicate | Self::CopyCondition)
    }

    pub(super) fn allows_aggregates(self) -> bool {
        matches!(self, Self::Select | Self::Having | Self::Qualify | Self::OrderBy | Self::WindowDefinition)
    }

    pub(super) fn allows_windows(self) -> bool {
        matches!(self, Self::Select | Self::Qualify | Self::OrderBy)
    }

    pub(super) fn allows_sets(self) -> bool {
        matches!(self, Self::Select | Self::SingleRow | Self::GroupBy | Self::OrderBy | Self::WindowDefinition)
    }

    pub(super) fn allows_subqueries(self) -> bool {
        use ClauseKind::{
            Argument, Check, CopyCondition, Default, Generation, IndexExpression, IndexPredicate, Transform,
        };
        !matches!(
            self,
            Default | Check | Generation | IndexExpression | IndexPredicate | Transform | CopyCondition | Argument
        )
    }
}
