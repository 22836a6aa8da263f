//! The answers of two servers to a trial, and their difference.

use std::fmt;

use meridian_proto::sqlstate;
use tokio_postgres::SimpleQueryMessage;

use super::trial::RandomTrial;
use crate::common::{SqlClient, sqlstate_of};

/// A difference with more rows than this shows only those that the other answer lacks.
const SHOWN_ROWS_MAX: usize = 12;

/// Errors that depend on neither the plan nor one of our extensions, so Meridian must reject the statement too.
const REJECTIONS: [&str; 9] = [
    sqlstate::INSUFFICIENT_PRIVILEGE,
    sqlstate::AMBIGUOUS_COLUMN,
    sqlstate::UNDEFINED_COLUMN,
    sqlstate::UNDEFINED_TABLE,
    sqlstate::GROUPING_ERROR,
    sqlstate::NOT_NULL_VIOLATION,
    sqlstate::UNIQUE_VIOLATION,
    sqlstate::CHECK_VIOLATION,
    sqlstate::CARDINALITY_VIOLATION,
];

#[derive(Clone, Debug, PartialEq)]
pub enum TrialAnswer {
    /// For each statement its rows, the names of their columns, and its count.
    Lines(Vec<String>),
    Error {
        state: String,
        message: String,
    },
}

impl TrialAnswer {
    pub async fn of(sql: &SqlClient, trial: &RandomTrial) -> Self {
        let mut answer = lines(sql, trial).await.map(Self::Lines);
        if let Some(undo) = &trial.undo
            && let Err(error) = sql.client.batch_execute(undo).await
        {
            answer = answer.and(Err(error));
        }
        answer.unwrap_or_else(|error| {
            let message = error.as_db_error().map_or_else(|| error.to_string(), |db| db.message().to_owned());
            Self::Error { state: sqlstate_of(&error), message }
        })
    }

    pub fn state(&self) -> Option<&str> {
        match self {
            Self::Lines(_) => None,
            Self::Error { state, .. } => Some(state),
        }
    }

    /// Whether this answer of PostgreSQL says what Meridian must answer.
    pub fn is_binding(&self) -> bool {
        self.state().is_none_or(|state| REJECTIONS.contains(&state))
    }

    /// Any server error matches a rejection: a statement can have several faults, and either may be found first.
    pub fn is_met_by(&self, seen: &Self) -> bool {
        match (self.state(), seen.state()) {
            (Some(_), Some(state)) => !state.is_empty() && state != sqlstate::INTERNAL_ERROR,
            _ => self == seen,
        }
    }
}

async fn lines(sql: &SqlClient, trial: &RandomTrial) -> Result<Vec<String>, tokio_postgres::Error> {
    let mut lines = Vec::new();
    for statement in &trial.statements {
        let (mut rows, mut head) = (Vec::new(), String::new());
        for message in sql.client.simple_query(statement).await? {
            match message {
                SimpleQueryMessage::RowDescription(columns) => {
                    head = columns.iter().map(|column| column.name()).collect::<Vec<_>>().join("|") + ": ";
                }
                SimpleQueryMessage::Row(row) => {
                    rows.push((0..row.len()).map(|column| comparable(row.get(column))).collect::<Vec<_>>().join("|"));
                }
                SimpleQueryMessage::CommandComplete(count) if count > 0 || !head.is_empty() => {
                    lines.push(format!("({head}{count} rows)"));
                }
                _ => {}
            }
        }
        if !trial.is_ordered {
            rows.sort_unstable();
        }
        lines.append(&mut rows);
    }
    Ok(lines)
}

/// A cell in one spelling for equal numbers, since a group or DISTINCT may keep 1.5 or 1.50, and 0 or -0.
fn comparable(cell: Option<&str>) -> &str {
    match cell {
        None => "NULL",
        Some("-0") => "0",
        Some(cell) if cell.contains('.') && !cell.contains('e') && cell.parse::<f64>().is_ok() => {
            cell.trim_end_matches('0').trim_end_matches('.')
        }
        Some(cell) => cell,
    }
}

pub struct TrialDifference {
    pub trial: RandomTrial,
    /// The layout, and the setting if only that gives the difference.
    pub place: String,
    pub expected: TrialAnswer,
    pub seen: TrialAnswer,
}

impl TrialDifference {
    /// The symptom is shared by differences of one cause: the start of an error, up to the first name or number.
    pub fn symptom(&self) -> String {
        match (&self.expected, &self.seen) {
            (_, TrialAnswer::Error { state, message }) => {
                let start = message.split(|c: char| c == '"' || c.is_ascii_digit()).next().unwrap_or_default();
                format!("{state} {start:.80}")
            }
            (TrialAnswer::Error { state, .. }, _) => format!("no error, where PostgreSQL has {state}"),
            _ => "other rows".to_owned(),
        }
    }
}

impl fmt::Display for TrialDifference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}\n  on       {}", self.trial, self.place)?;
        writeln!(f, "  expected {}", shown(&self.expected, &self.seen))?;
        write!(f, "  seen     {}", shown(&self.seen, &self.expected))
    }
}

fn shown(answer: &TrialAnswer, other: &TrialAnswer) -> String {
    match (answer, other) {
        (TrialAnswer::Error { state, message }, _) => format!("{state} {message}"),
        (TrialAnswer::Lines(lines), TrialAnswer::Lines(others)) if lines.len() > SHOWN_ROWS_MAX => {
            let mut own = lines.clone();
            for line in others {
                if let Some(place) = own.iter().position(|own| own == line) {
                    own.remove(place);
                }
            }
            if own.is_empty() && lines.len() == others.len() {
                let first = lines.iter().zip(others).take_while(|(line, other)| line == other).count();
                return format!("another order from line {first} on: {}", first_of(&lines[first..]));
            }
            format!("{} lines, {} of them only here: {}", lines.len(), own.len(), first_of(&own))
        }
        (TrialAnswer::Lines(lines), _) => first_of(lines),
    }
}

fn first_of(lines: &[String]) -> String {
    let more = if lines.len() > SHOWN_ROWS_MAX { " ..." } else { "" };
    format!("{:?}{more}", &lines[..lines.len().min(SHOWN_ROWS_MAX)])
}
