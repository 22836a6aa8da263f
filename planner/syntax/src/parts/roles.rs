//! Statements about roles, owners and privileges.

use meridian_proto::role::{ObjectClass, Privileges};

use super::routines::RoutineName;
use super::settings::SetValue;
use crate::name::QualifiedName;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleStatement {
    Create {
        name: String,
        options: RoleOptions,
    },
    Alter {
        role: RoleSpec,
        options: RoleOptions,
    },
    Rename {
        from: String,
        to: String,
    },
    Configure(SettingChange),
    Drop {
        roles: Vec<RoleSpec>,
        if_exists: bool,
    },
    Members(MemberChange),
    Privileges(PrivilegeChange),
    Defaults {
        creators: Vec<RoleSpec>,
        schemas: Vec<String>,
        change: PrivilegeChange,
    },
    /// ALTER ... OWNER TO, but for tables.
    Own {
        object: GrantTarget,
        owner: RoleSpec,
    },
    ReassignOwned {
        from: Vec<RoleSpec>,
        to: RoleSpec,
    },
    DropOwned {
        roles: Vec<RoleSpec>,
        cascade: bool,
    },
}

/// SET and RESET in ALTER ROLE and ALTER DATABASE.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SettingChange {
    /// `None` for all roles.
    pub role: Option<RoleSpec>,
    /// `None` for all databases.
    pub database: Option<String>,
    /// `None` for RESET ALL.
    pub parameter: Option<String>,
    /// `None` for FROM CURRENT.
    pub value: Option<SetValue>,
    pub tag: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleSpec {
    Name(String),
    /// CURRENT_USER, CURRENT_ROLE
    Current,
    /// SESSION_USER
    Session,
    /// PUBLIC, as a grantee
    Everybody,
}

/// Options of CREATE and ALTER ROLE; `None`: not given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RoleOptions {
    pub is_superuser: Option<bool>,
    pub inherits: Option<bool>,
    pub creates_roles: Option<bool>,
    pub creates_databases: Option<bool>,
    pub bypasses_row_security: Option<bool>,
    pub can_login: Option<bool>,
    /// -1: no limit.
    pub connections_max: Option<i64>,
    /// `Some(None)`: PASSWORD NULL.
    pub password: Option<Option<String>>,
    pub valid_until: Option<String>,
    /// Groups that the new role joins.
    pub groups: Vec<RoleSpec>,
    /// Members of the new role, and whether they may add others.
    pub members: Vec<(RoleSpec, bool)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberChange {
    pub groups: Vec<RoleSpec>,
    pub members: Vec<RoleSpec>,
    pub is_grant: bool,
    /// WITH ADMIN OPTION, ADMIN OPTION FOR
    pub admin: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrivilegeChange {
    /// `None`: ALL.
    pub privileges: Option<Privileges>,
    /// The privileges on single columns, by their names.
    pub columns: Vec<(String, Privileges)>,
    pub targets: GrantTargets,
    pub roles: Vec<RoleSpec>,
    pub is_grant: bool,
    /// WITH GRANT OPTION, GRANT OPTION FOR
    pub option: bool,
    pub cascade: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantTargets {
    Objects(Vec<GrantTarget>),
    /// ALL TABLES IN SCHEMA and the like; also of default privileges, with no schema.
    AllIn(ObjectClass, Vec<String>),
    /// ALL FUNCTIONS or, with the flag, ALL PROCEDURES IN SCHEMA.
    RoutinesIn(bool, Vec<String>),
    /// Types and languages, which everybody may use.
    Open,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrantTarget {
    Relation(ObjectClass, QualifiedName),
    Schema(String),
    Database(String),
    Routine(RoutineName),
}

impl RoleStatement {
    pub fn tag(&self) -> &'static str {
        match self {
            Self::Create { .. } => "CREATE ROLE",
            Self::Alter { .. } | Self::Rename { .. } => "ALTER ROLE",
            Self::Configure(change) => change.tag,
            Self::Drop { .. } => "DROP ROLE",
            Self::Members(MemberChange { is_grant: true, .. }) => "GRANT ROLE",
            Self::Members(_) => "REVOKE ROLE",
            Self::Privileges(PrivilegeChange { is_grant: true, .. }) => "GRANT",
            Self::Privileges(_) => "REVOKE",
            Self::Defaults { .. } => "ALTER DEFAULT PRIVILEGES",
            Self::Own { object: GrantTarget::Schema(_), .. } => "ALTER SCHEMA",
            Self::Own { object: GrantTarget::Database(_), .. } => "ALTER DATABASE",
            Self::Own { object: GrantTarget::Relation(ObjectClass::Sequence, _), .. } => "ALTER SEQUENCE",
            Self::Own { object: GrantTarget::Routine(name), .. } if name.is_procedure == Some(true) => {
                "ALTER PROCEDURE"
            }
            Self::Own { object: GrantTarget::Routine(name), .. } if name.is_aggregate => "ALTER AGGREGATE",
            Self::Own { object: GrantTarget::Routine(_), .. } => "ALTER FUNCTION",
            Self::Own { .. } => "ALTER VIEW",
            Self::ReassignOwned { .. } => "REASSIGN OWNED",
            Self::DropOwned { .. } => "DROP OWNED",
        }
    }
}
