//! Lets the rounds of several gateways share a shard's sync and its messages to other replicas: their bundles wait on
//! the shard for their wave (R65).

use std::time::Duration;

use meridian_cluster::rounds::{HOLD_MAX, HeldBundle, Waves};
use meridian_engine::pace::executor::now;
use meridian_engine::pace::wait_at_most;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct AppendPacer {
    waves: Mutex<Waves>,
    started: Notify,
}

impl AppendPacer {
    /// Runs on the shard, which thus resumes all waiting bundles before it syncs or sends the first.
    pub async fn wait_for_wave(&self, bundle: HeldBundle) {
        if bundle.hold.is_zero() {
            return;
        }

        let started = self.started.notified();
        let number = self.lock().number();
        let is_complete = self.lock().join(bundle, now());
        if !is_complete {
            wait_at_most(started, bundle.hold.min(HOLD_MAX)).await;
        }

        if self.lock().start(number) {
            self.started.notify_waiters();
        }
    }

    /// Holds back the outcomes that a bundle carries, which reach the shard just before its writes. Any sync would
    /// otherwise send them to the other replicas, and cause a sync there.
    pub async fn follow_wave(&self, hold: Duration) {
        let started = self.started.notified();
        if !hold.is_zero() && self.lock().has_enough_gateways(now()) {
            wait_at_most(started, hold.min(HOLD_MAX)).await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Waves> {
        self.waves.lock()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all};
    use meridian_engine::pace::executor::{simulate, sleep};
    use meridian_proto::ProducerId;

    use super::*;

    const HOLD: Duration = Duration::from_millis(10);

    /// Sends a bundle of each gateway, a millisecond apart. Returns the milliseconds after which each was appended.
    async fn append(pacer: &AppendPacer, gateways: &[u64], hold: Duration) -> Vec<u128> {
        let start = now();
        let send = |(position, gateway): (u64, &u64)| {
            let bundle = HeldBundle { gateway: ProducerId(*gateway), bytes: 100, hold };
            async move {
                sleep(Duration::from_millis(position)).await;
                pacer.wait_for_wave(bundle).await;
                (now() - start).as_millis()
            }
        };
        join_all((0..).zip(gateways).map(send)).await
    }

    async fn pacer_of_three_gateways() -> AppendPacer {
        let pacer = AppendPacer::default();
        append(&pacer, &[1, 2, 3], HOLD).await;
        pacer
    }

    #[test]
    fn bundles_are_appended_when_the_last_gateway_has_come() {
        simulate(1, async {
            let pacer = pacer_of_three_gateways().await;
            assert_eq!(append(&pacer, &[1, 2, 3], HOLD).await, [2, 2, 2]);
        });
    }

    #[test]
    fn a_missing_gateway_is_awaited_for_the_hold_of_the_first_bundle() {
        simulate(1, async {
            let pacer = pacer_of_three_gateways().await;
            assert_eq!(append(&pacer, &[1, 2], HOLD).await, [10, 10]);
            assert_eq!(append(&pacer, &[1], Duration::from_secs(60)).await, [HOLD_MAX.as_millis()]);
        });
    }

    #[test]
    fn outcomes_wait_for_the_wave_or_for_their_hold() {
        simulate(1, async {
            let pacer = pacer_of_three_gateways().await;
            let follow = async || {
                let start = now();
                pacer.follow_wave(HOLD).await;
                (now() - start).as_millis()
            };
            assert_eq!(join(follow(), append(&pacer, &[1, 2, 3], HOLD)).await.0, 2);
            assert_eq!(follow().await, 10);
        });
    }
}
