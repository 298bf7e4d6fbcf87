//! Lets established connections go on while many clients start handshakes.
//!
//! A step of a handshake takes ten times as long as a request, and the runtime runs all tasks that
//! are ready before it polls the sockets again. So only a few steps run between two polls, and the
//! others wait in order.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

use tokio::sync::Semaphore;
use tokio::task::{spawn_local, yield_now};

/// Between two polls of the sockets. With 4, others wait a fifth less, and handshakes cost up to 6
/// % more.
const STEPS: usize = 8;

/// Limits the handshake steps of one worker between two polls of its sockets.
pub struct Pace {
    turns: Rc<Semaphore>,
    taken: Cell<usize>,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            turns: Rc::new(Semaphore::new(STEPS)),
            taken: Cell::new(0),
        }
    }
}

impl Pace {
    /// Runs `future`, and waits for a turn before each poll of it.
    pub async fn run<F: Future>(&self, mut future: Pin<&mut F>) -> F::Output {
        loop {
            self.take_turn().await;

            // Poll the future once. When it wakes the task, it has to queue for a new turn.
            let mut was_polled = false;
            let step = poll_fn(|cx| {
                if mem::replace(&mut was_polled, true) {
                    Poll::Ready(None)
                } else {
                    future.as_mut().poll(cx).map(Some)
                }
            });
            if let Some(output) = step.await {
                return output;
            }
        }
    }

    /// Waits for the turn of a single step, which must follow at once.
    pub async fn take_turn(&self) {
        // The semaphore is never closed.
        let Ok(turn) = self.turns.acquire().await else {
            return;
        };
        turn.forget();

        // The last step of a round returns the turns of all.
        self.taken.set((self.taken.get() + 1) % STEPS);
        if self.taken.get() == 0 {
            let turns = self.turns.clone();
            spawn_local(async move {
                // Continues after the runtime has polled the sockets.
                yield_now().await;
                turns.add_permits(STEPS);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::future::ready;
    use std::io::Write;
    use std::pin::pin;

    use tokio::net::UnixStream;
    use tokio::sync::oneshot;
    use tokio::task::{JoinHandle, LocalSet};

    use super::*;

    fn start<T: 'static>(
        pace: &Rc<Pace>,
        future: impl Future<Output = T> + 'static,
    ) -> JoinHandle<T> {
        let pace = pace.clone();
        spawn_local(async move { pace.run(pin!(future)).await })
    }

    #[test]
    fn a_readable_socket_waits_for_few_steps_and_those_keep_their_order() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build_local(Default::default());
        runtime.unwrap().block_on(async {
            let (pace, done) = (Rc::default(), Rc::new(RefCell::new(Vec::new())));
            let (client, server) = std::os::unix::net::UnixStream::pair().unwrap();
            server.set_nonblocking(true).unwrap();
            let (client, server, seen) = (
                Rc::new(client),
                UnixStream::from_std(server).unwrap(),
                done.clone(),
            );
            let request =
                spawn_local(async move { server.readable().await.map(|()| seen.borrow().len()) });
            let steps = (0..500).map(|number| {
                let (client, done) = (client.clone(), done.clone());
                start(&pace, async move {
                    if number == 100 {
                        (&*client).write_all(b"request").unwrap();
                    }
                    done.borrow_mut().push(number);
                })
            });
            for step in steps.collect::<Vec<_>>() {
                step.await.unwrap();
            }
            let served_after = request.await.unwrap().unwrap();
            assert!(
                (101..=100 + 2 * STEPS).contains(&served_after),
                "{served_after}"
            );
            assert!(done.borrow().iter().copied().eq(0..500));
        });
    }

    #[tokio::test]
    async fn futures_that_stall_or_are_dropped_take_no_turns_from_others() {
        let all = async {
            let pace = Rc::default();
            let (senders, stalled): (Vec<_>, Vec<_>) = (0..10 * STEPS)
                .map(|_| oneshot::channel::<()>())
                .map(|(sender, receiver)| (sender, start(&pace, receiver)))
                .unzip();
            for dropped in stalled.iter().step_by(3) {
                dropped.abort();
                yield_now().await;
            }
            for number in 0..10 * STEPS {
                assert_eq!(start(&pace, ready(number)).await.unwrap(), number);
            }
            senders.into_iter().for_each(|sender| _ = sender.send(()));
            for (number, task) in stalled.into_iter().enumerate() {
                assert_eq!(task.await.is_ok(), number % 3 != 0);
            }
        };
        LocalSet::new().run_until(all).await;
    }
}
