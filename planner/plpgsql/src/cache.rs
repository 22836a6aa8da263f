//! Parsed and compiled routines. The plans of statements are in the gateway's plan cache.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::{DeclarationType, ResolvedRoutine};
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::routines::plpgsql::{parse_program, split_statements};
use meridian_planner_syntax::routines::program::{EmbeddedSql, PlProgram};
use meridian_planner_syntax::routines::routine::RoutineDefinition;
use meridian_planner_syntax::statement::Statement;
use parking_lot::Mutex;

use crate::expression::CompiledExpression;
use crate::frame::{CallFrame, VariableReference};
use crate::row_query::RowQuery;
use crate::row_write::RowWrite;
use crate::scope::StatementScope;

/// Most prepared statements. A loop can make any number of them with EXECUTE.
const STATEMENTS_MAX: usize = 4096;
/// Most of them that an idle session keeps. Each call adds some for its defaults, which no later call finds.
const IDLE_STATEMENTS_MAX: usize = 256;
/// Most variants of one statement, which differ by the types of records or by the variables that are NULL.
pub(crate) const VARIANTS_MAX: usize = 32;
/// Most source text of cached bodies, and of cached dynamic statements. Syntax trees are a few hundred times larger.
const TEXT_BYTES_MAX: usize = 32 << 10;
/// Places in [`RecentStatements`]. The statements of one routine have consecutive numbers.
const RECENT_MAX: usize = 64;

#[derive(Default)]
pub struct RoutineCache {
    /// Bodies by OID, with the definitions from which they were parsed.
    bodies: BTreeMap<u32, (RoutineDefinition, Arc<RoutineBody>)>,
    /// Statements of EXECUTE and casts, by their texts, numbers of parameters and grammars.
    dynamic: HashMap<(String, usize, SqlGrammar), Arc<EmbeddedSql>>,
    prepared: BTreeMap<u64, Vec<Arc<PreparedSql>>>,
    pub(crate) types: HashMap<String, DeclarationType>,
}

pub enum RoutineBody {
    Sql(Vec<EmbeddedSql>),
    Program(PlProgram),
}

/// A statement with the types of its variables.
pub(crate) struct PreparedSql {
    pub scope: Arc<StatementScope>,
    /// The variable that is the whole expression.
    pub lone_variable: Option<VariableReference>,
    /// `None` for an expression that needs a plan.
    pub compiled: OnceLock<Option<CompiledExpression>>,
    /// The statements by which parameters are NULL. A NULL is a part of a cached plan.
    pub scoped: Mutex<BTreeMap<Vec<bool>, Arc<[Statement]>>>,
    /// Number of runs, until `row_query` or `row_write` is decided.
    pub run_count: AtomicUsize,
    pub row_query: OnceLock<Option<RowQuery>>,
    pub row_write: OnceLock<Option<Arc<RowWrite>>>,
}

/// The statements that an interpreter has used since the [`RoutineCache`] may last have changed. Finding the cache
/// takes longer than most expressions.
#[derive(Default)]
pub(crate) struct RecentStatements(Vec<Option<(u64, Arc<PreparedSql>)>>);

impl PreparedSql {
    fn end_statement(&mut self) {
        match self.compiled.get_mut() {
            Some(Some(compiled)) if compiled.is_lasting => compiled.drop_kernels(),
            Some(Some(_)) => self.compiled = OnceLock::new(),
            _ => {}
        }
        *self.run_count.get_mut() = 0;
        self.row_query.take();
        self.row_write.take();
    }
}

impl RecentStatements {
    pub(crate) fn find(&self, sql: &EmbeddedSql, frame: &CallFrame) -> Option<&Arc<PreparedSql>> {
        let (id, prepared) = self.0.get(sql.id as usize % RECENT_MAX)?.as_ref()?;
        (*id == sql.id && prepared.scope.serves(frame)).then_some(prepared)
    }

    pub(crate) fn insert(&mut self, sql: &EmbeddedSql, prepared: &Arc<PreparedSql>) {
        self.0.resize(RECENT_MAX, None);
        self.0[sql.id as usize % RECENT_MAX] = Some((sql.id, Arc::clone(prepared)));
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }
}

impl RoutineBody {
    pub fn parse(routine: &RoutineDefinition) -> Result<Self, SqlError> {
        routine.grammar.apply(|| {
            if routine.language == "sql" {
                split_statements(&routine.body).map(Self::Sql)
            } else {
                parse_program(&routine.body).map(Self::Program)
            }
        })
    }
}

impl RoutineCache {
    /// Evicts all that depends on the catalog, the settings or the transaction's start.
    pub fn invalidate(&mut self) {
        self.prepared.clear();
        self.types.clear();
    }

    /// Evicts all that belongs to one statement of the client. The rest depends only on the catalog and the settings.
    pub fn end_statement(&mut self) {
        if self.prepared.len() > IDLE_STATEMENTS_MAX {
            self.prepared.clear();
        }
        for variants in self.prepared.values_mut() {
            variants.retain_mut(|prepared| Arc::get_mut(prepared).map(PreparedSql::end_statement).is_some());
        }
    }

    pub(crate) fn body(&mut self, callee: &ResolvedRoutine) -> Result<Arc<RoutineBody>, SqlError> {
        if let Some((_, body)) = self.bodies.get(&callee.oid).filter(|(routine, _)| *routine == callee.routine) {
            return Ok(Arc::clone(body));
        }
        let body = Arc::new(RoutineBody::parse(&callee.routine)?);
        self.bodies.insert(callee.oid, (callee.routine.clone(), Arc::clone(&body)));
        Ok(body)
    }

    /// Whether a session may hold these caches while it is idle.
    pub fn are_small<'a>(all: impl Iterator<Item = &'a Self>) -> bool {
        let size = |cache: &Self| {
            cache.bodies.values().map(|(routine, _)| routine.body.len()).sum::<usize>() + cache.dynamic_bytes()
        };
        all.map(size).sum::<usize>() <= TEXT_BYTES_MAX
    }

    fn dynamic_bytes(&self) -> usize {
        self.dynamic.keys().map(|(text, ..)| text.len()).sum()
    }

    pub(crate) fn dynamic(&mut self, text: String, parameter_count: usize, grammar: SqlGrammar) -> Arc<EmbeddedSql> {
        let key = (text, parameter_count, grammar);
        if let Some(sql) = self.dynamic.get(&key) {
            return Arc::clone(sql);
        }
        if self.dynamic_bytes() > TEXT_BYTES_MAX {
            for (_, evicted) in self.dynamic.drain() {
                self.prepared.remove(&evicted.id);
            }
        }
        Arc::clone(
            self.dynamic
                .entry(key)
                .or_insert_with_key(|(text, ..)| Arc::new(grammar.apply(|| EmbeddedSql::statement(text)))),
        )
    }

    pub(crate) fn find(&self, sql: &EmbeddedSql, frame: &CallFrame) -> Option<Arc<PreparedSql>> {
        self.prepared.get(&sql.id)?.iter().find(|prepared| prepared.scope.serves(frame)).cloned()
    }

    pub(crate) fn insert(&mut self, sql: &EmbeddedSql, prepared: Arc<PreparedSql>) {
        if self.prepared.len() >= STATEMENTS_MAX {
            self.prepared.clear();
        }
        let variants = self.prepared.entry(sql.id).or_default();
        variants.truncate(VARIANTS_MAX - 1);
        variants.insert(0, prepared);
    }
}
