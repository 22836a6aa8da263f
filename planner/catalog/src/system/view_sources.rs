//! The columns that views read and show. By them, tools find the keys and the relationships of a view.

use std::collections::{BTreeSet, HashMap};

use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::sources::{SourceColumn, read_columns, shown_columns};
use meridian_planner_binder::tree::BoundQuery;
use meridian_planner_logical::names::described_query;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::object::{ObjectKind, SchemaObject};

use super::cached;
use super::relations::{RelationRow, built_in, relation_of};
use crate::statement_catalog::StatementCatalog;

/// A column as `pg_attribute` knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ColumnAddress {
    pub relation: u32,
    pub number: i16,
}

#[derive(Debug, Default)]
pub(super) struct ViewSources {
    /// For each column of the view, the column that it shows unchanged.
    pub shown: Vec<Option<ColumnAddress>>,
    pub read: BTreeSet<ColumnAddress>,
}

/// Relations by their schema and name.
type RelationIndex<'a> = HashMap<(&'a str, &'a str), &'a RelationRow>;

/// The sources of the views, by their OID in `pg_class`. Continuous aggregates are left out, since they show the rows
/// of an internal table.
pub(super) fn of_all_views(catalog: &StatementCatalog) -> HashMap<u32, ViewSources> {
    let relations = cached::relations(catalog);
    let all = built_in().iter().chain(relations.iter());
    let index: RelationIndex<'_> = all.map(|row| ((row.schema.as_str(), row.name.as_str()), row)).collect();

    let objects = catalog.objects();
    objects.iter().filter_map(|object| Some((relation_of(object), sources_of(catalog, object, &index)?))).collect()
}

/// `None` for an object that is no view, and for a continuous aggregate.
pub(super) fn bound_query(catalog: &StatementCatalog, object: &SchemaObject) -> Option<BoundQuery> {
    let ObjectKind::View(view) = &object.kind else { return None };
    if view.continuous.is_some() {
        return None;
    }

    let written = parse_query_text(&view.query).ok()?;
    let relations = catalog.within_view(object).unchecked();
    uninterrupted(|| described_query(&relations, &written))
}

fn sources_of(catalog: &StatementCatalog, object: &SchemaObject, index: &RelationIndex<'_>) -> Option<ViewSources> {
    let query = bound_query(catalog, object)?;
    let shown = shown_columns(&query).into_iter().map(|column| address_of(column?, index)).collect();
    let read = read_columns(&query).into_iter().filter_map(|column| address_of(column, index)).collect();
    Some(ViewSources { shown, read })
}

fn address_of(column: SourceColumn<'_>, index: &RelationIndex<'_>) -> Option<ColumnAddress> {
    let relation = index.get(&(column.relation.schema.as_deref()?, column.relation.name.as_str()))?;
    let number = relation.columns.iter().find(|known| known.name == column.name)?.number;
    Some(ColumnAddress { relation: relation.oid, number })
}

impl ViewSources {
    /// The view's query in the notation of `pg_node_tree`. Of all its nodes, it has only the origins of the columns.
    pub(super) fn node_tree(&self) -> String {
        if self.shown.is_empty() {
            return "({QUERY :commandType 1 :targetList <>})".to_owned();
        }

        let entry = |(place, column): (usize, &Option<ColumnAddress>)| {
            let ColumnAddress { relation, number } = column.unwrap_or_default();
            format!("{{TARGETENTRY :resno {} :resorigtbl {relation} :resorigcol {number} :resjunk false}}", place + 1)
        };
        let entries: Vec<String> = self.shown.iter().enumerate().map(entry).collect();
        format!("({{QUERY :commandType 1 :targetList ({})}})", entries.join(" "))
    }
}
