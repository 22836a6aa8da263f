//! Sequences, views, enum types, routines, triggers, schemas and comments.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_cluster::sequence_reached;
use meridian_proto::catalog::{CatalogObjectKey, number_in_batch};
use meridian_proto::command::CommandReply;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::object::Sequence;
use meridian_proto::object::{NEXT_UNCHANGED, ObjectComment, ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::sqlstate::{
    DEPENDENT_OBJECTS_STILL_EXIST, DUPLICATE_SCHEMA, DUPLICATE_TABLE, INVALID_SCHEMA_NAME,
    SEQUENCE_GENERATOR_LIMIT_EXCEEDED, UNDEFINED_TABLE,
};
use meridian_proto::{ColumnId, DatabaseId, FIRST_OID, Rejection, TableId};

use super::{Catalog, CommandOutcome};

impl Catalog {
    pub(super) fn create_object(
        &mut self,
        mut object: SchemaObject,
        replaces: bool,
        if_not_exists: bool,
    ) -> CommandOutcome {
        self.check_scope()?;
        object.database = self.scope;
        if matches!(object.kind, ObjectKind::Schema) {
            if self.has_schema(&object.name) {
                let message = format!("schema \"{}\" already exists", object.name);
                return if if_not_exists {
                    Ok(CommandReply::Skipped(format!("{message}, skipping")))
                } else {
                    Err(Rejection::catalog(DUPLICATE_SCHEMA, message))
                };
            }
        } else if !self.has_schema(&object.namespace) {
            return Err(Rejection::catalog(
                INVALID_SCHEMA_NAME,
                format!("schema \"{}\" does not exist", object.namespace),
            ));
        }
        let holder = self.object_by_name(&object.namespace, &object.name).cloned();
        let replaced = holder.as_ref().filter(|holder| {
            replaces && matches!((&holder.kind, &object.kind), (ObjectKind::View(_), ObjectKind::View(_)))
        });
        if replaced.is_none() && (holder.is_some() || self.table_id(&object.namespace, &object.name).is_some()) {
            let message = format!("relation \"{}\" already exists", object.name);
            let is_owned = matches!(&object.kind, ObjectKind::Sequence(sequence) if sequence.owner.is_some());
            if if_not_exists && is_owned {
                // The table existed already, and the reply to its command says so.
                return Ok(CommandReply::Done);
            }
            if if_not_exists {
                return Ok(CommandReply::Skipped(format!("{message}, skipping")));
            }
            return Err(Rejection::catalog(DUPLICATE_TABLE, message));
        }
        if let ObjectKind::Sequence(sequence) = &object.kind
            && let Some((table, _)) = sequence.owner
            && !self.tables.contains_key(&table)
        {
            return Err(Rejection::Conflict(format!("the table of sequence \"{}\" was dropped", object.name)));
        }
        if let ObjectKind::Trigger(trigger) = &object.kind
            && !(self.tables.contains_key(&trigger.table) && self.objects.contains_key(&trigger.function))
        {
            return Err(Rejection::Conflict(format!(
                "the table or function of trigger \"{}\" was dropped",
                trigger.name
            )));
        }
        object.oid = match replaced {
            Some(replaced) => replaced.oid,
            None if object.oid == 0 => self.next_oid(),
            // The transaction has allocated the OID.
            None => object.oid,
        };
        if let Some(aggregate) = object.continuous() {
            self.follow_source(aggregate);
        }
        self.put_object(object);
        Ok(CommandReply::Done)
    }

    /// Replaces an object's definition, which may include its name.
    pub(super) fn alter_object(&mut self, mut object: SchemaObject) -> CommandOutcome {
        let Some(was) = self.objects.get(&object.oid).cloned() else {
            return Err(Rejection::Conflict(format!("\"{}\" was dropped", object.name)));
        };
        if let (ObjectKind::Sequence(now), ObjectKind::Sequence(was)) = (&mut object.kind, &was.kind)
            && now.next == Some(NEXT_UNCHANGED)
        {
            now.next = was.next.filter(|next| (now.min..=now.max).contains(next));
        }
        // A refresh may have committed since the statement read the definition.
        if let Some((now, was)) = object.continuous_mut().zip(was.continuous()) {
            now.refresh_state = was.refresh_state.clone();
        }
        object.database = was.database;
        let is_same = was.namespace == object.namespace && was.name == object.name;
        let is_taken = self.object_by_name(&object.namespace, &object.name).is_some()
            || self.table_id(&object.namespace, &object.name).is_some();
        if !is_same && is_taken {
            return Err(Rejection::catalog(DUPLICATE_TABLE, format!("relation \"{}\" already exists", object.name)));
        }
        if let (ObjectKind::Sequence(now), ObjectKind::Sequence(was)) = (&object.kind, &was.kind) {
            self.note_reached(object.oid, was, now);
        }
        self.put_object(object);
        Ok(CommandReply::Done)
    }

    /// Keeps the furthest position of a sequence that is set back, for a restore to an earlier time.
    fn note_reached(&mut self, oid: u32, was: &Sequence, now: &Sequence) {
        let place =
            |next: Option<i64>| next.map_or(i128::MAX, |next| i128::from(next) * i128::from(was.increment.signum()));
        let name = sequence_reached(oid);
        let before = self.setting(&name).map(|reached| place(reached.parse().ok()));
        if place(was.next) > place(now.next).max(before.unwrap_or(i128::MIN)) {
            // No such setting is rejected.
            _ = self.set_setting(name, Some(was.next.map_or_else(|| "end".to_owned(), |next| next.to_string())));
        }
    }

    /// RESTART drops a sequence and creates its successor in one batch. `before` is the catalog before that batch.
    pub(super) fn pass_on_reached(&mut self, before: &Self, dropped: u32) {
        let Some(old) = before.objects.get(&dropped) else { return };
        let ObjectKind::Sequence(was) = &old.kind else { return };
        let successor = self.objects.iter().find_map(|(oid, new)| {
            let ObjectKind::Sequence(now) = &new.kind else { return None };
            let has_name = (new.database, &new.namespace, &new.name) == (old.database, &old.namespace, &old.name);
            (has_name || was.owner.is_some() && now.owner == was.owner).then(|| (*oid, now.clone()))
        });
        let Some((oid, now)) = successor else { return };
        if let Some(reached) = before.setting(&sequence_reached(dropped)) {
            self.note_reached(oid, &Sequence { next: reached.parse().ok(), ..was.clone() }, &now);
        }
        self.note_reached(oid, was, &now);
    }

    pub(super) fn drop_object(&mut self, oid: u32) -> CommandOutcome {
        let Some(object) = self.objects.get(&oid).cloned() else {
            return Err(Rejection::Conflict("it was dropped by somebody else".to_owned()));
        };
        if matches!(object.kind, ObjectKind::Schema) {
            self.within(object.database, |catalog| catalog.check_schema_empty(&object.name))?;
        }
        if self
            .objects
            .values()
            .any(|other| matches!(&other.kind, ObjectKind::Trigger(trigger) if trigger.function == oid))
        {
            return Err(Rejection::catalog(
                DEPENDENT_OBJECTS_STILL_EXIST,
                format!("cannot drop function {} because a trigger depends on it", object.name),
            ));
        }
        self.remove_object(oid);
        Ok(CommandReply::Done)
    }

    /// Gives out values of a sequence. This does not change the catalog's version: views get the position only now
    /// and then, from [`Catalog::apply_entry`].
    pub(super) fn advance_sequence(&mut self, oid: u32, count: u64) -> CommandOutcome {
        let object = self.objects.get_mut(&oid).map(Arc::make_mut);
        let Some(SchemaObject { name, kind: ObjectKind::Sequence(sequence), .. }) = object else {
            return Err(Rejection::catalog(UNDEFINED_TABLE, "the sequence does not exist any more"));
        };
        if count == 0 {
            let (first, count) = sequence.next.map_or((0, 0), |next| (next, 1));
            return Ok(CommandReply::Sequence(meridian_proto::object::SequenceRange {
                first,
                count,
                increment: sequence.increment,
            }));
        }
        match sequence.take(count) {
            Some(range) => Ok(CommandReply::Sequence(range)),
            None => {
                let (end, value) =
                    if sequence.increment > 0 { ("maximum", sequence.max) } else { ("minimum", sequence.min) };
                let message = format!("nextval: reached {end} value of sequence \"{name}\" ({value})");
                Err(Rejection::catalog(SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message))
            }
        }
    }

    /// Drops the sequences and triggers that a table owns, together with the table.
    pub(super) fn drop_owned_objects(&mut self, table: TableId) {
        let owned: Vec<u32> = self
            .objects
            .values()
            .filter(|object| object.owning_table() == Some(table))
            .map(|object| object.oid)
            .collect();
        owned.into_iter().for_each(|oid| self.remove_object(oid));
    }

    pub(super) fn remove_object(&mut self, oid: u32) {
        self.objects.remove(&oid);
        self.changed.insert(CatalogObjectKey::Object(oid));
        self.forget_access(oid);
        self.forget_bucket(oid);
        // No setting is rejected when it is removed.
        _ = self.set_setting(sequence_reached(oid), None);
    }

    pub(super) fn has_schema(&self, name: &str) -> bool {
        let is_private = pending_ddl_of(name).is_some_and(|oid| self.pending_ddls.contains_key(&oid));
        let is_there = name == INTERNAL || is_private || self.schema(name).is_some();
        self.database(self.scope)
            .is_some_and(|database| is_there || name == super::tables::PUBLIC && database.has_public_schema)
    }

    /// A schema that a user has created.
    pub(super) fn schema(&self, name: &str) -> Option<&Arc<SchemaObject>> {
        self.objects_in(self.scope).find(|object| object.name == name && matches!(object.kind, ObjectKind::Schema))
    }

    pub(super) fn objects_in(&self, database: DatabaseId) -> impl Iterator<Item = &Arc<SchemaObject>> {
        self.objects.values().filter(move |object| object.database == database)
    }

    pub(super) fn object_by_name(&self, namespace: &str, name: &str) -> Option<&Arc<SchemaObject>> {
        let is_it = |object: &&Arc<SchemaObject>| {
            object.namespace == namespace && object.name == name && !matches!(object.kind, ObjectKind::Schema)
        };
        self.objects_in(self.scope).find(is_it)
    }

    pub(super) fn put_comment(&mut self, comment: ObjectComment) {
        let key = (comment.object, comment.column);
        self.changed.insert(CatalogObjectKey::Comment(key.0, key.1));
        if comment.text.is_empty() {
            self.comments.remove(&key);
        } else {
            self.comments.insert(key, Arc::new(comment));
        }
    }

    /// Removes the comments of objects and columns that the last command dropped.
    pub(super) fn drop_stray_comments(&mut self) {
        let is_definition = |key: &CatalogObjectKey| {
            matches!(key, CatalogObjectKey::Table(_) | CatalogObjectKey::Object(_) | CatalogObjectKey::Database(_))
        };
        if self.comments.is_empty() || !self.changed.iter().any(is_definition) {
            return;
        }
        let constraints: BTreeSet<u32> = self.tables.values().flat_map(|table| table.part_oids()).collect();
        let is_there = |(oid, column): &(u32, ColumnId)| match self.tables.get(&TableId(*oid)) {
            Some(table) => column.0 == 0 || table.schema.column(*column).is_some(),
            None => {
                *oid < FIRST_OID
                    || self.objects.contains_key(oid)
                    || constraints.contains(oid)
                    || self.databases().any(|database| [database.id.0, database.id.public_schema()].contains(oid))
            }
        };
        let stray: Vec<_> = self.comments.keys().copied().filter(|key| !is_there(key)).collect();
        for (object, column) in stray {
            self.put_comment(ObjectComment { object, column, text: String::new() });
        }
    }

    pub(super) fn put_object(&mut self, object: SchemaObject) {
        self.changed.insert(CatalogObjectKey::Object(object.oid));
        self.objects.insert(object.oid, Arc::new(object));
    }
}

/// Replaces the number of a table that the same batch created by the table's id.
pub(super) fn name_created_owner(object: &mut SchemaObject, created: &[TableId]) {
    if let ObjectKind::Sequence(sequence) = &mut object.kind
        && let Some((table, _)) = &mut sequence.owner
        && let Some(id) = number_in_batch(*table).and_then(|number| created.get(number))
    {
        *table = *id;
    }
}
