//! A change of a sequence's limit. An exhausted sequence stores no position, yet must go on without repeating a value.

use meridian_cluster::sequence_reached;
use meridian_planner_base::error::SqlError;
use meridian_planner_write::statement_snapshot::META_TIMEOUT;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::object::{ObjectKind, Sequence};
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio::time::Instant;

use super::DdlExecutor;

impl DdlExecutor<'_> {
    /// The value with which an exhausted sequence goes on, if its new limits leave room for one.
    pub(super) fn resumed_value(&self, oid: u32, now: &Sequence) -> Option<i64> {
        let was = self.stored_sequence(oid)?;
        if was.next.is_some() || was.increment.signum() != now.increment.signum() {
            return None;
        }

        let next = self.furthest_position(oid, &was, value_after_limit(&was)?);
        (now.min..=now.max).contains(&next).then_some(next)
    }

    /// Notes the position of a sequence that a narrower limit exhausts. Values beyond that limit may be in use.
    pub(super) async fn keep_cut_position(&mut self, oid: u32, now: &Sequence) -> Result<(), SqlError> {
        let Some(was) = self.stored_sequence(oid) else { return Ok(()) };
        let is_narrower = if was.increment > 0 { now.max < was.max } else { now.min > was.min };
        if !is_narrower {
            return Ok(());
        }

        let meta = &self.session.gateway.cluster.meta;
        let question = MetaCommand::AdvanceSequence { oid, count: 0 };
        let (reply, _) = meta.propose(question, Instant::now() + META_TIMEOUT).await?;
        let CommandReply::Sequence(range) = reply else {
            return Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no sequence position"));
        };

        let position = if range.count > 0 { range.first } else { value_after_limit(&was).unwrap_or(limit_of(&was)) };
        if (now.min..=now.max).contains(&position) {
            return Ok(());
        }

        let value = Some(self.furthest_position(oid, &was, position).to_string());
        self.session.queue_ddl(MetaCommand::SetSetting { name: sequence_reached(oid), value })
    }

    /// The committed sequence, since one that the transaction has altered has no position.
    fn stored_sequence(&self, oid: u32) -> Option<Sequence> {
        let view = self.session.gateway.cluster.catalog.current();
        let stored = view.objects().find(|object| object.oid == oid)?;
        let ObjectKind::Sequence(sequence) = &stored.kind else { return None };
        Some(sequence.clone())
    }

    /// `position`, or a further one that the sequence had earlier.
    fn furthest_position(&self, oid: u32, sequence: &Sequence, position: i64) -> i64 {
        let view = self.session.gateway.cluster.catalog.current();
        let reached = view.setting(&sequence_reached(oid)).and_then(|text| text.parse::<i64>().ok());
        match reached {
            Some(reached) if sequence.increment > 0 => reached.max(position),
            Some(reached) => reached.min(position),
            None => position,
        }
    }
}

/// The first step beyond the limit. `None` if it is no bigint.
fn value_after_limit(sequence: &Sequence) -> Option<i64> {
    let start = i128::from(sequence.start);
    let step = i128::from(sequence.increment);
    let limit = i128::from(limit_of(sequence));
    i64::try_from(start + ((limit - start) / step + 1) * step).ok()
}

fn limit_of(sequence: &Sequence) -> i64 {
    if sequence.increment > 0 { sequence.max } else { sequence.min }
}
