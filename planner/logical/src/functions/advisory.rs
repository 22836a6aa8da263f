//! The functions for advisory locks, such as `pg_advisory_lock`.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, FieldRef, Int64Type};
use async_trait::async_trait;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use meridian_cluster::LockWait;
use meridian_planner_base::advisory::{AdvisoryLockMode, AdvisoryRequest, Key};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::outcome::SqlNotice;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{LOCK_NOT_AVAILABLE, NUMERIC_VALUE_OUT_OF_RANGE, WARNING};

use super::session::clock_us;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Lock(AdvisoryLockMode),
    TryLock(AdvisoryLockMode),
    Unlock { is_shared: bool },
    UnlockAll,
}

/// The advisory lock function of that name for a statement; `None` for other names.
pub(crate) fn find(name: &str, environment: &Arc<StatementEnvironment>) -> Option<Arc<ScalarUDF>> {
    let action = Action::parse(name)?;
    let signature = match action {
        Action::UnlockAll => Signature::nullary(Volatility::Volatile),
        _ => Signature::one_of(vec![TypeSignature::Any(1), TypeSignature::Any(2)], Volatility::Volatile),
    };
    let function = AdvisoryFunction { name: name.to_owned(), action, environment: Arc::clone(environment), signature };
    Some(Arc::new(AsyncScalarUDF::new(Arc::new(function)).into_scalar_udf()))
}

impl Action {
    fn parse(name: &str) -> Option<Self> {
        let (rest, tries) = match name.strip_prefix("pg_try_advisory_") {
            Some(rest) => (rest, true),
            None => (name.strip_prefix("pg_advisory_")?, false),
        };
        let (action, is_shared) = rest.strip_suffix("_shared").map_or((rest, false), |action| (action, true));
        let mode = AdvisoryLockMode { is_shared, of_transaction: action == "xact_lock" };
        match action {
            "lock" | "xact_lock" => Some(if tries { Self::TryLock(mode) } else { Self::Lock(mode) }),
            "unlock" if !tries => Some(Self::Unlock { is_shared }),
            "unlock_all" if !tries && !is_shared => Some(Self::UnlockAll),
            _ => None,
        }
    }

    fn gives_nothing(self) -> bool {
        matches!(self, Self::Lock(_) | Self::UnlockAll)
    }
}

#[derive(Debug)]
struct AdvisoryFunction {
    name: String,
    action: Action,
    environment: Arc<StatementEnvironment>,
    signature: Signature,
}

/// Each call has its own instance. DataFusion would show one result for all calls that are equal.
impl PartialEq for AdvisoryFunction {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for AdvisoryFunction {}

impl Hash for AdvisoryFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for AdvisoryFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(if self.action.gives_nothing() { DataType::Utf8 } else { DataType::Boolean })
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(if self.action.gives_nothing() {
            CatalogType::Void.field(&self.name, true)
        } else {
            SqlType::Bool.field(&self.name, true)
        }))
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{} runs asynchronously", self.name)
    }
}

#[async_trait]
impl AsyncScalarUDFImpl for AdvisoryFunction {
    /// Locks or unlocks row by row, in the order of the rows.
    async fn invoke_async_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arguments =
            args.args.iter().map(|arg| cast_to_number(arg, args.number_rows)).collect::<Result<Vec<_>>>()?;
        let mut answers = Vec::with_capacity(args.number_rows);
        for row in 0..args.number_rows {
            answers.push(match key_at(&arguments, row)? {
                // A NULL key gives NULL.
                None if self.action != Action::UnlockAll => None,
                key => Some(self.run(key.unwrap_or_default()).await.map_err(external)?),
            });
        }
        let answers: ArrayRef = if self.action.gives_nothing() {
            Arc::new(answers.into_iter().map(|answer| answer.map(|_| "")).collect::<StringArray>())
        } else {
            Arc::new(answers.into_iter().collect::<BooleanArray>())
        };
        Ok(ColumnarValue::Array(answers))
    }
}

fn cast_to_number(argument: &ColumnarValue, rows: usize) -> Result<ArrayRef> {
    Ok(cast(&argument.to_array(rows)?, &DataType::Int64)?)
}

fn key_at(arguments: &[ArrayRef], row: usize) -> Result<Option<Key>> {
    let number = |column: &ArrayRef| column.is_valid(row).then(|| column.as_primitive::<Int64Type>().value(row));
    let small = |number: i64| {
        i32::try_from(number).map_err(|_| external(SqlError::new(NUMERIC_VALUE_OUT_OF_RANGE, "integer out of range")))
    };
    Ok(match arguments {
        [one] => number(one).map(|number| Key { number, ..Key::default() }),
        [first, second] => match (number(first), number(second)) {
            (Some(first), Some(second)) => {
                let number = i64::from(small(first)?) << 32 | i64::from(small(second)?.cast_unsigned());
                Some(Key { number, is_pair: true, ..Key::default() })
            }
            _ => None,
        },
        _ => None,
    })
}

impl AdvisoryFunction {
    async fn run(&self, key: Key) -> Result<bool, SqlError> {
        let (locks, holder) = (&self.environment.locks, self.environment.pid);
        let key = Key { database: self.environment.database_id.wire(), ..key };
        let request = |mode| AdvisoryRequest { pid: holder, key, mode, requested_us: clock_us() };
        let after = self.environment.settings().last_foreign_advisory_request();
        match self.action {
            Action::TryLock(mode) => locks.lock(request(mode), LockWait::No).await,
            Action::Lock(mode) => {
                let longest = self.environment.settings().lock_timeout().unwrap_or(Duration::MAX);
                let wait = self.environment.settings().lock_wait();
                match tokio::time::timeout(longest, locks.lock(request(mode), wait)).await {
                    Ok(locked) => locked,
                    Err(_) => Err(SqlError::new(LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout")),
                }
            }
            Action::Unlock { is_shared } => {
                let was_locked = locks.unlock(holder, key, is_shared, after);
                if !was_locked {
                    self.warn(if is_shared { "ShareLock" } else { "ExclusiveLock" });
                }
                Ok(was_locked)
            }
            Action::UnlockAll => {
                locks.unlock_all(holder, after);
                Ok(true)
            }
        }
    }

    fn warn(&self, lock: &str) {
        let message = format!("you don't own a lock of type {lock}");
        let notice = SqlNotice { severity: "WARNING", sqlstate: WARNING.to_owned(), message, hint: None };
        self.environment.notices.lock().push(notice);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_names_determine_the_action() {
        let mode = |is_shared, of_transaction| AdvisoryLockMode { is_shared, of_transaction };
        assert_eq!(Action::parse("pg_advisory_lock"), Some(Action::Lock(mode(false, false))));
        assert_eq!(Action::parse("pg_advisory_xact_lock_shared"), Some(Action::Lock(mode(true, true))));
        assert_eq!(Action::parse("pg_try_advisory_xact_lock"), Some(Action::TryLock(mode(false, true))));
        assert_eq!(Action::parse("pg_advisory_unlock_shared"), Some(Action::Unlock { is_shared: true }));
        assert_eq!(Action::parse("pg_advisory_unlock_all"), Some(Action::UnlockAll));
        assert_eq!(Action::parse("pg_try_advisory_unlock"), None);
    }
}
