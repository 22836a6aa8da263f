//! The relations that defaults and checks name in literals, as `nextval('s')` and `'t'::regclass` do. Such a literal
//! gets its schema when it is stored, follows a rename, and keeps its relation from being dropped.

use std::sync::Arc;

use meridian_planner_base::error::{SourceLocation, SqlError};
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::print::relation_constants;
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::AssignmentContext;
use meridian_planner_syntax::literals::{is_cast_to_text, replace_literals};
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::policy_conditions::{relations_of, with_relations};
use meridian_planner_syntax::trees::parse_expression;
use meridian_planner_syntax::type_names::types_in;
use meridian_proto::catalog::Table;
use meridian_proto::object::{ObjectKind, SchemaObject};

use super::DdlExecutor;
use super::dependents::is_relation;
use super::routine_expressions::RoutineExpression;
use super::table_expressions::may_name;

/// The schema and the name of a relation.
type RelationPath<'a> = (&'a str, &'a str);

impl DdlExecutor<'_> {
    /// Makes tables and domains name a relation by the path `to`. `catalog` has the relation under its old name.
    pub(super) async fn follow_relation(
        &mut self,
        from: RelationPath<'_>,
        to: &str,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let follow = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            let places = ddl.places_of(from, text, table, catalog).into_iter();
            let text = replace_literals(text, &places.map(|place| (place, to.to_owned())).collect::<Vec<_>>())?;
            let mut moved =
                |read: &QualifiedName| QualifiedName::parse(to).ok().filter(|_| is_relation(read, from.0, from.1));
            Ok(if may_name(&text, from.1) { with_relations(&text, &mut moved) } else { text })
        };
        self.rewrite_expressions(&follow).await?;
        for expression in self.routine_expressions() {
            let literals: Vec<_> = self
                .places_in_routine_expression(from, &expression, catalog)
                .into_iter()
                .map(|place| (place, to.to_owned()))
                .collect();
            self.replace_routine_expression(&expression, replace_literals(&expression.text, &literals)?)?;
        }
        Ok(())
    }

    /// Drops the definitions that name a relation, or rejects its DROP. The tables `dropped` go anyway.
    pub(super) async fn detach_relation(
        &mut self,
        relation: RelationPath<'_>,
        what: &str,
        cascade: bool,
        dropped: &[Arc<Table>],
    ) -> Result<(), SqlError> {
        let catalog = self.session.current_catalog();
        let names_it = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            dropped.iter().all(|other| other.id != table.id)
                && may_name(text, relation.1)
                && (has_row_type(text, relation)
                    || relations_of(text).iter().any(|read| is_relation(read, relation.0, relation.1))
                    || !ddl.places_of(relation, text, table, &catalog).is_empty())
        };
        self.detach_expressions(&names_it, what, cascade).await?;
        let uses = |ddl: &DdlExecutor<'_>, code: &RoutineExpression| {
            has_row_type(&code.text, relation) || !ddl.places_in_routine_expression(relation, code, &catalog).is_empty()
        };
        self.detach_routine_expressions(&uses, what, cascade).await?;
        let mut views = catalog.objects();
        views.retain(|view| self.is_named_by_view(relation, view, &catalog));
        let cancel = self.session.routine_state.cancel();
        self.remove_views(views, what, cascade, &cancel).await
    }

    /// False for a view that is being dropped.
    fn is_named_by_view(&self, relation: RelationPath<'_>, object: &SchemaObject, catalog: &StatementCatalog) -> bool {
        let ObjectKind::View(view) = &object.kind else { return false };
        let oid = object.materialized().map_or(object.oid, |stored| stored.table.0);
        if self.dropped_oids.contains(&oid) || !may_name(&view.query, relation.1) {
            return false;
        }
        let query = view.query.contains('\'').then(|| self.bound_view(&view.query, catalog)).flatten();
        has_row_type(&view.query, relation) || !literal_places(query.as_ref(), relation).is_empty()
    }

    fn places_in_routine_expression(
        &self,
        relation: RelationPath<'_>,
        code: &RoutineExpression,
        catalog: &StatementCatalog,
    ) -> Vec<SourceLocation> {
        if !may_name(&code.text, relation.1) {
            return Vec::new();
        }
        let mut places =
            literal_places(self.bound_routine_expression(&code.text, &code.scope, catalog).as_ref(), relation);
        places.retain(|place| parse_expression(&code.text).is_ok_and(|tree| !is_cast_to_text(&tree, *place)));
        places
    }

    fn places_of(
        &self,
        (namespace, relation): RelationPath<'_>,
        text: &str,
        table: &Table,
        catalog: &StatementCatalog,
    ) -> Vec<SourceLocation> {
        if !text.contains('\'') || !may_name(text, relation) {
            return Vec::new();
        }
        // Earlier releases have stored names without a schema. The relation beside the table is the likeliest.
        let beside = QualifiedName { schema: Some(table.namespace.clone()), name: relation.to_owned() };
        let is_meant = |name: &QualifiedName| {
            let found = name.schema.as_deref().or_else(|| catalog.namespace_of(&beside));
            name.name == relation && found.or_else(|| catalog.namespace_of(name)) == Some(namespace)
        };
        let named = self.named_relations(text, table, catalog).into_iter();
        named.filter(|(_, name)| is_meant(name)).map(|(place, _)| place).collect()
    }

    fn named_relations(
        &self,
        text: &str,
        table: &Table,
        catalog: &StatementCatalog,
    ) -> Vec<(SourceLocation, QualifiedName)> {
        let to = AssignmentContext::to(ClauseKind::Where, &[]);
        let Ok(tree) = parse_expression(text) else { return Vec::new() };
        let query = uninterrupted(|| self.definition_binder(catalog.clone()).bind_value(&tree, table, to).ok());
        let constants = query.iter().flat_map(relation_constants).filter(|(place, _)| !is_cast_to_text(&tree, *place));
        constants.filter_map(|(place, name)| Some((place, QualifiedName::parse(&name).ok()?))).collect()
    }
}

fn literal_places(query: Option<&BoundQuery>, (namespace, relation): RelationPath<'_>) -> Vec<SourceLocation> {
    let is_meant = |text: &str| QualifiedName::parse(text).is_ok_and(|name| is_relation(&name, namespace, relation));
    query.into_iter().flat_map(relation_constants).filter(|(_, text)| is_meant(text)).map(|(place, _)| place).collect()
}

/// A stored row type has its schema, unlike a built-in type such as `name`.
fn has_row_type(text: &str, (namespace, relation): RelationPath<'_>) -> bool {
    types_in(text).iter().any(|name| name.schema.is_some() && is_relation(name, namespace, relation))
}
