//! Tiers the chunks of a model run, by the steps of a data node (R38 to R40). The collector has no grace, so the store
//! keeps only the objects that the primary names.

use std::time::Duration;

use futures::future::{pending, try_join4};
use meridian_engine::pace::executor;
use meridian_engine::{CompressionOrder, TierOutcome};
use meridian_proto::sqlstate::{CANNOT_CONNECT_NOW, DATA_CORRUPTED, OBJECT_IN_USE};

use super::world::{HISTORY_MIN, ModelActivity, ModelReplica, ModelTier, ModelWorld, unexpected_rejection};

/// Interval at which a round looks whether the transactions have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl ModelWorld {
    /// Ends the outage and the pause of an earlier life.
    pub fn reset_tier(&self) {
        if let Some(tier) = &self.tier {
            tier.objects.set_down(false);
            tier.is_quiet.set(false);
        }
    }

    pub async fn tend_tier(&self, primary: &ModelReplica) -> Result<(), String> {
        let Some(tier) = &self.tier else { return pending().await };
        let all = try_join4(
            self.run_rounds(tier, primary),
            self.collect(tier, primary),
            self.raise_floors(primary),
            self.cut_store(tier),
        );
        all.await.map(drop)
    }

    async fn run_rounds(&self, tier: &ModelTier, primary: &ModelReplica) -> Result<(), String> {
        loop {
            executor::sleep(Duration::from_millis(self.random(2000))).await;
            tier.is_quiet.set(!self.one_in(4));
            while tier.is_quiet.get() && !self.open.borrow().is_empty() {
                executor::sleep(POLL_INTERVAL).await;
            }
            // Some writers come back while the round runs.
            let returns = async {
                self.random_pause().await;
                tier.is_quiet.set(false);
            };
            let order = self.one_in(2).then(|| CompressionOrder { segment_by: vec![1], order_by: Vec::new() });
            let wait = Duration::from_millis(self.pick(&[0, 0, 30, 400]));
            let confirm = async move |_| {
                executor::sleep(wait).await;
                Ok(())
            };
            match futures::join!(primary.tier(self.pick(&self.chunks), self.epoch(), order, confirm), returns).0 {
                Ok(TierOutcome::Unchanged) => {}
                Ok(TierOutcome::Tiered { .. }) => self.count(ModelActivity::Round),
                Err(rejection) if rejection.sqlstate() == OBJECT_IN_USE => self.count(ModelActivity::SpoiledRound),
                Err(rejection) if [CANNOT_CONNECT_NOW, DATA_CORRUPTED].contains(&rejection.sqlstate()) => {
                    self.count(ModelActivity::FailedUpload);
                }
                Err(rejection) => return Err(unexpected_rejection(rejection)),
            }
        }
    }

    async fn collect(&self, tier: &ModelTier, primary: &ModelReplica) -> Result<(), String> {
        loop {
            let chunk = self.pick(&self.chunks);
            let listed = tier.objects.list(chunk);
            executor::sleep(Duration::from_millis(self.random(200))).await;
            let needed = primary.needed_objects(chunk, self.epoch()).map_err(unexpected_rejection)?;
            tier.garbage
                .borrow_mut()
                .extend(listed.into_iter().filter(|object| !needed.contains(object)).map(|object| (chunk, object)));
            self.random_pause().await;
            for (chunk, segment) in tier.garbage.take() {
                tier.objects.delete(chunk, segment);
                self.count(ModelActivity::CollectedObject);
            }
        }
    }

    async fn raise_floors(&self, primary: &ModelReplica) -> Result<(), String> {
        loop {
            let floor = self.timestamp();
            executor::sleep(HISTORY_MIN + Duration::from_millis(self.random(6000))).await;
            primary.raise_floor(self.pick(&self.chunks), self.epoch(), floor).await.map_err(unexpected_rejection)?;
            self.count(ModelActivity::RaisedFloor);
        }
    }

    /// Backups and dropped columns would fail with the store, so their runs have no outages.
    async fn cut_store(&self, tier: &ModelTier) -> Result<(), String> {
        while self.backups.is_none() && !self.forces_purges {
            executor::sleep(Duration::from_millis(self.random(12_000))).await;
            tier.objects.set_down(true);
            self.random_pause().await;
            tier.objects.set_down(false);
        }
        Ok(())
    }
}
