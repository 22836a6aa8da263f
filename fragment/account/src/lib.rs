//! The memory that a statement or an operator really holds, as the allocator sees it.
//!
//! A large allocation is charged to the account under which its thread works. It stays there until it is freed, by
//! whichever thread. Small allocations are only summed per thread, which measures work that never changes its thread.
//!
//! Every allocation passes through here. This is a crate of its own, so that development builds can optimise it alone.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::ptr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicPtr, AtomicUsize};

/// Sizes of zeroed blocks that are cleared here. Larger ones may stay mostly untouched.
const CLEARED_BYTES: std::ops::Range<usize> = 16 << 10..64 << 20;

/// Smallest allocation that is charged to an account: a column of 1024 numbers.
const LARGE_BYTES: usize = 8 << 10;
/// Entries in the table of charges. They cover 8 GiB of addresses without a collision, and unused ones take no memory.
const CHARGES_MAX: usize = 1 << 20;

/// The charges by address. An allocation whose entry is taken is not charged.
static CHARGES: [Charge; CHARGES_MAX] = [const { Charge::none() }; CHARGES_MAX];

thread_local! {
    /// The account under which the thread works; null for none.
    static CURRENT: Cell<*const Balance> = const { Cell::new(ptr::null()) };
    static THREAD_BYTES: Cell<isize> = const { Cell::new(0) };
}

/// An allocator that keeps the accounts. In a process without it, all accounts stay empty.
pub struct AccountingAllocator<A>(pub A);

/// Clones share one balance.
#[derive(Clone, Debug)]
pub struct MemoryAccount(Arc<Balance>);

#[derive(Debug)]
struct Balance {
    bytes: AtomicUsize,
    /// Memory of trees and plans in the making, which consist of small allocations.
    planning_bytes: AtomicUsize,
    /// The account that is charged as well.
    parent: Option<MemoryAccount>,
}

struct Charge {
    /// Start of the allocation; 0 for a free entry.
    address: AtomicUsize,
    bytes: AtomicUsize,
    /// One strong reference.
    balance: AtomicPtr<Balance>,
}

impl MemoryAccount {
    #[must_use]
    pub fn new(parent: Option<Self>) -> Self {
        Self(Arc::new(Balance { bytes: AtomicUsize::new(0), planning_bytes: AtomicUsize::new(0), parent }))
    }

    /// The account under which this thread works.
    #[must_use]
    pub fn current() -> Option<Self> {
        let balance = CURRENT.get();
        // SAFETY: the pointer comes from an `Arc` that `charged` borrows for as long as the pointer is current.
        (!balance.is_null()).then(|| unsafe {
            Arc::increment_strong_count(balance);
            Self(Arc::from_raw(balance))
        })
    }

    #[must_use]
    pub fn bytes(&self) -> usize {
        self.0.bytes.load(Relaxed) + self.0.planning_bytes.load(Relaxed)
    }

    pub fn set_planning_bytes(&self, bytes: usize) {
        self.0.planning_bytes.store(bytes, Relaxed);
    }

    /// Leaves a buffer to the parent, if it is charged to this account.
    pub fn hand_up(&self, buffer: &arrow::buffer::Buffer) {
        let address = buffer.data_ptr().addr().get();
        let charge = Charge::at(address);
        if charge.address.load(Acquire) == address && ptr::eq(charge.balance.load(Relaxed), Arc::as_ptr(&self.0)) {
            let bytes = charge.bytes.load(Relaxed);
            charge.end(address);
            charged(self.0.parent.as_ref(), || charge.begin(address, bytes));
        }
    }

    fn with_parents(&self) -> impl Iterator<Item = &Balance> {
        std::iter::successors(Some(self), |account| account.0.parent.as_ref()).map(|account| account.0.as_ref())
    }
}

/// Runs `work` under an account, or under none.
pub fn charged<T>(account: Option<&MemoryAccount>, work: impl FnOnce() -> T) -> T {
    struct BalanceGuard(*const Balance);
    impl Drop for BalanceGuard {
        fn drop(&mut self) {
            CURRENT.set(self.0);
        }
    }
    let _restore = BalanceGuard(CURRENT.replace(account.map_or(ptr::null(), |account| Arc::as_ptr(&account.0))));
    work()
}

/// The same future, under the account that is current now. For the tasks that a statement spawns.
pub fn inherit_account<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let account = MemoryAccount::current();
    async move {
        let mut work = pin!(work);
        poll_fn(|context| charged(account.as_ref(), || work.as_mut().poll(context))).await
    }
}

/// The bytes that this thread has allocated, less those that it has freed. Only differences have a meaning.
#[must_use]
pub fn thread_bytes() -> isize {
    THREAD_BYTES.get()
}

impl Charge {
    const fn none() -> Self {
        Self { address: AtomicUsize::new(0), bytes: AtomicUsize::new(0), balance: AtomicPtr::new(ptr::null_mut()) }
    }

    fn at(address: usize) -> &'static Self {
        &CHARGES[address / LARGE_BYTES % CHARGES_MAX]
    }

    fn begin(&self, address: usize, bytes: usize) {
        let Some(account) = MemoryAccount::current() else { return };
        if self.address.compare_exchange(0, address, Acquire, Relaxed).is_err() {
            return;
        }
        for balance in account.with_parents() {
            balance.bytes.fetch_add(bytes, Relaxed);
        }
        self.bytes.store(bytes, Relaxed);
        self.balance.store(Arc::into_raw(account.0).cast_mut(), Relaxed);
    }

    fn end(&self, address: usize) {
        if self.address.load(Acquire) != address {
            return;
        }
        // SAFETY: `begin` has stored this reference before it handed out the allocation, which is freed only once.
        let account = MemoryAccount(unsafe { Arc::from_raw(self.balance.load(Relaxed)) });
        let bytes = self.bytes.load(Relaxed);
        self.address.store(0, Release);
        for balance in account.with_parents() {
            balance.bytes.fetch_sub(bytes, Relaxed);
        }
    }
}

fn note_allocated(start: *mut u8, bytes: usize) {
    if start.is_null() {
        return;
    }
    THREAD_BYTES.set(THREAD_BYTES.get().wrapping_add_unsigned(bytes));
    if bytes >= LARGE_BYTES {
        Charge::at(start.addr()).begin(start.addr(), bytes);
    }
}

fn note_freed(start: *mut u8, bytes: usize) {
    THREAD_BYTES.set(THREAD_BYTES.get().wrapping_sub_unsigned(bytes));
    if bytes >= LARGE_BYTES {
        Charge::at(start.addr()).end(start.addr());
    }
}

// SAFETY: every call is passed on unchanged. The notes take no lock, allocate nothing, and do not panic.
unsafe impl<A: GlobalAlloc> GlobalAlloc for AccountingAllocator<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's promises hold for the inner allocator.
        let start = unsafe { self.0.alloc(layout) };
        note_allocated(start, layout.size());
        start
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // jemalloc clears a large block by returning its pages to the kernel. A hash table then reads and writes each
        // page, which costs two faults and an interrupt of all other cores.
        if CLEARED_BYTES.contains(&layout.size()) {
            // SAFETY: the caller's promises are those of `alloc`.
            let start = unsafe { self.alloc(layout) };
            if !start.is_null() {
                // SAFETY: the block has this size. `black_box` keeps the compiler from making a `calloc` of both steps.
                unsafe { std::hint::black_box(start).write_bytes(0, layout.size()) };
            }
            return start;
        }
        // SAFETY: the caller's promises hold for the inner allocator.
        let start = unsafe { self.0.alloc_zeroed(layout) };
        note_allocated(start, layout.size());
        start
    }

    unsafe fn dealloc(&self, start: *mut u8, layout: Layout) {
        // Noted first: another thread may get the address as soon as it is free.
        note_freed(start, layout.size());
        // SAFETY: the caller's promises hold for the inner allocator.
        unsafe { self.0.dealloc(start, layout) }
    }

    unsafe fn realloc(&self, start: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        note_freed(start, layout.size());
        // SAFETY: the caller's promises hold for the inner allocator.
        let moved = unsafe { self.0.realloc(start, layout, bytes) };
        if moved.is_null() {
            note_allocated(start, layout.size());
        }
        note_allocated(moved, bytes);
        moved
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;

    use arrow::buffer::Buffer;

    use super::*;

    #[global_allocator]
    static ALLOCATOR: AccountingAllocator<System> = AccountingAllocator(System);

    #[test]
    fn memory_is_charged_until_any_thread_frees_it() {
        let statement = MemoryAccount::new(None);
        let operator = MemoryAccount::new(Some(statement.clone()));
        let mut rows = charged(Some(&operator), || vec![0_u8; 100_000]);
        let _of_nobody = vec![0_u8; 100_000];
        assert_eq!((statement.bytes(), operator.bytes()), (100_000, 100_000));
        charged(Some(&operator), || rows.reserve_exact(100_000));
        assert_eq!((statement.bytes(), operator.bytes()), (200_000, 200_000));
        let rows = Buffer::from_vec(rows);
        operator.hand_up(&rows.slice(5));
        assert_eq!((statement.bytes(), operator.bytes()), (200_000, 0));
        std::thread::spawn(move || drop(rows)).join().unwrap();
        assert_eq!(statement.bytes(), 0);
    }

    #[test]
    fn small_allocations_count_for_their_thread() {
        let before = thread_bytes();
        let text = String::from("twelve bytes");
        assert_eq!(thread_bytes() - before, 12);
        drop(text);
        assert_eq!(thread_bytes(), before);
    }
}
