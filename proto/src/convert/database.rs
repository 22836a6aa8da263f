//! Databases.

use super::{ConvertError, collation_of};
use crate::database::{Database, DatabaseSetting};
use crate::ids::{DatabaseId, RoleId};
use crate::wire;

impl From<Database> for wire::Database {
    fn from(database: Database) -> Self {
        let setting = |DatabaseSetting { role, name, value }| wire::DatabaseSetting { role: role.0, name, value };
        Self {
            id: database.id.wire(),
            name: database.name,
            revision: database.revision,
            is_template: database.is_template,
            allows_connections: database.allows_connections,
            connections_max: database.connections_max,
            settings: database.settings.into_iter().map(setting).collect(),
            extensions: database.extensions,
            lacks_public_schema: !database.has_public_schema,
            builder: database.builder,
            collation: database.collation.map(|collation| collation.stored()),
        }
    }
}

impl TryFrom<wire::Database> for Database {
    type Error = ConvertError;

    fn try_from(wire: wire::Database) -> Result<Self, ConvertError> {
        let setting = |wire::DatabaseSetting { role, name, value }| DatabaseSetting { role: RoleId(role), name, value };
        Ok(Self {
            id: DatabaseId::of_wire(wire.id),
            name: wire.name,
            revision: wire.revision,
            is_template: wire.is_template,
            allows_connections: wire.allows_connections,
            connections_max: wire.connections_max,
            settings: wire.settings.into_iter().map(setting).collect(),
            extensions: wire.extensions,
            has_public_schema: !wire.lacks_public_schema,
            builder: wire.builder,
            collation: wire.collation.as_deref().map(collation_of).transpose()?,
        })
    }
}
