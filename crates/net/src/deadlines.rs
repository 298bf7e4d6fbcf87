//! Coarse timeouts for all tasks of one worker, without a runtime timer for each.
//!
//! Setting a runtime timer may cost a system call; a request sets several, and almost none fires.
//! Here a deadline is an entry in a table that one 100 ms interval ([`Deadlines::run`]) sweeps.
//! Setting, moving and dropping a deadline takes a few instructions. A deadline fires on time or up
//! to two ticks late, never early. Time during which the worker itself was blocked does not count
//! against its peers.
//!
//! After each sweep the interval pauses until shortly before the next deadline, so an idle worker
//! sleeps no matter how many connections it has. [`Deadlines::now`] stays correct meanwhile.
//! [`Deadlines::wake`] and polling a deadline start the interval again.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use pin_project_lite::pin_project;
use slab::Slab;
use tokio::sync::Notify;
use tokio::time::{Instant, MissedTickBehavior, interval};

#[cfg(test)]
mod tests;

/// Resolution of all deadlines.
pub const TICK: Duration = Duration::from_millis(100);
const TICKS_PER_SECOND: u64 = 1000 / TICK.subsec_millis() as u64;

/// The most ticks that one sweep advances. A worker that was blocked for longer has not read from
/// its sockets, and must read what has arrived before its peers time out.
const MAX_TICKS_AT_ONCE: u64 = 2;

/// Coarse time: ticks since the worker started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tick(u64);

impl Tick {
    const NEVER: Self = Self(u64::MAX);

    /// Returns the first tick at which `duration` has certainly passed.
    #[inline]
    fn after(self, duration: Duration) -> Self {
        let whole = duration.as_secs().saturating_mul(TICKS_PER_SECOND);
        let rest = duration.subsec_millis().div_ceil(TICK.subsec_millis());
        let ticks = whole.saturating_add(rest.into());
        Self(self.0.saturating_add(ticks).saturating_add(1))
    }

    /// Returns the tick that was current `duration` earlier.
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(Self::default().after(duration).0))
    }

    /// Returns the time since `earlier`, or zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        TICK.saturating_mul(u32::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(u32::MAX))
    }
}

/// All deadlines of one worker. Clones share one table.
#[derive(Clone, Default)]
pub struct Deadlines(Rc<DeadlineTable>);

#[derive(Default)]
struct DeadlineTable {
    /// The tick at the instant `known`.
    now: Cell<Tick>,
    /// The instant of the last sweep or, while the interval is paused, of the last whole tick that
    /// was counted. `None` before the interval first runs.
    known: Cell<Option<Instant>>,
    /// Whether the interval is paused, so that `now` lags behind the clock.
    is_paused: Cell<bool>,
    entries: RefCell<Slab<DeadlineEntry>>,
    resumed: Notify,
}

impl DeadlineTable {
    /// Returns the whole ticks since `known`.
    #[cold]
    fn passed(&self) -> u64 {
        let elapsed = self
            .known
            .get()
            .map_or(Duration::ZERO, |known| known.elapsed());
        u64::try_from(elapsed.as_millis() / TICK.as_millis()).unwrap_or(u64::MAX)
    }
}

struct DeadlineEntry {
    at: Tick,
    waker: Waker,
}

impl Deadlines {
    pub fn new() -> Self {
        Self::default()
    }

    /// Sweeps the table. Each worker runs this once, for its whole life. `at_tick` is called at
    /// each tick, and returns the time after which it must be called again even if no deadline is
    /// due.
    pub async fn run(&self, mut at_tick: impl FnMut() -> Option<Duration>) {
        let mut interval = interval(TICK);
        interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        self.0.known.set(Some(interval.tick().await));

        loop {
            interval.tick().await;
            // The advance is capped, because a worker that was blocked must read what has arrived
            // before its peers time out.
            let passed = self.0.passed().clamp(1, MAX_TICKS_AT_ONCE);
            self.0.known.set(Some(Instant::now()));
            let due = self.advance(passed);
            let again = at_tick().map(|duration| self.now().after(duration));

            // Pause until one tick before the next deadline, unless that is about to come anyway.
            let next = due.into_iter().chain(again).min();
            let pause = next.map(|at| at.since(self.now()).saturating_sub(TICK));
            if pause.is_some_and(|pause| pause <= TICK) {
                continue;
            }
            self.0.is_paused.set(true);
            let resumed = self.0.resumed.notified();

            // Without a deadline, only `resumed` ends the pause.
            match pause {
                Some(pause) => _ = tokio::time::timeout(pause, resumed).await,
                None => resumed.await,
            }

            self.resume();

            // The interval restarts from the last counted tick, so that a pause does not make the
            // clock drift.
            if let Some(known) = self.0.known.get() {
                interval.reset_at(known + TICK);
            }
        }
    }

    #[inline]
    pub fn now(&self) -> Tick {
        let now = self.0.now.get();
        if self.0.is_paused.get() {
            Tick(now.0.saturating_add(self.0.passed()))
        } else {
            now
        }
    }

    /// Resumes the interval, so that `at_tick` runs soon.
    #[inline]
    pub fn wake(&self) {
        if self.0.is_paused.get() {
            self.resume();
            self.0.resumed.notify_one();
        }
    }

    /// Resumes the interval if it is paused.
    fn resume(&self) {
        let table = &self.0;
        if !table.is_paused.get() {
            return;
        }

        let passed = table.passed();
        table
            .now
            .set(Tick(table.now.get().0.saturating_add(passed)));

        // The rest of a tick counts towards the next one.
        let whole_ticks = TICK.saturating_mul(u32::try_from(passed).unwrap_or(u32::MAX));
        let known = table
            .known
            .get()
            .and_then(|known| known.checked_add(whole_ticks));
        table.known.set(known);
        table.is_paused.set(false);
    }

    /// Returns a deadline `duration` from now. It wakes no task before it is polled.
    #[inline]
    pub fn deadline(&self, duration: Duration) -> Deadline {
        Deadline {
            table: self.clone(),
            at: self.now().after(duration),
            slot: None,
        }
    }

    /// Returns [`Elapsed`] if `future` takes longer than `duration`.
    pub fn timeout<F: Future>(&self, duration: Duration, future: F) -> Timeout<F> {
        Timeout {
            future,
            deadline: self.deadline(duration),
        }
    }

    /// Advances the time and returns when the next deadline is due.
    pub fn advance(&self, ticks: u64) -> Option<Tick> {
        let now = Tick(self.now().0.saturating_add(ticks));
        self.0.now.set(now);

        // Wakers run after the table is unlocked, because they may use it.
        let mut due = Vec::new();
        let mut next = Tick::NEVER;
        for (_, entry) in self.0.entries.borrow_mut().iter_mut() {
            if entry.at <= now {
                entry.at = Tick::NEVER;
                due.push(entry.waker.clone());
            }
            next = next.min(entry.at);
        }

        for waker in due {
            waker.wake();
        }
        (next < Tick::NEVER).then_some(next)
    }
}

/// A deadline that can be awaited and moved. It gets a table entry when it is first polled.
pub struct Deadline {
    table: Deadlines,
    at: Tick,
    slot: Option<usize>,
}

impl Deadline {
    /// Ready once the deadline has passed. Otherwise registers the task, and resumes the interval.
    pub fn poll_passed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.table.now() >= self.at {
            return Poll::Ready(());
        }

        let mut entries = self.table.0.entries.borrow_mut();
        match self.slot.and_then(|slot| entries.get_mut(slot)) {
            Some(entry) => {
                entry.at = self.at;
                entry.waker.clone_from(cx.waker());
            }
            None => {
                self.slot = Some(entries.insert(DeadlineEntry {
                    at: self.at,
                    waker: cx.waker().clone(),
                }))
            }
        }
        drop(entries);

        // The interval may be paused beyond this deadline.
        self.table.wake();
        Poll::Pending
    }

    #[inline]
    pub fn now(&self) -> Tick {
        self.table.now()
    }

    /// Moves the deadline to `duration` from now. Takes effect with the next poll.
    #[inline]
    pub fn reset(&mut self, duration: Duration) {
        self.at = self.table.now().after(duration);
    }
}

impl Drop for Deadline {
    fn drop(&mut self) {
        if let Some(slot) = self.slot {
            self.table.0.entries.borrow_mut().try_remove(slot);
        }
    }
}

pin_project! {
    /// The future of [`Deadlines::timeout`].
    pub struct Timeout<F> {
        #[pin]
        future: F,
        deadline: Deadline,
    }
}

/// The error of a [`Timeout`] whose deadline has passed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("timed out")]
pub struct Elapsed;

impl<F: Future> Future for Timeout<F> {
    type Output = Result<F::Output, Elapsed>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(output) = this.future.poll(cx) {
            return Poll::Ready(Ok(output));
        }
        this.deadline.poll_passed(cx).map(|()| Err(Elapsed))
    }
}
