//! Writes the points of an HTTP request in one transaction. Missing hypertables and columns are created first, with
//! the caller's privileges. Senders discard a refused request, so bad points are skipped and the others are kept.

use arrow::array::RecordBatch;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::PUBLIC;
use meridian_planner_syntax::name::Name;
use meridian_proto::sqlstate::{
    DUPLICATE_TABLE, INSUFFICIENT_PRIVILEGE, SERIALIZATION_FAILURE, TOO_MANY_COLUMNS, UNDEFINED_COLUMN, UNDEFINED_TABLE,
};

use crate::gateway::call::Call;
use crate::gateway::call::load::{column_definition, column_definitions, qualified};
use crate::gateway::call::statements::{Output, Script};

/// The time column of all points.
pub const TIME: &str = "time";
/// Attempts of a step that meets another request's change of the same table.
const ATTEMPTS: usize = 8;

/// The decoded body of a request.
#[derive(Default)]
pub struct Points {
    pub groups: Vec<Group>,
    pub skipped: Skipped,
}

/// Points of one table that have the same columns.
pub struct Group {
    pub table: String,
    pub rows: RecordBatch,
    /// The number of each row's line or series in the request, from 1.
    pub origins: Vec<usize>,
}

/// The number of skipped points, and the origin and error of the first.
#[derive(Clone, Default)]
pub struct Skipped {
    pub count: usize,
    pub first: Option<(usize, SqlError)>,
}

impl Skipped {
    pub fn add(&mut self, origin: usize, count: usize, error: SqlError) {
        self.count += count;
        if self.first.as_ref().is_none_or(|(first, _)| origin < *first) {
            self.first = Some((origin, error));
        }
    }
}

pub async fn write(call: &mut Call, schema: Option<String>, points: Points) -> Result<Skipped, SqlError> {
    let Points { groups, mut skipped } = points;
    let schema = schema.unwrap_or_else(|| PUBLIC.to_owned());
    let mut ready = Vec::new();
    for group in groups {
        let table = Name { schema: Some(schema.clone()), name: group.table.clone() };
        match prepare(call, &table, &group.rows).await {
            Ok(()) => ready.push((table, group)),
            Err(error) if is_about_group(&error) => skipped.add(group.origins[0], group.origins.len(), error),
            Err(error) => return Err(error),
        }
    }
    for _ in 1..ATTEMPTS {
        match insert(call, &ready, skipped.clone()).await {
            Err(error) if error.sqlstate.starts_with("40") => call.session.on_error().await,
            result => return result,
        }
    }
    insert(call, &ready, skipped).await
}

async fn insert(call: &mut Call, groups: &[(Name, Group)], mut skipped: Skipped) -> Result<Skipped, SqlError> {
    call.session.begin_implicit().await;
    for (table, group) in groups {
        for (row, error) in call.load_skipping(table, &group.rows).await? {
            skipped.add(group.origins[row], 1, error);
        }
    }
    call.session.end_implicit(true).await?;
    Ok(skipped)
}

/// Makes the table fit the rows. A load of no rows tells what is missing.
async fn prepare(call: &mut Call, table: &Name, rows: &RecordBatch) -> Result<(), SqlError> {
    for _ in 0..ATTEMPTS {
        let sql = match call.load(table, &rows.slice(0, 0)).await {
            Err(error) if error.sqlstate == UNDEFINED_TABLE => create_hypertable(table, rows)?,
            Err(error) if error.sqlstate == UNDEFINED_COLUMN => add_columns(table, rows)?,
            result => return result.map(drop),
        };
        if let Err(error) = call.run_script(Script { sql, parameters: None }, Output::default()).await {
            call.session.on_error().await;
            if !matches!(error.sqlstate.as_str(), DUPLICATE_TABLE | SERIALIZATION_FAILURE) {
                return Err(error);
            }
        }
    }
    call.load(table, &rows.slice(0, 0)).await.map(drop)
}

fn create_hypertable(table: &Name, rows: &RecordBatch) -> Result<String, SqlError> {
    let (name, columns) = (qualified(table)?, column_definitions(rows.schema_ref())?);
    Ok(format!("CREATE TABLE {name} ({columns}); SELECT create_hypertable('{}', '{TIME}')", name.replace('\'', "''")))
}

fn add_columns(table: &Name, rows: &RecordBatch) -> Result<String, SqlError> {
    let fields = rows.schema_ref().fields().iter().filter(|field| field.name() != TIME);
    let actions = fields.map(|field| Ok(format!("ADD COLUMN IF NOT EXISTS {}", column_definition(field)?)));
    Ok(format!("ALTER TABLE {} {}", qualified(table)?, actions.collect::<Result<Vec<_>, SqlError>>()?.join(", ")))
}

/// Whether the names or types of a group are at fault. Missing privileges fail the whole request instead.
fn is_about_group(error: &SqlError) -> bool {
    (error.sqlstate.starts_with("42") && error.sqlstate != INSUFFICIENT_PRIVILEGE) || error.sqlstate == TOO_MANY_COLUMNS
}
