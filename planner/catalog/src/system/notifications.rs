//! `pg_notify` and `pg_notification_queue_usage`.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{AsArray, StringArray};
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::errors::external;
use meridian_planner_base::notifications::SessionNotifications;
use meridian_proto::SqlType;

use crate::statement_catalog::StatementCatalog;

const NOTIFY: &str = "pg_notify";
const QUEUE_USAGE: &str = "pg_notification_queue_usage";

pub(super) fn find(
    name: &str,
    catalog: &StatementCatalog,
    environment: &StatementEnvironment,
) -> Option<Arc<ScalarUDF>> {
    let (name, signature) = match name {
        NOTIFY => (NOTIFY, Signature::any(2, Volatility::Volatile)),
        QUEUE_USAGE => (QUEUE_USAGE, Signature::nullary(Volatility::Volatile)),
        _ => return None,
    };
    // The query then runs to its end within a transaction, whose commit sends the notifications.
    if name == NOTIFY
        && let Ok(host) = catalog.host()
    {
        host.expect_writes();
    }
    let session = environment.notifications.clone()?;
    Some(Arc::new(ScalarUDF::from(NotificationFunction { name, pid: environment.pid, session, signature })))
}

#[derive(Debug)]
struct NotificationFunction {
    name: &'static str,
    pid: i32,
    session: Arc<SessionNotifications>,
    signature: Signature,
}

impl ScalarUDFImpl for NotificationFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(if self.name == NOTIFY { DataType::Utf8 } else { DataType::Float64 })
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(match self.name {
            NOTIFY => CatalogType::Void.field(self.name, true),
            _ => SqlType::Float8.field(self.name, true),
        }))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [channels, payloads] = &args.args[..] else {
            return Ok(ColumnarValue::Scalar(ScalarValue::from(self.session.queue_usage())));
        };
        let strings = |argument: &ColumnarValue| argument.cast_to(&DataType::Utf8, None)?.into_array(args.number_rows);
        let (channels, payloads) = (strings(channels)?, strings(payloads)?);
        for (channel, payload) in channels.as_string::<i32>().iter().zip(payloads.as_string::<i32>()) {
            self.session
                .notify(self.pid, channel.unwrap_or_default(), payload.unwrap_or_default())
                .map_err(external)?;
        }
        Ok(ColumnarValue::Array(Arc::new(StringArray::from(vec![""; args.number_rows]))))
    }
}

impl PartialEq for NotificationFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && Arc::ptr_eq(&self.session, &other.session)
    }
}

impl Eq for NotificationFunction {}

impl Hash for NotificationFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}
