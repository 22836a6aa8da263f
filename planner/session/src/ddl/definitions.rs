//! Keeps the meaning of stored views while their tables change.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::binder::check_takes_check_option;
use meridian_planner_binder::print::{ColumnChange, ColumnNaming, moves_columns, relation_constants, used_columns};
use meridian_planner_binder::tree::{BoundQuery, ExprKind, RelationSource};
use meridian_planner_binder::types::ExprType;
use meridian_planner_catalog::statement_catalog::{PUBLIC, StatementCatalog};
use meridian_planner_logical::stored::DefinitionBinder;
use meridian_planner_syntax::literals::replace_literals;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::relation_names::map_relations;
use meridian_planner_syntax::statements::views::has_check_option;
use meridian_planner_syntax::statements::writes::WriteStatement;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::type_names::types_in;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{ObjectKind, SchemaObject, View};
use meridian_proto::sqlstate::DUPLICATE_COLUMN;

use super::dependents::{is_relation, views_of};
use super::{DdlExecutor, no_column};

/// A view with its bound query.
pub(crate) struct DependentView {
    object: Arc<SchemaObject>,
    view: View,
    query: BoundQuery,
}

impl DdlExecutor<'_> {
    /// Binds as the text of a view is bound.
    pub(super) fn view_binder(&self, catalog: &StatementCatalog) -> DefinitionBinder<'_> {
        let search_path = vec![PUBLIC.to_owned()];
        self.definition_binder(StatementCatalog { search_path, is_in_view: true, ..catalog.clone() })
    }

    pub(super) fn definition_binder(&self, catalog: StatementCatalog) -> DefinitionBinder<'_> {
        DefinitionBinder::new(&self.session.gateway.base, self.session.environment(), catalog.unchecked())
    }

    /// The text of a view with `to` in the literals that name a relation, as that of `nextval('s')` does.
    pub(super) fn with_constants_redirected(
        &self,
        text: &str,
        catalog: &StatementCatalog,
        (namespace, name): (&str, &str),
        to: &str,
    ) -> Result<String, SqlError> {
        if !text.contains('\'') {
            return Ok(text.to_owned());
        }
        let mut constants = self.bound_view(text, catalog).as_ref().map_or_default(relation_constants);
        constants
            .retain(|(_, text)| QualifiedName::parse(text).is_ok_and(|named| is_relation(&named, namespace, name)));
        replace_literals(text, &constants.into_iter().map(|(place, _)| (place, to.to_owned())).collect::<Vec<_>>())
    }

    /// `None` if the text of a view is not valid in this catalog.
    pub(super) fn bound_view(&self, text: &str, catalog: &StatementCatalog) -> Option<BoundQuery> {
        let tree = parse_query_text(text).ok()?;
        uninterrupted(|| self.view_binder(catalog).bind(&tree).ok())
    }

    /// Rejects a CHECK OPTION or a FOR UPDATE that could have no effect.
    pub(super) fn check_view_clauses(&self, view: &View, catalog: &StatementCatalog) -> Result<(), SqlError> {
        let Some(query) = self.bound_view(&view.query, catalog) else { return Ok(()) };
        if query.locks_rows {
            let statement = WriteStatement::of_query(&*parse_query_text(&view.query)?);
            // Within a view, the binder ignores a lock that cannot be taken.
            let outside =
                StatementCatalog { search_path: vec![PUBLIC.to_owned()], is_in_view: false, ..catalog.clone() };
            self.definition_binder(outside).check_statement(statement.tree()?)?;
        }
        if has_check_option(&view.options) { check_takes_check_option(&query) } else { Ok(()) }
    }

    /// The views that name a column.
    pub(super) fn views_of_column(
        &self,
        table: &Table,
        column: &str,
        catalog: &StatementCatalog,
    ) -> Vec<Arc<SchemaObject>> {
        let column = (name_of(table), column.to_owned());
        let readers = self.readers(&column.0, catalog).into_iter();
        readers.filter(|reader| used_columns(&reader.query).contains(&column)).map(|reader| reader.object).collect()
    }

    /// Keeps a table with a column that is new, renamed or dropped. `catalog` has the table as it was.
    pub(super) async fn keep_columns(
        &mut self,
        table: Table,
        change: ColumnChange<'_>,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let name = name_of(&table);
        let readers = self.readers(&name, catalog);
        // The text of a row gives its values by position.
        let is_row =
            |used: &ExprType| matches!(used.innermost(), ExprType::Record(row) if row.name.as_ref() == Some(&name));
        let has_text_of_row = |reader: &&DependentView| {
            reader.query.any(&mut |part, _| {
                is_row(&part.value_type)
                    && matches!(&part.node, ExprKind::Cast(text, _) if matches!(text.node, ExprKind::Constant(_)))
            })
        };
        if !matches!(change, ColumnChange::Rename { .. })
            && let Some(reader) = readers.iter().find(has_text_of_row)
        {
            let message = format!("view {} has a row of {} as a literal", reader.object.name, name.name);
            return Err(SqlError::unsupported(message).with_hint("Write the row as ROW(...) in the view."));
        }
        let columns: Vec<_> = table.schema.columns.iter().map(|column| column.name.clone()).collect();
        let policies = self.policy_readers(&name, catalog);
        self.session.queue_table(table)?;

        let naming = ColumnNaming { relation: &name, change };
        self.keep_meanings(readers, &columns, naming).await?;
        match change {
            ColumnChange::Drop(_) => self.follow_positions(policies, naming).await,
            ColumnChange::Add(_) | ColumnChange::Rename { .. } => self.follow_column(policies, naming).await,
        }
    }

    /// Gives a view a new query, which may have further columns. `catalog` has the view as it was.
    pub(super) async fn replace_view(
        &mut self,
        replaced: &SchemaObject,
        new: SchemaObject,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let added: Vec<String> = match (&replaced.kind, &new.kind) {
            (ObjectKind::View(was), ObjectKind::View(now)) => {
                now.columns.iter().skip(was.columns.len()).cloned().collect()
            }
            _ => Vec::new(),
        };
        self.session.queue_ddl(MetaCommand::AlterObject(SchemaObject { oid: replaced.oid, ..new }))?;
        if added.is_empty() {
            return Ok(());
        }

        let name = QualifiedName { schema: Some(replaced.namespace.clone()), name: replaced.name.clone() };
        let naming = ColumnNaming { relation: &name, change: ColumnChange::Add(&added) };
        let mut readers = self.readers(&name, catalog);
        readers.retain(|reader| reader.object.oid != replaced.oid && moves_columns(&reader.query, naming));
        self.keep_meanings(readers, &[], naming).await?;

        let policies = self.policy_readers(&name, catalog);
        self.follow_positions(policies, naming).await
    }

    /// The views and policies that read the column follow its new name.
    pub(super) async fn rename_view_column(
        &mut self,
        object: &SchemaObject,
        view: &View,
        from: &str,
        to: &str,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let position = view.columns.iter().position(|column| column == from);
        let position = position.ok_or_else(|| no_column(from, &object.name))?;
        if view.columns.iter().any(|column| column == to) {
            let message = format!("column \"{to}\" of relation \"{}\" already exists", object.name);
            return Err(SqlError::new(DUPLICATE_COLUMN, message));
        }

        let name = QualifiedName { schema: Some(object.namespace.clone()), name: object.name.clone() };
        let readers = self.readers(&name, catalog);
        let policies = self.policy_readers(&name, catalog);

        let mut columns = view.columns.clone();
        to.clone_into(&mut columns[position]);
        let kind = ObjectKind::View(View { columns: columns.clone(), ..view.clone() });
        self.session.queue_ddl(MetaCommand::AlterObject(SchemaObject { kind, ..object.clone() }))?;

        let naming = ColumnNaming { relation: &name, change: ColumnChange::Rename { from, to } };
        self.keep_meanings(readers, &columns, naming).await?;
        self.follow_column(policies, naming).await
    }

    /// Gives a new text to each view whose text means something else now that a relation has these columns.
    pub(super) async fn keep_meanings(
        &mut self,
        mut readers: Vec<DependentView>,
        columns: &[String],
        naming: ColumnNaming<'_>,
    ) -> Result<(), SqlError> {
        // A view can only be bound once the views below it have their new SQL.
        readers.sort_by_cached_key(|reader| height(&reader.query));
        for reader in readers {
            let after = self.session.describing_catalog(false).await?;
            let binder = self.view_binder(&after);
            if uninterrupted(|| binder.means(&reader.view.query, &reader.query, Some(naming))) {
                continue;
            }
            let query = match uninterrupted(|| binder.printed(&reader.query, Some(naming))) {
                Some(printed) => printed,
                // A subquery can stand for a relation, but not for its row type.
                None if moves_columns(&reader.query, naming) => return Err(cannot_follow(&reader, naming.relation)),
                None => shielded(&reader, columns, naming)?,
            };
            if self.bound_view(&query, &after).is_none() {
                return Err(cannot_follow(&reader, naming.relation));
            }
            let kind = ObjectKind::View(View { query, ..reader.view });
            self.session
                .queue_ddl(MetaCommand::AlterObject(SchemaObject { kind, ..SchemaObject::clone(&reader.object) }))?;
        }
        Ok(())
    }

    /// The views of a relation or of its row type, without those that cannot be read anyway.
    pub(super) fn readers(&self, relation: &QualifiedName, catalog: &StatementCatalog) -> Vec<DependentView> {
        let reader = |object: Arc<SchemaObject>| {
            let ObjectKind::View(view) = object.kind.clone() else { return None };
            Some(DependentView { object, query: self.bound_view(&view.query, catalog)?, view })
        };
        let namespace = relation.schema.as_deref().unwrap_or(PUBLIC);
        let mut readers: Vec<_> = views_of(catalog, namespace, &relation.name).into_iter().filter_map(reader).collect();
        let is_row =
            |used: &ExprType| matches!(used.innermost(), ExprType::Record(row) if row.name.as_ref() == Some(relation));
        let has_rows = |reader: &DependentView| reader.query.any(&mut |part, _| is_row(&part.value_type));
        let names_type = |object: &Arc<SchemaObject>| match &object.kind {
            ObjectKind::View(view) => {
                types_in(&view.query).iter().any(|type_name| is_relation(type_name, namespace, &relation.name))
            }
            _ => false,
        };
        // Binding all views takes time, so it needs a sign that the rows travel as values.
        let mut others = catalog.objects();
        if readers.iter().any(has_rows) || is_named_by_routine(relation, catalog) || others.iter().any(names_type) {
            others.retain(|object| readers.iter().all(|known| known.object.oid != object.oid));
            readers.extend(others.into_iter().filter_map(reader).filter(has_rows));
        }
        readers
    }

    /// The views that could be read before, and cannot be any more.
    pub(super) fn broken(&self, readers: Vec<DependentView>) -> Vec<Arc<SchemaObject>> {
        let catalog = self.session.current_catalog();
        let is_broken = |reader: &DependentView| self.bound_view(&reader.view.query, &catalog).is_none();
        readers.into_iter().filter(is_broken).map(|reader| reader.object).collect()
    }
}

pub(super) fn name_of(table: &Table) -> QualifiedName {
    QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() }
}

/// Whether a routine may take or return the rows of a relation.
pub(super) fn is_named_by_routine(relation: &QualifiedName, catalog: &StatementCatalog) -> bool {
    let stored = path(relation.schema.as_deref().unwrap_or(PUBLIC), &relation.name);
    let names_it = |object: &Arc<SchemaObject>| match &object.kind {
        ObjectKind::Routine(routine) => routine.definition.contains(&stored),
        _ => false,
    };
    catalog.objects().iter().any(names_it)
}

/// The number of views in the longest chain below a query.
pub(crate) fn height(query: &BoundQuery) -> usize {
    let mut most = 0;
    query.visit(&mut |level| {
        for relation in &level.relations {
            if let RelationSource::View { query, .. } = &relation.source {
                most = most.max(1 + height(query));
            }
        }
    });
    most
}

fn cannot_follow(reader: &DependentView, relation: &QualifiedName) -> SqlError {
    let message = format!("view {} cannot follow this change of {}", reader.object.name, relation.name);
    SqlError::unsupported(message).with_hint("Drop the view, and create it again afterwards.")
}

/// For a query that cannot be printed: its text with a subquery in place of the relation, which has the used columns
/// under their former names.
fn shielded(reader: &DependentView, columns: &[String], naming: ColumnNaming<'_>) -> Result<String, SqlError> {
    let name = naming.relation;
    let (used, mut items) = (used_columns(&reader.query), Vec::new());
    for column in columns {
        let old = match naming.change {
            ColumnChange::Add(added) if added.contains(column) => None,
            ColumnChange::Rename { from, to } if to == column => Some(from),
            _ => Some(column.as_str()),
        };
        let old = old.filter(|old| used.contains(&(name.clone(), (*old).to_owned())));
        items.extend(old.map(|old| format!("{} AS {}", quote_identifier(column), quote_identifier(old))));
    }
    let namespace = name.schema.as_deref().unwrap_or(PUBLIC);
    let subquery = format!("(SELECT {} FROM {})", items.join(", "), path(namespace, &name.name));
    map_relations(&reader.view.query, &mut |read| is_relation(read, namespace, &name.name).then(|| subquery.clone()))
}

fn path(namespace: &str, name: &str) -> String {
    format!("{}.{}", quote_identifier(namespace), quote_identifier(name))
}
