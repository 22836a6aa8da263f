//! Calls to the cluster, and what their errors mean.

use std::fmt::{self, Display, Formatter};

use bytes::Bytes;
use futures::SinkExt;

use super::model::{LifeTable, TenantRow};
use super::schema::DEVICES_PER_TENANT;
use super::script::{DEVICES, ScriptStep, VALUES};
use crate::lab::LabSession;

/// SQLSTATEs after which nothing was applied: those of R25, of a deadlock, a lock's timeout and an old snapshot.
const NOT_APPLIED: [&str; 6] = ["40001", "53", "57P0", "40P01", "55P03", "72000"];
/// The code of a connection that broke.
const BROKEN: &str = "driver";

#[derive(Debug)]
pub struct CallFailure {
    /// The SQLSTATE, or a word if the server sent none.
    pub code: String,
    pub message: String,
    /// Whether a write may have been applied all the same.
    pub is_unknown: bool,
}

impl CallFailure {
    pub fn new(code: &str, message: String) -> Self {
        Self { code: code.to_owned(), message, is_unknown: false }
    }

    /// Whether faults and concurrent statements explain the error.
    pub fn is_expected(&self) -> bool {
        self.is_surely_not_applied() || self.code.starts_with("08") || self.code == BROKEN
    }

    pub fn is_surely_not_applied(&self) -> bool {
        NOT_APPLIED.iter().any(|code| self.code.starts_with(code))
    }
}

/// The place of a call's outcome among acknowledged, failed and unknown.
pub fn outcome(failure: Option<&CallFailure>) -> usize {
    failure.map_or(0, |failure| 1 + usize::from(failure.is_unknown))
}

/// Runs the steps of a write. Only the last one commits. `on_answer` is called after each.
pub async fn write(session: &LabSession, steps: &[ScriptStep], mut on_answer: impl FnMut()) -> Result<(), CallFailure> {
    for (number, step) in (1..).zip(steps) {
        let answer = run(session, step).await;
        on_answer();
        answer.map_err(|failure| CallFailure {
            is_unknown: number == steps.len() && !failure.is_surely_not_applied(),
            ..failure
        })?;
    }
    Ok(())
}

async fn run(session: &LabSession, step: &ScriptStep) -> Result<(), CallFailure> {
    match step {
        ScriptStep::Run(statement) => query(session, statement).await.map(drop),
        ScriptStep::Copy { statement, lines } => {
            let mut sink = std::pin::pin!(session.client.copy_in(statement).await?);
            sink.send(Bytes::from(lines.clone())).await?;
            Ok(sink.finish().await.map(drop)?)
        }
        ScriptStep::Read { statement, values } => match query(session, statement).await?.concat() {
            found if found == *values => Ok(()),
            found => Err(CallFailure::new("misread", format!("`{statement}` gives {found:?} instead of {values:?}"))),
        },
        ScriptStep::Rejected { statement, code } => match query(session, statement).await {
            Ok(_) => Err(CallFailure::new("accepted", format!("`{statement}` must fail with {code}"))),
            Err(failure) if failure.code == *code => Ok(()),
            Err(failure) => Err(failure),
        },
    }
}

/// Runs a statement that commits.
pub async fn write_alone(session: &LabSession, statement: &str) -> Result<(), CallFailure> {
    match query(session, statement).await {
        Ok(_) => Ok(()),
        Err(failure) => Err(CallFailure { is_unknown: !failure.is_surely_not_applied(), ..failure }),
    }
}

/// The only value of a statement.
pub async fn query_number(session: &LabSession, statement: &str) -> Result<u64, CallFailure> {
    parse_number(&query(session, statement).await?.concat().concat())
}

pub fn parse_number(text: &str) -> Result<u64, CallFailure> {
    text.parse().map_err(|_| CallFailure::new("misread", format!("\"{text}\" is no count")))
}

/// The rows of a statement. An unexpected error names the statement.
pub async fn query(session: &LabSession, statement: &str) -> Result<Vec<Vec<String>>, CallFailure> {
    session.strings(statement).await.map_err(|error| {
        let mut failure = CallFailure::from(error);
        if !failure.is_expected() {
            failure.message += &format!(", in `{:.120}`", statement.split_whitespace().collect::<Vec<_>>().join(" "));
        }
        failure
    })
}

/// All rows of a tenant, from one snapshot.
pub async fn read_rows(session: &LabSession, first_device: i64) -> Result<Vec<TenantRow>, CallFailure> {
    read_parts(session, &LifeTable::ALL.map(|table| (table, owned("device", first_device)))).await
}

/// The same rows, by single values of keys and of the columns that have an index now and then.
pub async fn look_up_rows(session: &LabSession, first_device: i64) -> Result<Vec<TenantRow>, CallFailure> {
    let mut parts = vec![(LifeTable::Tenants, format!("device = {first_device}"))];
    parts.extend(
        (first_device..first_device + DEVICES).map(|device| (LifeTable::Devices, format!("device = {device}"))),
    );
    // Only a statement of its own reads by key, past the writes of other keys (R48).
    query(session, "BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
    let mut rows = Vec::new();
    for part in std::mem::take(&mut parts) {
        rows.extend(read_parts(session, &[part]).await?);
    }
    for table in [LifeTable::Readings, LifeTable::Events, LifeTable::Samples] {
        parts
            .extend((0..VALUES).map(|value| (table, format!("value = {value} AND {}", owned("device", first_device)))));
    }
    rows.extend(read_parts(session, &parts).await?);
    query(session, "COMMIT").await.map(|_| rows)
}

/// The rows of tables that meet conditions, at one snapshot.
async fn read_parts(session: &LabSession, parts: &[(LifeTable, String)]) -> Result<Vec<TenantRow>, CallFailure> {
    let part = |(table, condition): &(LifeTable, String)| {
        let time = if table.has_time() { "time" } else { "0" };
        format!("SELECT {}, device, {time} AS time, value FROM {table} WHERE {condition}", *table as usize)
    };
    let parts: Vec<String> = parts.iter().map(part).collect();
    let parse = |texts: &[String]| {
        let number = |column: usize| texts.get(column)?.parse::<i64>().ok();
        let table = *LifeTable::ALL.get(usize::try_from(number(0)?).ok()?)?;
        Some(TenantRow { table, device: number(1)?, time: number(2)?, value: number(3)? })
    };
    let rows = query(session, &parts.join(" UNION ALL ")).await?;
    rows.iter().map(|texts| parse(texts).ok_or_else(|| CallFailure::new("unreadable", format!("{texts:?}")))).collect()
}

/// The condition that a column holds a device number of a tenant.
pub fn owned(column: &str, first_device: i64) -> String {
    format!("{column} >= {first_device} AND {column} < {}", first_device + DEVICES_PER_TENANT)
}

impl From<tokio_postgres::Error> for CallFailure {
    fn from(error: tokio_postgres::Error) -> Self {
        match error.as_db_error() {
            Some(error) => Self::new(error.code().code(), error.message().to_owned()),
            None => Self::new(BROKEN, error.to_string()),
        }
    }
}

impl Display for CallFailure {
    fn fmt(&self, f: &mut Formatter) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.message)
    }
}

impl std::error::Error for CallFailure {}
