//! OCSP responder with configurable behavior.

use std::collections::HashMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use portcullis_base::clock::Timestamp;
use portcullis_certs::ocsp::request::EncodedOcspRequest;
use portcullis_certs::ocsp::testing::{Ca, Issued, UnsignedResponse};
use portcullis_testing::open_files;
use rustls_pki_types::CertificateDer;

use super::now;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ResponderMode {
    /// "Good", valid for this number of seconds.
    Good(i64),
    Revoked,
    /// "Good" since an hour ago and for another hour, like a cache.
    Cached,
    /// 503 without a body.
    Down,
    /// An endless body.
    Endless,
    /// No response until the behavior changes.
    Silent,
}

/// A responder that runs until the test ends.
pub struct Responder {
    pub url: String,
    shared: Arc<Shared>,
}

struct Shared {
    ca: Arc<Ca>,
    manner: Mutex<ResponderMode>,
    changed: Condvar,
    delay: Duration,
    /// The certificates, keyed by OCSP request.
    leaves: Mutex<HashMap<Vec<u8>, CertificateDer<'static>>>,
    connections: AtomicUsize,
}

impl Responder {
    pub fn start(ca: &Arc<Ca>, manner: ResponderMode, delay: Duration) -> Self {
        let listener = open_files::listen_during_test();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let shared = Arc::new(Shared {
            ca: ca.clone(),
            manner: Mutex::new(manner),
            changed: Condvar::new(),
            delay,
            leaves: Mutex::default(),
            connections: AtomicUsize::new(0),
        });
        let served = shared.clone();
        thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                served.connections.fetch_add(1, Ordering::SeqCst);
                let served = served.clone();
                // Many tests cancel requests.
                thread::spawn(move || served.answer(stream));
            }
        });
        Self { url, shared }
    }

    /// Accepts requests for this certificate.
    pub fn knows(&self, leaf: &Issued) {
        let request = EncodedOcspRequest::new(&leaf.der, &self.shared.ca.der).unwrap();
        self.shared
            .leaves
            .lock()
            .unwrap()
            .insert(request.der().to_vec(), leaf.der.clone());
    }

    pub fn behave(&self, manner: ResponderMode) {
        *self.shared.manner.lock().unwrap() = manner;
        self.shared.changed.notify_all();
    }

    pub fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::SeqCst)
    }
}

impl Shared {
    fn answer(&self, mut stream: TcpStream) -> std::io::Result<()> {
        let request = read_request(&mut stream)?;
        thread::sleep(self.delay);
        let is_silent = |manner: &mut ResponderMode| *manner == ResponderMode::Silent;
        let manner = *self
            .changed
            .wait_while(self.manner.lock().unwrap(), is_silent)
            .unwrap();
        let leaf = self.leaves.lock().unwrap().get(&request).cloned();
        let sign = |answer: fn(
            &CertificateDer<'_>,
            &CertificateDer<'_>,
            Timestamp,
        ) -> UnsignedResponse,
                    age: i64,
                    validity: i64| {
            let leaf = leaf.as_ref().unwrap();
            let answer =
                answer(leaf, &self.ca.der, now()).window(now() - age, Some(now() + validity));
            answer.sign(&self.ca.signer())
        };
        match manner {
            ResponderMode::Good(_) | ResponderMode::Revoked | ResponderMode::Cached
                if leaf.is_none() =>
            {
                respond(&mut stream, "404 Not Found", b"")
            }
            ResponderMode::Good(validity) => respond(
                &mut stream,
                "200 OK",
                &sign(UnsignedResponse::good, 0, validity),
            ),
            ResponderMode::Revoked => respond(
                &mut stream,
                "200 OK",
                &sign(UnsignedResponse::revoked, 0, 3600),
            ),
            ResponderMode::Cached => respond(
                &mut stream,
                "200 OK",
                &sign(UnsignedResponse::good, 3600, 3600),
            ),
            ResponderMode::Down | ResponderMode::Silent => {
                respond(&mut stream, "503 Service Unavailable", b"")
            }
            ResponderMode::Endless => {
                stream.write_all(
                    b"HTTP/1.1 200 OK\r\nContent-Type: application/ocsp-response\r\n\r\n",
                )?;
                loop {
                    stream.write_all(&[0x30; 4096])?;
                    thread::sleep(Duration::from_millis(1));
                }
            }
        }
    }
}

fn respond(stream: &mut TcpStream, status: &str, body: &[u8]) -> std::io::Result<()> {
    let length = body.len();
    write!(
        stream,
        "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n"
    )?;
    stream.write_all(body)
}

fn read_request(stream: &mut TcpStream) -> std::io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let head = loop {
        let mut chunk = [0; 4096];
        let read = stream.read(&mut chunk)?;
        if read == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        bytes.extend_from_slice(&chunk[..read]);
        if let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") {
            break end + 4;
        }
    };
    let text = String::from_utf8_lossy(&bytes[..head]).into_owned();
    let path = text.split(' ').nth(1).unwrap_or_default();
    if text.starts_with("GET ") {
        let encoded = path.trim_start_matches('/');
        let base64: Vec<u8> = percent_encoding::percent_decode_str(encoded).collect();
        return Ok(BASE64_STANDARD.decode(base64).unwrap_or_default());
    }
    let length = text.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case("content-length")
            .then(|| value.trim().parse::<usize>().ok())?
    });
    let mut body = bytes.split_off(head);
    let mut rest = vec![0; length.unwrap_or(0).saturating_sub(body.len())];
    stream.read_exact(&mut rest)?;
    body.extend(rest);
    Ok(body)
}
