//! Gateways send paced rounds to shards, which append them in waves (R65). The choice of waves is the product's code.
//! A shard is a model that syncs once for each wave.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future::join_all;
use meridian_cluster::rounds::{HOLD_MAX, HeldBundle, Waves};
use meridian_engine::pace::executor::{now, simulate, sleep};
use meridian_engine::pace::{ShardSignal, wait_at_most};
use meridian_proto::ProducerId;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const ROUNDS_EACH: usize = 60;
const BUNDLE_BYTES: usize = 1000;
const SYNC_TIME: Duration = Duration::from_millis(8);
/// Longest way of a bundle to its shard, and longest pause of a gateway between two rounds.
const DELAY_US_MAX: u64 = 2000;
/// The wait of a shard that has no timer. It ends only so that the run can report it.
const ENDLESS_WAIT: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaveBug {
    /// A bundle waits for no other gateway.
    AppendedAtOnce,
    /// A bundle waits until all gateways have come, although one has stopped.
    NoTimer,
    /// The bundle that starts a wave does not wake the others.
    OthersNotWoken,
}

#[derive(Default)]
struct SimShard {
    waves: RefCell<Waves>,
    started: ShardSignal,
    sync_count: Cell<usize>,
}

struct SimWorld {
    bug: Option<WaveBug>,
    random: RefCell<ChaCha8Rng>,
    shards: Vec<SimShard>,
}

/// Runs one seed. The error describes the first broken promise.
pub fn run(seed: u64, bug: Option<WaveBug>) -> Result<(), String> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let gateway_count: u64 = random.random_range(4..17);
    let shards = (0..random.random_range(1..9)).map(|_| SimShard::default()).collect();
    let world = SimWorld { bug, random: RefCell::new(random), shards };

    // The first gateway stops early, and the others must go on without it.
    let send = |gateway| world.send_rounds(ProducerId(gateway), if gateway == 0 { 10 } else { ROUNDS_EACH });
    let sent = simulate(seed, join_all((0..gateway_count).map(send)));
    sent.into_iter().collect::<Result<(), String>>()?;

    // Gateways may settle into two waves that take turns, since a bundle waits for only half of a round.
    for shard in &world.shards {
        let sync_count = shard.sync_count.get();
        if sync_count > ROUNDS_EACH * 3 {
            return Err(format!("{gateway_count} gateways took too many syncs: {sync_count}"));
        }
    }
    Ok(())
}

impl SimWorld {
    async fn send_rounds(&self, gateway: ProducerId, count: usize) -> Result<(), String> {
        sleep(self.pick_delay() * 4).await;

        let mut last_duration = SYNC_TIME;
        for _ in 0..count {
            sleep(self.pick_delay()).await;

            let started = now();
            let bundle = HeldBundle { gateway, bytes: BUNDLE_BYTES, hold: last_duration / 2 };
            let answers = join_all(self.shards.iter().map(|shard| self.append(shard, bundle))).await;
            answers.into_iter().collect::<Result<(), String>>()?;
            last_duration = now() - started;
        }
        Ok(())
    }

    async fn append(&self, shard: &SimShard, bundle: HeldBundle) -> Result<(), String> {
        sleep(self.pick_delay()).await;

        let arrived = now();
        let started = shard.started.next();
        let number = shard.waves.borrow().number();
        let is_complete = shard.waves.borrow_mut().join(bundle, arrived);

        let hold = bundle.hold.min(HOLD_MAX);
        let mut was_woken = false;
        if !is_complete && self.bug != Some(WaveBug::AppendedAtOnce) {
            let wait = if self.bug == Some(WaveBug::NoTimer) { ENDLESS_WAIT } else { hold };
            was_woken = wait_at_most(started, wait).await;
        }

        let waited = now() - arrived;
        if waited > hold {
            return Err(format!("a bundle has waited longer than its gateway allows: {waited:?}"));
        }

        let starts_wave = shard.waves.borrow_mut().start(number);
        if starts_wave && self.bug != Some(WaveBug::OthersNotWoken) {
            shard.started.raise();
        }
        if starts_wave || !was_woken {
            shard.sync_count.update(|count| count + 1);
        }

        sleep(SYNC_TIME).await;
        Ok(())
    }

    fn pick_delay(&self) -> Duration {
        Duration::from_micros(self.random.borrow_mut().random_range(0..DELAY_US_MAX))
    }
}
