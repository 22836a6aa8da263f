//! Plans the actions of foreign keys. Only its rows tell which tables a statement reaches, so each action is planned
//! when its turn comes, as each INSERT of a MERGE is.

use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};

use crate::catalog::WriteCatalog;

/// The order in which an action changes the rows of the referring table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActionOrder {
    Together,
    /// Each change is stored before the BEFORE triggers of the next row fire, since these triggers read the table.
    Singly,
}

/// CASCADE, SET NULL or SET DEFAULT, with the rows that it has found.
#[derive(Clone, Copy, Debug)]
pub struct ActionProperties<'a> {
    /// The referring table.
    pub table: &'a Table,
    pub event: TriggerEvent,
    /// Positions of the columns that the action sets.
    pub assigned: &'a [usize],
    pub row_count: usize,
    /// Whether the statement fires triggers.
    pub fires_triggers: bool,
}

#[must_use]
pub fn pick_action_order(action: ActionProperties<'_>, catalog: &dyn WriteCatalog) -> ActionOrder {
    let has_earlier_rows = action.row_count > 1;
    if has_earlier_rows && action.fires_triggers && catalog.triggers_read(action.table, action.event, action.assigned) {
        return ActionOrder::Singly;
    }
    ActionOrder::Together
}

/// Whether triggers could tell if the actions for later rows of the referenced table have run. `after` has the AFTER
/// ROW triggers of those rows, which then alternate with the actions.
#[must_use]
pub fn triggers_observe_action(
    after: &[Trigger],
    referenced: &Table,
    referring: &Table,
    catalog: &dyn WriteCatalog,
) -> bool {
    catalog.before_triggers_may_reach(referring, referenced)
        || after.iter().any(|trigger| catalog.trigger_may_reach(trigger, referring))
}
