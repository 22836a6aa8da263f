//! SET, SHOW and RESET.

use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, StringArray};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn};
use meridian_planner_base::settings::Settings;
use meridian_planner_syntax::statement::SetValue;
use meridian_proto::sqlstate::NO_ACTIVE_SQL_TRANSACTION;

use crate::query::columns::{schema_of, text_column};
use crate::session::Session;
use crate::stream::ready;

impl Session {
    pub(crate) fn set(&mut self, name: &str, value: &SetValue, local: bool) -> Result<Outcome, SqlError> {
        if local && self.transaction.is_none() {
            self.notice("WARNING", NO_ACTIVE_SQL_TRANSACTION, "SET LOCAL can only be used in transaction blocks");
            // The statement is its own transaction, so only the check of the value remains.
            self.settings().begin();
            let checked = self.assign_setting(name, value, local);
            self.settings().end(false);
            return checked;
        }
        self.assign_setting(name, value, local)
    }

    fn assign_setting(&mut self, name: &str, value: &SetValue, local: bool) -> Result<Outcome, SqlError> {
        if is_role(name) {
            return self.set_role(name, value, local);
        }
        apply(&mut self.settings(), name, value, local)?;
        Ok(Outcome::Done { tag: "SET".to_owned() })
    }

    pub(crate) fn reset(&mut self, name: Option<&str>) -> Result<Outcome, SqlError> {
        match name {
            Some(name) if is_role(name) => {
                self.set_role(name, &SetValue::Default, false)?;
            }
            Some(name) => self.settings().reset(name, false)?,
            None => self.settings().reset_preferences(),
        }
        Ok(Outcome::Done { tag: "RESET".to_owned() })
    }

    pub(crate) fn show(&mut self, name: &str) -> Result<Outcome, SqlError> {
        let value = self.settings().get(name)?;
        texts(show_columns(name), vec![vec![value]], "SHOW")
    }

    pub(crate) fn show_all(&mut self) -> Result<Outcome, SqlError> {
        let all = self.settings().all();
        let rows = all.into_iter().map(|setting| vec![setting.name, setting.value, setting.description.to_owned()]);
        texts(show_all_columns(), rows.collect(), "SHOW")
    }
}

/// Whether a parameter decides what the session may do.
pub(crate) fn is_role(name: &str) -> bool {
    ["role", "session_authorization"].iter().any(|role| name.eq_ignore_ascii_case(role))
}

pub(crate) fn apply(settings: &mut Settings, name: &str, value: &SetValue, local: bool) -> Result<(), SqlError> {
    match value {
        SetValue::Default => settings.reset(name, local),
        // Only a list of names keeps the quotes of its identifiers.
        SetValue::Value(value) if name == "search_path" => settings.set(name, value, local).map(drop),
        SetValue::Value(value) => settings.set(name, unquoted(value), local).map(drop),
    }
}

fn unquoted(value: &str) -> &str {
    let inner = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    inner.filter(|inner| !inner.contains('"')).unwrap_or(value)
}

pub(crate) fn show_columns(name: &str) -> Vec<OutputColumn> {
    vec![text_column(&Settings::display_name(name))]
}

pub(crate) fn show_all_columns() -> Vec<OutputColumn> {
    vec![text_column("name"), text_column("setting"), text_column("description")]
}

/// A result whose columns are texts.
pub(crate) fn texts(
    columns: Vec<OutputColumn>,
    rows: Vec<Vec<String>>,
    tag: &'static str,
) -> Result<Outcome, SqlError> {
    let schema = Arc::new(schema_of(&columns));
    let array =
        |index: usize| -> ArrayRef { Arc::new(StringArray::from_iter_values(rows.iter().map(|row| &row[index]))) };
    let arrays = (0..columns.len()).map(array).collect();
    let batch = RecordBatch::try_new(Arc::clone(&schema), arrays)?;
    Ok(Outcome::Rows { columns, schema, rows: ready(batch), tag })
}
