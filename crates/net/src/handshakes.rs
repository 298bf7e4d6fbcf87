//! Limit for concurrent TLS handshakes on one worker. When it is reached, the oldest handshake is evicted: a normal
//! client finishes in milliseconds and is never the oldest of hundreds, so clients that stall handshakes only displace
//! each other.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::task::{Poll, Waker};

/// Handshakes in progress, oldest first.
#[derive(Default)]
pub struct Handshakes(RefCell<VecDeque<Weak<Slot>>>);

#[derive(Default)]
struct Slot {
    evicted: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

/// The handshake was evicted to make room for newer ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("handshake evicted: too many newer handshakes are in progress")]
pub struct HandshakeEvicted;

impl Handshakes {
    /// Runs one handshake; at most `limit` run at a time.
    pub async fn run<T>(
        &self,
        limit: usize,
        handshake: impl Future<Output = T>,
    ) -> Result<T, HandshakeEvicted> {
        let slot = self.enter(limit);
        let mut handshake = pin!(handshake);
        poll_fn(|cx| {
            if let Poll::Ready(done) = handshake.as_mut().poll(cx) {
                return Poll::Ready(Ok(done));
            }
            if slot.evicted.get() {
                return Poll::Ready(Err(HandshakeEvicted));
            }
            let mut waker = slot.waker.borrow_mut();
            match &mut *waker {
                Some(waker) => waker.clone_from(cx.waker()),
                None => *waker = Some(cx.waker().clone()),
            }
            Poll::Pending
        })
        .await
    }

    fn enter(&self, limit: usize) -> Rc<Slot> {
        let mut slots = self.0.borrow_mut();
        // Finished handshakes stay listed until they reach the front or the list is full.
        while slots.front().is_some_and(|slot| slot.strong_count() == 0) {
            slots.pop_front();
        }
        if slots.len() >= limit.max(1) {
            slots.retain(|slot| slot.strong_count() > 0);
        }
        while slots.len() >= limit.max(1) {
            if let Some(oldest) = slots.pop_front().and_then(|slot| slot.upgrade()) {
                oldest.evicted.set(true);
                if let Some(waker) = oldest.waker.take() {
                    waker.wake();
                }
            }
        }
        let slot = Rc::new(Slot::default());
        slots.push_back(Rc::downgrade(&slot));
        slot
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn the_oldest_handshake_is_evicted() {
        let handshakes = Handshakes::default();
        let (first, second, third) = tokio::join!(
            handshakes.run(2, pending::<()>()),
            async {
                tokio::time::timeout(std::time::Duration::from_millis(50), handshakes.run(2, pending::<()>()))
                    .await
            },
            async {
                tokio::task::yield_now().await;
                handshakes.run(2, ready(3)).await
            },
        );
        assert_eq!(first, Err(HandshakeEvicted));
        assert!(second.is_err(), "the newer one continued");
        assert_eq!(third, Ok(3));
    }

    #[tokio::test]
    async fn finished_handshakes_do_not_count() {
        let handshakes = Handshakes::default();
        for n in 0..100 {
            assert_eq!(handshakes.run(1, ready(n)).await, Ok(n));
        }
        assert!(handshakes.0.borrow().len() <= 1);
    }
}
