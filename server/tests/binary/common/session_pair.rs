//! One session with Meridian and one with PostgreSQL, which get the same statements.

use tokio_postgres::SimpleQueryMessage;

use super::{SqlClient, error_of, sqlstate_of};

pub struct SessionPair {
    pub ours: SqlClient,
    pub theirs: SqlClient,
}

#[derive(Debug, PartialEq, Eq)]
pub enum SqlAnswer {
    /// The number in the command tag, and the rows. Without ORDER BY they are sorted.
    Done(u64, Vec<String>),
    /// The SQLSTATE. For a violated constraint also the message, the detail and the constraint's name.
    Failed(String, Option<String>),
}

impl SqlAnswer {
    pub fn sqlstate(&self) -> Option<&str> {
        match self {
            Self::Done(..) => None,
            Self::Failed(sqlstate, _) => Some(sqlstate),
        }
    }
}

impl SessionPair {
    /// Meridian's answer and PostgreSQL's.
    pub async fn ask(&self, statement: &str) -> (SqlAnswer, SqlAnswer) {
        tokio::join!(answer(&self.ours, statement), answer(&self.theirs, statement))
    }

    pub async fn compress(&self) {
        compress_all(&self.ours).await;
    }
}

/// Compresses all rows of the hypertables that have compression enabled, whatever role a script has set.
pub async fn compress_all(sql: &SqlClient) {
    let role = sql.rows("SELECT quote_ident(current_user) WHERE current_user <> session_user").await.pop();
    if role.is_some() {
        sql.run("RESET ROLE").await;
    }
    let tables = "SELECT hypertable_schema || '.' || hypertable_name FROM timescaledb_information.hypertables WHERE compression_enabled";
    for table in sql.rows(tables).await {
        for chunk in sql.rows(&format!("SELECT compress_chunk(chunk, true) FROM show_chunks('{table}') chunk")).await {
            sql.run(&format!("CALL recompress_chunk('{chunk}', true)")).await;
        }
    }
    if let Some(role) = role {
        sql.run(&format!("SET ROLE {role}")).await;
    }
}

pub async fn answer(sql: &SqlClient, statement: &str) -> SqlAnswer {
    if let Some((copy, query)) = statement.split_once(" FROM STDIN <- ") {
        let data = sql.rows(query).await.join("\n") + "\n";
        return match sql.copy(&format!("{copy} FROM STDIN (DELIMITER '|')"), &data).await {
            Ok(count) => SqlAnswer::Done(count, Vec::new()),
            Err(error) => SqlAnswer::Failed(sqlstate_of(&error), None),
        };
    }

    let messages = match sql.client.simple_query(statement).await {
        Ok(messages) => messages,
        Err(error) => {
            let sqlstate = sqlstate_of(&error);
            assert!(!["", "XX000", "08P01"].contains(&sqlstate.as_str()), "{statement}: {}", error_of(&error));
            let violation = error.as_db_error().filter(|_| sqlstate.starts_with("23"));
            return SqlAnswer::Failed(
                sqlstate,
                violation.map(|error| format!("{} {:?} {:?}", error.message(), error.detail(), error.constraint())),
            );
        }
    };
    let (mut count, mut rows) = (0, Vec::new());
    for message in messages {
        match message {
            SimpleQueryMessage::Row(row) => {
                rows.push((0..row.len()).map(|at| row.get(at).unwrap_or("-")).collect::<Vec<_>>().join("|"))
            }
            SimpleQueryMessage::CommandComplete(number) => count = number,
            _ => {}
        }
    }
    if !statement.contains("ORDER BY") {
        rows.sort();
    }
    SqlAnswer::Done(count, rows)
}
