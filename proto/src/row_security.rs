//! Row-level security (<https://www.postgresql.org/docs/15/ddl-rowsecurity.html>). Only access nodes apply it.

use crate::ids::RoleId;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowSecurity {
    pub is_enabled: bool,
    /// Whether the policies also apply to the table's owner.
    pub is_forced: bool,
    /// The policies, sorted by name.
    pub policies: Vec<Policy>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Policy {
    pub oid: u32,
    pub name: String,
    pub command: PolicyCommand,
    /// A row must pass one permissive policy, and all restrictive ones.
    pub is_permissive: bool,
    pub roles: Vec<RoleId>,
    /// SQL text of the condition on stored rows.
    pub using: Option<String>,
    /// SQL text of the condition on new rows; `None` for that of `using`.
    pub check: Option<String>,
}

/// The values are the letters of PostgreSQL's `polcmd`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum PolicyCommand {
    All = b'*',
    Select = b'r',
    Insert = b'a',
    Update = b'w',
    Delete = b'd',
}

impl RowSecurity {
    /// Whether a table has a flag or a policy, which 0.2.0 would ignore.
    #[must_use]
    pub fn is_used(&self) -> bool {
        *self != Self::default()
    }

    pub fn roles(&self) -> impl Iterator<Item = RoleId> {
        self.policies.iter().flat_map(|policy| &policy.roles).copied()
    }

    pub fn conditions_mut(&mut self) -> impl Iterator<Item = &mut String> {
        self.policies.iter_mut().flat_map(|policy| policy.using.iter_mut().chain(&mut policy.check))
    }

    /// Replaces or removes roles. A policy is dropped with its last role.
    pub fn map_roles(&mut self, map: impl Fn(RoleId) -> Option<RoleId>) {
        self.policies.retain_mut(|policy| {
            policy.roles = policy.roles.iter().copied().filter_map(&map).collect();
            !policy.roles.is_empty()
        });
    }
}

impl Policy {
    pub fn conditions(&self) -> impl Iterator<Item = &String> {
        self.using.iter().chain(&self.check)
    }
}

impl PolicyCommand {
    pub const ALL: [Self; 5] = [Self::All, Self::Select, Self::Insert, Self::Update, Self::Delete];

    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::All => "ALL",
            Self::Select => "SELECT",
            Self::Insert => "INSERT",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
        }
    }
}
