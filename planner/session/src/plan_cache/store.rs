//! The cached shapes, within their limit of memory. Entries leave when they are obsolete, or to make room.

use std::collections::HashMap;
use std::sync::Arc;

use meridian_cluster::{CatalogView, DefinitionsVersion};
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_generic::template::{PlanTemplate, QueryShape};
use meridian_planner_syntax::statement::Statement;
use meridian_planner_write::executors::GenericWrite;
use meridian_proto::SqlType;

use super::dependencies::EntryDependencies;
use super::slot::{EntryHead, Slot};

/// Limit for the estimated size of all entries: some hundred plans, and some thousand writes to narrow tables.
pub(super) const BYTES_MAX: usize = 96 << 20;
/// Size that a shape is charged beside its text. It limits the number of shapes, which each DDL statement walks.
const SHAPE_BYTES: usize = 4 << 10;

/// The types of a statement's parameters, and the columns of its result if it has one.
pub(crate) type StatementDescription = (Vec<SqlType>, Option<Vec<OutputColumn>>);

#[derive(Default)]
pub(super) struct ShapeStore {
    shapes: HashMap<Box<str>, ShapeEntry>,
    bytes: usize,
    /// The newest definitions that an entry was made from, with those of all databases.
    newest: CatalogView,
}

/// Everything that is cached for the statements of one shape.
pub(super) struct ShapeEntry {
    /// The head of the fields that are no slots. They stay while any slot has an entry.
    pub head: EntryHead,
    /// A parsed write, by the name of its database. The parser checks the names that begin with a database.
    pub syntax: Slot<Arc<Statement>>,
    pub descriptions: Slot<Arc<StatementDescription>>,
    /// `None` for a write that must be bound each time.
    pub bindings: Slot<Option<Arc<GenericWrite>>>,
    pub plans: Slot<Arc<PlanTemplate>>,
    /// The constants that are plan parameters; `None` before the first plan.
    pub parameters: Option<QueryShape>,
    /// Number of plans in a row that could not be made or bound.
    pub failures: u8,
    /// The definitions with which they failed. DDL may have removed the cause.
    pub failed_with: DefinitionsVersion,
    /// Whether the last plan looked nothing up in its catalog.
    pub is_independent: bool,
}

impl ShapeStore {
    pub fn get(&self, shape: &str) -> Option<&ShapeEntry> {
        self.shapes.get(shape)
    }

    pub fn entries(&self) -> impl Iterator<Item = &ShapeEntry> {
        self.shapes.values()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds an entry by `insert`, unless it is too large or obsolete already. `view` is that of its statement.
    pub fn add(
        &mut self,
        shape: &str,
        head: EntryHead,
        view: &CatalogView,
        insert: impl FnOnce(&mut ShapeEntry, EntryHead),
    ) {
        self.follow(view);
        if head.bytes <= BYTES_MAX / 2 && !head.dependencies.are_obsolete_in(&self.newest) {
            self.change(shape, head.bytes, |known| insert(known, head));
        }
    }

    /// Changes the entry of a shape, which may be new. The change adds at most `added_bytes`.
    pub fn change(&mut self, shape: &str, added_bytes: usize, change: impl FnOnce(&mut ShapeEntry)) {
        let head = EntryHead::new(EntryDependencies::default(), shape.len() + SHAPE_BYTES);
        self.make_room(head.bytes + added_bytes);

        let known = self.shapes.entry(shape.into()).or_insert_with(|| {
            self.bytes += head.bytes;
            ShapeEntry::new(head)
        });
        self.bytes -= known.bytes();
        change(known);
        self.bytes += known.bytes();
    }

    /// Frees the entries that DDL has made obsolete. They would keep their old definitions in memory.
    fn follow(&mut self, view: &CatalogView) {
        if view.version() < self.newest.version() || view.has_definitions_of(&self.newest) {
            return;
        }
        let newest = view.whole();
        self.retain(|head| !head.dependencies.are_obsolete_in(&newest));
        self.newest = newest;
    }

    /// Frees an eighth if the cache is full, of unused entries if there are enough. The order is that of the hashes:
    /// eviction by age would leave no hit at all for a cycle of statements that is a little larger than the cache.
    fn make_room(&mut self, bytes: usize) {
        if self.bytes + bytes <= BYTES_MAX {
            return;
        }

        let mut excess = self.bytes + bytes - BYTES_MAX / 8 * 7;
        while excess > 0 && !self.shapes.is_empty() {
            self.retain(|head| {
                if head.take_use() || excess == 0 {
                    return true;
                }
                excess = excess.saturating_sub(head.bytes);
                false
            });
        }
    }

    fn retain(&mut self, mut stays: impl FnMut(&mut EntryHead) -> bool) {
        self.shapes.retain(|_, known| known.retain(&mut stays));
        self.bytes = self.entries().map(ShapeEntry::bytes).sum();
    }
}

impl ShapeEntry {
    fn new(head: EntryHead) -> Self {
        Self {
            head,
            syntax: Slot::default(),
            descriptions: Slot::default(),
            bindings: Slot::default(),
            plans: Slot::default(),
            parameters: None,
            failures: 0,
            failed_with: DefinitionsVersion::default(),
            is_independent: false,
        }
    }

    /// Drops the entries whose keys depend on the plan parameters.
    pub fn forget_plans(&mut self) {
        self.parameters = None;
        self.plans = Slot::default();
        self.descriptions = Slot::default();
    }

    /// Returns whether the shape itself stays.
    fn retain(&mut self, stays: &mut impl FnMut(&mut EntryHead) -> bool) -> bool {
        self.syntax.retain(stays);
        self.descriptions.retain(stays);
        self.bindings.retain(stays);
        self.plans.retain(stays);
        self.bytes() > self.head.bytes || stays(&mut self.head)
    }

    fn bytes(&self) -> usize {
        self.head.bytes + self.syntax.bytes() + self.descriptions.bytes() + self.bindings.bytes() + self.plans.bytes()
    }
}
