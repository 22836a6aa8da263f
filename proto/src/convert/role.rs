//! Roles, and the privileges on objects.

use super::{ConvertError, convert_all, error, into_all, narrow, required};
use crate::catalog::ClusterSetting;
use crate::ids::{ColumnId, DatabaseId, RoleId};
use crate::role::{
    AccessChange, DefaultGrant, Grant, ObjectAcl, ObjectClass, ObjectName, Privileges, Role, RoleMembership,
};
use crate::time::TimeUs;
use crate::wire;

impl From<Role> for wire::Role {
    fn from(role: Role) -> Self {
        let setting = |(name, value)| wire::Setting::from(ClusterSetting { name, value });
        Self {
            id: role.id.0,
            name: role.name,
            revision: role.revision,
            is_superuser: role.is_superuser,
            inherits: role.inherits,
            creates_roles: role.creates_roles,
            creates_databases: role.creates_databases,
            bypasses_row_security: role.bypasses_row_security,
            can_login: role.can_login,
            connections_max: role.connections_max,
            verifier: role.verifier,
            valid_until: role.valid_until.map(|time| time.0),
            member_of: into_all(role.member_of),
            settings: role.settings.into_iter().map(setting).collect(),
            defaults: into_all(role.defaults),
        }
    }
}

impl TryFrom<wire::Role> for Role {
    type Error = ConvertError;

    fn try_from(wire: wire::Role) -> Result<Self, ConvertError> {
        Ok(Self {
            id: RoleId(wire.id),
            name: wire.name,
            revision: wire.revision,
            is_superuser: wire.is_superuser,
            inherits: wire.inherits,
            creates_roles: wire.creates_roles,
            creates_databases: wire.creates_databases,
            bypasses_row_security: wire.bypasses_row_security,
            can_login: wire.can_login,
            connections_max: wire.connections_max,
            verifier: wire.verifier,
            valid_until: wire.valid_until.map(TimeUs),
            member_of: into_all(wire.member_of),
            settings: wire.settings.into_iter().map(|setting| (setting.name, setting.value)).collect(),
            defaults: convert_all(wire.defaults)?,
        })
    }
}

impl From<RoleMembership> for wire::Membership {
    fn from(member: RoleMembership) -> Self {
        Self { role: member.role.0, is_admin: member.is_admin }
    }
}

impl From<wire::Membership> for RoleMembership {
    fn from(wire: wire::Membership) -> Self {
        Self { role: RoleId(wire.role), is_admin: wire.is_admin }
    }
}

impl From<Grant> for wire::Grant {
    fn from(grant: Grant) -> Self {
        Self {
            grantee: grant.grantee.0,
            privileges: grant.privileges.0.into(),
            grantable: grant.grantable.0.into(),
            column: grant.column.0.into(),
            grantor: grant.grantor.map(|role| role.0),
        }
    }
}

impl TryFrom<wire::Grant> for Grant {
    type Error = ConvertError;

    fn try_from(wire: wire::Grant) -> Result<Self, ConvertError> {
        Ok(Self {
            grantee: RoleId(wire.grantee),
            privileges: Privileges(narrow(wire.privileges, "privileges")?),
            grantable: Privileges(narrow(wire.grantable, "grantable privileges")?),
            column: ColumnId(narrow(wire.column, "column of a grant")?),
            grantor: wire.grantor.map(RoleId),
        })
    }
}

impl From<DefaultGrant> for wire::DefaultGrant {
    fn from(default: DefaultGrant) -> Self {
        let class = match default.class {
            ObjectClass::Relation => wire::ObjectClass::Relation,
            ObjectClass::Sequence => wire::ObjectClass::Sequence,
            ObjectClass::Schema => wire::ObjectClass::Schema,
            ObjectClass::Database => wire::ObjectClass::Database,
            ObjectClass::Routine => wire::ObjectClass::Routine,
        };
        let database = default.database.wire();
        Self { database, namespace: default.namespace, class: class.into(), grant: Some(default.grant.into()) }
    }
}

impl TryFrom<wire::DefaultGrant> for DefaultGrant {
    type Error = ConvertError;

    fn try_from(wire: wire::DefaultGrant) -> Result<Self, ConvertError> {
        let class = match wire.class() {
            wire::ObjectClass::Relation => ObjectClass::Relation,
            wire::ObjectClass::Sequence => ObjectClass::Sequence,
            wire::ObjectClass::Schema => ObjectClass::Schema,
            wire::ObjectClass::Database => ObjectClass::Database,
            wire::ObjectClass::Routine => ObjectClass::Routine,
            wire::ObjectClass::Unspecified => return error("default privileges of no class"),
        };
        let database = DatabaseId::of_wire(wire.database);
        Ok(Self { database, namespace: wire.namespace, class, grant: required(wire.grant, "grant")?.try_into()? })
    }
}

impl From<ObjectAcl> for wire::Access {
    fn from(access: ObjectAcl) -> Self {
        Self { object: access.object, owner: access.owner.0, grants: into_all(access.grants) }
    }
}

impl TryFrom<wire::Access> for ObjectAcl {
    type Error = ConvertError;

    fn try_from(wire: wire::Access) -> Result<Self, ConvertError> {
        Ok(Self { object: wire.object, owner: RoleId(wire.owner), grants: convert_all(wire.grants)? })
    }
}

pub(super) fn change_access(object: ObjectName, change: AccessChange) -> wire::ChangeAccess {
    use wire::change_access::Change as Wire;
    let (namespace, name, database) = match object {
        ObjectName::Relation { namespace, name } => (namespace, name, 0),
        ObjectName::Schema(name) => (name, String::new(), 0),
        ObjectName::Database(id) => (String::new(), String::new(), id.wire()),
    };
    let change = match change {
        AccessChange::Own(owner) => Wire::Owner(owner.0),
        AccessChange::Grant(grant) => Wire::Grant(grant.into()),
        AccessChange::Revoke { grant, options_only: false } => Wire::Revoke(grant.into()),
        AccessChange::Revoke { grant, options_only: true } => Wire::RevokeOptions(grant.into()),
    };
    wire::ChangeAccess { object: Some(wire::ObjectName { name, namespace, database }), change: Some(change) }
}

pub(super) fn read_change(wire: wire::ChangeAccess) -> Result<(ObjectName, AccessChange), ConvertError> {
    use wire::change_access::Change as Wire;
    let wire::ObjectName { name, namespace, database } = required(wire.object, "object")?;
    let object = match (namespace.is_empty(), name.is_empty()) {
        (true, true) => ObjectName::Database(DatabaseId::of_wire(database)),
        (false, true) => ObjectName::Schema(namespace),
        (false, false) => ObjectName::Relation { namespace, name },
        (true, false) => return error("a relation without a schema"),
    };
    let change = match required(wire.change, "change of access")? {
        Wire::Owner(owner) => AccessChange::Own(RoleId(owner)),
        Wire::Grant(grant) => AccessChange::Grant(grant.try_into()?),
        Wire::Revoke(grant) => AccessChange::Revoke { grant: grant.try_into()?, options_only: false },
        Wire::RevokeOptions(grant) => AccessChange::Revoke { grant: grant.try_into()?, options_only: true },
    };
    Ok((object, change))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_and_grants_survive_the_round_trip() {
        let grant = Grant::new(RoleId(7), Privileges::SELECT);
        let role = Role {
            connections_max: Some(3),
            verifier: Some("SCRAM-SHA-256$1:a$b:c".to_owned()),
            valid_until: Some(TimeUs(5)),
            member_of: vec![RoleMembership { role: RoleId(9), is_admin: true }],
            settings: vec![("a".to_owned(), "b".to_owned())],
            defaults: vec![DefaultGrant {
                database: DatabaseId::POSTGRES,
                namespace: None,
                class: ObjectClass::Sequence,
                grant,
            }],
            ..Role::bootstrap()
        };
        assert_eq!(Role::try_from(wire::Role::from(role.clone())).unwrap(), role);
        let access = ObjectAcl { object: 5, owner: RoleId(7), grants: vec![grant] };
        assert_eq!(ObjectAcl::try_from(wire::Access::from(access.clone())).unwrap(), access);
        let objects = [
            ObjectName::Database(DatabaseId(16_400)),
            ObjectName::Schema("s".to_owned()),
            ObjectName::Relation { namespace: "s".to_owned(), name: "t".to_owned() },
        ];
        let revoke = |options_only| AccessChange::Revoke { grant, options_only };
        let changes = [AccessChange::Own(RoleId(7)), AccessChange::Grant(grant), revoke(true), revoke(false)];
        for (object, change) in objects.iter().cycle().zip(changes) {
            let wire = change_access(object.clone(), change);
            assert_eq!(read_change(wire).unwrap(), (object.clone(), change));
        }
    }
}
