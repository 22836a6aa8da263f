//! Run-time parameters: one registry for SET, SHOW, RESET, `current_setting` and `set_config`. A session stores only
//! values that differ from the defaults. A rollback restores the values from before the transaction. SET LOCAL ends
//! with the transaction in any case.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use datafusion::common::HashMap;
use meridian_cluster::{CatalogView, LockWait, WaitLimits};
use meridian_pgtypes::{ByteaOutput, DateStyle, FormatSettings, IntervalStyle, TextEncoding, TimeZone};
use meridian_proto::catalog::REPLICATION_FACTOR_DEFAULT;
use meridian_proto::sqlstate::{
    CANT_CHANGE_RUNTIME_PARAM, INSUFFICIENT_PRIVILEGE, INVALID_PARAMETER_VALUE, SYNTAX_ERROR, UNDEFINED_OBJECT,
};

use self::restricted::Restriction;
use crate::error::SqlError;
use crate::random::SessionRandom;

pub const SERVER_VERSION: &str = "15.13";
/// A parameter that only a superuser sets, by ALTER ROLE.
pub const ROLE_MEMORY: &str = "meridian.role_memory";
pub const DATA_DIRECTORY: &str = "data_directory";

/// The type of a parameter, which determines how values are checked.
#[derive(Clone, Copy, Debug, PartialEq)]
enum SettingType {
    Bool,
    Integer {
        min: i64,
        max: i64,
        unit: Unit,
    },
    Real {
        min: f64,
        max: f64,
    },
    Enum(&'static [&'static str]),
    Text,
    TimeZone,
    DateStyle,
    Encoding,
    /// A parameter that can be read but not set.
    Fixed,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Unit {
    None,
    S,
    Ms,
    KiB,
}

struct Definition {
    name: &'static str,
    default: &'static str,
    kind: SettingType,
    /// Whether changes are reported to clients (ParameterStatus).
    reported: bool,
    /// Description in SHOW ALL.
    about: &'static str,
}

impl Definition {
    fn default(&self) -> &'static str {
        match self.name {
            "meridian.time_zone_rules" => &meridian_proto::zone::ZoneDatabase::get().version,
            _ => self.default,
        }
    }
}

const INTEGER_MAX: i64 = i32::MAX as i64;

macro_rules! definitions {
    ($($name:literal = $default:literal, $kind:expr, $reported:literal, $about:literal;)*) => {
        &[$(Definition { name: $name, default: $default, kind: $kind, reported: $reported, about: $about },)*]
    };
}

mod facts;
mod inert;
pub mod listing;
pub mod restricted;

const fn integer(min: i64, max: i64, unit: Unit) -> SettingType {
    SettingType::Integer { min, max, unit }
}

const LEVELS: SettingType =
    SettingType::Enum(&["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error", "info"]);
const ISOLATIONS: SettingType = SettingType::Enum(&["read uncommitted", "read committed", "repeatable read"]);

/// The parameters that have an effect, or tell a fact.
static DEFINITIONS: &[Definition] = definitions! {
    "application_name" = "", SettingType::Text, true, "Name of the client program, for pg_stat_activity.";
    "array_nulls" = "on", SettingType::Bool, false, "Always on: an unquoted NULL in an array literal is a null element.";
    "backslash_quote" = "safe_encoding", SettingType::Enum(&["safe_encoding", "on", "off"]), false,
        "Accepts \\' in an escape string; it cannot be turned off.";
    "block_size" = "8192", SettingType::Fixed, false, "Page size that tools expect; Meridian's files have no such pages.";
    "bytea_output" = "hex", SettingType::Enum(&["hex", "escape"]), false, "How bytea values are written as text.";
    "check_function_bodies" = "on", SettingType::Bool, false,
        "If on, a routine's body is validated when the routine is created.";
    "client_encoding" = "UTF8", SettingType::Encoding, true, "Encoding of the text that this connection sends and receives.";
    "client_min_messages" = "notice", LEVELS, false, "Least severity of the notices that the client gets.";
    "data_directory_mode" = "0700", SettingType::Fixed, false, "Permission bits that tools expect of a data directory.";
    "DateStyle" = "ISO, MDY", SettingType::DateStyle, true, "How dates are written, and the order of day and month in input.";
    "deadlock_timeout" = "1000", integer(1, INTEGER_MAX, Unit::Ms), false,
        "Wait for a lock after which the session searches for a deadlock.";
    "default_table_access_method" = "heap", SettingType::Text, false,
        "Always heap, which stands for Meridian's only storage engine.";
    "default_transaction_isolation" = "read committed", ISOLATIONS, false, "Isolation of transactions that name none.";
    "default_transaction_read_only" = "off", SettingType::Bool, true,
        "If on, transactions cannot write unless they say READ WRITE.";
    "extra_float_digits" = "1", integer(-15, 3, Unit::None), false,
        "Above 0, floats are written in their shortest exact form; otherwise they are rounded.";
    "hot_standby" = "on", SettingType::Fixed, false, "Constant for tools that look for PostgreSQL's standbys.";
    "idle_in_transaction_session_timeout" = "0", integer(0, INTEGER_MAX, Unit::Ms), false,
        "Ends a connection whose open transaction gets no statement for this long; 0 for no limit.";
    "idle_session_timeout" = "0", integer(0, INTEGER_MAX, Unit::Ms), false,
        "Ends a connection that is idle outside of a transaction for this long; 0 for no limit.";
    "in_hot_standby" = "off", SettingType::Fixed, true, "Whether the cluster is a standby, which takes no writes.";
    "integer_datetimes" = "on", SettingType::Fixed, true, "Always on: times are counted in whole microseconds.";
    "IntervalStyle" = "postgres", SettingType::Enum(IntervalStyle::NAMES), true, "How intervals are written as text.";
    "lc_collate" = "C", SettingType::Fixed, false, "Always C: strings sort by their bytes.";
    "lc_ctype" = "C.UTF-8", SettingType::Fixed, false, "Always C.UTF-8: letters and their cases are those of Unicode.";
    "lc_monetary" = "C", SettingType::Text, false, "Locale of currency signs; only C and POSIX.";
    "lc_numeric" = "C", SettingType::Text, false, "Locale of decimal points and group separators; only C and POSIX.";
    "lc_time" = "C", SettingType::Text, false, "Locale of the names of days and months; only C, POSIX and English ones.";
    "listen_addresses" = "localhost", SettingType::Fixed, false, "IP address at which this connection reached the node.";
    "lock_timeout" = "0", integer(0, INTEGER_MAX, Unit::Ms), false,
        "Fails a statement that waits this long for one lock; 0 for no limit.";
    "log_min_duration_statement" = "-1", integer(-1, INTEGER_MAX, Unit::Ms), false,
        "Logs each statement that takes at least this long; -1 logs none.";
    "log_statement" = "none", SettingType::Enum(&["none", "ddl", "mod", "all"]), false,
        "Which statements the node writes to its log.";
    "max_connections" = "1000", SettingType::Fixed, false, "Number of SQL connections that this access node takes.";
    "max_identifier_length" = "63", SettingType::Fixed, false, "Bytes after which a name is cut.";
    "max_index_keys" = "32", SettingType::Fixed, false, "Number of columns that drivers expect an index to hold at most.";
    "meridian.enable_change_pushdown" = "on", SettingType::Bool, false, "Enables UPDATE and DELETE on data nodes, whose rows do not pass through the access node.";
    "meridian.enable_join_pushdown" = "on", SettingType::Bool, false, "Enables joins on data nodes, and scans that are pruned by the other side of a join.";
    "meridian.enable_leaves" = "on", SettingType::Bool, false,
        "Enables the scan strategies that answer from metadata, series directories and the ends of series.";
    "meridian.enable_plan_cache" = "on", SettingType::Bool, false, "Enables cached plans, which later statements reuse.";
    "meridian.enable_write_fast_paths" = "on", SettingType::Bool, false,
        "Enables the fast paths of writes. Without them, each write takes the general path, and leaves the same rows.";
    "meridian.time_zone_rules" = "", SettingType::Fixed, false, "Shows the release of the time zone rules of this access node.";
    "meridian.role_memory" = "0", integer(0, INTEGER_MAX, Unit::KiB), false, "Limits the memory of a role's statements on each access node; 0 for no limit of its own.";
    "meridian.show_table_options" = "on", SettingType::Bool, false, "Shows the definition of a hypertable in pg_class.reloptions, from which pg_dump writes it.";
    "password_encryption" = "scram-sha-256", SettingType::Enum(&["scram-sha-256", "md5"]), false,
        "How new passwords are hashed; md5 is rejected.";
    "port" = "5433", SettingType::Fixed, false, "Port of this access node for PostgreSQL's protocol.";
    "role" = "none", SettingType::Fixed, false, "Role whose privileges hold, as chosen by SET ROLE.";
    "row_security" = "on", SettingType::Bool, false, "Applies row-level security. If off, a statement that policies would restrict fails.";
    "scram_iterations" = "4096", integer(4096, 1_000_000, Unit::None), false, "Sets the number of hash rounds for new passwords.";
    "search_path" = "\"$user\", public", SettingType::Text, false,
        "Schemas in which an unqualified name is looked up, in order.";
    "server_encoding" = "UTF8", SettingType::Fixed, true, "Always UTF8: the encoding of all stored text.";
    "server_version" = "15.13", SettingType::Fixed, true, "PostgreSQL release whose SQL and catalogs clients may assume.";
    "server_version_num" = "150013", SettingType::Fixed, false, "The same release as a number.";
    "session_authorization" = "", SettingType::Fixed, true, "Role that the session runs as before any SET ROLE.";
    "is_superuser" = "on", SettingType::Fixed, true, "On if the current role passes all privilege checks.";
    "session_replication_role" = "origin", SettingType::Enum(&["origin", "replica", "local"]), false,
        "With replica, a superuser's writes fire no triggers.";
    "shared_preload_libraries" = "timescaledb", SettingType::Fixed, false, "Always timescaledb, which programs look for here.";
    "ssl" = "off", SettingType::Fixed, false, "On if this access node offers TLS.";
    "standard_conforming_strings" = "on", SettingType::Enum(&["on"]), true,
        "Always on: a backslash is special only in an escape string.";
    "statement_timeout" = "0", integer(0, INTEGER_MAX, Unit::Ms), false,
        "Cancels a statement that runs this long; 0 for no limit.";
    "tcp_keepalives_count" = "0", integer(0, INTEGER_MAX, Unit::None), false,
        "Unanswered keepalive probes after which the connection is closed.";
    "tcp_keepalives_idle" = "0", integer(0, INTEGER_MAX, Unit::S), false,
        "Silence after which the node probes the client.";
    "tcp_keepalives_interval" = "0", integer(0, INTEGER_MAX, Unit::S), false,
        "Pause between two probes of a silent client.";
    "tcp_user_timeout" = "0", integer(0, INTEGER_MAX, Unit::Ms), false,
        "Closes the connection if sent data stays unacknowledged for this long.";
    "timescaledb.hypertable_replication_factor_default" = "1", integer(1, 65_536, Unit::None), false,
        "Number of replicas of each chunk of a new hypertable.";
    "TimeZone" = "UTC", SettingType::TimeZone, true,
        "Zone in which timestamptz values are written, and read if they name none.";
    "transaction_isolation" = "read committed", ISOLATIONS, false, "Isolation of the open transaction.";
    "transaction_timeout" = "0", integer(0, INTEGER_MAX, Unit::Ms), false, "Limits the duration of a transaction in PostgreSQL 17; here only 0.";
    "transaction_read_only" = "off", SettingType::Bool, false, "If on, the open transaction cannot write.";
    "autovacuum" = "off", SettingType::Fixed, false, "Always off: data nodes compact segments by themselves.";
    "shared_buffers" = "16384", SettingType::Fixed, false, "Constant for tools; the caches are those of the data nodes.";
    "track_activities" = "on", SettingType::Fixed, false, "Always on: pg_stat_activity has each session's statement.";
    "wal_level" = "replica", SettingType::Fixed, false, "Constant for tools; there is no logical decoding.";
    "timescaledb.license" = "timescale", SettingType::Fixed, false,
        "Tells programs that compression and continuous aggregates exist.";
};

fn all_definitions() -> impl Iterator<Item = &'static Definition> {
    DEFINITIONS.iter().chain(facts::FACTS).chain(inert::INERT)
}

static BY_NAME: LazyLock<HashMap<String, &'static Definition>> =
    LazyLock::new(|| all_definitions().map(|d| (d.name.to_ascii_lowercase(), d)).collect());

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
        self.find(&key).ok_or_else(|| unrecognized(name))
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

/// Parameters that say who the session is.
const IDENTITY: [&str; 3] = ["role", "session_authorization", "is_superuser"];
/// Parameters that turn checks off, decide what is logged, or decide who loses a deadlock.
pub const OF_SUPERUSERS: [&str; 4] =
    ["session_replication_role", "log_statement", "log_min_duration_statement", "deadlock_timeout"];

const DATE_STYLE: &str = "datestyle";

/// Parses a DateStyle that was already checked.
fn date_style(value: &str) -> DateStyle {
    DateStyle::parse(value, DateStyle::default(), DateStyle::default()).unwrap_or_default()
}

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

fn unrecognized(name: &str) -> SqlError {
    SqlError::new(UNDEFINED_OBJECT, format!("unrecognized configuration parameter \"{name}\""))
}

fn not_superuser(name: &str) -> SqlError {
    SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied to set parameter \"{name}\""))
}

fn cannot_change(name: &str) -> SqlError {
    SqlError::new(CANT_CHANGE_RUNTIME_PARAM, format!("parameter \"{name}\" cannot be changed"))
}

fn invalid(name: &str, value: &str) -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, format!("invalid value for parameter \"{name}\": \"{value}\""))
}

/// Checks a value, and returns it in the form in which it is stored.
fn check(key: &str, value: &str) -> Result<String, SqlError> {
    let Some(definition) = BY_NAME.get(key) else {
        // Names with a dot are free for clients.
        return if key.contains('.') { Ok(value.to_owned()) } else { Err(unrecognized(key)) };
    };
    let name = definition.name;
    match definition.kind {
        SettingType::Fixed if value == definition.default() && !IDENTITY.contains(&key) => Ok(value.to_owned()),
        SettingType::Fixed => Err(cannot_change(name)),
        SettingType::Bool => parse_bool(value).map(|on| if on { "on" } else { "off" }.to_owned()).ok_or_else(|| {
            SqlError::new(INVALID_PARAMETER_VALUE, format!("parameter \"{name}\" requires a Boolean value"))
        }),
        SettingType::Integer { min, max, unit } => {
            let number = parse_integer(value, unit).ok_or_else(|| invalid(name, value))?;
            if (min..=max).contains(&number) {
                return Ok(number.to_string());
            }
            let message = format!("{number} is outside the valid range for parameter \"{name}\" ({min} .. {max})");
            Err(SqlError::new(INVALID_PARAMETER_VALUE, message))
        }
        SettingType::Real { min, max } => match value.trim().parse::<f64>() {
            Ok(number) if (min..=max).contains(&number) => Ok(number.to_string()),
            _ => Err(invalid(name, value)),
        },
        SettingType::Enum(values) => check_enum(name, value, values),
        SettingType::Text => Ok(value.to_owned()),
        SettingType::TimeZone => {
            TimeZone::parse(value).map(|zone| zone.name().to_owned()).ok_or_else(|| invalid(name, value))
        }
        SettingType::DateStyle => Ok(date_style(value).to_string()),
        SettingType::Encoding => {
            let invalid = || format!("invalid value for parameter \"{name}\": \"{value}\"");
            Ok(TextEncoding::parse(value, invalid)?.name().to_owned())
        }
    }
}

/// Rejects a valid value whose guarantee Meridian does not give.
fn check_supported(key: &str, value: String) -> Result<String, SqlError> {
    let locale = value.split('.').next().unwrap_or_default();
    let is_kept = match key {
        "array_nulls" => value == "on",
        "transaction_timeout" => value == "0",
        "backslash_quote" => value != "off",
        "default_table_access_method" => value == "heap",
        "password_encryption" => value != "md5",
        "lc_monetary" | "lc_numeric" => ["", "C", "POSIX"].contains(&locale),
        // The names of days and months are English.
        "lc_time" => ["", "C", "POSIX"].contains(&locale) || locale.starts_with("en_"),
        _ => true,
    };
    if is_kept { Ok(value) } else { Err(SqlError::unsupported(format!("{key} = \"{value}\" is not supported"))) }
}

fn check_enum(name: &str, value: &str, values: &[&str]) -> Result<String, SqlError> {
    if let Some(known) = values.iter().find(|known| known.eq_ignore_ascii_case(value)) {
        return Ok((*known).to_owned());
    }
    if name.ends_with("transaction_isolation") && value.eq_ignore_ascii_case("serializable") {
        return Err(SqlError::unsupported("isolation level SERIALIZABLE is not supported")
            .with_hint("REPEATABLE READ is snapshot isolation."));
    }
    // PostgreSQL accepts booleans for enums with the values on and off.
    if let Some(on) = parse_bool(value) {
        let word = if on { "on" } else { "off" };
        if values.contains(&word) {
            return Ok(word.to_owned());
        }
    }
    if name == "standard_conforming_strings" {
        return Err(SqlError::unsupported(format!("{name} can only be {}", values.join(" or "))));
    }
    Err(invalid(name, value).with_hint(format!("Available values: {}.", values.join(", "))))
}

/// Parses a boolean as PostgreSQL does: `on`, `off`, `true`, `false`, `yes`, `no`, `1`, `0`, and their unambiguous
/// prefixes.
#[must_use]
pub fn parse_bool(text: &str) -> Option<bool> {
    let text = text.trim().to_ascii_lowercase();
    let begins = |word: &str, least: usize| text.len() >= least && word.starts_with(&text);
    if text == "1" || begins("true", 1) || begins("yes", 1) || begins("on", 2) {
        Some(true)
    } else if text == "0" || begins("false", 1) || begins("no", 1) || begins("off", 2) {
        Some(false)
    } else {
        None
    }
}

/// Parses an integer with an optional unit. The result is in the parameter's own unit.
fn parse_integer(text: &str, unit: Unit) -> Option<i64> {
    let text = text.trim();
    let digits = text.find(|c: char| !(c.is_ascii_digit() || c == '-' || c == '+' || c == '.')).unwrap_or(text.len());
    let number: f64 = text[..digits].parse().ok()?;
    let factor = match (unit, text[digits..].trim()) {
        (_, "") => 1.0,
        (Unit::S, "us") => 0.000_001,
        (Unit::S, "ms") => 0.001,
        (Unit::S, "s") => 1.0,
        (Unit::S, "min") => 60.0,
        (Unit::S, "h") => 3600.0,
        (Unit::S, "d") => 86_400.0,
        (Unit::Ms, "us") => 0.001,
        (Unit::Ms, "ms") => 1.0,
        (Unit::Ms, "s") => 1000.0,
        (Unit::Ms, "min") => 60_000.0,
        (Unit::Ms, "h") => 3_600_000.0,
        (Unit::Ms, "d") => 86_400_000.0,
        (Unit::KiB, "B") => 1.0 / 1024.0,
        (Unit::KiB, "kB") => 1.0,
        (Unit::KiB, "MB") => 1024.0,
        (Unit::KiB, "GB") => 1_048_576.0,
        (Unit::KiB, "TB") => 1_073_741_824.0,
        _ => return None,
    };
    let value = (number * factor).round();
    (value.abs() < 9e15).then_some(value as i64)
}

/// The value in the largest unit that divides it, as PostgreSQL prints it.
fn show_integer(raw: &str, unit: Unit) -> String {
    let units: &[(i64, &str)] = match unit {
        Unit::None => return raw.to_owned(),
        Unit::S => &[(86_400, "d"), (3600, "h"), (60, "min"), (1, "s")],
        Unit::Ms => &[(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s"), (1, "ms")],
        Unit::KiB => &[(1_073_741_824, "TB"), (1_048_576, "GB"), (1024, "MB"), (1, "kB")],
    };
    match raw.parse::<i64>() {
        Ok(number) if number > 0 => {
            let fitting = units.iter().find(|(size, _)| number % size == 0);
            fitting.map_or_else(|| raw.to_owned(), |(size, name)| format!("{}{name}", number / size))
        }
        _ => raw.to_owned(),
    }
}

/// Parses `-c name=value` and `--name=value`. A backslash escapes a space.
fn parse_options(text: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words = vec![String::new()];
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character, words.last_mut()) {
            ('\\', Some(word)) => word.extend(characters.next()),
            (c, _) if c.is_whitespace() => words.push(String::new()),
            (c, Some(word)) => word.push(c),
            (_, None) => {}
        }
    }
    let mut words = words.into_iter().filter(|word| !word.is_empty());
    let mut options = Vec::new();
    let malformed =
        |word: &str| SqlError::new(SYNTAX_ERROR, format!("invalid command-line argument for server process: {word}"));
    while let Some(word) = words.next() {
        let setting = match word.strip_prefix("--").or_else(|| word.strip_prefix("-c")) {
            Some("") => words.next().ok_or_else(|| malformed(&word))?,
            Some(setting) => setting.to_owned(),
            None => return Err(malformed(&word)),
        };
        let (name, value) = setting.split_once('=').ok_or_else(|| malformed(&word))?;
        options.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(options)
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
