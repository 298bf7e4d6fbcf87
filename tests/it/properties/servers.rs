//! Servers behind the gateway. They record each request under the number of the probe that caused
//! it.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::message::Request;

/// The request header with a probe's number.
pub const PROBE: &str = "x-probe";

#[derive(Clone)]
pub struct Arrival {
    pub server: &'static str,
    pub request: Request,
}

impl fmt::Display for Arrival {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Request {
            method,
            target,
            fields,
            trailers,
            ..
        } = &self.request;
        write!(
            f,
            "{} received {method} {target} {:?}, trailers {:?}",
            self.server, fields.0, trailers.0
        )
    }
}

/// A status, and header lines that each end with CRLF.
type Reply = (u16, &'static str);

#[derive(Default)]
pub struct Servers {
    backends: HashMap<&'static str, Backend>,
    arrivals: Arc<Mutex<HashMap<usize, Vec<Arrival>>>>,
}

impl Servers {
    /// Starts servers that respond with 200.
    pub fn start(names: &[&'static str]) -> Self {
        names.iter().fold(Self::default(), |servers, name| {
            servers.with(name, |_| (200, ""))
        })
    }

    /// Adds a server with a custom reply. A request is recorded before it is answered.
    pub fn with(mut self, server: &'static str, reply: fn(&Request) -> Reply) -> Self {
        let arrivals = self.arrivals.clone();
        let backend = Backend::on_request(move |request, wire| {
            if let Some(probe) = request.field(PROBE).and_then(|number| number.parse().ok()) {
                let arrival = Arrival {
                    server,
                    request: request.clone(),
                };
                arrivals
                    .lock()
                    .unwrap()
                    .entry(probe)
                    .or_default()
                    .push(arrival);
            }
            let (status, fields) = reply(request);
            let head = format!(
                "HTTP/1.1 {status} \r\nX-Server: {server}\r\n{fields}Content-Length: 0\r\n\r\n"
            );
            wire.send(head).map_or(After::Close, |()| After::KeepAlive)
        });
        self.backends.insert(server, backend);
        self
    }

    pub fn address(&self, server: &str) -> SocketAddr {
        self.backends[server].address()
    }

    pub fn arrivals(&self, probe: usize) -> Vec<Arrival> {
        self.arrivals
            .lock()
            .unwrap()
            .get(&probe)
            .cloned()
            .unwrap_or_default()
    }
}

pub fn has_cookie(request: &Request, cookie: &str) -> bool {
    request
        .fields
        .all("cookie")
        .flat_map(|line| line.split(';'))
        .any(|pair| pair.trim() == cookie)
}
