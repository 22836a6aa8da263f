//! Writes an Arrow batch with a bad row, and streams a prepared query, without async code. The optional argument is
//! the URL of a node.

use std::sync::Arc;

use meridian_client::Result;
use meridian_client::arrow::array::{ArrayRef, Float64Array, RecordBatch, StringArray};
use meridian_client::blocking::Client;

const TABLE: &str =
    "CREATE TABLE IF NOT EXISTS levels (time timestamptz DEFAULT now(), tank text, litres float8 CHECK (litres >= 0))";

fn main() -> Result<()> {
    run(std::env::args().nth(1).as_deref().unwrap_or("http://127.0.0.1:5434"))
}

pub fn run(url: &str) -> Result<()> {
    let client = Client::connect(url)?;
    client.execute(TABLE, &[])?;

    let tanks: ArrayRef = Arc::new(StringArray::from(vec!["north", "south", "east"]));
    let litres: ArrayRef = Arc::new(Float64Array::from(vec![120.0, -1.0, 80.5]));
    let mut writer = client.writer("levels");
    writer.write_batch(&RecordBatch::try_from_iter([("tank", tanks), ("litres", litres)])?)?;
    for rejected in writer.close()?.rejected {
        println!("row {} was rejected: {}", rejected.row, rejected.error);
    }

    let fuller = client.prepare("SELECT tank FROM levels WHERE litres > $1")?;
    for batch in fuller.query(&[&100.0])? {
        println!("{:?}", batch?.column(0));
    }
    Ok(())
}
