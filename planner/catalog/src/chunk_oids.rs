//! The column `tableoid` of a hypertable. A row lies in the chunk to which a write would send it, so its partitioning
//! columns tell that chunk.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array, new_null_array};
use arrow::compute::{filter, is_not_null};
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_cluster::split::cells_of_rows;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_planner_binder::table_columns::{CHUNK_OID, partitioning_positions};
use meridian_proto::TableId;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;

use crate::statement_catalog::StatementCatalog;

/// Takes the OID of a hypertable, and the values of its partitioning columns.
#[derive(Debug)]
struct ChunkOid {
    catalog: StatementCatalog,
    signature: Signature,
}

pub(crate) fn find(name: &str, catalog: &StatementCatalog) -> Option<Arc<ScalarUDF>> {
    if name != CHUNK_OID {
        return None;
    }
    // Immutable, because the catalog does not change while the statement runs.
    let signature = Signature::variadic_any(Volatility::Immutable);
    Some(Arc::new(ScalarUDF::from(ChunkOid { catalog: catalog.untracked(), signature })))
}

impl ChunkOid {
    /// An outer join gives rows without a time, which have no chunk.
    fn find_chunks(&self, table: &Table, values: &[ArrayRef]) -> Result<UInt32Array, SqlError> {
        let positions = partitioning_positions(table);
        if positions.is_empty() || positions.len() != values.len() {
            return Err(wrong_arguments());
        }

        let has_time = is_not_null(&values[0])?;
        let mut columns = Vec::new();
        for (position, column) in table.schema.columns.iter().enumerate() {
            let data_type = column.sql_type.arrow();
            let column_values = match positions.iter().position(|known| *known == position) {
                Some(at) if *values[at].data_type() == data_type => filter(&values[at], &has_time)?,
                Some(_) => return Err(wrong_arguments()),
                None => new_null_array(&data_type, has_time.true_count()),
            };
            columns.push((column.name.as_str(), column_values));
        }

        let rows_with_time: Vec<usize> = has_time.values().set_indices().collect();
        let mut oids = vec![None; has_time.len()];
        for (cell, rows) in cells_of_rows(table, &RecordBatch::try_from_iter(columns)?)? {
            let oid = self.catalog.view.chunk_at(cell).map(|chunk| chunk.oid);
            for row in rows {
                oids[rows_with_time[row as usize]] = oid;
            }
        }
        Ok(oids.into())
    }
}

impl ScalarUDFImpl for ChunkOid {
    fn name(&self) -> &str {
        CHUNK_OID
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::UInt32)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [ColumnarValue::Scalar(ScalarValue::UInt32(Some(oid))), values @ ..] = args.args.as_slice() else {
            return Err(external(wrong_arguments()));
        };
        let table = self.catalog.table(TableId(*oid)).ok_or_else(|| external(wrong_arguments()))?;
        let values = values.iter().map(|value| value.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
        Ok(ColumnarValue::Array(Arc::new(self.find_chunks(&table, &values).map_err(external)?)))
    }
}

impl PartialEq for ChunkOid {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.catalog.view, &other.catalog.view)
    }
}

impl Eq for ChunkOid {}

impl Hash for ChunkOid {
    fn hash<H: Hasher>(&self, state: &mut H) {
        CHUNK_OID.hash(state);
    }
}

fn wrong_arguments() -> SqlError {
    SqlError::new(INVALID_PARAMETER_VALUE, format!("{CHUNK_OID} takes a hypertable and its partitioning columns"))
}
