//! The questions that planning has asked of its catalog, with their answers. A plan is valid for each statement whose
//! own catalog gives the same answers, whatever its role and whichever DDL lies between the two.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use meridian_planner_catalog::routines::callee::DeclarationType;
use meridian_planner_catalog::routines::datum::DatumType;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::relations::RelationProvider;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::catalog::Table;
use meridian_proto::continuous::RefreshState;
use meridian_proto::object::{SchemaObject, View};
use meridian_proto::row_security::Policy;
use meridian_proto::{RoleId, TableId};
use sqlparser::ast;

#[derive(Default)]
pub struct CatalogLookups {
    lookups: Vec<CatalogLookup>,
    /// The tables that planning has touched, which each statement must note as used.
    pub(crate) named: Vec<TableId>,
    /// Whether planning has also made lookups that are not recorded, and so depends on all definitions.
    pub is_incomplete: bool,
}

struct CatalogLookup {
    scopes: Vec<LookupScope>,
    question: Question,
    answer: Answer,
}

/// A step from a statement's catalog to one with other names and privileges.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LookupScope {
    View(QualifiedName),
    Policy,
}

#[derive(PartialEq)]
pub(crate) enum Question {
    MayRead(QualifiedName),
    /// Whether the role may use the schema in the text of a `regclass`.
    MayName(String),
    Relation(QualifiedName),
    Policies(QualifiedName),
    /// All enums, domains, composite types and collations.
    Types,
    Routines(QualifiedName),
    HasEffects(String),
}

#[derive(PartialEq)]
enum Answer {
    Error,
    Flag(bool),
    Table(TableAnswer),
    TransitionTable(SchemaRef),
    /// The query of a real-time aggregate has its watermark. Nothing else of a refresh matters to a plan.
    View {
        oid: u32,
        view: View,
        query: Arc<ast::Query>,
    },
    Policies {
        table: Arc<Table>,
        own: Option<Vec<Policy>>,
        inherits: bool,
    },
    /// Each with whether its name alone finds it.
    Types(Vec<(Arc<SchemaObject>, bool)>),
    Routines(Vec<RoutineAnswer>),
}

#[derive(PartialEq)]
struct TableAnswer {
    table: Arc<Table>,
    is_populated: bool,
    takes_writes: bool,
    hides_rows: bool,
}

/// A routine's text names types, whose meanings may change without it.
#[derive(PartialEq)]
struct RoutineAnswer {
    object: Arc<SchemaObject>,
    owner: RoleId,
    parameters: Vec<DatumType>,
    result: DeclarationType,
    state: Option<DatumType>,
    may_call: bool,
}

impl CatalogLookups {
    /// Whether a statement's catalog gives the same answers.
    pub fn hold_in(&self, catalog: &StatementCatalog) -> bool {
        self.lookups.iter().all(|lookup| {
            enter(catalog, &lookup.scopes).is_some_and(|catalog| ask(&catalog, &lookup.question) == lookup.answer)
        })
    }

    /// Notes the tables as used by a statement, as planning would.
    pub fn note_tables_in(&self, catalog: &StatementCatalog) {
        for id in &self.named {
            catalog.table(*id);
        }
    }

    /// Whether no catalog could have led to another plan.
    pub fn is_empty(&self) -> bool {
        self.lookups.is_empty() && !self.is_incomplete
    }

    /// The tables that were found, as they were then. A table may come several times.
    pub fn tables(&self) -> impl Iterator<Item = &Arc<Table>> {
        self.lookups.iter().filter_map(|lookup| match &lookup.answer {
            Answer::Table(TableAnswer { table, .. }) | Answer::Policies { table, .. } => Some(table),
            _ => None,
        })
    }

    /// Whether a policy keeps rows from the plan, or would keep them from the statement's own role.
    pub(crate) fn hide_rows(&self) -> bool {
        self.lookups.iter().any(|lookup| match &lookup.answer {
            Answer::Table(found) => found.hides_rows,
            Answer::Policies { .. } => true,
            _ => false,
        })
    }

    pub(crate) fn have_transition_table(&self) -> bool {
        self.lookups.iter().any(|lookup| matches!(lookup.answer, Answer::TransitionTable(_)))
    }

    pub(crate) fn have_barrier_view(&self) -> bool {
        self.lookups.iter().any(|lookup| matches!(&lookup.answer, Answer::View { view, .. } if view.options.is_barrier))
    }

    /// `catalog` is the one that `scopes` lead to.
    pub(crate) fn record(&mut self, catalog: &StatementCatalog, scopes: &[LookupScope], question: Question) {
        if !self.lookups.iter().any(|known| known.question == question && known.scopes == scopes) {
            let answer = ask(catalog, &question);
            self.lookups.push(CatalogLookup { scopes: scopes.to_vec(), question, answer });
        }
    }
}

impl LookupScope {
    /// `None` if there is no such view.
    pub(crate) fn enter(&self, outer: &StatementCatalog) -> Option<StatementCatalog> {
        match self {
            Self::View(name) => Some(outer.within_view(&*outer.object(name)?)),
            Self::Policy => Some(outer.within_policy()),
        }
    }
}

pub(crate) fn enter(catalog: &StatementCatalog, scopes: &[LookupScope]) -> Option<StatementCatalog> {
    scopes.iter().try_fold(catalog.clone(), |outer, scope| scope.enter(&outer))
}

fn ask(catalog: &StatementCatalog, question: &Question) -> Answer {
    match question {
        Question::MayRead(name) => Answer::Flag(catalog.may_read(name.schema.as_deref(), &name.name).is_ok()),
        Question::MayName(text) => Answer::Flag(catalog.check_relation_name(text).is_ok()),
        Question::Relation(name) => find_relation(catalog, name),
        Question::Policies(name) => match catalog.policies(name) {
            Ok(Some(found)) => {
                Answer::Policies { table: found.table, own: found.own, inherits: found.aggregate.is_some() }
            }
            Ok(None) => Answer::Flag(false),
            Err(_) => Answer::Error,
        },
        Question::Types => find_types(catalog),
        Question::Routines(name) => find_routines(catalog, name).map_or(Answer::Error, Answer::Routines),
        Question::HasEffects(routine) => Answer::Flag(catalog.has_visible_effects(routine)),
    }
}

fn find_relation(catalog: &StatementCatalog, name: &QualifiedName) -> Answer {
    let schema = name.schema.as_deref();
    if let Some(table) = catalog.transition_table(schema, &name.name) {
        return Answer::TransitionTable(Arc::clone(&table.schema));
    }

    let Ok(view) = RelationProvider::view(catalog, schema, &name.name) else { return Answer::Error };
    if let Some(((mut view, query), object)) = view.zip(catalog.object(name)) {
        if let Some(continuous) = &mut view.continuous {
            continuous.refresh_state = RefreshState::default();
        }
        return Answer::View { oid: object.oid, view, query };
    }

    let Some(table) = catalog.resolve(name) else { return Answer::Flag(catalog.find(schema, &name.name).is_some()) };
    Answer::Table(TableAnswer {
        is_populated: catalog.is_populated(table.id),
        takes_writes: catalog.check_not_materialized(&table).is_ok(),
        hides_rows: catalog.hides_rows(&table),
        table,
    })
}

fn find_types(catalog: &StatementCatalog) -> Answer {
    let with_visibility = |object: Arc<SchemaObject>| {
        let bare = QualifiedName { schema: None, name: object.name.clone() };
        let is_visible = catalog.namespace_of(&bare) == Some(object.namespace.as_str());
        (object, is_visible)
    };
    let types = StatementCatalog::objects(catalog)
        .into_iter()
        .filter(|object| object.is_type() || object.collation().is_some());
    Answer::Types(types.map(with_visibility).collect())
}

fn find_routines(catalog: &StatementCatalog, name: &QualifiedName) -> Option<Vec<RoutineAnswer>> {
    let describe = |object: Arc<SchemaObject>| {
        let callee = catalog.callee(&object).ok()?;
        Some(RoutineAnswer {
            owner: callee.owner,
            parameters: callee.types.clone(),
            result: callee.result.clone(),
            state: callee.state.clone(),
            may_call: catalog.check_call(&callee, &catalog.actor.name).is_ok(),
            object,
        })
    };
    catalog.routines(name).into_iter().map(describe).collect()
}
