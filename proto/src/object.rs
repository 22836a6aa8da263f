//! Objects of SQL schemas other than tables: sequences, views, enum and composite types, domains, collations, routines,
//! triggers, schemas and comments.

use std::sync::Arc;

use crate::collation::{Collation, Locale};
use crate::constraint::Constraint;
use crate::continuous::ContinuousView;
use crate::ids::{ColumnId, DatabaseId, TableId};
use crate::schema::Column;
use crate::types::SqlType;

/// The `next` of an altered sequence that keeps its position. Only the catalog knows that position, no view does.
pub const NEXT_UNCHANGED: i64 = i64::MIN;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaObject {
    /// OID, assigned by the catalog.
    pub oid: u32,
    /// Assigned by the catalog: that of the command which creates the object.
    pub database: DatabaseId,
    /// SQL schema of the object. A schema has its own name here.
    pub namespace: String,
    pub name: String,
    pub kind: ObjectKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectKind {
    Sequence(Sequence),
    View(View),
    Schema,
    /// An enum type, with its labels in order.
    Enum(Vec<String>),
    Domain(Box<Domain>),
    /// A composite type, with its attributes in order.
    Composite(Vec<Column>),
    Collation(Locale),
    /// A function or procedure. The object's name includes the types of the inputs, as in `f(integer)`.
    Routine(StoredRoutine),
    /// The object lies in its table's schema, and its name includes the table's id.
    Trigger(Trigger),
}

/// A type with the values of another type that satisfy its constraints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Domain {
    /// The base type, DEFAULT and NOT NULL, as a column with the name [`Self::VALUE`].
    pub value: Column,
    /// CHECK constraints over that column.
    pub checks: Vec<Constraint>,
}

impl Domain {
    pub const VALUE: &str = "value";
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRoutine {
    pub name: String,
    /// Text of the CREATE statement.
    pub definition: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trigger {
    pub name: String,
    pub table: TableId,
    /// OID of the trigger function.
    pub function: u32,
    /// Bits of [`TriggerEvent`].
    pub events: u32,
    pub is_before: bool,
    pub is_for_rows: bool,
    pub is_enabled: bool,
    /// Columns of UPDATE OF; empty for any.
    pub columns: Vec<String>,
    /// Text of the condition of WHEN.
    pub condition: Option<String>,
    pub arguments: Vec<String>,
    /// Name under which the function reads the old versions of all rows that the statement has changed.
    pub old_table: Option<String>,
    /// Name under which the function reads the new versions.
    pub new_table: Option<String>,
}

/// The values are the bits of PostgreSQL's `tgtype`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerEvent {
    Insert = 4,
    Delete = 8,
    Update = 16,
    Truncate = 32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectComment {
    /// OID of a table, a constraint or a [`SchemaObject`].
    pub object: u32,
    /// Column of the object; 0 for the object itself.
    pub column: ColumnId,
    pub text: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sequence {
    /// Next value to give out; `None` when there is none left.
    pub next: Option<i64>,
    pub start: i64,
    pub increment: i64,
    pub min: i64,
    pub max: i64,
    pub cycles: bool,
    /// The column that owns the sequence. The sequence is dropped with it.
    pub owner: Option<(TableId, ColumnId)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct View {
    /// SQL text of the view's query.
    pub query: String,
    /// Names of the view's columns.
    pub columns: Vec<String>,
    /// Their types, in the same order.
    pub types: Vec<SqlType>,
    /// Their collations, as the system catalogs show them. Columns at the end that have none are left out.
    pub collations: Vec<Option<Arc<Collation>>>,
    /// Storage of a continuous aggregate; `None` for a plain view.
    pub continuous: Option<Box<ContinuousView>>,
    pub materialized: Option<MaterializedStorage>,
    pub options: ViewOptions,
}

/// The WITH options of a plain view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ViewOptions {
    /// `security_invoker`: the reader needs the privileges on the view's relations, not the owner.
    pub is_invoker: bool,
    /// `security_barrier`: no expression of a reader may leak a row that the view filters out.
    pub is_barrier: bool,
    /// All options as `name=value`, in the order and spelling of `pg_class.reloptions`.
    pub reloptions: Vec<String>,
}

/// Marks a view as the query of a materialized view. Clients see only the table with the rows, which owns the view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaterializedStorage {
    pub table: TableId,
    pub is_populated: bool,
}

impl MaterializedStorage {
    #[must_use]
    pub fn object_name(&self) -> String {
        format!("query of table {}", self.table)
    }
}

/// Consecutive values of a sequence: `count` values from `first`, in steps of `increment`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SequenceRange {
    pub first: i64,
    pub count: u64,
    pub increment: i64,
}

impl SchemaObject {
    /// An object before the catalog has given it its OID and its database.
    #[must_use]
    pub fn new(namespace: String, name: String, kind: ObjectKind) -> Self {
        Self { oid: 0, database: DatabaseId::default(), namespace, name, kind }
    }

    /// The options of a view; `None` if it has none, and for other objects.
    #[must_use]
    pub fn view_options(&self) -> Option<&ViewOptions> {
        match &self.kind {
            ObjectKind::View(view) if !view.options.reloptions.is_empty() => Some(&view.options),
            _ => None,
        }
    }

    #[must_use]
    pub fn materialized(&self) -> Option<MaterializedStorage> {
        if let ObjectKind::View(view) = &self.kind { view.materialized } else { None }
    }

    /// The base type of a domain, or the attributes of a composite type.
    #[must_use]
    pub fn parts(&self) -> &[Column] {
        match &self.kind {
            ObjectKind::Domain(domain) => std::slice::from_ref(&domain.value),
            ObjectKind::Composite(attributes) => attributes,
            _ => &[],
        }
    }

    #[must_use]
    pub fn is_type(&self) -> bool {
        matches!(self.kind, ObjectKind::Enum(_) | ObjectKind::Domain(_) | ObjectKind::Composite(_))
    }

    /// `None` for any other kind of object.
    #[must_use]
    pub fn collation(&self) -> Option<Arc<Collation>> {
        let ObjectKind::Collation(locale) = &self.kind else { return None };
        Collation::try_new(&self.namespace, &self.name, locale.clone()).ok().map(Arc::new)
    }

    /// Whether this object is the collation of which a column has a copy.
    #[must_use]
    pub fn defines(&self, collation: &Collation) -> bool {
        matches!(&self.kind, ObjectKind::Collation(locale) if locale == collation.locale())
            && self.name == collation.name
            && self.namespace == collation.namespace
    }

    /// Whether this is the type or the collation of a column.
    #[must_use]
    pub fn is_used_by(&self, column: &Column) -> bool {
        column.user_type() == Some(self.oid) || column.collation.as_ref().is_some_and(|own| self.defines(own))
    }

    /// The table with which the object is moved and dropped.
    #[must_use]
    pub fn owning_table(&self) -> Option<TableId> {
        match &self.kind {
            ObjectKind::Sequence(sequence) => sequence.owner.map(|(table, _)| table),
            ObjectKind::Trigger(trigger) => Some(trigger.table),
            ObjectKind::View(view) => view.materialized.map(|storage| storage.table),
            _ => None,
        }
    }
}

impl View {
    /// The form of [`Self::collations`] for those of all columns.
    pub fn trimmed_collations(all: impl IntoIterator<Item = Option<Arc<Collation>>>) -> Vec<Option<Arc<Collation>>> {
        let mut all: Vec<_> = all.into_iter().collect();
        all.truncate(all.iter().rposition(Option::is_some).map_or(0, |last| last + 1));
        all
    }
}

impl Trigger {
    #[must_use]
    pub fn object_name(&self) -> String {
        format!("{} on table {}", self.name, self.table)
    }

    #[must_use]
    pub fn fires_on(&self, event: TriggerEvent) -> bool {
        self.events & event as u32 != 0
    }

    #[must_use]
    pub fn has_transition_tables(&self) -> bool {
        self.old_table.is_some() || self.new_table.is_some()
    }

    #[must_use]
    pub fn timing(&self) -> &'static str {
        if self.is_before { "BEFORE" } else { "AFTER" }
    }

    #[must_use]
    pub fn level(&self) -> &'static str {
        if self.is_for_rows { "ROW" } else { "STATEMENT" }
    }
}

impl TriggerEvent {
    pub const ALL: [Self; 4] = [Self::Insert, Self::Delete, Self::Update, Self::Truncate];

    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Truncate => "TRUNCATE",
        }
    }
}

impl Default for Sequence {
    fn default() -> Self {
        Self { next: Some(1), start: 1, increment: 1, min: 1, max: i64::MAX, cycles: false, owner: None }
    }
}

impl SchemaObject {
    #[must_use]
    pub fn continuous(&self) -> Option<&ContinuousView> {
        if let ObjectKind::View(view) = &self.kind { view.continuous.as_deref() } else { None }
    }

    pub fn continuous_mut(&mut self) -> Option<&mut ContinuousView> {
        if let ObjectKind::View(view) = &mut self.kind { view.continuous.as_deref_mut() } else { None }
    }
}

impl Sequence {
    /// Gives out up to `count` values; `None` if there are none left.
    #[must_use]
    pub fn take(&mut self, count: u64) -> Option<SequenceRange> {
        let first = match self.next {
            Some(next) => next,
            None if self.cycles => {
                if self.increment > 0 {
                    self.min
                } else {
                    self.max
                }
            }
            None => return None,
        };
        let end = if self.increment > 0 { self.max } else { self.min };
        let step = i128::from(self.increment);
        let left = (i128::from(end) - i128::from(first)) / step + 1;
        let count = i128::from(count.max(1)).min(left);
        let next = i128::from(first) + step * count;
        self.next = i64::try_from(next).ok().filter(|next| (self.min..=self.max).contains(next));
        Some(SequenceRange { first, count: count as u64, increment: self.increment })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_given_once_up_to_the_end() {
        let mut sequence = Sequence { max: 5, ..Sequence::default() };
        let range = |first, count| Some(SequenceRange { first, count, increment: 1 });
        assert_eq!((sequence.take(3), sequence.take(9), sequence.take(1)), (range(1, 3), range(4, 2), None));
        sequence.cycles = true;
        assert_eq!(sequence.take(1), range(1, 1));
        let mut last = Sequence { next: Some(i64::MAX), ..Sequence::default() };
        assert_eq!((last.take(7), last.take(1)), (range(i64::MAX, 1), None));
        let mut down = Sequence { next: Some(0), increment: -2, min: -3, max: 0, ..Sequence::default() };
        assert_eq!(down.take(9), Some(SequenceRange { first: 0, count: 2, increment: -2 }));
        assert_eq!(down.take(1), None);
    }
}
