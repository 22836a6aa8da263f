//! The questions about a write that its table's definition cannot answer: triggers, routines and other tables.

use std::sync::Arc;

use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;
use meridian_proto::object::{Trigger, TriggerEvent};

/// The catalog of one statement. An answer about a routine parses its body, so ask only where the answer counts.
pub trait WriteCatalog {
    /// Whether a foreign key refers to the table.
    fn is_referenced(&self, table: &Table) -> bool;

    /// The foreign keys that refer to a table, each with the table that has it.
    fn find_references_to(&self, table: TableId) -> Vec<(Arc<Table>, Constraint)>;

    fn has_any_routine(&self) -> bool;

    fn has_any_trigger(&self) -> bool;

    /// Whether the table's policies hold for the statement's role.
    fn has_policies(&self, table: &Table) -> bool;

    /// Whether a stored expression over the table's row reads a column whose position passes the test.
    fn reads_column(&self, table: &Table, expression: &str, test: &dyn Fn(usize) -> bool) -> bool;

    fn has_triggers(&self, table: &Table) -> bool;

    fn has_row_triggers(&self, table: &Table, event: TriggerEvent) -> bool;

    fn has_transition_tables(&self, table: &Table, event: TriggerEvent) -> bool;

    /// Whether a BEFORE ROW trigger names its own table. `assigned` has the positions of the columns of SET.
    fn triggers_read(&self, table: &Table, event: TriggerEvent, assigned: &[usize]) -> bool;

    /// Like [`Self::triggers_read`], whatever columns are set, and also by way of foreign keys.
    fn triggers_may_reach(&self, table: &Table, event: TriggerEvent) -> bool;

    /// Whether a BEFORE ROW trigger may call `currval` or `lastval`.
    fn triggers_read_sequences(&self, table: &Table, event: TriggerEvent) -> bool;

    /// Whether any BEFORE ROW trigger of `table` may read or write `other`.
    fn before_triggers_may_reach(&self, table: &Table, other: &Table) -> bool;

    /// Whether a trigger or its condition may read or write a table.
    fn trigger_may_reach(&self, trigger: &Trigger, table: &Table) -> bool;

    /// Whether a volatile routine names a table, also through other routines, views and triggers, or has dynamic SQL.
    fn reads_table(&self, code: RowRoutine<'_>, table: &Table) -> bool;

    fn effects_of(&self, code: RowRoutine<'_>) -> RoutineEffects;
}

/// A routine or an expression that runs for each row of a write.
#[derive(Clone, Copy)]
pub enum RowRoutine<'a> {
    /// The function of a trigger, by its OID.
    Trigger(u32),
    /// The routines of this name.
    Routine(&'a str),
    /// A stored default or check.
    Expression(&'a str),
}

/// The side effects that a volatile routine may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoutineEffects {
    None,
    /// Notices, or calls of built-in functions such as `nextval`.
    Other,
    Writes,
}
