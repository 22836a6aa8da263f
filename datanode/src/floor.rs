//! Keeps a commit above its floor: a timestamp from after everything that its transaction waited for (R4).

use std::pin::pin;

use futures::FutureExt;
use meridian_engine::{OutcomeQuery, ReplicaWrite, Shard};
use meridian_proto::{Rejection, Ts};

use crate::replica_roles::ReplicaRoles;

/// Awaits `wait`, and returns the floor that holds afterwards. Whoever ends a wait may have taken a snapshot meanwhile.
/// A write intent gets a floor only after a wait, and tells it to its gateway as `max_read`.
pub async fn after_wait(
    roles: &ReplicaRoles,
    floor: Option<Ts>,
    wait: impl Future<Output = Result<(), Rejection>>,
) -> Result<Option<Ts>, Rejection> {
    let mut wait = pin!(wait);
    if let Some(done) = wait.as_mut().now_or_never() {
        return done.map(|()| floor);
    }
    wait.await?;
    roles.timestamp().await.map(Some)
}

/// Has the chunk promise that the write commits above `floor` (R12). The write's snapshot cannot carry the floor, since
/// it says which rows a tombstone has seen.
pub async fn raise(shard: &Shard, write: &ReplicaWrite, floor: Option<Ts>) -> Result<(), Rejection> {
    let Some(snapshot) = floor else { return Ok(()) };
    if !shard.has_write(write)? {
        let ReplicaWrite { chunk, epoch, transaction, .. } = *write;
        shard.outcome(OutcomeQuery { chunk, epoch, transaction, snapshot }).await?;
    }
    Ok(())
}
