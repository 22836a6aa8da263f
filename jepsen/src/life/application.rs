//! State that the clients of a life share: the models, the clock and the summary.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::calls::{CallFailure, outcome, query};
use super::model::{LifeAnomaly, LifeFinding, LifeTable, TenantModel, TenantRow};
use super::schema::{DEVICES_PER_TENANT, FIRST_TICK, KEPT_TICKS};
use super::stalls::{STALL_MAX, StallClock};
use super::summary::LifeSummary;
use crate::lab::{LabSession, PATIENCE};

pub const TENANTS: i64 = 4;
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// Shortest time without a transaction that the summary lists.
const GAP_MIN_US: u64 = 1_000_000;

pub struct LifeApplication {
    pub gateways: Vec<SocketAddr>,
    /// An access node that clients leave and do not connect to, as if a load balancer had removed it.
    pub avoided_gateway: Cell<Option<usize>>,
    pub tenants: Vec<TenantState>,
    /// Raised before the table `clock` is, so no policy has seen a later time.
    pub tick: Cell<i64>,
    pub summary: RefCell<LifeSummary>,
    pub is_stopped: Cell<bool>,
    /// Held during a restore, whose chunks appear with one replica.
    pub restoring: tokio::sync::Mutex<()>,
    /// The start and the end of the last acknowledged transaction.
    pub progress_us: Cell<Option<(u64, u64)>>,
    pub stall_clock: StallClock,
    /// Whether the cluster is being upgraded, so that no write may wait for long.
    pub limits_stalls: bool,
    started: Instant,
}

pub struct TenantState {
    pub first_device: i64,
    pub model: RefCell<TenantModel>,
    /// Whether the model's pending write is a transaction.
    pub is_in_transaction: Cell<bool>,
}

/// A client's connection. After an error it goes to the next access node, which rolls back an open transaction.
pub struct FailoverConnection {
    gateway: usize,
    session: Option<LabSession>,
}

impl LifeApplication {
    pub fn new(gateways: Vec<SocketAddr>, limits_stalls: bool) -> Self {
        let tenant = |number: i64| {
            let first_device = number * DEVICES_PER_TENANT;
            let model = TenantModel::new(vec![TenantRow {
                table: LifeTable::Tenants,
                device: first_device,
                time: 0,
                value: 0,
            }]);
            TenantState { first_device, model: RefCell::new(model), is_in_transaction: Cell::new(false) }
        };
        let (summary, is_stopped, restoring, progress_us) = Default::default();
        let (tenants, tick) = ((0..TENANTS).map(tenant).collect(), Cell::new(FIRST_TICK));
        Self {
            gateways,
            avoided_gateway: Cell::new(None),
            tenants,
            tick,
            summary,
            is_stopped,
            restoring,
            progress_us,
            stall_clock: StallClock::start(),
            limits_stalls,
            started: Instant::now(),
        }
    }

    pub fn now_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    pub fn seconds(&self) -> f64 {
        self.started.elapsed().as_secs_f64()
    }

    /// The first time whose readings no policy can have dropped yet.
    pub fn kept_from(&self) -> i64 {
        self.tick.get() - KEPT_TICKS
    }

    pub fn report(&self, findings: impl IntoIterator<Item = LifeFinding>) {
        findings.into_iter().for_each(|finding| self.summary.borrow_mut().add(finding, self.seconds()));
    }

    pub fn note_progress(&self, start_us: u64) {
        let now_us = self.now_us();
        let (last_start_us, last_end_us) = self.progress_us.get().unwrap_or_default();
        self.progress_us.set(Some((start_us.max(last_start_us), now_us)));
        if now_us - last_end_us >= GAP_MIN_US {
            self.summary.borrow_mut().gaps_us.push((now_us, now_us - last_end_us));
        }
    }

    /// Records the wait of a write, and reports it if it is too long for a rolling upgrade.
    pub fn note_wait(&self, kind: &str, waited: Duration) {
        self.summary.borrow_mut().note_duration(kind, waited);
        let stall = || (LifeAnomaly::Stall, format!("{kind} waited {waited:.1?}"));
        self.report((self.limits_stalls && waited > STALL_MAX).then(stall));
    }

    /// Makes a call and counts it. A call is never given up early: it could then take effect at any later time.
    pub async fn call<T>(
        &self,
        connection: &mut FailoverConnection,
        kind: &str,
        call: impl AsyncFnOnce(&LabSession) -> Result<T, CallFailure>,
    ) -> Result<T, CallFailure> {
        let is_avoided = self.avoided_gateway.get() == Some(connection.gateway);
        let session = match connection.session.take().filter(|session| !is_avoided && !session.client.is_closed()) {
            Some(session) => session,
            None => self.connect(connection).await?,
        };
        let silence =
            |_| CallFailure { is_unknown: true, ..CallFailure::new("timeout", format!("no answer in {PATIENCE:?}")) };
        let started = Instant::now();
        let result = timeout(PATIENCE, call(&session)).await.map_err(silence).and_then(|result| result);
        self.summary.borrow_mut().note_duration(kind, started.elapsed());
        self.count(kind, result.as_ref().err());
        connection.session = result.is_ok().then_some(session);
        result
    }

    pub async fn execute(
        &self,
        connection: &mut FailoverConnection,
        kind: &str,
        statement: &str,
    ) -> Result<(), CallFailure> {
        self.call(connection, kind, async |session: &LabSession| query(session, statement).await.map(drop)).await
    }

    async fn connect(&self, connection: &mut FailoverConnection) -> Result<LabSession, CallFailure> {
        sleep(RECONNECT_PAUSE).await;
        connection.gateway = self.usable_gateway(connection.gateway + 1);
        LabSession::open(self.gateways[connection.gateway])
            .await
            .map_err(|error| CallFailure::new("08001", error.to_string()))
    }

    /// The position of an access node, counted in a ring, or of the next one if that is avoided.
    pub fn usable_gateway(&self, number: usize) -> usize {
        let is_avoided = self.avoided_gateway.get() == Some(number % self.gateways.len());
        (number + usize::from(is_avoided)) % self.gateways.len()
    }

    pub fn count(&self, kind: &str, failure: Option<&CallFailure>) {
        self.summary.borrow_mut().calls.entry(kind.to_owned()).or_default()[outcome(failure)] += 1;
        let Some(failure) = failure else { return };
        self.summary.borrow_mut().errors.entry(failure.code.clone()).or_insert((0, failure.message.clone())).0 += 1;
        self.report((!failure.is_expected()).then(|| (LifeAnomaly::UnexpectedError, format!("{kind}: {failure}"))));
    }
}

impl FailoverConnection {
    /// Connections with different numbers begin at different access nodes.
    pub fn new(number: usize) -> Self {
        Self { gateway: number, session: None }
    }
}
