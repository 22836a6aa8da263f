//! The locks by which concurrent changes of a role wait for each other (R16). As in PostgreSQL, each covers one *part*
//! of a role: its attributes, one membership, its settings in one database, or its default privileges for one schema.

use std::hash::{DefaultHasher, Hash, Hasher};

use meridian_proto::database::Database;
use meridian_proto::edit::CatalogEdit;
use meridian_proto::role::Role;
use meridian_proto::table_lock::ENTRY_LOCK_MIN;
use meridian_proto::{DatabaseId, RoleId, TableId};

#[derive(Hash)]
pub(super) enum RolePart<'a> {
    /// A name that a role is about to get.
    Name(&'a str),
    Attributes(RoleId),
    Membership {
        member: RoleId,
        group: RoleId,
    },
    /// `None` for the settings in all databases.
    Settings(RoleId, Option<DatabaseId>),
    Defaults(RoleId, DatabaseId, Option<&'a str>),
}

impl RolePart<'_> {
    /// The number that takes the place of a table in the part's lock. Parts with one number only wait needlessly.
    pub(super) fn lock(&self) -> TableId {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        TableId(hasher.finish() as u32 | ENTRY_LOCK_MIN)
    }
}

/// The locks of the parts that an edit changes.
pub(super) fn locks_of_role(CatalogEdit { before, after }: &CatalogEdit<Role>) -> Vec<TableId> {
    let id = before.id;
    let mut parts = Vec::new();
    if attributes_of(before) != attributes_of(after) {
        parts.push(RolePart::Attributes(id));
    }
    if before.name != after.name {
        parts.push(RolePart::Name(&after.name));
    }
    if differing(&before.settings, &after.settings).next().is_some() {
        parts.push(RolePart::Settings(id, None));
    }

    for membership in differing(&before.member_of, &after.member_of) {
        parts.push(RolePart::Membership { member: id, group: membership.role });
    }
    for default in differing(&before.defaults, &after.defaults) {
        parts.push(RolePart::Defaults(id, default.database, default.namespace.as_deref()));
    }
    parts.iter().map(RolePart::lock).collect()
}

/// Like [`locks_of_role`], for the settings of roles in a database.
pub(super) fn locks_of_database(CatalogEdit { before, after }: &CatalogEdit<Database>) -> Vec<TableId> {
    let settings = differing(&before.settings, &after.settings);
    settings.map(|setting| RolePart::Settings(setting.role, Some(before.id)).lock()).collect()
}

fn attributes_of(role: &Role) -> Role {
    Role { member_of: Vec::new(), settings: Vec::new(), defaults: Vec::new(), ..role.clone() }
}

/// The entries that only one of two lists has.
fn differing<'a, T: PartialEq>(one: &'a [T], other: &'a [T]) -> impl Iterator<Item = &'a T> {
    let removed = one.iter().filter(|entry| !other.contains(entry));
    let added = other.iter().filter(|entry| !one.contains(entry));
    removed.chain(added)
}
