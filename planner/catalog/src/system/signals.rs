//! `pg_cancel_backend`, `pg_terminate_backend` and `pg_blocking_pids`, for sessions on any access node.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray};
use arrow::datatypes::{DataType, Int32Type};
use async_trait::async_trait;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_base::outcome::{SharedNotices, SqlNotice};
use meridian_planner_base::peers::GatewayPeers;
use meridian_planner_base::waits::blockers;
use meridian_proto::sqlstate::{INTERNAL_ERROR, WARNING};
use meridian_proto::wire::SignalSessionRequest;

use crate::statement_catalog::StatementCatalog;

const CANCEL: &str = "pg_cancel_backend";
const TERMINATE: &str = "pg_terminate_backend";
const BLOCKING: &str = "pg_blocking_pids";

pub(super) fn find(
    name: &str,
    catalog: &StatementCatalog,
    environment: &StatementEnvironment,
) -> Option<Arc<ScalarUDF>> {
    let function = Signal {
        name: [CANCEL, TERMINATE, BLOCKING].into_iter().find(|known| *known == name)?,
        catalog: catalog.clone(),
        notices: Arc::clone(&environment.notices),
        signature: Signature::any(1, Volatility::Volatile),
    };
    Some(Arc::new(AsyncScalarUDF::new(Arc::new(function)).into_scalar_udf()))
}

#[derive(Debug)]
struct Signal {
    name: &'static str,
    catalog: StatementCatalog,
    notices: SharedNotices,
    signature: Signature,
}

impl Signal {
    async fn answer(&self, pids: Vec<Option<i32>>) -> Result<ArrayRef, SqlError> {
        let peers =
            self.catalog.activity.peers.as_ref().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "there is no cluster"))?;
        Ok(match self.name {
            BLOCKING => Arc::new(blockers(peers, pids).await?),
            _ => Arc::new(self.send(peers, pids).await?),
        })
    }

    async fn send(&self, peers: &GatewayPeers, pids: Vec<Option<i32>>) -> Result<BooleanArray, SqlError> {
        let sessions = peers.sessions().await?;
        let mut answers = Vec::with_capacity(pids.len());
        for pid in pids {
            let Some(session) = sessions.iter().find(|session| Some(session.pid) == pid) else {
                answers.push(pid.inspect(|pid| self.warn_of_unknown(*pid)).map(|_| false));
                continue;
            };
            self.catalog.check_may_signal(&session.user)?;
            tracing::info!(target: "audit", user = self.catalog.actor.name, session = session.pid, "{}", self.name);
            let request = SignalSessionRequest { pid: session.pid, terminates: self.name == TERMINATE, secret: None };
            answers.push(Some(peers.signal(&request).await));
        }
        Ok(answers.into())
    }

    fn warn_of_unknown(&self, pid: i32) {
        let message = format!("PID {pid} is not a PostgreSQL backend process");
        let notice = SqlNotice { severity: "WARNING", sqlstate: WARNING.to_owned(), message, hint: None };
        self.notices.lock().push(notice);
    }
}

#[async_trait]
impl AsyncScalarUDFImpl for Signal {
    async fn invoke_async_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let pids = args.args[0].cast_to(&DataType::Int32, None)?.into_array(args.number_rows)?;
        let answers = self.answer(pids.as_primitive::<Int32Type>().iter().collect()).await.map_err(external)?;
        Ok(ColumnarValue::Array(answers))
    }
}

impl ScalarUDFImpl for Signal {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(if self.name == BLOCKING { DataType::new_list(DataType::Int32, true) } else { DataType::Boolean })
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{} runs asynchronously", self.name)
    }
}

impl PartialEq for Signal {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && Arc::ptr_eq(&self.notices, &other.notices)
    }
}

impl Eq for Signal {}

impl Hash for Signal {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}
