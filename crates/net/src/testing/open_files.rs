//! The tests of a suite share one process, and so one open-file limit, which is usually 1,024.

use std::cell::RefCell;
use std::net::{Ipv4Addr, TcpListener};

use parking_lot::{Mutex, MutexGuard};
use rustix::net::{Shutdown, shutdown};
use rustix::process::{Resource, getrlimit, setrlimit};

/// Listens on loopback until the calling thread, and so its test, ends. From then on `accept`
/// fails, which lets the server's thread exit and close its files.
pub fn listen_during_test() -> TcpListener {
    thread_local! {
        static LISTENERS: RefCell<Vec<ShutdownOnDrop>> = RefCell::default();
    }

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let handle = ShutdownOnDrop(listener.try_clone().expect("a descriptor"));
    LISTENERS.with_borrow_mut(|listeners| listeners.push(handle));
    listener
}

struct ShutdownOnDrop(TcpListener);

impl Drop for ShutdownOnDrop {
    fn drop(&mut self) {
        let _ = shutdown(&self.0, Shutdown::Both);
    }
}

/// Serializes the tests that open 150 to 500 files. Such a test holds the result while it runs.
pub fn reserve_hundreds() -> Reservation {
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock();
    Reservation { _turn }
}

/// May be held across an `await`, because each test has a thread of its own.
pub struct Reservation {
    _turn: MutexGuard<'static, ()>,
}

/// Raises the process's open-file limit, for an ignored test that needs more than the usual limit.
#[track_caller]
pub fn require(files: u64) {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < files) {
        limit.current = Some(files);
        let is_raised = setrlimit(Resource::Nofile, limit).is_ok();
        assert!(is_raised, "raise `ulimit -Hn` to {files}");
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;
    use std::thread;

    use super::*;

    #[test]
    fn a_listener_ends_with_its_thread() {
        let running = listen_during_test();
        let ended = thread::spawn(listen_during_test).join().unwrap();

        let errors = [running, ended].map(|listener| {
            listener.set_nonblocking(true).unwrap();
            listener.accept().unwrap_err().kind()
        });
        assert_eq!(errors, [ErrorKind::WouldBlock, ErrorKind::InvalidInput]);
    }
}
