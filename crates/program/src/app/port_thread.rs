//! Threads for the admin port and the webhook, which must respond while the control loop compiles.

use std::io;
use std::net::TcpListener;

use tokio::sync::oneshot;

/// Resolves when the port has drained.
pub(super) type Drained = oneshot::Receiver<()>;

/// Runs `serve` in a runtime of its own.
pub(super) fn spawn<F: Future<Output = ()>>(
    name: &str,
    listener: TcpListener,
    serve: impl FnOnce(tokio::net::TcpListener) -> F + Send + 'static,
) -> io::Result<Drained> {
    let (done, drained) = oneshot::channel();
    let (started, result) = std::sync::mpsc::channel();
    std::thread::Builder::new().name(name.into()).spawn(move || {
        let opened = tokio::runtime::Builder::new_current_thread().enable_all().build().and_then(|runtime| {
            let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
            Ok((runtime, listener))
        });
        match opened {
            Ok((runtime, listener)) => {
                let _ = started.send(Ok(()));
                runtime.block_on(serve(listener));
                let _ = done.send(());
            }
            Err(error) => drop(started.send(Err(error))),
        }
    })?;
    result.recv().map_err(io::Error::other)??;
    Ok(drained)
}
