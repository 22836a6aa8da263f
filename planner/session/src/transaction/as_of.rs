//! `AS OF SYSTEM TIME`: a read-only transaction whose snapshot is a time index entry (R33).

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, TimestampMicrosecondArray};
use arrow::datatypes::TimestampMicrosecondType;
use meridian_hyperfunctions::add_interval_in;
use meridian_pgtypes::{FormatSettings, from_text, parse_interval, to_text};
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::AsOfState;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_syntax::statement::{SqlIsolation, TransactionModes};
use meridian_proto::sqlstate::{
    ACTIVE_SQL_TRANSACTION, DATETIME_FIELD_OVERFLOW, INVALID_PARAMETER_VALUE, NO_ACTIVE_SQL_TRANSACTION,
    SNAPSHOT_TOO_OLD,
};
use meridian_proto::time_index::{RESTORE_POINT_PREFIX, TimeIndexEntry, TimeIndexGap};
use meridian_proto::{SqlType, TimeUs};
use tokio_util::sync::CancellationToken;

use crate::session::Session;
use crate::state::open_transaction::OpenTransaction;
use crate::statement_snapshot::{StatementSnapshot, meta_deadline};
use crate::stream::cancellable;

const ISOLATION: &str = "transaction_isolation";
const READ_ONLY: &str = "transaction_read_only";

impl Session {
    /// Moves the open transaction to the time or the restore point that `text` names.
    pub(super) async fn go_to_past(&mut self, text: &str, cancel: &CancellationToken) -> Result<(), SqlError> {
        let Some(open) = self.transaction.as_ref().filter(|open| open.is_block()) else {
            let message = "AS OF SYSTEM TIME can only be used in transaction blocks";
            return Err(SqlError::new(NO_ACTIVE_SQL_TRANSACTION, message));
        };
        if open.has_run() || open.snapshot.is_some() || !open.savepoints.is_empty() {
            let message = "AS OF SYSTEM TIME must be set once, before any query or savepoint";
            return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, message));
        }
        let now = clock_us();
        let format = self.settings().format(Some(now));
        let (.., view) = cancellable(cancel, self.gateway.transactions.snapshot(meta_deadline())).await?;
        let time = match view.setting(&format!("{RESTORE_POINT_PREFIX}{text}")).and_then(|time| time.parse().ok()) {
            Some(time) => TimeUs(time),
            None => self.past_time(text, now, &format)?,
        };
        let found = cancellable(cancel, self.gateway.cluster.meta.time_entry_at(time, meta_deadline())).await?;
        self.read_at(found.map_err(|none| unknown_state(time, none, &format))?)
    }

    fn past_time(&self, text: &str, now: i64, format: &FormatSettings) -> Result<TimeUs, SqlError> {
        let time = match (from_text(&SqlType::Timestamptz, text.as_bytes(), format), parse_interval(text)) {
            (Ok(times), _) => times.as_primitive::<TimestampMicrosecondType>().value(0),
            (_, Ok(interval)) => add_interval_in(self.settings().time_zone().rules(), now, interval)
                .ok_or_else(|| SqlError::new(DATETIME_FIELD_OVERFLOW, "timestamp out of range"))?,
            (Err(error), _) => {
                let hint = "AS OF SYSTEM TIME takes a timestamp, a negative interval, or the name of a restore point.";
                return Err(SqlError::from(error).with_hint(hint));
            }
        };
        if time > now {
            let message = format!("AS OF SYSTEM TIME {} is in the future", shown(TimeUs(time), format));
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, message)
                .with_hint("An interval must be negative, as in '-5 minutes'."));
        }
        Ok(TimeUs(time))
    }

    /// Makes `time_entry` the snapshot of the open transaction.
    pub(super) fn read_at(&mut self, time_entry: TimeIndexEntry) -> Result<(), SqlError> {
        let role = self.role_name();
        let open = self.open_mut()?;
        open.snapshot = Some((time_entry.snapshot, time_entry.version));
        open.past = Some(AsOfState { time_entry, unaltered: None, began_as: role.clone(), runs_as: role });
        self.show_past_modes();
        Ok(())
    }

    /// The past snapshot with today's catalog, which has the routes and the privileges.
    pub(super) async fn past_snapshot(
        &mut self,
        mut past: AsOfState,
        cancel: &CancellationToken,
    ) -> Result<StatementSnapshot, SqlError> {
        let (_, version, view) = cancellable(cancel, self.gateway.transactions.snapshot(meta_deadline())).await?;
        // The leader is asked after the view was taken, so its answer covers every change in the view.
        if past.unaltered.as_ref().is_none_or(|(known, _)| *known != view.version()) {
            let call = self.gateway.cluster.meta.unaltered_since(past.time_entry.version, meta_deadline());
            past.unaltered = Some((view.version(), cancellable(cancel, call).await?.into()));
        }
        self.check_pending_ddl()?;
        let (ts, open) = (past.time_entry.snapshot, self.open_mut()?);
        open.past = Some(past);
        let command = open.next_command();
        self.note_snapshot();
        self.show_past_modes();
        Ok(StatementSnapshot { ts, version, view, command, unseen: command })
    }

    /// Makes the settings tell the modes. They decide nothing here, so `set_config` cannot lift the modes.
    fn show_past_modes(&self) {
        let mut settings = self.settings();
        settings.assign(ISOLATION, Some(SqlIsolation::RepeatableRead.name().to_owned()), true);
        settings.assign(READ_ONLY, Some("on".to_owned()), true);
    }

    pub(crate) fn past(&self) -> Option<&AsOfState> {
        self.transaction.as_ref().and_then(OpenTransaction::past)
    }

    /// Rejects modes that a transaction in the past cannot have.
    pub(super) fn check_past_modes(&self, modes: &TransactionModes) -> Result<(), SqlError> {
        let is_other = modes.read_only == Some(false) || modes.isolation.is_some_and(|level| !level.keeps_snapshot());
        if is_other && (modes.as_of.is_some() || self.past().is_some()) { Err(fixed_modes()) } else { Ok(()) }
    }

    /// Rejects SET and RESET of the modes of a transaction in the past.
    pub(crate) fn check_past_setting(&self, name: &str) -> Result<(), SqlError> {
        let is_mode = [ISOLATION, READ_ONLY].iter().any(|mode| name.eq_ignore_ascii_case(mode));
        if is_mode && self.past().is_some() { Err(fixed_modes()) } else { Ok(()) }
    }
}

fn fixed_modes() -> SqlError {
    SqlError::new(ACTIVE_SQL_TRANSACTION, "a transaction AS OF SYSTEM TIME is always REPEATABLE READ and READ ONLY")
}

fn unknown_state(time: TimeUs, TimeIndexGap { earlier, later }: TimeIndexGap, format: &FormatSettings) -> SqlError {
    let detail = match (earlier.map(|at| shown(at, format)), later.map(|at| shown(at, format))) {
        (Some(earlier), Some(later)) => format!(
            "The nearest known times are {earlier} and {later}. Between them the meta group's leader changed, its disk \
             was full, or its clock jumped."
        ),
        (_, first) => format!("The oldest known time is {}.", first.unwrap_or_else(|| "now".to_owned())),
    };
    SqlError::new(SNAPSHOT_TOO_OLD, format!("the state of the database at {} is not known", shown(time, format)))
        .with_detail(detail)
        .with_hint("Choose another time, or get the table from a backup with restore_table().")
}

fn shown(time: TimeUs, format: &FormatSettings) -> String {
    let times: ArrayRef =
        Arc::new(TimestampMicrosecondArray::from(vec![time.0]).with_data_type(SqlType::Timestamptz.arrow()));
    to_text(&SqlType::Timestamptz, &times, 0, format).unwrap_or_default()
}
