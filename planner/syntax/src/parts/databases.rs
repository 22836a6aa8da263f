//! Statements about databases.

#[derive(Clone, Debug)]
pub struct DatabaseStatement {
    pub name: String,
    pub action: DatabaseAction,
}

#[derive(Clone, Debug)]
pub enum DatabaseAction {
    Create(DatabaseOptions),
    Alter(DatabaseOptions),
    Rename(String),
    Drop { if_exists: bool, is_forced: bool },
}

/// `None`: not given, or DEFAULT.
#[derive(Clone, Debug, Default)]
pub struct DatabaseOptions {
    pub owner: Option<String>,
    pub template: Option<String>,
    pub encoding: Option<String>,
    /// The locales that are to order strings.
    pub collations: Vec<String>,
    pub is_template: Option<bool>,
    pub allows_connections: Option<bool>,
    /// `Some(None)`: no limit.
    pub connections_max: Option<Option<u32>>,
}

impl DatabaseStatement {
    #[must_use]
    pub fn tag(&self) -> &'static str {
        match self.action {
            DatabaseAction::Create(_) => "CREATE DATABASE",
            DatabaseAction::Alter(_) | DatabaseAction::Rename(_) => "ALTER DATABASE",
            DatabaseAction::Drop { .. } => "DROP DATABASE",
        }
    }
}
