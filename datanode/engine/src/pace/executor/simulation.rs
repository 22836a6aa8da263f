//! The simulated event loop: a seed decides the order of tasks, the time and the pauses.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::tasks::{MAIN, TaskHandle, TaskTable};
use super::timers::TimerQueue;

thread_local! {
    static SIMULATION: RefCell<Option<Rc<SimulatedLoop>>> = const { RefCell::new(None) };
}

/// Runs a future and all tasks that it starts, in an order that the seed decides: the same seed gives the same run.
/// Time passes only when every task waits.
///
/// # Panics
/// When all tasks wait for one another.
pub fn simulate<T>(seed: u64, future: impl Future<Output = T>) -> T {
    let simulation = Rc::new(SimulatedLoop {
        seed: Cell::new(seed),
        now: Cell::new(Instant::now()),
        tasks: Rc::default(),
        ready: Arc::default(),
        timers: TimerQueue::default(),
    });
    let _scope = Scope::enter(&simulation);
    let mut main = std::pin::pin!(future);
    let waker = simulation.waker(MAIN);
    waker.wake_by_ref();
    loop {
        match simulation.take_ready() {
            Some(MAIN) => {
                if let Poll::Ready(result) = main.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return result;
                }
            }
            Some(task) => simulation.tasks.poll(task, &simulation.waker(task)),
            None => assert!(simulation.pass_time(), "seed {seed}: all tasks wait for one another"),
        }
    }
}

/// A point at which a simulation may let other tasks run. Does nothing on a real event loop.
pub async fn pause() {
    let Some(simulation) = current() else { return };
    // Mostly the same task continues: long stretches without a switch find as many bugs as many switches.
    let rounds = match simulation.random() % 8 {
        0..=4 => 0,
        5 | 6 => 1,
        _ => 2,
    };
    for _ in 0..rounds {
        YieldOnce(false).await;
    }
}

/// The simulation that this thread runs.
pub(super) fn current() -> Option<Rc<SimulatedLoop>> {
    SIMULATION.with_borrow(Clone::clone)
}

pub(super) struct SimulatedLoop {
    seed: Cell<u64>,
    now: Cell<Instant>,
    tasks: Rc<TaskTable>,
    ready: Arc<Mutex<Vec<u64>>>,
    timers: TimerQueue,
}

impl SimulatedLoop {
    pub fn now(&self) -> Instant {
        self.now.get()
    }

    pub fn spawn<T: 'static>(&self, future: impl Future<Output = T> + 'static) -> TaskHandle<T> {
        let task = self.tasks.insert(future);
        self.ready.lock().push(task.number);
        task
    }

    pub async fn sleep(&self, wait: Duration) {
        let until = self.now() + wait;
        self.timers.wait(until, || self.now() >= until).await;
    }

    /// SplitMix64 (Steele, Lea, Flood 2014).
    fn random(&self) -> u64 {
        let state = self.seed.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.seed.set(state);
        let z = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn take_ready(&self) -> Option<u64> {
        let mut ready = self.ready.lock();
        let count = ready.len();
        (count > 0).then(|| ready.swap_remove((self.random() % count as u64) as usize))
    }

    fn waker(&self, task: u64) -> Waker {
        Waker::from(Arc::new(TaskWaker { task, ready: Arc::clone(&self.ready) }))
    }

    /// Advances the time to the next timer; false when there is none.
    fn pass_time(&self) -> bool {
        let Some(deadline) = self.timers.next_deadline() else { return false };
        self.now.set(self.now().max(deadline));
        self.timers.fire_next();
        true
    }
}

/// Sets the thread's simulation while it exists. When dropped, it cancels all remaining tasks where they stand.
struct Scope(Rc<SimulatedLoop>);

impl Scope {
    fn enter(simulation: &Rc<SimulatedLoop>) -> Self {
        let before = SIMULATION.replace(Some(Rc::clone(simulation)));
        assert!(before.is_none(), "a simulation does not run within another one");
        Self(Rc::clone(simulation))
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        self.0.tasks.cancel_all();
        SIMULATION.set(None);
    }
}

struct TaskWaker {
    task: u64,
    ready: Arc<Mutex<Vec<u64>>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut ready = self.ready.lock();
        if !ready.contains(&self.task) {
            ready.push(self.task);
        }
    }
}

/// A future that is pending once.
struct YieldOnce(bool);

impl Future for YieldOnce {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.0 {
            return Poll::Ready(());
        }
        self.0 = true;
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pace::executor::{TaskQueue, now, sleep};

    /// Three tasks that note their turns.
    fn turns(seed: u64) -> Vec<(u32, Duration)> {
        simulate(seed, async {
            let (noted, start) = (Rc::new(RefCell::new(Vec::new())), now());
            let tasks: Vec<_> = (0..3)
                .map(|number| {
                    let noted = Rc::clone(&noted);
                    TaskQueue::Simulated.spawn(async move {
                        for round in 0..5 {
                            pause().await;
                            noted.borrow_mut().push((number, now() - start));
                            sleep(Duration::from_millis(round % 3)).await;
                        }
                    })
                })
                .collect();
            for task in tasks {
                task.await;
            }
            noted.take()
        })
    }

    #[test]
    fn the_seed_determines_task_order() {
        assert_eq!(turns(1), turns(1));
        assert_eq!(turns(1).len(), 15);
        assert!((2..20).any(|seed| turns(seed) != turns(1)));
    }

    #[test]
    fn time_passes_only_while_all_wait() {
        simulate(1, async {
            let start = now();
            sleep(Duration::from_secs(3600)).await;
            assert_eq!(now() - start, Duration::from_secs(3600));
        });
    }

    #[test]
    fn dropping_a_task_cancels_it() {
        simulate(1, async {
            let reached = Rc::new(Cell::new(0));
            let counted = Rc::clone(&reached);
            let task = TaskQueue::Simulated.spawn(async move {
                loop {
                    counted.set(counted.get() + 1);
                    sleep(Duration::from_secs(1)).await;
                }
            });
            sleep(Duration::from_millis(2500)).await;
            drop(task);
            let before = reached.get();
            assert_eq!(before, 3);
            sleep(Duration::from_secs(60)).await;
            assert_eq!((reached.get(), Rc::strong_count(&reached)), (before, 1));
        });
    }

    #[test]
    #[should_panic(expected = "all tasks wait for one another")]
    fn tasks_that_wait_for_one_another_are_noticed() {
        simulate(1, std::future::pending::<()>());
    }
}
