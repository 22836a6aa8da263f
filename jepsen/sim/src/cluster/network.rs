//! Processes and the network between them. A message is a closure that runs at its receiver: once, twice or never.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{Either, select};
use meridian_engine::pace::executor::{TaskQueue, sleep};
use meridian_proto::{NodeId, Rejection};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Address of the meta group.
pub const META: NodeId = NodeId(0);
/// Time after which a caller gives up.
const CALL_MS: u64 = 60;

pub struct SimNetwork {
    random: RefCell<ChaCha8Rng>,
    /// Faulty links, by sender and receiver.
    links: RefCell<BTreeMap<(NodeId, NodeId), LinkFault>>,
    /// Messages in a thousand that are lost; as many are repeated, and as many come late.
    pub noise: Cell<u64>,
    /// Set by `MERIDIAN_SIM_TRACE`: prints faults, epochs and acknowledged records.
    is_traced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    Cut,
    /// Messages that are sent now arrive after this many milliseconds.
    Slow(u64),
}

/// The tasks of one start of a node or gateway.
pub struct SimProcess {
    pub address: NodeId,
    /// Length of this process's millisecond in microseconds: clocks drift.
    pub millisecond_us: Cell<u64>,
    is_dead: Cell<bool>,
    /// Tasks that became ready during a pause; `None` while the process runs.
    paused: RefCell<Option<Vec<Waker>>>,
}

/// The callback that answers a caller.
pub type ReplyCallback<T> = Rc<dyn Fn(Result<T, Rejection>)>;

impl SimNetwork {
    pub fn new(seed: u64) -> Rc<Self> {
        let (random, is_traced) =
            (ChaCha8Rng::seed_from_u64(seed).into(), std::env::var_os("MERIDIAN_SIM_TRACE").is_some());
        Rc::new(Self { random, links: RefCell::default(), noise: Cell::new(0), is_traced })
    }

    pub fn below(&self, end: u64) -> u64 {
        self.random.borrow_mut().random_range(0..end)
    }

    pub fn pick<T: Copy>(&self, items: &[T]) -> T {
        items[self.below(items.len() as u64) as usize]
    }

    pub fn trace(&self, line: Arguments<'_>) {
        if self.is_traced {
            println!("{line}");
        }
    }

    /// Breaks one direction of a link.
    pub fn set(&self, from: NodeId, to: NodeId, link: LinkFault) {
        self.links.borrow_mut().insert((from, to), link);
    }

    pub fn mend(&self, from: NodeId, to: NodeId) {
        self.links.borrow_mut().remove(&(from, to));
    }

    pub fn mend_all(&self) {
        self.links.borrow_mut().clear();
    }

    pub fn send(&self, from: NodeId, to: NodeId, deliver: impl FnOnce() + Clone + 'static) {
        let is_hit = || self.below(1000) < self.noise.get();
        let slow_ms = match self.links.borrow().get(&(from, to)) {
            Some(LinkFault::Cut) => return,
            Some(LinkFault::Slow(ms)) => *ms,
            None if is_hit() => return,
            None => 0,
        };
        for deliver in std::iter::repeat_n(deliver, 1 + usize::from(is_hit())) {
            let late_ms = if is_hit() { self.below(self.pick(&[20, 100, 1000])) } else { 0 };
            let delay = Duration::from_micros(100 + self.below(900) + 1000 * (slow_ms + late_ms));
            spawn(async move {
                sleep(delay).await;
                deliver();
            });
        }
    }

    /// Sends a request and waits for the first answer. Without one the outcome is unknown.
    pub async fn call<T: Clone + 'static>(
        self: &Rc<Self>,
        caller: &SimProcess,
        to: NodeId,
        serve: impl FnOnce(ReplyCallback<T>) + Clone + 'static,
    ) -> Result<T, Rejection> {
        let (sender, receiver) = oneshot::channel();
        let (network, from, sender) = (Rc::clone(self), caller.address, Rc::new(Cell::new(Some(sender))));
        let reply: ReplyCallback<T> = Rc::new(move |answer| {
            let sender = Rc::clone(&sender);
            network.send(to, from, move || drop(sender.take().map(|sender| sender.send(answer))));
        });
        // The caller keeps a clone, so that it cannot tell a lost request from a slow one.
        let sent = Rc::clone(&reply);
        self.send(from, to, move || serve(sent));
        match select(receiver, pin!(caller.sleep(CALL_MS))).await {
            Either::Left((Ok(answer), _)) => answer,
            _ => Err(Rejection::OutcomeUnknown("no answer".to_owned())),
        }
    }
}

impl SimProcess {
    pub fn new(address: NodeId) -> Rc<Self> {
        Rc::new(Self {
            address,
            millisecond_us: Cell::new(1000),
            is_dead: Cell::new(false),
            paused: RefCell::default(),
        })
    }

    /// Runs a task that stands still during a pause, at any of its awaits, and ends with the process.
    pub fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        let (process, mut task) = (Rc::clone(self), Box::pin(task));
        spawn(poll_fn(move |context| {
            if let Some(waiting) = &mut *process.paused.borrow_mut() {
                waiting.push(context.waker().clone());
                return Poll::Pending;
            }
            if process.is_dead.get() { Poll::Ready(()) } else { task.as_mut().poll(context) }
        }));
    }

    /// Sleeps by the process's own clock.
    pub async fn sleep(&self, ms: u64) {
        sleep(Duration::from_micros(ms * self.millisecond_us.get())).await;
    }

    pub fn pause(&self) {
        self.paused.borrow_mut().get_or_insert_default();
    }

    pub fn resume(&self) {
        self.paused.take().into_iter().flatten().for_each(Waker::wake);
    }

    pub fn kill(&self) {
        self.is_dead.set(true);
    }
}

pub fn spawn(task: impl Future<Output = ()> + 'static) {
    TaskQueue::Simulated.spawn(task).detach();
}

/// Lets virtual milliseconds pass.
pub async fn pass(ms: u64) {
    sleep(Duration::from_millis(ms)).await;
}
