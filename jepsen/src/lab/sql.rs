//! SQL connections to the lab's access nodes.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

use crate::Error;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Dropping a session closes its socket, also in the middle of a statement.
pub struct LabSession {
    pub client: Client,
    _connection: JoinSet<Result<(), tokio_postgres::Error>>,
}

impl LabSession {
    pub async fn open(address: SocketAddr) -> Result<Self, Error> {
        let url = format!("postgresql://meridian@{address}/meridian");
        let (client, connection) =
            tokio::time::timeout(CONNECT_TIMEOUT, tokio_postgres::connect(&url, NoTls)).await??;
        Ok(Self { client, _connection: JoinSet::from_iter([connection]) })
    }

    /// The rows of statements as strings. NULL is an empty string.
    pub async fn strings(&self, statements: &str) -> Result<Vec<Vec<String>>, tokio_postgres::Error> {
        let rows = self.client.simple_query(statements).await?.into_iter().filter_map(|message| match message {
            SimpleQueryMessage::Row(row) => {
                Some((0..row.len()).map(|column| row.get(column).unwrap_or_default().to_owned()).collect())
            }
            _ => None,
        });
        Ok(rows.collect())
    }
}
