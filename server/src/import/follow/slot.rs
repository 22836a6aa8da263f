//! The replication slot, which is all that a follower adds to its source, and the source's clock.

use std::time::Duration;

use tokio_postgres::Client;

use super::positions::{SourceLsn, SourceSnapshot, SourceXid};
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, first_row, literal};
use crate::import::progress::print_once;
use crate::import::source::source_rejection;

/// Time between two looks at something that the source is about to do.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Polls for which the sender of a follower that has just ended may still hold the slot: ten seconds.
const RELEASE_POLLS: usize = 500;
const FITNESS: &str = "
    SELECT current_setting('wal_level'),
           rolreplication OR rolsuper OR coalesce(pg_has_role(to_regrole('rds_replication')::oid, 'USAGE'), false),
           pg_is_in_recovery(), current_setting('server_encoding'),
           current_setting('synchronous_standby_names') ~ '(^|[\\s,(\"])\\*',
           coalesce(current_setting('max_slot_wal_keep_size', true), '-1')
    FROM pg_roles WHERE rolname = current_user";
const RUNNING: &str = "
    SELECT transactionid::text FROM pg_locks WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND granted";
const OPEN_WRITES: &str = "
    SELECT FROM pg_locks JOIN pg_database d ON d.oid = database AND datname = current_database()
    WHERE mode = 'RowExclusiveLock' AND coalesce(pg_partition_root(relation)::oid, relation) = ANY ($1)";

pub struct ReplicationSlot {
    pub name: String,
}

pub enum SlotState {
    Missing,
    /// The source has removed WAL that the slot needs.
    Lost,
    Kept {
        confirmed: SourceLsn,
        is_active: bool,
    },
}

/// The source at one moment.
pub struct SourceMoment {
    pub snapshot: SourceSnapshot,
    pub flushed: SourceLsn,
    pub time: String,
}

impl ReplicationSlot {
    /// A database has one, so that `--abandon` needs no target.
    pub async fn of(source: &Client) -> Result<Self, CommandFailure> {
        let query = "SELECT 'meridian_import_' || oid FROM pg_database WHERE datname = current_database()";
        Ok(Self { name: first_row(source, query).await.tried("read the source's name")?.concat() })
    }

    pub async fn state(&self, source: &Client) -> Result<SlotState, CommandFailure> {
        let query = format!(
            "SELECT confirmed_flush_lsn, active, to_jsonb(s)->>'wal_status' = 'lost' OR restart_lsn IS NULL
             FROM pg_replication_slots s WHERE slot_name = '{}'",
            self.name
        );
        let row = first_row(source, &query).await.tried("read the source's slots")?;
        Ok(match row.as_slice() {
            [_, _, is_lost] if is_lost == "t" => SlotState::Lost,
            [confirmed, is_active, _] => SlotState::Kept {
                confirmed: SourceLsn::parse(confirmed).unwrap_or_default(),
                is_active: is_active == "t",
            },
            _ => SlotState::Missing,
        })
    }

    /// Creates the slot anew. Every later snapshot sees all commits before the returned position.
    pub async fn create(&self, source: &Client) -> Result<SourceLsn, CommandFailure> {
        self.remove(source).await?;
        print_once(&format!("Creating the slot {}, which waits for the source's open transactions.", self.name))?;
        let creation = format!("SELECT lsn FROM pg_create_logical_replication_slot('{}', 'test_decoding')", self.name);
        let position = parse_lsn(&first_row(source, &creation).await.tried("create the slot")?.concat())?;

        // A commit before the position may still be invisible, for example while it waits for a standby.
        let what = "wait for the source's transactions";
        let running: Vec<String> = source.query(RUNNING, &[]).await.tried(what)?.iter().map(|row| row.get(0)).collect();
        let remaining = format!("{RUNNING} AND transactionid::text = ANY ($1)");
        while !source.query(&remaining, &[&running]).await.tried(what)?.is_empty() {
            tokio::time::sleep(POLL_INTERVAL * 10).await;
        }
        Ok(position)
    }

    /// Returns whether there was a slot.
    pub async fn remove(&self, source: &Client) -> Result<bool, CommandFailure> {
        self.await_release(source).await?;
        let name = literal(&self.name);
        let removal =
            format!("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = {name}");
        Ok(!first_row(source, &removal).await.tried("drop the slot")?.is_empty())
    }

    pub fn foreign_failure(&self) -> CommandFailure {
        CommandFailure::failed(format!(
            "the slot {} serves another target, or a later state of this one; run --abandon, and then --follow",
            self.name
        ))
    }

    pub async fn await_release(&self, source: &Client) -> Result<(), CommandFailure> {
        for _ in 0..RELEASE_POLLS {
            if !matches!(self.state(source).await?, SlotState::Kept { is_active: true, .. }) {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err(CommandFailure::transient(format!("the slot {} is in use; stop the other follower first", self.name)))
    }
}

impl SourceMoment {
    pub async fn read(source: &Client) -> Result<Self, CommandFailure> {
        let query = "SELECT txid_current_snapshot(), pg_current_wal_flush_lsn(), now()";
        let row = first_row(source, query).await.tried("read the source's position")?;
        let [snapshot, flushed, time] = <[String; 3]>::try_from(row).unwrap_or_default();
        Ok(Self { snapshot: parse_snapshot(&snapshot)?, flushed: parse_lsn(&flushed)?, time })
    }

    /// Waits until `is_seen` accepts a snapshot.
    pub async fn await_seen(
        source: &Client,
        mut is_seen: impl FnMut(&SourceSnapshot) -> bool,
    ) -> Result<Self, CommandFailure> {
        loop {
            let moment = Self::read(source).await?;
            if is_seen(&moment.snapshot) {
                return Ok(moment);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub async fn await_visible(source: &Client, xid: SourceXid) -> Result<Self, CommandFailure> {
        Self::await_seen(source, |snapshot| snapshot.sees(xid)).await
    }
}

/// A position that lies after every commit so far, and that the stream will reach even if nobody writes.
pub async fn mark_position(source: &Client) -> Result<SourceLsn, CommandFailure> {
    // The id makes this transaction write a commit record, which waits for no standby.
    let query = "SELECT pg_current_wal_insert_lsn() FROM txid_current()";
    parse_lsn(&first_row(source, query).await.tried("read the source's position")?.concat())
}

/// Waits until a crash of the source can no longer take back the commits before this position.
pub async fn await_flushed(source: &Client, position: SourceLsn) -> Result<(), CommandFailure> {
    if SourceMoment::read(source).await?.flushed >= position {
        return Ok(());
    }
    // Only a commit makes an idle source flush the end of its WAL.
    mark_position(source).await?;
    while SourceMoment::read(source).await?.flushed < position {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Whether an open or prepared transaction has written to one of these tables.
pub async fn has_open_writes(source: &Client, tables: &[u32]) -> Result<bool, CommandFailure> {
    Ok(!source.query(OPEN_WRITES, &[&tables]).await.tried("read the source's locks")?.is_empty())
}

/// Rejects a source that cannot be followed, or that a follower could harm.
pub async fn check_fitness(source: &Client, allows_unlimited_wal: bool) -> Result<(), CommandFailure> {
    let row = first_row(source, FITNESS).await.tried("read the source's settings")?;
    let [wal_level, may_replicate, is_standby, encoding, takes_any_standby, wal_limit] =
        <[String; 6]>::try_from(row).unwrap_or_default();
    let reason = if wal_level != "logical" {
        format!("its wal_level is {wal_level}; run ALTER SYSTEM SET wal_level = logical, and restart it")
    } else if may_replicate != "t" {
        "its role lacks REPLICATION".to_owned()
    } else if is_standby == "t" {
        "it is a standby; follow its primary".to_owned()
    } else if !["UTF8", "SQL_ASCII"].contains(&encoding.as_str()) {
        format!("its changes would arrive in {encoding}; import it without --follow")
    } else if takes_any_standby == "t" {
        "synchronous_standby_names has a *, so its commits could wait for the follower; name the standbys".to_owned()
    } else if wal_limit == "-1" && !allows_unlimited_wal {
        "its disk would fill while the follower is away; run ALTER SYSTEM SET max_slot_wal_keep_size = '50GB', or what \
         the disk can spare, and SELECT pg_reload_conf(), or pass --allow-unlimited-wal"
            .to_owned()
    } else {
        return Ok(());
    };
    Err(source_rejection(&reason))
}

pub fn parse_snapshot(text: &str) -> Result<SourceSnapshot, CommandFailure> {
    SourceSnapshot::parse(text)
        .ok_or_else(|| CommandFailure::failed(format!("the source gives the snapshot \"{text}\"")))
}

pub fn parse_lsn(text: &str) -> Result<SourceLsn, CommandFailure> {
    SourceLsn::parse(text).ok_or_else(|| CommandFailure::failed(format!("the source gives the position \"{text}\"")))
}
