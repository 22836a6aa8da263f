//! Flight SQL's metadata. Like `pg_catalog`, it shows the definitions of all tables to every role.

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use arrow_flight::error::FlightError;
use arrow_flight::sql::metadata::{
    SqlInfoData, SqlInfoDataBuilder, XdbcTypeInfo, XdbcTypeInfoData, XdbcTypeInfoDataBuilder,
};
use arrow_flight::sql::{
    Command, CommandGetTables, Nullable, Searchable, SqlInfo, SqlSupportedTransaction, XdbcDataType,
};
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::PUBLIC;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::SqlType;
use meridian_proto::object::ObjectKind;
use meridian_proto::packed::PackedType;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::INTERNAL_ERROR;

use super::keys;
use super::keys::RequestedTable;
use crate::call::CallSession;
use crate::call::load::qualified;
use meridian_planner_files::export;

const TABLE: &str = "TABLE";
const VIEW: &str = "VIEW";

/// The rows that a metadata command asks for.
pub async fn answer(call: &mut CallSession, command: Command) -> Result<RecordBatch, SqlError> {
    let (view, database) = (call.newest_catalog().await?, call.session.database().to_owned());
    Ok(match command {
        Command::CommandGetCatalogs(command) => {
            let mut rows = command.into_builder();
            rows.append(&database);
            rows.build().map_err(internal)?
        }
        Command::CommandGetDbSchemas(command) => {
            let mut rows = command.into_builder();
            let created = view.objects().filter(|object| matches!(object.kind, ObjectKind::Schema));
            let public =
                view.database(view.current_database()).filter(|database| database.has_public_schema).map(|_| PUBLIC);
            created.map(|schema| schema.name.as_str()).chain(public).for_each(|name| rows.append(&database, name));
            rows.build().map_err(internal)?
        }
        Command::CommandGetTableTypes(command) => {
            let mut rows = command.into_builder();
            rows.append(TABLE);
            rows.append(VIEW);
            rows.build().map_err(internal)?
        }
        Command::CommandGetTables(command) => tables(call, &view, command).await?,
        Command::CommandGetSqlInfo(command) => {
            command.into_builder(&capabilities().map_err(internal)?).build().map_err(internal)?
        }
        Command::CommandGetXdbcTypeInfo(command) => {
            command.into_builder(&types().map_err(internal)?).build().map_err(internal)?
        }
        Command::CommandGetPrimaryKeys(request) => {
            keys::primary(&view, &RequestedTable(request.catalog, request.db_schema, request.table))?
        }
        Command::CommandGetExportedKeys(request) => {
            keys::foreign(&view, Some(RequestedTable(request.catalog, request.db_schema, request.table)), None)?
        }
        Command::CommandGetImportedKeys(request) => {
            keys::foreign(&view, None, Some(RequestedTable(request.catalog, request.db_schema, request.table)))?
        }
        Command::CommandGetCrossReference(request) => {
            let parent = RequestedTable(request.pk_catalog, request.pk_db_schema, request.pk_table);
            keys::foreign(
                &view,
                Some(parent),
                Some(RequestedTable(request.fk_catalog, request.fk_db_schema, request.fk_table)),
            )?
        }
        other => return Err(SqlError::unsupported(format!("{} is not supported", other.type_url()))),
    })
}

async fn tables(
    call: &mut CallSession,
    view: &CatalogView,
    command: CommandGetTables,
) -> Result<RecordBatch, SqlError> {
    let (mut rows, database) = (command.into_builder(), call.session.database().to_owned());
    for table in view.tables() {
        let field = |column: &Column| export::field(&column.name, &column.sql_type).with_nullable(!column.not_null);
        let schema = Schema::new(table.schema.columns.iter().map(field).collect::<Vec<_>>());
        rows.append(&database, &table.namespace, &table.name, TABLE, &schema).map_err(internal)?;
    }
    let views: Vec<_> = view
        .objects()
        .filter(|object| matches!(&object.kind, ObjectKind::View(view) if view.materialized.is_none()))
        .collect();
    for object in views {
        let name = qualified(&QualifiedName { schema: Some(object.namespace.clone()), name: object.name.clone() })?;
        let mut schema = export::schema(&[]);
        // A view that the caller may not read is listed without columns.
        if rows.include_schema()
            && let Ok((_, columns)) = call.describe(format!("SELECT * FROM {name}")).await
        {
            schema = columns;
        }
        rows.append(&database, &object.namespace, &object.name, VIEW, &schema).map_err(internal)?;
    }
    rows.build().map_err(internal)
}

fn capabilities() -> Result<SqlInfoData, FlightError> {
    let mut facts = SqlInfoDataBuilder::new();
    facts.append(SqlInfo::FlightSqlServerName, "Meridian");
    facts.append(SqlInfo::FlightSqlServerVersion, env!("CARGO_PKG_VERSION"));
    facts.append(SqlInfo::FlightSqlServerArrowVersion, arrow::ARROW_VERSION);
    facts.append(SqlInfo::FlightSqlServerReadOnly, false);
    facts.append(SqlInfo::FlightSqlServerSql, true);
    facts.append(SqlInfo::FlightSqlServerSubstrait, false);
    facts.append(SqlInfo::FlightSqlServerTransaction, SqlSupportedTransaction::None as i32);
    facts.append(SqlInfo::FlightSqlServerCancel, true);
    facts.append(SqlInfo::FlightSqlServerBulkIngestion, true);
    facts.append(SqlInfo::SqlDdlCatalog, false);
    facts.append(SqlInfo::SqlDdlSchema, true);
    facts.append(SqlInfo::SqlDdlTable, true);
    facts.append(SqlInfo::SqlIdentifierQuoteChar, "\"");
    facts.build()
}

fn types() -> Result<XdbcTypeInfoData, FlightError> {
    let mut types = XdbcTypeInfoDataBuilder::new();
    for (sql_type, data_type) in [
        (SqlType::Bool, XdbcDataType::XdbcBit),
        (SqlType::Int2, XdbcDataType::XdbcSmallint),
        (SqlType::Int4, XdbcDataType::XdbcInteger),
        (SqlType::Int8, XdbcDataType::XdbcBigint),
        (SqlType::Float4, XdbcDataType::XdbcReal),
        (SqlType::Float8, XdbcDataType::XdbcDouble),
        (SqlType::Numeric(None), XdbcDataType::XdbcNumeric),
        (SqlType::Text, XdbcDataType::XdbcVarchar),
        (SqlType::Timestamptz, XdbcDataType::XdbcTimestamp),
        (SqlType::Timestamp, XdbcDataType::XdbcTimestamp),
        (SqlType::Date, XdbcDataType::XdbcDate),
        (SqlType::Time, XdbcDataType::XdbcTime),
        (SqlType::Interval, XdbcDataType::XdbcInterval),
        (SqlType::Uuid, XdbcDataType::XdbcBinary),
        (SqlType::Bytea, XdbcDataType::XdbcVarbinary),
        (SqlType::Jsonb, XdbcDataType::XdbcLongvarchar),
        (SqlType::Json, XdbcDataType::XdbcLongvarchar),
    ]
    .into_iter()
    .chain(PackedType::all().map(|packed| (SqlType::Packed(packed), XdbcDataType::XdbcVarchar)))
    {
        types.append(XdbcTypeInfo {
            type_name: sql_type.to_string(),
            data_type,
            sql_data_type: data_type,
            nullable: Nullable::NullabilityNullable,
            case_sensitive: sql_type.arrow().is_string(),
            searchable: if sql_type == SqlType::Text { Searchable::Full } else { Searchable::Basic },
            ..XdbcTypeInfo::default()
        });
    }
    types.build()
}

fn internal(error: FlightError) -> SqlError {
    SqlError::new(INTERNAL_ERROR, error.to_string())
}
