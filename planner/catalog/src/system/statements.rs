//! The extension `pg_stat_statements`, over all access nodes. Its views exist without CREATE EXTENSION, unless a user's
//! relation has the same name.

use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use arrow::array::{AsArray, RecordBatch, StringArray};
use arrow::datatypes::{DataType, FieldRef, Int64Type};
use async_trait::async_trait;
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::async_udf::{AsyncScalarUDF, AsyncScalarUDFImpl};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::wire::{ResetStatementsRequest, StatementUsage, UsageRequest};

use super::definitions::{PG_CATALOG, SystemRelation, parse};
use super::values::{CatalogValue, NamedRow, batch};
use crate::actor::denied;
use crate::statement_catalog::{PUBLIC, StatementCatalog};
use crate::virtual_table::VirtualTable;

const VIEW: &str = "pg_stat_statements";
const RESET: &str = "pg_stat_statements_reset";

static DEFINITIONS: LazyLock<Vec<SystemRelation>> = LazyLock::new(|| parse(include_str!("statements.txt")));

pub(crate) fn statements_view(catalog: &StatementCatalog, name: &QualifiedName) -> Option<Arc<dyn TableProvider>> {
    let is_searched = name.schema.as_deref().is_none_or(|schema| [PUBLIC, PG_CATALOG].contains(&schema));
    let definition = DEFINITIONS.iter().find(|definition| is_searched && definition.name == name.name)?;
    let catalog = catalog.clone();
    Some(VirtualTable::of_future(Arc::clone(&definition.arrow), move || read(definition, catalog.clone())))
}

async fn read(definition: &SystemRelation, catalog: StatementCatalog) -> Result<RecordBatch> {
    if definition.name == VIEW {
        return batch(definition, &catalog.statement_usage().await.into_iter().map(row).collect::<Vec<_>>());
    }
    let gateways: Vec<_> = catalog.usage_of_gateways(UsageRequest::default()).await.collect();
    let reset_us = gateways.iter().map(|gateway| gateway.reset_us).fold(catalog.activity.started_us, i64::max);
    let evictions: u64 = gateways.iter().map(|gateway| gateway.evictions).sum();
    batch(
        definition,
        &[vec![("dealloc", evictions.cast_signed().into()), ("stats_reset", CatalogValue::Time(reset_us))]],
    )
}

fn row(statement: StatementUsage) -> NamedRow {
    vec![
        ("userid", statement.role.into()),
        ("dbid", statement.database.into()),
        ("toplevel", true.into()),
        ("queryid", (statement.id != 0).then_some(statement.id.cast_signed()).into()),
        ("calls", statement.calls.cast_signed().into()),
        ("total_exec_time", CatalogValue::Real(statement.total_ms)),
        ("min_exec_time", CatalogValue::Real(statement.min_ms)),
        ("max_exec_time", CatalogValue::Real(statement.max_ms)),
        ("mean_exec_time", CatalogValue::Real(statement.mean_ms())),
        ("stddev_exec_time", CatalogValue::Real(statement.deviation_ms())),
        ("rows", statement.rows.cast_signed().into()),
        ("query", statement.text.into()),
    ]
}

pub(super) fn find(name: &str, catalog: &StatementCatalog) -> Option<Arc<ScalarUDF>> {
    let reset = || Reset { catalog: catalog.clone(), signature: Signature::any(3, Volatility::Volatile) };
    (name == RESET).then(|| Arc::new(AsyncScalarUDF::new(Arc::new(reset())).into_scalar_udf()))
}

#[derive(Debug)]
struct Reset {
    catalog: StatementCatalog,
    signature: Signature,
}

impl Reset {
    async fn reset(&self, [role, database, id]: [i64; 3]) -> Result<(), SqlError> {
        if !self.catalog.actor.is_superuser {
            return Err(denied("function", RESET));
        }
        let (Some(peers), Ok(role), Ok(database)) =
            (&self.catalog.activity.peers, role.try_into(), database.try_into())
        else {
            return Ok(());
        };
        Ok(peers.reset_statements(ResetStatementsRequest { role, database, id: id.cast_unsigned() }).await?)
    }
}

#[async_trait]
impl AsyncScalarUDFImpl for Reset {
    async fn invoke_async_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let column = |at: usize| args.args[at].cast_to(&DataType::Int64, None)?.into_array(args.number_rows);
        let columns = [column(0)?, column(1)?, column(2)?];
        let [roles, databases, ids] = columns.each_ref().map(|column| column.as_primitive::<Int64Type>());
        let mut answers = Vec::new();
        for ((role, database), id) in roles.iter().zip(databases).zip(ids) {
            let which = role.zip(database).zip(id);
            if let Some(((role, database), id)) = which {
                self.reset([role, database, id]).await.map_err(external)?;
            }
            answers.push(which.map(|_| ""));
        }
        Ok(ColumnarValue::Array(Arc::new(StringArray::from(answers))))
    }
}

impl ScalarUDFImpl for Reset {
    fn name(&self) -> &str {
        RESET
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs) -> Result<FieldRef> {
        Ok(Arc::new(CatalogType::Void.field(RESET, true)))
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        internal_err!("{RESET} runs asynchronously")
    }
}

impl PartialEq for Reset {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.catalog.actor, &other.catalog.actor)
    }
}

impl Eq for Reset {}

impl Hash for Reset {
    fn hash<H: Hasher>(&self, state: &mut H) {
        RESET.hash(state);
    }
}
