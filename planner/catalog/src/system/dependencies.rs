//! Dependencies of objects on relations, by which pg_dump and dbt order their work. As in PostgreSQL, a view
//! depends through its rule in `pg_rewrite`. The rule has the view's OID.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_logical::functions::identifiers::ObjectLookup;
use meridian_planner_syntax::literals::relation_literals;
use meridian_planner_syntax::policy_conditions::relations_of;
use meridian_planner_syntax::routines::calls::calls_in;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::type_names::types_in;
use meridian_planner_syntax::walk::visit_relations;
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::object::{ObjectKind, View};

use super::catalogs::default_oid;
use super::constants::PG_CLASS;
use super::objects::StatementObjects;
use super::policy_rules;
use super::policy_rules::PolicyDumpRule;
use super::relations::{built_in, of_statement, relation_of};
use super::row_policies::PG_POLICY;
use super::user_routines::{PG_PROC, PG_TRIGGER};
use super::values::NamedRow;
use super::view_sources::{self, ViewSources};
use crate::routines::lookup::definition_of;
use crate::statement_catalog::{PUBLIC, StatementCatalog};

const PG_ATTRDEF: u32 = 2604;
const PG_CONSTRAINT: u32 = 2606;
const PG_REWRITE: u32 = 2618;

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Vec<NamedRow> {
    match relation {
        "pg_rewrite" => {
            let views = catalog.objects().into_iter().filter(|object| matches!(object.kind, ObjectKind::View(_)));
            let built_in = built_in().iter().filter(|relation| relation.is_view()).map(|view| view.oid);
            let mut sources = view_sources::of_all_views(catalog);
            let views = built_in.chain(views.map(|view| relation_of(&view)));
            let rules = views.map(|view| rule(view, &sources.remove(&view).unwrap_or_default()));
            rules.chain(policy_rules::all(catalog).iter().map(policy_rule)).collect()
        }
        "pg_depend" => {
            let objects = StatementObjects::new(catalog.clone());
            [
                of_views(&objects),
                of_defaults(&objects),
                of_checks(&objects),
                of_routines(&objects),
                of_constraints(catalog),
                of_triggers(catalog),
                of_row_policies(catalog),
                of_policies(catalog),
            ]
            .concat()
        }
        _ => Vec::new(),
    }
}

fn rule(view: u32, sources: &ViewSources) -> NamedRow {
    vec![
        ("oid", view.into()),
        ("rulename", "_RETURN".into()),
        ("ev_class", view.into()),
        ("ev_type", "1".into()),
        ("ev_enabled", "O".into()),
        ("is_instead", true.into()),
        ("ev_qual", "<>".into()),
        ("ev_action", sources.node_tree().into()),
    ]
}

fn policy_rule(rule: &PolicyDumpRule) -> NamedRow {
    vec![
        ("oid", rule.oid.into()),
        ("rulename", rule.name().into()),
        ("ev_class", rule.table.id.0.into()),
        ("ev_type", "3".into()),
        ("ev_enabled", "O".into()),
        ("is_instead", false.into()),
    ]
}

/// A policy is restored after the rows of its tables, and after the function that tells their time.
fn of_policies(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for PolicyDumpRule { oid, table, job } in policy_rules::all(catalog) {
        let raw = catalog.raw_table(&table);
        rows.extend(
            BTreeSet::from([table.id.0, raw.id.0]).into_iter().map(|table| dependency(PG_REWRITE, oid, table, "a")),
        );
        if job.is_some() && catalog.integer_now_of(&raw).is_some() {
            rows.push(between((PG_REWRITE, oid), (PG_REWRITE, raw.id.0), "n"));
        }
    }
    rows
}

/// A view depends on the columns that it reads, and on a whole relation only if it reads none of them.
fn of_views(objects: &StatementObjects) -> Vec<NamedRow> {
    let mut sources = view_sources::of_all_views(&objects.catalog);
    let mut rows = Vec::new();
    for object in objects.catalog.objects() {
        let ObjectKind::View(view) = &object.kind else { continue };
        let mut used = read_by(objects, view);
        used.extend(named_by(objects, &view.query));
        let oid = relation_of(&object);
        rows.push(dependency(PG_REWRITE, oid, oid, "i"));

        for column in sources.remove(&oid).unwrap_or_default().read {
            used.remove(&column.relation);
            let mut row = dependency(PG_REWRITE, oid, column.relation, "n");
            row.push(("refobjsubid", column.number.into()));
            rows.push(row);
        }
        rows.extend(used.into_iter().map(|relation: u32| dependency(PG_REWRITE, oid, relation, "n")));
    }
    rows
}

/// The relations that a view reads.
pub(super) fn read_by(objects: &StatementObjects, view: &View) -> BTreeSet<u32> {
    let mut used: BTreeSet<u32> = view.continuous.iter().map(|aggregate| aggregate.materialization.0).collect();
    let Ok(query) = parse_query_text(&view.query) else { return used };
    let _ = visit_relations(&*query, |name| {
        used.extend(relation_oid(objects, &name.to_string()));
        ControlFlow::<()>::Continue(())
    });
    used
}

/// The relations that a definition names in literals.
fn named_by(objects: &StatementObjects, text: &str) -> BTreeSet<u32> {
    let find = |name: &String| objects.find(CatalogType::Regclass, name).ok().or_else(|| relation_oid(objects, name));
    relation_literals(text).iter().filter_map(find).collect()
}

fn of_defaults(objects: &StatementObjects) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for table in of_statement(&objects.catalog) {
        for column in &table.columns {
            let named = column.default.as_ref().map_or_default(|text| named_by(objects, text));
            if !named.is_empty() {
                let oid = default_oid(&table, column);
                rows.push(dependency(PG_ATTRDEF, oid, table.oid, "a"));
                rows.extend(named.into_iter().map(|relation| dependency(PG_ATTRDEF, oid, relation, "n")));
            }
        }
    }
    rows
}

fn of_row_policies(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let (mut rows, names) = (Vec::new(), catalog.within_policy());
    for table in catalog.tables() {
        for policy in &table.row_security.policies {
            let read = policy.conditions().flat_map(|text| relations_of(text));
            let read = read.filter_map(|name| {
                names.resolve(&name).map(|other| other.id.0).or_else(|| Some(names.object(&name)?.oid))
            });
            rows.push(dependency(PG_POLICY, policy.oid, table.id.0, "a"));
            rows.extend(read.map(|relation| dependency(PG_POLICY, policy.oid, relation, "n")));
        }
    }
    rows
}

fn of_checks(objects: &StatementObjects) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for constraint in objects.catalog.tables().iter().flat_map(|table| &table.constraints) {
        if let ConstraintKind::Check(text) = &constraint.kind {
            let named = named_by(objects, text).into_iter();
            rows.extend(named.map(|relation| dependency(PG_CONSTRAINT, constraint.oid, relation, "n")));
        }
    }
    rows
}

/// The routines and relations that views, signatures and the defaults of parameters name.
fn of_routines(objects: &StatementObjects) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for object in objects.catalog.objects() {
        if let ObjectKind::View(view) = &object.kind {
            for called in calls_in(&view.query).iter().flat_map(|(_, name)| objects.catalog.routines(name)) {
                rows.push(between((PG_REWRITE, relation_of(&object)), (PG_PROC, called.oid), "n"));
            }
            let row_types: BTreeSet<u32> =
                types_in(&view.query).iter().filter_map(|name| Some(objects.catalog.resolve(name)?.id.0)).collect();
            rows.extend(row_types.into_iter().map(|table| dependency(PG_REWRITE, relation_of(&object), table, "n")));
        }
        let Ok(routine) = definition_of(&object) else { continue };
        let called = objects.catalog.support_oids(&routine).into_iter().flatten();
        rows.extend(called.map(|called| between((PG_PROC, object.oid), (PG_PROC, called), "n")));
        let names = routine.type_names().filter(|name| name.contains('.'));
        let mut used: BTreeSet<u32> = names.filter_map(|name| relation_oid(objects, name)).collect();
        for parameter in &routine.parameters {
            let Some(default) = &parameter.default else { continue };
            used.extend(named_by(objects, &format!("({default})::{}", parameter.type_name)));
            used.extend(types_in(default).iter().filter_map(|name| Some(objects.catalog.resolve(name)?.id.0)));
            for called in calls_in(default).iter().flat_map(|(_, name)| objects.catalog.routines(name)) {
                rows.extend(
                    (called.oid != object.oid).then(|| between((PG_PROC, object.oid), (PG_PROC, called.oid), "n")),
                );
            }
        }
        rows.extend(used.into_iter().map(|table| dependency(PG_PROC, object.oid, table, "n")));
    }
    rows
}

/// Without these, `pg_restore --jobs` adds a foreign key before the key and the rows that it refers to.
fn of_constraints(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let address = |constraint: &Constraint| match &constraint.kind {
        ConstraintKind::Key(key) if key.is_index => (PG_CLASS, constraint.oid),
        ConstraintKind::Index(_) => (PG_CLASS, constraint.oid),
        _ => (PG_CONSTRAINT, constraint.oid),
    };
    let (tables, mut rows) = (catalog.tables(), Vec::new());
    for table in &tables {
        for constraint in
            table.constraints.iter().filter(|constraint| !matches!(constraint.kind, ConstraintKind::Check(_)))
        {
            rows.push(between(address(constraint), (PG_CLASS, table.id.0), "a"));
            // By this row, pgAdmin tells the index of a key from other indexes.
            if matches!(&constraint.kind, ConstraintKind::Key(key) if !key.is_index) {
                rows.push(between((PG_CLASS, constraint.oid), address(constraint), "i"));
            }
            let Some(foreign) = constraint.foreign() else { continue };
            rows.push(between(address(constraint), (PG_CLASS, foreign.table.0), "n"));
            let other = tables.iter().find(|other| other.id == foreign.table);
            let key = other.and_then(|other| other.constraints.iter().find(|key| key.is_key_of(&foreign.columns)));
            rows.extend(key.map(|key| between(address(constraint), address(key), "n")));
        }
    }
    rows
}

/// Without these, `pg_restore --jobs` may create a trigger before the rows, and fire it for them.
fn of_triggers(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let mut rows = Vec::new();
    for object in catalog.objects() {
        if let ObjectKind::Trigger(trigger) = &object.kind {
            rows.push(dependency(PG_TRIGGER, object.oid, trigger.table.0, "a"));
        }
    }
    rows
}

/// Finds a stored name, which may leave out `public` whatever the reader's search path is.
fn relation_oid(objects: &StatementObjects, name: &str) -> Option<u32> {
    [format!("{PUBLIC}.{name}"), name.to_owned()].iter().find_map(|name| objects.find(CatalogType::Regclass, name).ok())
}

fn dependency(class: u32, object: u32, relation: u32, kind: &str) -> NamedRow {
    between((class, object), (PG_CLASS, relation), kind)
}

fn between((class, object): (u32, u32), (used_class, used): (u32, u32), kind: &str) -> NamedRow {
    vec![
        ("classid", class.into()),
        ("objid", object.into()),
        ("refclassid", used_class.into()),
        ("refobjid", used.into()),
        ("deptype", kind.into()),
    ]
}
