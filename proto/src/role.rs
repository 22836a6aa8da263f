//! Roles, and their privileges on relations, schemas and databases.

use crate::ids::{ColumnId, DatabaseId, RoleId};
use crate::time::TimeUs;

/// The role that a cluster begins with, by PostgreSQL's OID for it. It is a superuser and owns everything that has no
/// other owner.
pub const BOOTSTRAP: RoleId = RoleId(10);
pub const BOOTSTRAP_NAME: &str = "meridian";
/// Everybody, as the receiver of a grant.
pub const EVERYBODY: RoleId = RoleId(0);
/// The column of a grant that is on its whole object.
pub const WHOLE_OBJECT: ColumnId = ColumnId(0);

/// OID of the schema `public`, the same in every database.
pub const PUBLIC_SCHEMA_OID: u32 = 2200;
/// Marks the key of a schema `public`. The catalog gives out no OID with this bit.
const PUBLIC_SCHEMA_BIT: u32 = 1 << 31;

/// PostgreSQL's roles that only serve as groups, with their OIDs.
pub const PREDEFINED: [(RoleId, &str); 7] = [
    (DATABASE_OWNER, "pg_database_owner"),
    (READ_ALL_DATA, "pg_read_all_data"),
    (WRITE_ALL_DATA, "pg_write_all_data"),
    (MONITOR, "pg_monitor"),
    (SIGNAL_BACKEND, "pg_signal_backend"),
    (READ_SERVER_FILES, "pg_read_server_files"),
    (WRITE_SERVER_FILES, "pg_write_server_files"),
];
/// Its only member is the owner of the current database.
pub const DATABASE_OWNER: RoleId = RoleId(6171);
pub const READ_ALL_DATA: RoleId = RoleId(6181);
pub const WRITE_ALL_DATA: RoleId = RoleId(6182);
pub const MONITOR: RoleId = RoleId(3373);
pub const SIGNAL_BACKEND: RoleId = RoleId(4200);
pub const READ_SERVER_FILES: RoleId = RoleId(4569);
pub const WRITE_SERVER_FILES: RoleId = RoleId(4570);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Role {
    pub id: RoleId,
    pub name: String,
    /// Raised by each change, so that no change overwrites another one.
    pub revision: u32,
    pub is_superuser: bool,
    /// Whether the role has the privileges of its groups without SET ROLE.
    pub inherits: bool,
    pub creates_roles: bool,
    pub creates_databases: bool,
    /// BYPASSRLS, which the members of a role do not inherit.
    pub bypasses_row_security: bool,
    pub can_login: bool,
    /// `None`: no limit.
    pub connections_max: Option<u32>,
    /// SCRAM verifier in the form of PostgreSQL's `rolpassword`; `None`: no password.
    pub verifier: Option<String>,
    /// End of the password's validity.
    pub valid_until: Option<TimeUs>,
    pub member_of: Vec<RoleMembership>,
    /// Parameters that the role's sessions begin with.
    pub settings: Vec<(String, String)>,
    /// Grants on objects that the role will create.
    pub defaults: Vec<DefaultGrant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleMembership {
    pub role: RoleId,
    /// Whether the member may make others members.
    pub is_admin: bool,
}

/// ALTER DEFAULT PRIVILEGES.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultGrant {
    pub database: DatabaseId,
    /// `None`: in every schema.
    pub namespace: Option<String>,
    pub class: ObjectClass,
    pub grant: Grant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObjectClass {
    /// Tables and views.
    Relation,
    Sequence,
    Schema,
    Database,
    /// Functions and procedures.
    Routine,
}

/// Owner and grants of one object. An object without an entry has the bootstrap role as its owner and the grants of its
/// class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectAcl {
    /// OID of the relation, schema or database.
    pub object: u32,
    pub owner: RoleId,
    /// One grant for each grantee and column.
    pub grants: Vec<Grant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    pub grantee: RoleId,
    pub privileges: Privileges,
    /// The privileges that the grantee may grant to others.
    pub grantable: Privileges,
    /// A table's column, the number of a view's column, or [`WHOLE_OBJECT`].
    pub column: ColumnId,
    /// The role that has passed on a grant on a column. `None` for the owner, and for any grant on a whole object.
    /// A REVOKE without a grantor takes the grants of all.
    pub grantor: Option<RoleId>,
}

/// An object by its name, which a transaction knows before the catalog has given it an OID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectName {
    Relation { namespace: String, name: String },
    Schema(String),
    Database(DatabaseId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessChange {
    Own(RoleId),
    Grant(Grant),
    /// Takes away the grant's privileges. With `options_only` the grantee keeps them, but may no longer grant them.
    Revoke {
        grant: Grant,
        options_only: bool,
    },
}

/// A set of privileges, by the bits of PostgreSQL's `AclMode`.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Privileges(pub u16);

/// Bit, letter and name of each privilege, in the order in which PostgreSQL writes them.
const KNOWN: [(Privileges, char, &str); 12] = [
    (Privileges::INSERT, 'a', "INSERT"),
    (Privileges::SELECT, 'r', "SELECT"),
    (Privileges::UPDATE, 'w', "UPDATE"),
    (Privileges::DELETE, 'd', "DELETE"),
    (Privileges::TRUNCATE, 'D', "TRUNCATE"),
    (Privileges::REFERENCES, 'x', "REFERENCES"),
    (Privileges::TRIGGER, 't', "TRIGGER"),
    (Privileges::EXECUTE, 'X', "EXECUTE"),
    (Privileges::USAGE, 'U', "USAGE"),
    (Privileges::CREATE, 'C', "CREATE"),
    (Privileges::TEMPORARY, 'T', "TEMPORARY"),
    (Privileges::CONNECT, 'c', "CONNECT"),
];

impl Privileges {
    pub const NONE: Self = Self(0);
    pub const INSERT: Self = Self(1);
    pub const SELECT: Self = Self(1 << 1);
    pub const UPDATE: Self = Self(1 << 2);
    pub const DELETE: Self = Self(1 << 3);
    pub const TRUNCATE: Self = Self(1 << 4);
    pub const REFERENCES: Self = Self(1 << 5);
    pub const TRIGGER: Self = Self(1 << 6);
    pub const EXECUTE: Self = Self(1 << 7);
    pub const USAGE: Self = Self(1 << 8);
    pub const CREATE: Self = Self(1 << 9);
    pub const TEMPORARY: Self = Self(1 << 10);
    pub const CONNECT: Self = Self(1 << 11);
    /// The privileges that everybody has on a new database.
    pub const OF_NEW_DATABASE: Self = Self::CONNECT.with(Self::TEMPORARY);
    /// The privileges that can be granted on a column.
    pub const OF_COLUMN: Self = Self::SELECT.with(Self::INSERT).with(Self::UPDATE).with(Self::REFERENCES);

    #[must_use]
    pub const fn with(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    #[must_use]
    pub const fn has(self, other: Self) -> bool {
        self.0 & other.0 == other.0
    }

    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The privilege of that name, in capital letters.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let name = if name == "TEMP" { "TEMPORARY" } else { name };
        KNOWN.iter().find(|(_, _, known)| *known == name).map(|(privilege, _, _)| *privilege)
    }

    /// Names of its members.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        KNOWN.iter().filter(move |(privilege, _, _)| self.has(*privilege)).map(|(_, _, name)| *name)
    }

    /// PostgreSQL's letters, each with `*` if it can be granted to others.
    #[must_use]
    pub fn letters(self, grantable: Self) -> String {
        let held = KNOWN.iter().filter(|(privilege, _, _)| self.has(*privilege));
        held.fold(String::new(), |mut text, (privilege, letter, _)| {
            text.push(*letter);
            text.extend(grantable.has(*privilege).then_some('*'));
            text
        })
    }
}

impl std::fmt::Debug for Privileges {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}

impl ObjectClass {
    /// Every privilege that exists for the class, which its owner has.
    #[must_use]
    pub const fn all(self) -> Privileges {
        match self {
            Self::Relation => Privileges(0b111_1111),
            Self::Sequence => Privileges::SELECT.with(Privileges::UPDATE).with(Privileges::USAGE),
            Self::Schema => Privileges::USAGE.with(Privileges::CREATE),
            Self::Database => Privileges::CREATE.with(Privileges::TEMPORARY).with(Privileges::CONNECT),
            Self::Routine => Privileges::EXECUTE,
        }
    }
}

impl Role {
    /// The role that a cluster begins with, before anybody changes it.
    #[must_use]
    pub fn bootstrap() -> Self {
        Self {
            id: BOOTSTRAP,
            name: BOOTSTRAP_NAME.to_owned(),
            is_superuser: true,
            inherits: true,
            creates_roles: true,
            creates_databases: true,
            can_login: true,
            ..Self::default()
        }
    }
}

impl DatabaseId {
    /// The key under which the catalog stores owner, grants and comment of the database's schema `public`.
    #[must_use]
    pub fn public_schema(self) -> u32 {
        if self == Self::MAIN { PUBLIC_SCHEMA_OID } else { PUBLIC_SCHEMA_BIT | self.0 }
    }

    /// The key of an object that a session of this database knows by `oid`.
    #[must_use]
    pub fn key_of(self, oid: u32) -> u32 {
        if oid == PUBLIC_SCHEMA_OID { self.public_schema() } else { oid }
    }
}

impl Grant {
    /// A grant on a whole object, without the right to pass it on.
    #[must_use]
    pub fn new(grantee: RoleId, privileges: Privileges) -> Self {
        Self { grantee, privileges, grantable: Privileges::NONE, column: WHOLE_OBJECT, grantor: None }
    }
}

impl AccessChange {
    /// The change with another id for its column.
    #[must_use]
    pub fn renumbered(self, new_id: impl Fn(ColumnId) -> ColumnId) -> Self {
        match self {
            Self::Own(_) => self,
            Self::Grant(grant) => Self::Grant(Grant { column: new_id(grant.column), ..grant }),
            Self::Revoke { grant, options_only } => {
                Self::Revoke { grant: Grant { column: new_id(grant.column), ..grant }, options_only }
            }
        }
    }
}

impl ObjectAcl {
    /// The grants on one column, or with [`WHOLE_OBJECT`] on the object itself.
    pub fn grants_on(&self, column: ColumnId) -> impl Iterator<Item = &Grant> {
        self.grants.iter().filter(move |grant| grant.column == column)
    }

    /// Owner and grants of a new database.
    #[must_use]
    pub fn of_database(database: DatabaseId, owner: RoleId) -> Self {
        let grant = Grant::new(EVERYBODY, Privileges::OF_NEW_DATABASE);
        Self { object: database.0, owner, grants: vec![grant] }
    }

    /// Owner and grants of an object that nobody changed.
    #[must_use]
    pub fn initial(object: u32) -> Self {
        let everybody = match object {
            PUBLIC_SCHEMA_OID | PUBLIC_SCHEMA_BIT.. => Privileges::USAGE,
            _ if [DatabaseId::MAIN, DatabaseId::POSTGRES].contains(&DatabaseId(object)) => Privileges::OF_NEW_DATABASE,
            _ if [DatabaseId::TEMPLATE0, DatabaseId::TEMPLATE1].contains(&DatabaseId(object)) => Privileges::CONNECT,
            _ => Privileges::NONE,
        };
        let grant = Grant::new(EVERYBODY, everybody);
        let owner = if object >= PUBLIC_SCHEMA_BIT { DATABASE_OWNER } else { BOOTSTRAP };
        Self { object, owner, grants: if everybody.is_empty() { vec![] } else { vec![grant] } }
    }

    pub fn change(&mut self, change: AccessChange) {
        match change {
            AccessChange::Own(owner) => {
                self.owner = owner;
                for grant in std::mem::take(&mut self.grants) {
                    let grantor = grant.grantor.filter(|grantor| *grantor != owner);
                    self.change(AccessChange::Grant(Grant { grantor, ..grant }));
                }
            }
            // An owner has everything already.
            AccessChange::Grant(grant) if grant.grantee == self.owner => {}
            AccessChange::Grant(grant) => match self.grants.iter_mut().find(|known| {
                (known.grantee, known.column, known.grantor) == (grant.grantee, grant.column, grant.grantor)
            }) {
                Some(known) => {
                    known.privileges = known.privileges.with(grant.privileges);
                    known.grantable = known.grantable.with(grant.grantable);
                }
                None => self.grants.push(grant),
            },
            AccessChange::Revoke { grant, options_only } => {
                // As in PostgreSQL, a REVOKE on a table also takes the privilege from its columns.
                let is_meant = |known: &Grant| {
                    [WHOLE_OBJECT, known.column].contains(&grant.column)
                        && [None, known.grantor].contains(&grant.grantor)
                };
                for known in self.grants.iter_mut().filter(|known| known.grantee == grant.grantee && is_meant(known)) {
                    known.grantable = known.grantable.without(grant.privileges);
                    if !options_only {
                        known.privileges = known.privileges.without(grant.privileges);
                    }
                }
                self.grants.retain(|grant| !grant.privileges.is_empty());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(grantee: u32, privileges: Privileges) -> Grant {
        Grant::new(RoleId(grantee), privileges)
    }

    #[test]
    fn grants_add_up_and_are_taken_back() {
        let mut access = ObjectAcl::initial(20_000);
        access.change(AccessChange::Grant(grant(7, Privileges::SELECT)));
        access.change(AccessChange::Grant(grant(7, Privileges::INSERT)));
        assert_eq!(access.grants, [grant(7, Privileges::SELECT.with(Privileges::INSERT))]);
        access.change(AccessChange::Revoke { grant: grant(7, Privileges::INSERT), options_only: false });
        access.change(AccessChange::Revoke { grant: grant(8, Privileges::INSERT), options_only: false });
        assert_eq!(access.grants, [grant(7, Privileges::SELECT)]);
        access.change(AccessChange::Own(RoleId(7)));
        assert_eq!((access.owner, access.grants.len()), (RoleId(7), 0));
    }

    #[test]
    fn grant_option_is_revoked_alone_or_with_the_privilege() {
        let mut access = ObjectAcl::initial(20_000);
        let all = Grant { grantable: Privileges::SELECT, ..grant(7, Privileges::SELECT) };
        access.change(AccessChange::Grant(all));
        assert_eq!(access.grants[0].privileges.letters(access.grants[0].grantable), "r*");
        access.change(AccessChange::Revoke { grant: grant(7, Privileges::SELECT), options_only: true });
        assert_eq!(access.grants, [grant(7, Privileges::SELECT)]);
    }

    #[test]
    fn privileges_have_postgresqls_letters() {
        let all = ObjectClass::Relation.all();
        assert_eq!(all.letters(Privileges::NONE), "arwdDxt");
        assert_eq!(Privileges::named("TEMP"), Some(Privileges::TEMPORARY));
        assert_eq!(Privileges::named("FLY"), None);
    }
}
