//! Writes a typed row and reads it back. The optional argument is the URL of a node.

use std::time::SystemTime;

use meridian_client::{Client, Result, Row};

#[derive(Row)]
struct Condition<'a> {
    time: SystemTime,
    device: &'a str,
    temperature: f64,
}

const TABLE: &str = "
    CREATE TABLE IF NOT EXISTS conditions (time timestamptz NOT NULL, device text NOT NULL, temperature float8);
    SELECT create_hypertable('conditions', 'time', if_not_exists => true)";

#[tokio::main]
async fn main() -> Result<()> {
    run(std::env::args().nth(1).as_deref().unwrap_or("http://127.0.0.1:5434")).await
}

pub async fn run(url: &str) -> Result<()> {
    let client = Client::connect(url).await?;
    client.execute(TABLE, &[]).await?;

    let mut writer = client.writer("conditions");
    writer.write(&Condition { time: SystemTime::now(), device: "roof", temperature: 21.5 }).await?;
    writer.close().await?.into_result()?;

    let rows = client.query("SELECT avg(temperature) FROM conditions WHERE device = $1", &[&"roof"]).await?;
    println!("{:?}", rows.into_batch().await?.column(0));
    Ok(())
}
