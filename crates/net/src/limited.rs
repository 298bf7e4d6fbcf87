//! Listener with a connection limit, for ports with few clients: the admin ports and the webhook.
//! Further connections wait in the kernel's queue. Accept errors are logged and never stop the
//! listener.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;

/// Pause after a failed `accept`, for example when no file descriptor is left.
const PAUSE: Duration = Duration::from_millis(100);

/// A TCP listener that only accepts while it is below its connection limit.
pub struct LimitedListener {
    listener: TcpListener,
    permits: Arc<Semaphore>,
    /// Port name for the log.
    port: &'static str,
}

impl LimitedListener {
    pub fn new(listener: TcpListener, connections: usize, port: &'static str) -> Self {
        Self {
            listener,
            permits: Arc::new(Semaphore::new(connections)),
            port,
        }
    }

    /// Returns the next connection and its permit, which must be kept until the connection closes.
    /// Cancel-safe.
    pub async fn accept(&self) -> (TcpStream, OwnedSemaphorePermit) {
        // The semaphore is never closed.
        let Ok(permit) = self.permits.clone().acquire_owned().await else {
            pending().await
        };
        loop {
            match self.listener.accept().await {
                Ok((stream, _)) => return (stream, permit),
                Err(error) => {
                    tracing::warn!(%error, port = self.port, "cannot accept a connection, trying again");
                    sleep(PAUSE).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::eventually_async;

    #[tokio::test]
    async fn connections_beyond_the_limit_wait() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let listener = LimitedListener::new(listener, 1, "test");
        let _clients = [
            TcpStream::connect(address).await.unwrap(),
            TcpStream::connect(address).await.unwrap(),
        ];
        let (_first, permit) = listener.accept().await;
        let second = tokio::spawn(async move { listener.accept().await });
        tokio::task::yield_now().await;
        assert!(!second.is_finished(), "there is no permit yet");
        drop(permit);
        eventually_async("the second connection to be accepted", async || {
            second.is_finished()
        })
        .await;
    }
}
