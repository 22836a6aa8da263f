//! One random case: a few statements whose answers are compared, and the statement that puts the tables back.

use std::fmt;

#[derive(Clone, Debug, Default)]
pub struct RandomTrial {
    pub statements: Vec<String>,
    /// Runs last, also after an error.
    pub undo: Option<String>,
    /// Whether the queries sort by all their columns, so that the order of their rows counts.
    pub is_ordered: bool,
    /// Whether Meridian also answers with the pushdown of joins turned off.
    pub is_join: bool,
}

impl RandomTrial {
    pub fn of(query: String) -> Self {
        Self { statements: vec![query], ..Self::default() }
    }

    pub fn rolled_back(statements: Vec<String>) -> Self {
        let statements = [vec!["BEGIN".to_owned()], statements].concat();
        Self { statements, undo: Some("ROLLBACK".to_owned()), ..Self::default() }
    }
}

impl fmt::Display for RandomTrial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let statements: Vec<_> = self.statements.iter().chain(&self.undo).map(String::as_str).collect();
        write!(f, "{};", statements.join("; "))
    }
}
