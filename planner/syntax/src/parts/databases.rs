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
    pub locale: LocaleOptions,
    pub is_template: Option<bool>,
    pub allows_connections: Option<bool>,
    /// `Some(None)`: no limit.
    pub connections_max: Option<Option<u32>>,
}

/// `None`: not given, or DEFAULT.
#[derive(Clone, Debug, Default)]
pub struct LocaleOptions {
    /// LOCALE, which stands in for each of the next three.
    pub locale: Option<String>,
    pub collate: Option<String>,
    pub ctype: Option<String>,
    pub icu: Option<String>,
    /// Whether LOCALE_PROVIDER is ICU.
    pub is_icu: Option<bool>,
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
