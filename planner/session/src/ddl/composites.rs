//! CREATE and ALTER of composite types, and the stored SQL that follows a type to its new name.
//!
//! Tables hold the fields of a value by position. So a type that columns have can only gain attributes at its end.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::print::{ColumnChange, ColumnNaming, moves_columns};
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::qualified;
use meridian_planner_syntax::statement::CreateTable;
use meridian_planner_syntax::statements::alter_table::TableAction;
use meridian_planner_syntax::type_names::{field_renamings, with_type_renamed};
use meridian_proto::ColumnId;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::key_hash::has_one_spelling;
use meridian_proto::object::{ObjectComment, ObjectKind, SchemaObject, View};
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_COLUMN, INVALID_TABLE_DEFINITION, TOO_MANY_COLUMNS, UNDEFINED_COLUMN};
use tokio_util::sync::CancellationToken;

use super::DdlExecutor;
use super::create_table::defined;
use super::definitions::height;
use super::domains::{casts_to, used_by, views_casting};
use super::expression_dependents::named_by;
use super::table_expressions::all_expressions;

/// Most fields of a value, with those of the composite types within it. Each statement resolves them all, and their
/// number could double with each level.
const FIELDS_MAX: usize = 1600;

pub(crate) fn new_attributes(attributes: &CreateTable, catalog: &StatementCatalog) -> Result<Vec<Column>, SqlError> {
    let attributes = defined(attributes, PUBLIC.to_owned(), catalog)?.0.schema.columns;
    check_size(&attributes, catalog).map(|()| attributes)
}

impl DdlExecutor<'_> {
    pub(super) async fn alter_attributes(
        &mut self,
        object: &SchemaObject,
        actions: &[TableAction],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        for action in actions {
            let catalog = self.session.describing_catalog(false).await?;
            let now = catalog.objects().into_iter().find(|other| other.oid == object.oid).map(Arc::unwrap_or_clone);
            Box::pin(self.alter_attribute(now.as_ref().unwrap_or(object), action, &catalog, cancel)).await?;
        }
        Ok(())
    }

    async fn alter_attribute(
        &mut self,
        object: &SchemaObject,
        action: &TableAction,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mut attributes = object.parts().to_vec();
        match action {
            TableAction::AddColumn(new) => {
                check_free(object, &new.column.name)?;
                let id = ColumnId(attributes.iter().map(|attribute| attribute.id.0).max().unwrap_or(0) + 1);
                let mut added = typed(Column { id, ..new.column.clone() }, new.user_type.as_ref(), object, catalog)?;
                catalog.resolve_collation(&mut added, new.collation.as_ref())?;
                attributes.push(added);
                check_size(&attributes, catalog)?;
                check_unbuilt(object, catalog)?;
                // A key compares the strings, so the new field must have only one for each value.
                if !attributes.last().is_some_and(|added| has_one_spelling(&catalog.type_of(added))) {
                    check_unused(object, catalog, |table, column| is_compared(table, column.id))?;
                }
            }
            TableAction::DropColumn { name, if_exists, cascade: _ } => {
                let place = match place_of(object, name) {
                    Err(missing) => return self.session.skip_if(*if_exists, missing),
                    Ok(place) => place,
                };
                check_unused(object, catalog, |_, _| true)?;
                check_unbuilt(object, catalog)?;
                let column = attributes.remove(place).id;
                self.session.queue_ddl(MetaCommand::SetComment(ObjectComment {
                    object: object.oid,
                    column,
                    text: String::new(),
                }))?;
            }
            TableAction::SetType(new) => {
                let place = place_of(object, &new.column)?;
                check_unused(object, catalog, |_, _| true)?;
                let column = Column {
                    sql_type: new.sql_type.clone(),
                    modifier: new.modifier,
                    collation: None,
                    ..attributes[place].clone()
                };
                attributes[place] = typed(column, new.user_type.as_ref(), object, catalog)?;
                catalog.resolve_collation(&mut attributes[place], new.collation.as_ref())?;
                check_size(&attributes, catalog)?;
            }
            TableAction::RenameColumn { from, to } => {
                let place = place_of(object, from)?;
                check_free(object, to)?;
                attributes[place].name.clone_from(to);
            }
            _ => {}
        }

        let type_name = QualifiedName { schema: Some(object.namespace.clone()), name: object.name.clone() };
        let policies = self.policy_readers(&type_name, catalog);
        self.queue_altered(SchemaObject { kind: ObjectKind::Composite(attributes), ..object.clone() })?;

        let cascades = matches!(action, TableAction::DropColumn { cascade: true, .. });
        if let TableAction::RenameColumn { from, to } = action {
            self.follow_field(&object.name, (from, to), catalog).await?;
        }
        if let TableAction::DropColumn { name, .. } = action {
            self.detach_field(name, &format!("an attribute of type {}", object.name), cascades, catalog).await?;
        }

        let naming = naming_of(action, &type_name);
        self.follow_attribute_in_views(object, naming, cascades, catalog, cancel).await?;
        if let Some(naming) = naming {
            self.follow_positions(policies, naming).await?;
        }
        self.check_users_of_attributes(object, cascades, catalog).await
    }

    /// Keeps the meaning that the views had in `before`, or drops those that have lost an attribute.
    async fn follow_attribute_in_views(
        &mut self,
        object: &SchemaObject,
        naming: Option<ColumnNaming<'_>>,
        cascades: bool,
        before: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let bound = |object: Arc<SchemaObject>| match object.kind.clone() {
            ObjectKind::View(view) => Some((self.bound_view(&view.query, before)?, object, view)),
            _ => None,
        };
        let mut views: Vec<_> = before.objects().into_iter().filter_map(bound).collect();
        // A view can only be bound once the views below it have their new SQL.
        views.sort_by_cached_key(|(query, ..)| height(query));
        for (query, view_object, view) in views {
            let after = self.session.describing_catalog(false).await?;
            if after.overlay.dropped_objects.contains(&view_object.oid) {
                continue;
            }
            match self.followed_text(&view.query, &query, naming, &after) {
                Some(text) if text == view.query => {}
                Some(text) => self.queue_altered(SchemaObject {
                    kind: ObjectKind::View(View { query: text, ..view }),
                    ..SchemaObject::clone(&view_object)
                })?,
                None if naming.is_some_and(|naming| !matches!(naming.change, ColumnChange::Drop(_))) => {
                    return Err(named_by(&object.name, &format!("view {}", view_object.name)));
                }
                None => {
                    let what = format!("an attribute of type {}", object.name);
                    self.remove_views(vec![view_object], &what, cascades, cancel).await?;
                }
            }
        }
        Ok(())
    }

    /// The text of a view after the change of an attribute; `None` if no text has the meaning of its bound `query`.
    fn followed_text(
        &self,
        text: &str,
        query: &BoundQuery,
        naming: Option<ColumnNaming<'_>>,
        after: &StatementCatalog,
    ) -> Option<String> {
        let binder = self.view_binder(after);
        let is_unchanged = if naming.is_some_and(|naming| moves_columns(query, naming)) {
            uninterrupted(|| binder.means(text, query, naming))
        } else {
            self.bound_view(text, after).is_some()
        };
        if is_unchanged {
            return Some(text.to_owned());
        }

        if let Some(ColumnNaming { change: ColumnChange::Rename { from, to }, .. }) = naming
            && let Some(renamed) = field_renamings(text, from, to).find(|text| self.bound_view(text, after).is_some())
        {
            return Some(renamed);
        }
        uninterrupted(|| binder.printed(query, naming))
    }

    /// Checks that the expressions of tables and routines that were valid in `before` still are.
    async fn check_users_of_attributes(
        &mut self,
        object: &SchemaObject,
        cascades: bool,
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let after = self.session.describing_catalog(false).await?;
        for stored in before.tables() {
            let Some(followed) = after.table(stored.id) else { continue };
            if self.check_expressions(&followed, &after).is_err() && self.check_expressions(&stored, before).is_ok() {
                return Err(named_by(&object.name, &format!("table {}", stored.name)));
            }
        }
        let what = format!("an attribute of type {}", object.name);
        self.detach_routine_expressions(&|ddl, code| ddl.has_broken_routine_expression(code, before), &what, cascades)
            .await
    }

    /// Drops the attributes that have a type, or fails. The types among `dropped` are dropped anyway.
    pub(super) async fn detach_attributes(
        &mut self,
        object: &SchemaObject,
        dropped: &[Arc<SchemaObject>],
        what: &str,
        cascade: bool,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        for other in self.session.describing_catalog(false).await?.objects() {
            let ObjectKind::Composite(attributes) = &other.kind else { continue };
            for attribute in attributes.iter().filter(|attribute| {
                object.is_used_by(attribute) && dropped.iter().all(|candidate| candidate.oid != other.oid)
            }) {
                self.cascade_to(cascade, what, &format!("column {} of composite type {}", attribute.name, other.name))?;
                let drop = TableAction::DropColumn { name: attribute.name.clone(), if_exists: true, cascade };
                self.alter_attributes(&other, &[drop], cancel).await?;
            }
        }
        Ok(())
    }

    /// Makes all views, routines, domains and tables that name a type, or a relation as a type, name it as `to`.
    pub(super) async fn follow_type(
        &mut self,
        (namespace, own): (&str, &str),
        to: &str,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let is_it = |name: &QualifiedName| {
            let found = name.schema.as_deref().or_else(|| catalog.namespace_of(name));
            name.name == own && found.unwrap_or(PUBLIC) == namespace
        };
        let follow = |text: &str| with_type_renamed(text, &is_it, to);
        for mut other in catalog.objects().into_iter().map(Arc::unwrap_or_clone) {
            if let ObjectKind::View(view) = &mut other.kind {
                let query = follow(&view.query);
                if std::mem::replace(&mut view.query, query) != view.query {
                    self.queue_altered(other)?;
                }
            }
        }
        self.rewrite_expressions(&|_, text, _| Ok(follow(text))).await?;
        for expression in self.routine_expressions() {
            self.replace_routine_expression(&expression, follow(&expression.text))?;
        }
        self.rename_type_in_routines(&qualified(namespace, own), to)
    }
}

/// An attribute of `object` with the user's type that it names.
fn typed(
    mut attribute: Column,
    name: Option<&QualifiedName>,
    object: &SchemaObject,
    catalog: &StatementCatalog,
) -> Result<Column, SqlError> {
    name.into_iter().try_for_each(|name| catalog.resolve_type(&mut attribute, name))?;
    if has(&attribute, object, catalog) {
        let message = format!("composite type {} cannot be made a member of itself", object.name);
        return Err(SqlError::new(INVALID_TABLE_DEFINITION, message));
    }
    Ok(attribute)
}

fn has(column: &Column, object: &SchemaObject, catalog: &StatementCatalog) -> bool {
    catalog.types_within(column).iter().any(|other| other.oid == object.oid)
}

fn check_size(attributes: &[Column], catalog: &StatementCatalog) -> Result<(), SqlError> {
    let inner =
        attributes.iter().flat_map(|attribute| catalog.types_within(attribute)).map(|object| object.parts().len());
    if attributes.len() + inner.sum::<usize>() <= FIELDS_MAX {
        return Ok(());
    }
    Err(SqlError::new(TOO_MANY_COLUMNS, format!("a composite type can have at most {FIELDS_MAX} fields in all")))
}

/// Rejects a change if a column that passes the test has the type within its values.
fn check_unused(
    object: &SchemaObject,
    catalog: &StatementCatalog,
    matters: impl Fn(&Table, &Column) -> bool,
) -> Result<(), SqlError> {
    for table in catalog.tables() {
        if let Some(column) =
            table.schema.columns.iter().find(|column| has(column, object, catalog) && matters(&table, column))
        {
            return Err(used_by(&object.name, &table, column));
        }
    }
    Ok(())
}

/// Rejects another number of attributes if stored SQL builds a value of the type, field by field.
fn check_unbuilt(object: &SchemaObject, catalog: &StatementCatalog) -> Result<(), SqlError> {
    let has_default = |column: &Column| column.default.is_some() && has(column, object, catalog);
    let mut types = catalog.objects();
    types.retain(|other| other.oid == object.oid || other.parts().iter().any(|part| has(part, object, catalog)));
    for composite in &types {
        let is_builder = |table: &Arc<Table>| {
            table.schema.columns.iter().any(has_default)
                || all_expressions(table).iter().any(|text| casts_to(text, composite, catalog))
        };
        let table = catalog.tables().into_iter().find(is_builder).map(|table| format!("table {}", table.name));
        let view = || views_casting(composite, catalog).first().map(|view| format!("view {}", view.name));
        let domain = || composite.parts().iter().any(has_default).then(|| format!("domain {}", composite.name));
        if let Some(user) = table.or_else(view).or_else(domain) {
            return Err(named_by(&object.name, &user));
        }
    }
    Ok(())
}

/// `None` for an action that leaves the names of the attributes as they are.
fn naming_of<'a>(action: &'a TableAction, relation: &'a QualifiedName) -> Option<ColumnNaming<'a>> {
    let change = match action {
        TableAction::AddColumn(new) => ColumnChange::Add(std::slice::from_ref(&new.column.name)),
        TableAction::DropColumn { name, .. } => ColumnChange::Drop(name),
        TableAction::RenameColumn { from, to } => ColumnChange::Rename { from, to },
        _ => return None,
    };
    Some(ColumnNaming { relation, change })
}

fn place_of(object: &SchemaObject, name: &str) -> Result<usize, SqlError> {
    let message = || format!("column \"{name}\" of relation \"{}\" does not exist", object.name);
    object.parts().iter().position(|part| part.name == name).ok_or_else(|| SqlError::new(UNDEFINED_COLUMN, message()))
}

fn check_free(object: &SchemaObject, name: &str) -> Result<(), SqlError> {
    let message = || format!("column \"{name}\" of relation \"{}\" already exists", object.name);
    place_of(object, name).map_or(Ok(()), |_| Err(SqlError::new(DUPLICATE_COLUMN, message())))
}

fn is_compared(table: &Table, column: ColumnId) -> bool {
    table.constraints.iter().any(|constraint| constraint.key().is_some() && constraint.columns.contains(&column))
}
