//! A change of the catalog that is one long entry of the meta group's log.

use std::net::SocketAddr;

use super::{LabSession, eventually};
use crate::Error;

/// 25 routines of 20 kB make an entry of 500 kB, which a link of 10 Mbit/s carries in 0.4 s.
const ROUTINES: usize = 25;
const BODY_BYTES: usize = 20_000;

/// Creates many long routines in one transaction, and drops them again. A failed attempt is repeated.
pub async fn commit_large_change(gateway: SocketAddr) -> Result<(), Error> {
    let body = format!("SELECT $${}$$", "x".repeat(BODY_BYTES));
    let mut create = String::new();
    let mut drop = String::new();
    for number in 0..ROUTINES {
        create += &format!("CREATE OR REPLACE FUNCTION long_{number}() RETURNS text LANGUAGE sql AS '{body}';");
        drop += &format!("DROP FUNCTION IF EXISTS long_{number};");
    }

    // The statements of one query are one transaction.
    for statements in [create, drop] {
        eventually("a large change of the catalog", async || {
            LabSession::open(gateway).await?.strings(&statements).await?;
            Ok(())
        })
        .await?;
    }
    Ok(())
}
