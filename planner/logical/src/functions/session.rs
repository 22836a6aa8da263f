//! Functions about the session and the time, such as `current_setting`, `version` and `now`. Each statement has its own
//! instances, which know its environment. Values that are constant within a statement are computed while planning.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, StringArray};
use arrow::datatypes::{DataType, Field, Float64Type, TimeUnit};
use async_trait::async_trait;
use datafusion::common::types::{NativeType, logical_float64, logical_string};
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::logical_expr::async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl};
use datafusion::logical_expr::{
    Coercion, ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignatureClass, Volatility,
};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::random::SessionRandom;
use meridian_planner_base::settings::SERVER_VERSION;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INVALID_PARAMETER_VALUE, NULL_VALUE_NOT_ALLOWED};
use meridian_proto::time::US_PER_DAY;

use super::machine_clock::MachineClock;
pub use super::machine_clock::clock_us;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum SessionFunctionKind {
    Version,
    Database,
    User,
    SessionUser,
    Setting,
    SetConfig,
    BackendPid,
    TypeOf,
    TransactionTime,
    StatementTime,
    Date,
    LocalTimestamp,
    LocalTime,
    InRecovery,
    Sleep,
    SetSeed,
    SeededRandom,
}

/// The session function of that name for a statement; `None` for other names.
pub(crate) fn find(name: &str, environment: &Arc<StatementEnvironment>) -> Option<Arc<ScalarUDF>> {
    if let Some(clock) = MachineClock::find(name) {
        return Some(Arc::new(clock.into()));
    }
    let kind = SessionFunctionKind::find(name)?;
    let function = SessionFunction {
        kind,
        name: name.to_owned(),
        environment: Arc::clone(environment),
        signature: kind.signature(),
    };
    Some(Arc::new(match kind {
        SessionFunctionKind::Sleep => AsyncScalarUDF::new(Arc::new(function)).into_scalar_udf(),
        _ => ScalarUDF::from(function),
    }))
}

/// Like [`find`], for the functions that only read the session or the machine's clock. A cached plan may call them.
pub fn find_reading(name: &str, environment: &Arc<StatementEnvironment>) -> Option<Arc<ScalarUDF>> {
    use SessionFunctionKind::{BackendPid, Database, InRecovery, SessionUser, Setting, User, Version};
    let kind = SessionFunctionKind::find(name);
    let only_reads =
        matches!(kind, None | Some(BackendPid | Database | InRecovery | SessionUser | Setting | User | Version));
    if only_reads { find(name, environment) } else { None }
}

/// Whether a session function has this name.
pub fn is_known(name: &str) -> bool {
    SessionFunctionKind::find(name).is_some() || MachineClock::find(name).is_some()
}

/// Whether a call is right for all statements that find a cached write. Its key has the current role.
pub(crate) fn suits_cached_write(name: &str) -> bool {
    MachineClock::find(name).is_some() || SessionFunctionKind::find(name) == Some(SessionFunctionKind::User)
}

/// Whether a session function waits, or changes the session.
pub(crate) fn has_effect(name: &str) -> bool {
    use SessionFunctionKind::{SeededRandom, SetConfig, SetSeed, Sleep};
    matches!(SessionFunctionKind::find(name), Some(SeededRandom | SetConfig | SetSeed | Sleep))
}

/// Whether a compiled call of a built-in function is wrong for the next statement of its transaction.
pub(crate) fn is_tied_to_statement(name: &str) -> bool {
    matches!(SessionFunctionKind::find(name), Some(SessionFunctionKind::StatementTime | SessionFunctionKind::SetConfig))
}

/// A session function that returns the start time of the statement or transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockFunction(SessionFunctionKind);

impl ClockFunction {
    pub(crate) fn find(name: &str) -> Option<Self> {
        SessionFunctionKind::find(name).filter(|kind| kind.is_clock()).map(Self)
    }

    pub(crate) fn data_type(self) -> DataType {
        self.0.return_type()
    }

    /// The clock's value in a statement.
    pub fn value(self, environment: &StatementEnvironment) -> ScalarValue {
        self.0.time(environment)
    }
}

/// A call that only reads the session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SessionInput {
    Clock(ClockFunction),
    User,
    SessionUser,
    Setting { name: String, is_optional: bool },
}

impl SessionInput {
    /// `arguments` has `None` for each one that is no constant.
    pub(crate) fn find(kernel: &str, arguments: &[Option<&ScalarValue>]) -> Option<Self> {
        Some(match (SessionFunctionKind::find(kernel)?, arguments) {
            (kind, _) if kind.is_clock() => Self::Clock(ClockFunction(kind)),
            (SessionFunctionKind::User, _) => Self::User,
            (SessionFunctionKind::SessionUser, _) => Self::SessionUser,
            (SessionFunctionKind::Setting, [Some(ScalarValue::Utf8(Some(name)))]) => {
                Self::Setting { name: name.clone(), is_optional: false }
            }
            (
                SessionFunctionKind::Setting,
                [Some(ScalarValue::Utf8(Some(name))), Some(ScalarValue::Boolean(Some(is_optional)))],
            ) => Self::Setting { name: name.clone(), is_optional: *is_optional },
            _ => return None,
        })
    }

    pub(crate) fn data_type(&self) -> DataType {
        if let Self::Clock(clock) = self { clock.data_type() } else { DataType::Utf8 }
    }

    pub(crate) fn value(&self, environment: &StatementEnvironment) -> std::result::Result<ScalarValue, SqlError> {
        Ok(match self {
            Self::Clock(clock) => clock.value(environment),
            Self::User => environment.user.as_str().into(),
            Self::SessionUser => environment.session_user.as_str().into(),
            Self::Setting { name, is_optional: true } => ScalarValue::Utf8(environment.settings().get(name).ok()),
            Self::Setting { name, is_optional: false } => ScalarValue::Utf8(Some(environment.settings().get(name)?)),
        })
    }
}

impl SessionFunctionKind {
    fn find(name: &str) -> Option<Self> {
        Some(match name {
            "version" => Self::Version,
            "current_database" | "current_catalog" => Self::Database,
            "current_user" | "user" | "current_role" => Self::User,
            "session_user" => Self::SessionUser,
            "current_setting" => Self::Setting,
            "set_config" => Self::SetConfig,
            "pg_backend_pid" => Self::BackendPid,
            "pg_typeof" => Self::TypeOf,
            "now" | "transaction_timestamp" | "current_timestamp" => Self::TransactionTime,
            "statement_timestamp" => Self::StatementTime,
            "current_date" | "today" => Self::Date,
            "localtimestamp" => Self::LocalTimestamp,
            "localtime" => Self::LocalTime,
            "pg_is_in_recovery" => Self::InRecovery,
            "pg_sleep" => Self::Sleep,
            "setseed" => Self::SetSeed,
            "seeded_random" => Self::SeededRandom,
            _ => return None,
        })
    }

    fn is_clock(self) -> bool {
        matches!(
            self,
            Self::TransactionTime | Self::StatementTime | Self::Date | Self::LocalTimestamp | Self::LocalTime
        )
    }

    /// The value of a clock; NULL for other functions.
    fn time(self, environment: &StatementEnvironment) -> ScalarValue {
        let time = |us: i64| ScalarValue::TimestampMicrosecond(Some(us), Some(Arc::from("UTC")));
        let local_us = || environment.format.time_zone.to_local_us(environment.transaction_us);
        match self {
            Self::TransactionTime => time(environment.transaction_us),
            Self::StatementTime => time(environment.statement_us),
            Self::Date => ScalarValue::Date32(i32::try_from(local_us().div_euclid(US_PER_DAY)).ok()),
            Self::LocalTimestamp => ScalarValue::TimestampMicrosecond(Some(local_us()), None),
            Self::LocalTime => ScalarValue::Time64Microsecond(Some(local_us().rem_euclid(US_PER_DAY))),
            _ => ScalarValue::Null,
        }
    }
}

#[derive(Debug)]
struct SessionFunction {
    kind: SessionFunctionKind,
    name: String,
    environment: Arc<StatementEnvironment>,
    signature: Signature,
}

impl PartialEq for SessionFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && Arc::ptr_eq(&self.environment, &other.environment)
    }
}

impl Eq for SessionFunction {}

impl Hash for SessionFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl SessionFunctionKind {
    fn volatility(self) -> Volatility {
        match self {
            Self::SetConfig | Self::Sleep | Self::SetSeed | Self::SeededRandom => Volatility::Volatile,
            // Constant within its one statement, since each statement has its own instance.
            _ => Volatility::Immutable,
        }
    }

    fn signature(self) -> Signature {
        match self {
            // DataFusion does not call `coerce_types` of asynchronous functions, so the signature must describe the
            // coercion.
            Self::Sleep => {
                let sources = vec![TypeSignatureClass::Numeric, TypeSignatureClass::Native(logical_string())];
                let float = TypeSignatureClass::Native(logical_float64());
                let seconds = Coercion::new_implicit(float, sources, NativeType::Float64);
                Signature::coercible(vec![seconds], self.volatility())
            }
            _ => Signature::user_defined(self.volatility()),
        }
    }

    fn coerce(self, types: &[DataType]) -> Option<Vec<DataType>> {
        match (self, types) {
            (Self::Setting, [_]) => Some(vec![DataType::Utf8]),
            (Self::Setting, [_, _]) => Some(vec![DataType::Utf8, DataType::Boolean]),
            (Self::SetConfig, [_, _, _]) => Some(vec![DataType::Utf8, DataType::Utf8, DataType::Boolean]),
            (Self::SetSeed, [_]) => Some(vec![DataType::Float64]),
            (Self::TypeOf, [argument]) => Some(vec![argument.clone()]),
            (Self::Setting | Self::SetConfig | Self::TypeOf | Self::Sleep, _) => None,
            (_, []) => Some(vec![]),
            _ => None,
        }
    }

    fn return_type(self) -> DataType {
        match self {
            Self::BackendPid => DataType::Int32,
            Self::TransactionTime | Self::StatementTime => SqlType::Timestamptz.arrow(),
            Self::Date => DataType::Date32,
            Self::LocalTimestamp => SqlType::Timestamp.arrow(),
            Self::LocalTime => DataType::Time64(TimeUnit::Microsecond),
            Self::InRecovery => DataType::Boolean,
            Self::SeededRandom => DataType::Float64,
            _ => DataType::Utf8,
        }
    }
}

impl ScalarUDFImpl for SessionFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        match self.kind.coerce(types) {
            Some(types) => Ok(types),
            None => {
                let types: Vec<_> = types.iter().map(ToString::to_string).collect();
                plan_err!("function {}({}) does not exist", self.name, types.join(", "))
            }
        }
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.kind.return_type())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let environment = &self.environment;
        let text = |text: String| ScalarValue::Utf8(Some(text));
        let value = match self.kind {
            kind if kind.is_clock() => kind.time(environment),
            SessionFunctionKind::Version => text(version()),
            SessionFunctionKind::Database => text(environment.database.clone()),
            SessionFunctionKind::User => text(environment.user.clone()),
            SessionFunctionKind::SessionUser => text(environment.session_user.clone()),
            SessionFunctionKind::Setting => return self.current_setting(&args),
            SessionFunctionKind::SetConfig => return self.set_config(&args),
            SessionFunctionKind::SetSeed => return self.set_seed(&args),
            SessionFunctionKind::SeededRandom => {
                let mut settings = environment.settings();
                let draw = |_| settings.random.get_or_insert_with(SessionRandom::unseeded).draw();
                return Ok(ColumnarValue::Array(Arc::new(Float64Array::from_iter_values(
                    (0..args.number_rows).map(draw),
                ))));
            }
            SessionFunctionKind::BackendPid => ScalarValue::Int32(Some(environment.pid)),
            SessionFunctionKind::TypeOf => {
                let field: Option<&Arc<Field>> = args.arg_fields.first();
                let of_catalogs = field.and_then(|field| CatalogType::of_field(field));
                if let Some(catalog_type) = of_catalogs {
                    return Ok(ColumnarValue::Scalar(text(catalog_type.name().to_owned())));
                }
                let name = field.and_then(|field| SqlType::of_field(field)).map(|sql_type| match sql_type {
                    // The type's name is shown without length or precision.
                    SqlType::Numeric(_) => "numeric".to_owned(),
                    SqlType::Varchar(_) => "character varying".to_owned(),
                    SqlType::Char(_) => "character".to_owned(),
                    other => other.to_string(),
                });
                ScalarValue::Utf8(Some(name.unwrap_or_else(|| "unknown".to_owned())))
            }
            SessionFunctionKind::InRecovery => ScalarValue::Boolean(Some(environment.settings().is_standby())),
            SessionFunctionKind::Sleep => return internal_err!("pg_sleep runs asynchronously"),
            _ => return internal_err!("{} has no value", self.name),
        };
        Ok(ColumnarValue::Scalar(value))
    }
}

fn version() -> String {
    format!(
        "PostgreSQL {SERVER_VERSION} (Meridian {}) on {}-unknown-linux-gnu, compiled by rustc, 64-bit",
        env!("CARGO_PKG_VERSION"),
        std::env::consts::ARCH
    )
}

impl SessionFunction {
    fn current_setting(&self, args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = ColumnarValue::values_to_arrays(&args.args)?;
        let names = columns[0].as_string::<i32>();
        let settings = self.environment.settings();
        let value = |row: usize| {
            if names.is_null(row) {
                return Ok(None);
            }
            let missing_ok = columns.get(1).is_some_and(|c| c.is_valid(row) && c.as_boolean().value(row));
            match settings.get(names.value(row)) {
                Ok(value) => Ok(Some(value)),
                Err(_) if missing_ok => Ok(None),
                Err(error) => Err(external(error)),
            }
        };
        let values: Vec<Option<String>> = (0..names.len()).map(value).collect::<Result<_>>()?;
        drop(settings);
        answer(args, values)
    }

    fn set_seed(&self, args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
        let seeds = ColumnarValue::values_to_arrays(&args.args)?;
        let seeds = seeds[0].as_primitive::<Float64Type>();
        for seed in seeds.iter().flatten() {
            if !(-1.0..=1.0).contains(&seed) {
                let message = format!("setseed parameter {seed} is out of allowed range [-1,1]");
                return Err(external(SqlError::new(INVALID_PARAMETER_VALUE, message)));
            }
            self.environment.settings().random = Some(SessionRandom::seeded(seed));
        }
        answer(args, seeds.iter().map(|seed| seed.map(|_| String::new())).collect())
    }

    fn set_config(&self, args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.environment.settings().set_config_count += 1;
        let columns = ColumnarValue::values_to_arrays(&args.args)?;
        let (names, values) = (columns[0].as_string::<i32>(), columns[1].as_string::<i32>());
        let locals = columns[2].as_boolean();
        let mut settings = self.environment.settings();
        settings.begin_autocommit();
        let mut results = Vec::with_capacity(names.len());
        for row in 0..names.len() {
            if names.is_null(row) {
                return Err(external(SqlError::new(NULL_VALUE_NOT_ALLOWED, "SET requires parameter name")));
            }
            let local = locals.is_valid(row) && locals.value(row);
            let name = names.value(row);
            let shown = if name.eq_ignore_ascii_case("role") {
                settings.check_unrestricted("set parameter \"role\"").map_err(external)?;
                let rejected = "cannot set parameter \"role\" within security-definer function";
                let roles =
                    self.environment.roles.as_ref().ok_or_else(|| SqlError::new(INSUFFICIENT_PRIVILEGE, rejected));
                let role = values.is_valid(row).then(|| values.value(row)).filter(|role| *role != "none");
                roles.and_then(|roles| roles.set_role(&mut settings, role, local)).and_then(|()| settings.get(name))
            } else if values.is_null(row) {
                settings.reset(name, local).and_then(|()| settings.get(name))
            } else {
                settings.set(name, values.value(row), local)
            };
            results.push(Some(shown.map_err(external)?));
        }
        drop(settings);
        answer(args, results)
    }
}

fn answer(args: &ScalarFunctionArgs, values: Vec<Option<String>>) -> Result<ColumnarValue> {
    let array: ArrayRef = Arc::new(StringArray::from(values));
    if args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) {
        return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&array, 0)?));
    }
    Ok(ColumnarValue::Array(array))
}

#[async_trait]
impl AsyncScalarUDFImpl for SessionFunction {
    /// Sleeps once per row. Dropping the future cancels it.
    async fn invoke_async_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let Some(seconds) = args.args.first() else { return internal_err!("pg_sleep without its argument") };
        let seconds = seconds.to_array(args.number_rows)?;
        let seconds = seconds.as_primitive::<Float64Type>();
        for seconds in seconds.iter().flatten() {
            // Each row sleeps for a day at most. NaN does not sleep.
            let duration = Duration::try_from_secs_f64(seconds.clamp(0.0, 86_400.0)).unwrap_or_default();
            tokio::time::sleep(duration).await;
        }
        let texts: StringArray = seconds.iter().map(|seconds| seconds.map(|_| "")).collect();
        Ok(ColumnarValue::Array(Arc::new(texts)))
    }
}
