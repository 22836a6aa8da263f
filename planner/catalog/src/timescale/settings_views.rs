//! The views with one row of compression settings for each hypertable, and for each compressed chunk. The catalog does
//! not know with which settings a chunk was compressed, so a chunk shows those that its hypertable has now.

use std::sync::Arc;

use arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::statements::table_options::direction;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;

use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, VirtualTable};

const NULL_TEXT: ScalarValue = ScalarValue::Utf8(None);

pub(super) fn hypertable_settings(catalog: &StatementCatalog) -> Arc<dyn TableProvider> {
    let catalog = catalog.clone();
    let schema = schema(&["hypertable"], &["segmentby", "orderby", "compress_interval_length"]);
    VirtualTable::provider(schema, move |_| {
        let row = |table: Arc<Table>| {
            let [segment_by, order_by] = lists(&table);
            vec![table.id.0.into(), segment_by, order_by, NULL_TEXT, NULL_TEXT]
        };
        let rows = catalog.tables().into_iter().filter(|table| table.hypertable().is_some()).map(row).collect();
        async move { Ok(rows) }.boxed()
    })
}

pub(super) fn chunk_settings(catalog: &StatementCatalog) -> Arc<dyn TableProvider> {
    let catalog = catalog.clone();
    let schema = schema(&["hypertable", "chunk"], &["segmentby", "orderby"]);
    VirtualTable::provider(schema, move |_| chunk_rows(catalog.clone()).boxed())
}

async fn chunk_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    let mut chunks = Vec::new();
    for table in catalog.tables() {
        if table.hypertable().is_some_and(|hypertable| hypertable.compression.is_some()) {
            chunks.extend(catalog.chunks_of(&table).into_iter().map(|chunk| (Arc::clone(&table), chunk)));
        }
    }
    let sizes = catalog.maintenance.sizes(chunks.iter().map(|(_, chunk)| chunk.id).collect()).await?;
    chunks.retain(|(_, chunk)| sizes.get(&chunk.id).is_some_and(|sizes| sizes.is_compressed));
    let rows = chunks.iter().map(|(table, chunk)| {
        let [segment_by, order_by] = lists(table);
        vec![table.id.0.into(), chunk.oid.into(), segment_by, order_by, NULL_TEXT]
    });
    Ok(rows.collect())
}

/// The last column lists sparse indexes, of which there are none.
fn schema(relations: &[&str], texts: &[&str]) -> SchemaRef {
    let relations = relations.iter().map(|name| CatalogType::Regclass.field(name, true));
    let texts = texts.iter().map(|name| SqlType::Text.field(name, true));
    let fields: Vec<Field> = relations.chain(texts).chain([SqlType::Jsonb.field("index", true)]).collect();
    Arc::new(Schema::new(fields))
}

/// The options `segmentby` and `orderby`. An empty list is NULL.
fn lists(table: &Table) -> [ScalarValue; 2] {
    let Some(settings) = table.hypertable().and_then(|hypertable| hypertable.compression.as_ref()) else {
        return [NULL_TEXT; 2];
    };
    let name = |id| table.schema.column(id).map_or("", |column| column.name.as_str());
    let segment_by = settings.segment_by.iter().map(|id| name(*id).to_owned()).collect();
    let order_by = settings.order_by.iter().map(|by| quote_identifier(name(by.column)) + direction(by)).collect();
    [segment_by, order_by].map(|list: Vec<String>| ScalarValue::Utf8((!list.is_empty()).then(|| list.join(","))))
}
