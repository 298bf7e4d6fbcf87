//! A server that fails in a chosen way, and counts the requests that it has read.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use portcullis_testing::backend::refusing_address;
use socket2::{Domain, Socket, Type};

/// The path that makes [`Failure::CrashesOnOneUrl`] exit.
pub const BUG: &str = "/bug";
const RESTART: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    Stops,
    Hangs,
    /// Reads each request and closes, as do some port forwarders whose server is down.
    Resets,
    Restarts,
    CrashesOnOneUrl,
    /// Closes each connection at once, as does a published container port.
    StopsBehindForwarder,
}

#[derive(Default)]
struct State {
    failure: Option<Failure>,
    listener: Option<Arc<Socket>>,
    connections: Vec<Weak<TcpStream>>,
    paths: Vec<String>,
}

#[derive(Clone)]
pub struct App {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl App {
    pub fn start() -> Self {
        let app = Self {
            address: refusing_address(),
            state: Arc::default(),
        };
        app.listen();
        app
    }

    pub fn fail(&self, failure: Failure) {
        self.state.lock().unwrap().failure = Some(failure);
        match failure {
            Failure::Stops => self.exit(),
            Failure::Restarts => self.restart(),
            Failure::StopsBehindForwarder => self.close_connections(),
            Failure::Hangs | Failure::Resets | Failure::CrashesOnOneUrl => {}
        }
    }

    pub fn deliveries(&self, path: &str) -> usize {
        let state = self.state.lock().unwrap();
        state.paths.iter().filter(|seen| *seen == path).count()
    }

    pub fn is_listening(&self) -> bool {
        self.state.lock().unwrap().listener.is_some()
    }

    fn failure(&self) -> Option<Failure> {
        self.state.lock().unwrap().failure
    }

    fn listen(&self) {
        let listener = Arc::new(Socket::new(Domain::IPV4, Type::STREAM, None).unwrap());
        listener.set_reuse_address(true).unwrap();
        listener.bind(&self.address.into()).unwrap();
        listener.listen(128).unwrap();
        self.state.lock().unwrap().listener = Some(listener.clone());

        let app = self.clone();
        thread::spawn(move || {
            while let Ok((connection, _)) = listener.accept() {
                if app.failure() == Some(Failure::StopsBehindForwarder) {
                    continue;
                }
                let (app, connection) = (app.clone(), Arc::new(TcpStream::from(connection)));
                let handle = Arc::downgrade(&connection);
                app.state.lock().unwrap().connections.push(handle);
                thread::spawn(move || {
                    app.serve(&connection);
                    _ = connection.shutdown(Shutdown::Both);
                });
            }
        });
    }

    fn serve(&self, mut connection: &TcpStream) -> Option<()> {
        let mut reader = BufReader::new(connection);
        loop {
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let path = head.first()?.split(' ').nth(1)?.to_owned();
            self.state.lock().unwrap().paths.push(path.clone());
            let mut body = vec![0; if head[0].starts_with("GET") { 0 } else { 5 }];
            reader.read_exact(&mut body).ok()?;

            match self.failure() {
                Some(Failure::Hangs) => continue,
                Some(Failure::Resets) => return None,
                Some(Failure::CrashesOnOneUrl) if path == BUG => {
                    self.restart();
                    return None;
                }
                _ => {}
            }
            let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", body.len());
            connection
                .write_all(&[head.as_bytes(), &body].concat())
                .ok()?;
        }
    }

    pub fn exit(&self) {
        if let Some(listener) = self.state.lock().unwrap().listener.take() {
            listener.shutdown(Shutdown::Both).unwrap();
        }
        self.close_connections();
    }

    fn close_connections(&self) {
        let connections = std::mem::take(&mut self.state.lock().unwrap().connections);
        for connection in connections.iter().filter_map(Weak::upgrade) {
            _ = connection.shutdown(Shutdown::Both);
        }
    }

    fn restart(&self) {
        self.exit();
        let app = self.clone();
        thread::spawn(move || {
            thread::sleep(RESTART);
            app.listen();
        });
    }
}
