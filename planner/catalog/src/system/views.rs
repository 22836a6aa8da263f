//! Rows of the views in `pg_catalog`.

use chrono::Utc;
use meridian_planner_base::activity::{ListedStatement, ListedStatementKind};
use meridian_planner_base::settings::listing::SettingRow;
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::print::{PrintStyle, calls_citext, print};
use meridian_planner_binder::tree::RelationSource;
use meridian_planner_logical::names;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::printing::sql_text;
use meridian_planner_syntax::relation_names::{map_relations, with_column_names};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::object::{ObjectKind, SchemaObject, View};
use meridian_proto::zone::{ZoneDatabase, ZoneRules};

use super::extensions;
use super::relations::{RelationKind, RelationRow, built_in, of_statement, relation_of};
use super::values::{CatalogValue, NamedRow};
use crate::statement_catalog::{PUBLIC, StatementCatalog};

pub(super) fn rows(catalog: &StatementCatalog, view: &str) -> Option<Vec<NamedRow>> {
    let all = || built_in().iter().cloned().chain(of_statement(catalog));
    let is_table = |relation: &RelationRow| relation.kind == RelationKind::Table;
    Some(match view {
        "pg_tables" => all().filter(is_table).map(|table| described(&table, "table")).collect(),
        "pg_views" => all().filter(RelationRow::is_view).map(|view| view_row(catalog, &view)).collect(),
        "pg_timezone_names" => ZoneDatabase::get().zones().map(time_zone).collect(),
        "pg_statio_all_tables" => all().filter(is_table).map(|table| counted(&table)).collect(),
        "pg_statio_user_tables" => {
            of_statement(catalog).iter().filter(|relation| is_table(relation)).map(counted).collect()
        }
        "pg_stat_xact_all_tables" => all().filter(is_table).map(|table| counted(&table)).collect(),
        "pg_stat_xact_user_tables" => {
            of_statement(catalog).iter().filter(|relation| is_table(relation)).map(counted).collect()
        }
        "pg_statio_all_sequences" | "pg_statio_user_sequences" => of_statement(catalog)
            .iter()
            .filter(|relation| relation.kind == RelationKind::Sequence)
            .map(counted)
            .collect(),
        "pg_settings" => catalog.settings().listed().into_iter().map(setting).collect(),
        "pg_prepared_statements" | "pg_cursors" => catalog
            .activity
            .statements_of(&catalog.settings)
            .iter()
            .filter_map(|kept| listed_statement_row(kept, view))
            .collect(),
        "pg_available_extensions" => extensions::available(catalog),
        "pg_matviews" => of_statement(catalog).iter().filter_map(|view| materialized_row(catalog, view)).collect(),
        _ => return None,
    })
}

fn view_row(catalog: &StatementCatalog, view: &RelationRow) -> NamedRow {
    let mut row = described(view, "view");
    row.push(("definition", view_query(catalog, view.oid).into()));
    row
}

fn materialized_row(catalog: &StatementCatalog, view: &RelationRow) -> Option<NamedRow> {
    let RelationKind::Materialized { is_populated } = view.kind else { return None };
    Some(vec![
        ("schemaname", view.schema.as_str().into()),
        ("matviewname", view.name.as_str().into()),
        ("matviewowner", view.owner_name.as_str().into()),
        ("hasindexes", view.has_indexes.into()),
        ("ispopulated", is_populated.into()),
        ("definition", view_query(catalog, view.oid).into()),
    ])
}

/// The query of a view. A built-in one has none, but tools like pgAdmin fail on NULL.
pub(super) fn view_query(catalog: &StatementCatalog, oid: u32) -> Option<String> {
    if let Some(view) = built_in().iter().find(|relation| relation.oid == oid && relation.is_view()) {
        return Some(format!(" SELECT * FROM {}.{} /* built into the server */;", view.schema, view.name));
    }
    let objects = catalog.objects();
    let object = objects.iter().find(|object| relation_of(object) == oid)?;
    let ObjectKind::View(view) = &object.kind else { return None };
    let text = with_names_of_view(catalog, object, view).unwrap_or_else(|| view.query.clone());
    if !catalog.searches(PUBLIC)
        && catalog.has_citext()
        && let Ok(written) = parse_query_text(&text)
        && let relations = catalog.within_view(object).unchecked()
        && let Some(query) = uninterrupted(|| names::described_query(&relations, &written))
        && calls_citext(&query)
        && let printed = print(&query, PrintStyle::Typed, None)
        && parse_query_text(&printed).is_ok()
    {
        return Some(format!(" {printed};"));
    }

    // The stored text leaves out `public`, which a reader without it on the search path needs.
    let mut qualify = |name: &QualifiedName| {
        let in_public = QualifiedName { schema: Some(PUBLIC.to_owned()), name: name.name.clone() };
        let is_hidden = name.schema.is_none() && !catalog.searches(PUBLIC);
        let is_needed = is_hidden && (catalog.resolve(&in_public).is_some() || catalog.object(&in_public).is_some());
        is_needed.then(|| format!("{PUBLIC}.{}", meridian_hyperfunctions::quote_identifier(&name.name)))
    };
    Some(format!(" {};", map_relations(&text, &mut qualify).ok()?))
}

/// The query with the names that the view has given its columns, since a dump has only the query. `None` if the stored
/// query has those names.
fn with_names_of_view(catalog: &StatementCatalog, object: &SchemaObject, view: &View) -> Option<String> {
    if view.continuous.is_some() {
        return None;
    }
    let written = parse_query_text(&view.query).ok()?;
    let relations = catalog.within_view(object).unchecked();
    let mut query = uninterrupted(|| names::described_query(&relations, &written))?;
    if query.names == view.columns || query.names.len() != view.columns.len() {
        return None;
    }

    // A plain SELECT gets aliases, so that its copy can be written to. The printer must reproduce the rest of its text.
    let mut sources = query.relations.iter().map(|relation| &relation.source);
    let is_select = !sources.any(|source| matches!(source, RelationSource::Set(_) | RelationSource::Values(_)));
    let style =
        [PrintStyle::Terse, PrintStyle::Typed].into_iter().find(|style| print(&query, *style, None) == view.query);
    match style {
        Some(style) if is_select => {
            query.names.clone_from(&view.columns);
            Some(print(&query, style, None))
        }
        _ => with_column_names(&written, &view.columns).ok().map(|outer| sql_text(&outer)),
    }
}

/// The definition of a view's rule in `pg_rewrite`.
pub(super) fn view_rule(catalog: &StatementCatalog, view: &RelationRow) -> Option<String> {
    let [schema, name] = [&view.schema, &view.name].map(|name| meridian_hyperfunctions::quote_identifier(name));
    let query = view_query(catalog, view.oid)?;
    Some(format!("CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {schema}.{name} DO INSTEAD {query}"))
}

/// For each column of a relation, whether it can be assigned. `None` if the relation takes no writes at all.
pub(super) fn updatable_columns(catalog: &StatementCatalog, relation: &RelationRow) -> Option<Vec<bool>> {
    if !relation.is_view() {
        return relation.is_table().then(|| vec![true; relation.columns.len()]);
    }
    let name = QualifiedName { schema: Some(relation.schema.clone()), name: relation.name.clone() };
    catalog.object(&name)?;
    let relations = catalog.clone().unchecked();
    uninterrupted(|| names::updatable_columns(&relations, &name))
}

/// `kind` begins the names of the columns.
fn described(relation: &RelationRow, kind: &str) -> NamedRow {
    let [name, owner] = if kind == "table" { ["tablename", "tableowner"] } else { ["viewname", "viewowner"] };
    let mut row = vec![
        ("schemaname", relation.schema.as_str().into()),
        (name, relation.name.as_str().into()),
        (owner, relation.owner_name.as_str().into()),
    ];
    if kind == "table" {
        row.extend([("hasindexes", relation.has_indexes.into()), ("hastriggers", relation.has_triggers.into())]);
        row.extend([("hasrules", false.into()), ("rowsecurity", relation.has_row_security.into())]);
    }
    row
}

/// The columns of a statistics view that name its table.
pub(super) fn counted(table: &RelationRow) -> NamedRow {
    vec![
        ("relid", table.oid.into()),
        ("schemaname", table.schema.as_str().into()),
        ("relname", table.name.as_str().into()),
    ]
}

fn listed_statement_row(kept: &ListedStatement, view: &str) -> Option<NamedRow> {
    let mut row: NamedRow = match (&kept.kind, view) {
        (ListedStatementKind::Statement { types, is_from_sql }, "pg_prepared_statements") => vec![
            ("prepare_time", CatalogValue::Time(kept.created_us)),
            ("parameter_types", CatalogValue::Numbers(types.iter().copied().map(i64::from).collect())),
            ("from_sql", (*is_from_sql).into()),
        ],
        (ListedStatementKind::Cursor { holds, scrolls }, "pg_cursors") => vec![
            ("creation_time", CatalogValue::Time(kept.created_us)),
            ("is_holdable", (*holds).into()),
            ("is_binary", false.into()),
            ("is_scrollable", (*scrolls).into()),
        ],
        _ => return None,
    };
    row.extend([("name", kept.name.as_str().into()), ("statement", kept.query.as_str().into())]);
    Some(row)
}

fn time_zone((name, zone): (&str, ZoneRules)) -> NamedRow {
    let now_s = Utc::now().timestamp();
    vec![
        ("name", name.into()),
        ("abbrev", zone.abbreviation_at(now_s).into()),
        ("utc_offset", CatalogValue::Seconds(zone.offset_s_at(now_s))),
        ("is_dst", zone.is_summer_time_at(now_s).into()),
    ]
}

fn setting(setting: SettingRow) -> NamedRow {
    let limits = setting.limits.map(|(min, max)| (CatalogValue::Text(min), CatalogValue::Text(max)));
    let (min, max) = limits.unwrap_or((CatalogValue::Null, CatalogValue::Null));
    vec![
        ("name", setting.name.into()),
        ("setting", setting.value.into()),
        ("unit", setting.unit.into()),
        ("category", "Meridian".into()),
        ("short_desc", setting.description.into()),
        ("extra_desc", (!setting.has_effect).then_some("Accepted, but has no effect in Meridian.").into()),
        ("context", setting.context.into()),
        ("vartype", setting.kind.into()),
        ("source", setting.source.into()),
        ("min_val", min),
        ("max_val", max),
        ("enumvals", setting.words.map(|words| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>()).into()),
        ("boot_val", setting.default.into()),
        ("reset_val", setting.at_start.into()),
        ("pending_restart", false.into()),
    ]
}
