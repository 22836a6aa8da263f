//! Run-time parameters: one registry for SET, SHOW, RESET, `current_setting` and `set_config`. A session stores only
//! values that differ from the defaults. A rollback restores the values from before the transaction. SET LOCAL ends
//! with the transaction in any case.

#[macro_use]
mod definition;
mod facts;
mod inert;
mod registry;
mod values;
mod options;
pub mod listing;
pub mod restricted;
pub mod search_path;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;
use std::time::Duration;

use datafusion::common::HashMap;
use meridian_cluster::{CatalogView, LockWait, WaitLimits};
use meridian_pgtypes::{ByteaOutput, DateStyle, FormatSettings, IntervalStyle, TextEncoding, TimeZone};
use meridian_proto::catalog::REPLICATION_FACTOR_DEFAULT;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use self::definition::SettingType;
use self::options::parse_options;
use self::registry::{BY_NAME, DEFINITIONS, IDENTITY, all_definitions};
use self::restricted::Restriction;
pub use self::values::parse_bool;
use self::values::{cannot_change, check, check_supported, date_style, show_integer, unrecognized};
use crate::error::SqlError;
use crate::habits::instead_of_show;
use crate::random::SessionRandom;

pub const SERVER_VERSION: &str = "15.13";
/// A parameter that only a superuser sets, by ALTER ROLE.
pub const ROLE_MEMORY: &str = "meridian.role_memory";
pub const DATA_DIRECTORY: &str = "data_directory";

/// A row of SHOW ALL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownSetting {
    pub name: String,
    pub value: String,
    pub description: &'static str,
}

/// A short statement reads some forty parameters, so the maps have a faster hash than the standard one.
type Values = HashMap<String, String>;

/// The parameters of one session. Keys are names in lower case. Values are in the form that SHOW prints.
#[derive(Clone, Debug, Default)]
pub struct SessionSettings {
    /// Values to which RESET returns, where they differ from the registry's defaults.
    start: Values,
    current: Values,
    transaction: Option<SavedSettings>,
    /// The parsed form of the current values. Each change of those resets it.
    format: OnceLock<FormatSettings>,
    last_reported: BTreeMap<&'static str, String>,
    /// The current values when `last_reported` was last brought up to date.
    last_reported_for: Option<Values>,
    /// The state of `random()` after `setseed`, which no rollback undoes.
    pub random: Option<SessionRandom>,
    /// Whether the client gets Arrow, in which a numeric that can be infinite would be a text instead of a decimal.
    pub keeps_decimals: bool,
    /// Number of calls of `set_config`, after each of which routines compile their expressions again.
    pub set_config_count: u64,
    /// Whether the cluster was a standby when the session last looked.
    is_standby: bool,
    /// `None` outside of a restricted scope.
    restriction: Option<Restriction>,
    /// The roles without SUPERUSER that routines have run as. `is_superuser` keeps telling about their caller.
    ordinary_roles: BTreeSet<String>,
}

#[derive(Clone, Debug)]
struct SavedSettings {
    /// Values to restore after a rollback.
    before: Values,
    /// Values to keep after a commit.
    after: Values,
    /// Whether the values belong to a statement that runs without an open transaction.
    is_autocommit: bool,
}

impl SessionSettings {
    /// `startup` are the parameters that the client sent when it connected. The caller must remove `user` and
    /// `database`, which are no settings.
    pub fn new(user: &str, startup: &[(String, String)]) -> Result<Self, SqlError> {
        let mut settings = Self::default();
        settings.start.insert("session_authorization".to_owned(), user.to_owned());
        for (name, value) in startup {
            if name == "options" {
                for (name, value) in parse_options(value)? {
                    settings.start_with(&name, &value)?;
                }
            } else {
                settings.start_with(name, value)?;
            }
        }
        Ok(settings)
    }

    /// The session begins as a role that is no superuser. Its client may not override what superusers have `stored`.
    pub fn begin_limited(&mut self, stored: &[(String, String)]) -> Result<(), SqlError> {
        self.start.insert("is_superuser".to_owned(), "off".to_owned());
        self.start.remove(DATA_DIRECTORY);
        let wanted = Self::new("", stored)?;
        OF_SUPERUSERS
            .into_iter()
            .find(|key| self.raw(key) != wanted.raw(key))
            .map_or(Ok(()), |key| Err(not_superuser(key)))
    }

    /// Sets a fixed parameter that describes the server.
    pub fn describe(&mut self, key: &str, value: String) {
        self.start.insert(key.to_owned(), value);
    }

    fn start_with(&mut self, name: &str, value: &str) -> Result<(), SqlError> {
        let key = canonical_key(name);
        let value = self.check(&key, value)?;
        self.start.insert(key, value);
        Ok(())
    }

    /// The value as SHOW prints it; fails with 42704 for an unknown name.
    pub fn get(&self, name: &str) -> Result<String, SqlError> {
        let key = canonical_key(name);
        if key == DATA_DIRECTORY && !self.runs_as_superuser() {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("must be superuser to examine \"{key}\"")));
        }
        self.find(&key).ok_or_else(|| match instead_of_show(name) {
            Some(hint) => unrecognized(name).with_hint(hint),
            None => unrecognized(name),
        })
    }

    /// The role that has logged in, to which RESET SESSION AUTHORIZATION returns.
    #[must_use]
    pub fn login(&self) -> &str {
        self.start.get("session_authorization").map_or("", String::as_str)
    }

    /// Notes a role that statements are about to run as.
    pub fn note_role(&mut self, role: &str, is_superuser: bool) {
        if is_superuser {
            self.ordinary_roles.remove(role);
        } else if !self.ordinary_roles.contains(role) {
            self.ordinary_roles.insert(role.to_owned());
        }
    }

    fn runs_as_superuser(&self) -> bool {
        self.is_on("is_superuser") && !self.ordinary_roles.contains(self.raw("role"))
    }

    pub fn note_standby(&mut self, is_standby: bool) {
        if std::mem::replace(&mut self.is_standby, is_standby) != is_standby {
            self.last_reported_for = None;
        }
    }

    #[must_use]
    pub fn is_standby(&self) -> bool {
        self.is_standby
    }

    fn find(&self, key: &str) -> Option<String> {
        // Drivers tell a standby from its source by these two.
        if self.is_standby && matches!(key, "in_hot_standby" | "transaction_read_only") {
            return Some("on".to_owned());
        }
        if self.transaction.as_ref().is_none_or(|saved| saved.is_autocommit)
            && key.starts_with("transaction_")
            && BY_NAME.contains_key(&*format!("default_{key}"))
        {
            return self.find(&format!("default_{key}"));
        }
        let set = self.current.get(key).or_else(|| self.start.get(key));
        let value = set.cloned().or_else(|| BY_NAME.get(key).map(|d| d.default().to_owned()))?;
        Some(match BY_NAME.get(key).map(|d| d.kind) {
            Some(SettingType::Integer { unit, .. }) => show_integer(&value, unit),
            _ => value,
        })
    }

    fn raw(&self, key: &str) -> &str {
        let set = self.current.get(key).or_else(|| self.start.get(key)).map(String::as_str);
        set.or_else(|| BY_NAME.get(key).map(|d| d.default())).unwrap_or_default()
    }

    /// Sets a parameter; with `local` until the end of the transaction. Returns the value as SHOW prints it.
    pub fn set(&mut self, name: &str, value: &str, local: bool) -> Result<String, SqlError> {
        let key = canonical_key(name);
        if key == ROLE_MEMORY {
            return Err(cannot_change(&key).with_hint("A superuser sets it by ALTER ROLE ... SET."));
        }
        let value = self.check(&key, value)?;
        if OF_SUPERUSERS.contains(&key.as_str()) && !self.runs_as_superuser() && value != self.raw(&key) {
            return Err(not_superuser(&key));
        }
        self.put(&key, Some(value), local);
        self.get(name)
    }

    /// Checks a value, and returns it in the form in which it is stored.
    fn check(&self, key: &str, value: &str) -> Result<String, SqlError> {
        if key != DATE_STYLE {
            return check(key, value).and_then(|value| check_supported(key, value));
        }
        // Parts that the new value omits keep their old value. DEFAULT stands for the value to which RESET returns.
        let default = self.start.get(key).map_or_else(DateStyle::default, |style| date_style(style));
        Ok(DateStyle::parse(value, date_style(self.raw(key)), default)?.to_string())
    }

    /// Restores the value with which the session began.
    pub fn reset(&mut self, name: &str, local: bool) -> Result<(), SqlError> {
        let key = canonical_key(name);
        match BY_NAME.get(&key) {
            Some(definition) if definition.kind == SettingType::Fixed => Err(cannot_change(definition.name)),
            None if !key.contains('.') => Err(unrecognized(name)),
            _ => {
                self.put(&key, None, local);
                Ok(())
            }
        }
    }

    /// Sets a parameter for the server's own purposes, which puts the former value back in the same way.
    pub fn assign(&mut self, key: &str, value: Option<String>, local: bool) {
        // The end of a statement must not bring back a role that the server has switched to and back from, nor keep
        // one that the statement has set for itself.
        if let Some(saved) = self.transaction.as_mut().filter(|saved| saved.is_autocommit) {
            for values in [&mut saved.before, &mut saved.after] {
                if values.get(key) == self.current.get(key) {
                    write_value(values, key, value.as_deref());
                }
            }
        }
        self.put(key, value, local);
    }

    /// RESET ALL. The role and the modes of the transaction stay, or a pool's reset would raise privileges.
    pub fn reset_preferences(&mut self) {
        let stays = |key: &String, _: &mut String| IDENTITY.contains(&key.as_str()) || key.starts_with("transaction_");
        self.current.retain(stays);
        self.format.take();
        if let Some(saved) = &mut self.transaction {
            saved.after.retain(stays);
        }
    }

    pub fn reset_all(&mut self) {
        self.current.clear();
        self.format.take();
        if let Some(saved) = &mut self.transaction {
            saved.after.clear();
        }
    }

    /// SET without its checks, which are the caller's.
    pub fn put(&mut self, key: &str, value: Option<String>, local: bool) {
        // As in PostgreSQL, a client's own parameter stays defined once it was named, and is reset to the empty text.
        if !BY_NAME.contains_key(key) && !self.start.contains_key(key) {
            self.start.insert(key.to_owned(), String::new());
        }
        write_value(&mut self.current, key, value.as_deref());
        self.format.take();
        if let Some(saved) = self.transaction.as_mut().filter(|_| !local) {
            write_value(&mut saved.after, key, value.as_deref());
        }
    }

    /// Begins a transaction with the session's default modes.
    pub fn begin(&mut self) {
        self.saved().is_autocommit = false;
        for default in ["default_transaction_isolation", "default_transaction_read_only"] {
            let key = &default["default_".len()..];
            if self.raw(key) != self.raw(default) {
                self.put(key, Some(self.raw(default).to_owned()), true);
            }
        }
    }

    /// Lets a statement outside of a transaction undo its changes. Only one that changes a setting pays for the copies.
    pub fn begin_autocommit(&mut self) {
        self.saved();
    }

    /// Ends the statement of [`Self::begin_autocommit`]. An open transaction is left alone.
    pub fn end_autocommit(&mut self, committed: bool) {
        if self.transaction.as_ref().is_some_and(|saved| saved.is_autocommit) {
            self.end(committed);
        }
    }

    fn saved(&mut self) -> &mut SavedSettings {
        let current = &self.current;
        self.transaction.get_or_insert_with(|| SavedSettings {
            before: current.clone(),
            after: current.clone(),
            is_autocommit: true,
        })
    }

    pub fn end(&mut self, committed: bool) {
        if let Some(saved) = self.transaction.take() {
            let values = if committed { saved.after } else { saved.before };
            if values != self.current {
                self.current = values;
                self.format.take();
            }
        }
    }

    /// Whether the client wants messages of this severity.
    pub fn sends_severity(&self, severity: &str) -> bool {
        const RISING: [&str; 4] = ["LOG", "NOTICE", "WARNING", "ERROR"];
        let rank = |level: &str| RISING.iter().position(|known| known.eq_ignore_ascii_case(level));
        // Levels below LOG are for debugging, and include all messages.
        severity == "INFO" || rank(severity) >= rank(self.raw("client_min_messages"))
    }

    /// Restores the values that were valid when `earlier` was copied, for this transaction and after it.
    pub fn roll_back_to(&mut self, earlier: Self) {
        self.current = earlier.current;
        self.format.take();
        self.transaction = earlier.transaction;
    }

    /// The registered spelling of a name, which is the column name of SHOW.
    #[must_use]
    pub fn display_name(name: &str) -> String {
        let key = canonical_key(name);
        BY_NAME.get(&key).map_or(key, |definition| definition.name.to_owned())
    }

    #[must_use]
    pub fn all(&self) -> Vec<ShownSetting> {
        let mut all: Vec<_> = all_definitions()
            .map(|definition| ShownSetting {
                name: definition.name.to_owned(),
                value: self.find(&definition.name.to_ascii_lowercase()).unwrap_or_default(),
                description: definition.about,
            })
            .collect();
        all.sort_by_key(|setting| setting.name.to_ascii_lowercase());
        all
    }

    /// All parameters that are reported to a client when it connects.
    pub fn reported(&mut self) -> Vec<(String, String)> {
        self.last_reported.clear();
        self.last_reported_for = None;
        self.take_changed()
    }

    /// Reported parameters whose values have changed since they were last sent.
    pub fn take_changed(&mut self) -> Vec<(String, String)> {
        let mut changed = Vec::new();
        if self.last_reported_for.as_ref() == Some(&self.current) {
            return changed;
        }
        self.last_reported_for = Some(self.current.clone());
        for definition in DEFINITIONS.iter().filter(|definition| definition.reported) {
            let value = self.find(&definition.name.to_ascii_lowercase()).unwrap_or_default();
            if self.last_reported.get(definition.name) != Some(&value) {
                self.last_reported.insert(definition.name, value.clone());
                changed.push((definition.name.to_owned(), value));
            }
        }
        changed
    }

    #[must_use]
    pub fn time_zone(&self) -> TimeZone {
        TimeZone::parse(self.raw("timezone")).unwrap_or_else(TimeZone::utc)
    }

    #[must_use]
    pub fn format(&self, now_us: Option<i64>) -> FormatSettings {
        let parsed = self.format.get_or_init(|| FormatSettings {
            time_zone: self.time_zone(),
            date_style: date_style(self.raw(DATE_STYLE)),
            interval_style: IntervalStyle::parse(self.raw("intervalstyle")).unwrap_or_default(),
            extra_float_digits: self.raw("extra_float_digits").parse().unwrap_or(1),
            bytea_output: if self.raw("bytea_output") == "escape" { ByteaOutput::Escape } else { ByteaOutput::Hex },
            now_us: None,
        });
        FormatSettings { now_us, ..parsed.clone() }
    }

    /// The character encoding of the client's strings.
    #[must_use]
    pub fn client_encoding(&self) -> TextEncoding {
        TextEncoding::parse(self.raw("client_encoding"), String::new).unwrap_or_default()
    }

    #[must_use]
    pub fn statement_timeout(&self) -> Option<Duration> {
        let ms = self.number("statement_timeout");
        (ms > 0).then(|| Duration::from_millis(ms))
    }

    /// The replication factor of new hypertables; `None` leaves it to the catalog.
    pub fn replication_factor(&self) -> Option<i64> {
        let key = REPLICATION_FACTOR_DEFAULT;
        self.current.get(key).or_else(|| self.start.get(key))?.parse().ok()
    }

    /// Takes the cluster's default, unless the client or its role has another one.
    pub fn inherit_replication_factor(&mut self, view: &CatalogView) {
        if let Some(factor) = view.setting(REPLICATION_FACTOR_DEFAULT) {
            self.start.entry(REPLICATION_FACTOR_DEFAULT.to_owned()).or_insert_with(|| factor.to_owned());
        }
    }

    pub fn lock_timeout(&self) -> Option<Duration> {
        let ms = self.number("lock_timeout");
        (ms > 0).then(|| Duration::from_millis(ms))
    }

    pub fn deadlock_timeout(&self) -> Duration {
        Duration::from_millis(self.number("deadlock_timeout"))
    }

    /// How a statement without NOWAIT waits for a lock.
    pub fn lock_wait(&self) -> LockWait {
        LockWait::Within(WaitLimits { lock_timeout: self.lock_timeout(), deadlock_timeout: self.deadlock_timeout() })
    }

    /// The value of an integer parameter in its own unit. Negative values become 0.
    #[must_use]
    pub fn number(&self, name: &str) -> u64 {
        self.raw(name).parse().unwrap_or(0)
    }

    /// Whether triggers and foreign keys are off. Released versions let any role store that setting for itself.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.raw("session_replication_role") == "replica" && self.is_on("is_superuser")
    }

    #[must_use]
    pub fn is_on(&self, name: &str) -> bool {
        self.raw(name) == "on"
    }

    #[must_use]
    pub fn text(&self, name: &str) -> &str {
        self.raw(name)
    }
}

/// Parameters that turn checks off, decide what is logged, or decide who loses a deadlock.
pub const OF_SUPERUSERS: [&str; 4] =
    ["session_replication_role", "log_statement", "log_min_duration_statement", "deadlock_timeout"];

const DATE_STYLE: &str = "datestyle";

fn write_value(values: &mut Values, key: &str, value: Option<&str>) {
    match value {
        Some(value) => values.insert(key.to_owned(), value.to_owned()),
        None => values.remove(key),
    };
}

fn canonical_key(name: &str) -> String {
    let key = name.trim().to_ascii_lowercase();
    if key == "time zone" { "timezone".to_owned() } else { key }
}

fn not_superuser(name: &str) -> SqlError {
    SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied to set parameter \"{name}\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> SessionSettings {
        SessionSettings::new("meridian", &[]).unwrap()
    }

    fn shown(name: &str, value: &str) -> String {
        settings().set(name, value, false).unwrap()
    }

    #[test]
    fn values_are_shown_as_postgresql_shows_them() {
        assert_eq!(shown("statement_timeout", "5000"), "5s");
        assert_eq!(shown("statement_timeout", "1.5min"), "90s");
        assert_eq!(shown("work_mem", "65536"), "64MB");
        assert_eq!(shown("JIT", "tru"), "on");
        assert_eq!(shown("timezone", "europe/berlin"), "Europe/Berlin");
        assert_eq!(shown("datestyle", "iso"), "ISO, MDY");
        assert_eq!(shown("client_encoding", "'utf-8'"), "UTF8");
        assert_eq!(shown("my.own", "x"), "x");
    }

    #[test]
    fn datestyle_keeps_omitted_parts() {
        let mut settings = settings();
        settings.set("datestyle", "German", false).unwrap();
        assert_eq!(settings.set("datestyle", "MDY", false).unwrap(), "German, MDY");
        assert_eq!(settings.set("datestyle", "default", false).unwrap(), "ISO, MDY");
    }

    #[test]
    fn invalid_names_and_values_are_rejected() {
        let code = |name: &str, value: &str| settings().set(name, value, false).unwrap_err().sqlstate;
        assert_eq!(code("nonsense", "1"), "42704");
        assert_eq!(code("timezone", "Mars/Olympus"), "22023");
        assert_eq!(code("server_version", "16"), "55P02");
        assert_eq!(code("extra_float_digits", "4"), "22023");
        assert_eq!(code("client_encoding", "latin2"), "0A000");
        assert_eq!(code("client_encoding", "utf16"), "22023");
        assert_eq!(code("datestyle", "ISO, XYZ"), "22023");
        assert_eq!(code("jit", "perhaps"), "22023");
        assert_eq!(settings().get("nonsense").unwrap_err().sqlstate, "42704");
    }

    #[test]
    fn rollback_restores_settings() {
        let mut settings = settings();
        settings.set("timezone", "Asia/Tokyo", false).unwrap();
        settings.begin();
        settings.set("timezone", "Europe/Berlin", true).unwrap();
        settings.set("application_name", "a", false).unwrap();
        settings.end(true);
        assert_eq!(settings.get("timezone").unwrap(), "Asia/Tokyo");
        assert_eq!(settings.get("application_name").unwrap(), "a");
        settings.begin();
        settings.set("application_name", "b", false).unwrap();
        settings.end(false);
        assert_eq!(settings.get("application_name").unwrap(), "a");
        settings.reset("timezone", false).unwrap();
        assert_eq!(settings.get("TimeZone").unwrap(), "UTC");
    }

    #[test]
    fn messages_below_the_minimum_level_are_not_sent() {
        let tells = |level: &str, severity: &str| {
            let mut settings = settings();
            settings.set("client_min_messages", level, false).unwrap();
            settings.sends_severity(severity)
        };
        assert!(tells("notice", "NOTICE") && tells("debug1", "NOTICE") && tells("warning", "WARNING"));
        assert!(!tells("warning", "NOTICE") && !tells("error", "WARNING") && tells("error", "INFO"));
    }

    #[test]
    fn changes_are_reported_once() {
        let mut settings = settings();
        assert!(settings.reported().contains(&("server_version".to_owned(), SERVER_VERSION.to_owned())));
        assert!(settings.take_changed().is_empty());
        settings.set("timezone", "Asia/Tokyo", false).unwrap();
        assert_eq!(settings.take_changed(), [("TimeZone".to_owned(), "Asia/Tokyo".to_owned())]);
        assert!(settings.take_changed().is_empty());
    }

    #[test]
    fn reset_restores_startup_options() {
        let options = "-c statement_timeout=1s --search-path=a\\ b -cjit=off".to_owned();
        let mut settings = SessionSettings::new("u", &[("options".to_owned(), options)]).unwrap();
        assert_eq!(settings.get("search_path").unwrap(), "a b");
        settings.set("statement_timeout", "0", false).unwrap();
        settings.reset_all();
        assert_eq!(settings.statement_timeout(), Some(Duration::from_secs(1)));
    }
}
