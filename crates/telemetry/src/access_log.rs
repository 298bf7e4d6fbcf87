//! Access log: one line for each request.
//!
//! Each worker formats lines into its own buffer and passes full buffers to one writer thread. If the writer cannot
//! keep up, buffers are dropped and their lines counted; requests never wait for the log.

pub mod custom;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::io::Write;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::{Duration, Instant};

use http::{Method, StatusCode, Version};
use portcullis_settings::Settings;
use portcullis_settings::choices::LogFormat;
use portcullis_settings::log_line::LogLineFormat;
use serde::Serialize;
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;

use custom::{Details, Escape};

/// Buffer size at which a worker passes its lines to the writer. It also does so at each tick.
const BUFFER: usize = 32 * 1024;
/// Length of the writer's queue, in buffers of all workers.
const WAITING: usize = 256;

/// Microseconds, like the gateway's own log.
const TIME: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]Z");

/// One access log line. `docs/admin.md` lists the fields.
#[derive(Serialize)]
pub struct AccessLogEntry<'a> {
    pub client: IpAddr,
    #[serde(serialize_with = "display")]
    pub method: &'a Method,
    /// As sent by the client.
    pub host: &'a str,
    pub path: &'a str,
    #[serde(serialize_with = "display")]
    pub protocol: LoggedProtocol,
    pub tls: bool,
    #[serde(serialize_with = "status")]
    pub status: StatusCode,
    pub bytes: u64,
    #[serde(serialize_with = "seconds")]
    pub duration: Duration,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub ingress: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub upstream: &'a str,
    pub request_id: &'a str,
    /// Why the gateway sent its own response, or why the response was incomplete.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub reason: &'a str,
    /// SPIFFE ID of the client, from its verified certificate.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub source_principal: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    pub destination_principal: &'a str,
    /// The authorization policy that decided, if any.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub policy: &'a str,
    pub user_agent: &'a str,
    /// Only for custom formats.
    #[serde(skip)]
    pub details: Details<'a>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoggedProtocol {
    Http(Version),
    /// TLS that the gateway does not terminate.
    Tls,
    /// A TCP service.
    Tcp,
    /// A session of a UDP service.
    Udp,
}

impl LoggedProtocol {
    /// URL scheme for the log. `tls`: the gateway terminates TLS.
    fn scheme(self, tls: bool) -> &'static str {
        match self {
            Self::Http(_) if tls => "https",
            Self::Http(_) => "http",
            Self::Tls => "tls",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

impl fmt::Display for LoggedProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Http(version) => write!(f, "{version:?}"),
            Self::Tls => f.write_str("TLS"),
            Self::Tcp => f.write_str("TCP"),
            Self::Udp => f.write_str("UDP"),
        }
    }
}

/// Output format.
pub enum Lines {
    Text,
    Json,
    Custom(LogLineFormat, Escape),
}

impl Lines {
    pub fn new(settings: &Settings) -> Self {
        match (&settings.log_format_upstream, settings.log_format) {
            (Some(form), _) if settings.log_format_escape_none => {
                Self::Custom(form.clone(), Escape::Controls)
            }
            (Some(form), _) if settings.log_format_escape_json => Self::Custom(form.clone(), Escape::Json),
            (Some(form), _) => Self::Custom(form.clone(), Escape::Default),
            (None, LogFormat::Text) => Self::Text,
            (None, LogFormat::Json) => Self::Json,
        }
    }
}

/// How long a stopping process waits for the writer.
const LAST_LINES: Duration = Duration::from_secs(1);

enum Message {
    Write(Vec<u8>),
    /// Answered once all earlier buffers are written.
    Flush(SyncSender<()>),
}

/// Log of one worker. Passes its remaining lines to the writer when dropped.
pub struct AccessLog {
    sender: SyncSender<Message>,
    buffer: RefCell<Vec<u8>>,
    lines: Cell<u64>,
    dropped: Arc<AtomicU64>,
    now: RefCell<String>,
}

/// The writer thread. Creates the log of each worker.
pub struct AccessLogs {
    sender: SyncSender<Message>,
    dropped: Arc<AtomicU64>,
}

impl AccessLogs {
    /// Starts the writer thread, which ends when the logs of all workers are dropped.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn start(out: impl Write + Send + 'static) -> std::io::Result<Self> {
        let (sender, receiver) = sync_channel(WAITING);
        std::thread::Builder::new().name("access-log".into()).spawn(move || write_all(&receiver, out))?;
        Ok(Self { sender, dropped: Arc::default() })
    }

    pub fn for_worker(&self) -> AccessLog {
        AccessLog {
            sender: self.sender.clone(),
            buffer: RefCell::default(),
            lines: Cell::new(0),
            dropped: self.dropped.clone(),
            now: RefCell::default(),
        }
    }

    /// Waits until all buffered lines are written, because the writer thread ends with the process.
    pub fn finish(&self) {
        let (written, done) = sync_channel(1);
        let end = Instant::now() + LAST_LINES;
        let mut order = Message::Flush(written);
        while let Err(TrySendError::Full(back)) = self.sender.try_send(order) {
            if Instant::now() >= end {
                return;
            }
            order = back;
            std::thread::sleep(LAST_LINES / 100);
        }
        // An error means that the writer has ended or is stuck: there is nothing more to wait for.
        let _ = done.recv_timeout(LAST_LINES);
    }

    /// Lines dropped because the writer could not keep up.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }
}

impl AccessLog {
    pub fn write(&self, entry: &AccessLogEntry<'_>, lines: &Lines) {
        let mut now = self.now.borrow_mut();
        if now.is_empty() {
            *now = OffsetDateTime::now_utc().format(TIME).unwrap_or_default();
        }
        let mut buffer = self.buffer.borrow_mut();
        // Writing into a vector cannot fail.
        let _ = match lines {
            Lines::Text => write_text(&mut buffer, &now, entry),
            Lines::Json => write_json(&mut buffer, &now, entry),
            Lines::Custom(form, escape) => custom::write(&mut buffer, form, *escape, entry),
        };
        self.lines.set(self.lines.get() + 1);
        if buffer.len() >= BUFFER {
            drop((buffer, now));
            self.flush();
        }
    }

    /// Passes the buffered lines to the writer. Called at each tick of the worker, which also updates the log time.
    pub fn flush(&self) {
        self.now.borrow_mut().clear();
        let lines = self.lines.take();
        if lines == 0 {
            return;
        }
        let full = std::mem::take(&mut *self.buffer.borrow_mut());
        if let Err(TrySendError::Full(_) | TrySendError::Disconnected(_)) =
            self.sender.try_send(Message::Write(full))
        {
            self.dropped.fetch_add(lines, Ordering::Relaxed);
        }
    }
}

impl Drop for AccessLog {
    fn drop(&mut self) {
        self.flush();
    }
}

fn write_all(receiver: &Receiver<Message>, mut out: impl Write) {
    while let Ok(order) = receiver.recv() {
        match order {
            // Standard output may be closed; serving continues without a log.
            Message::Write(buffer) => _ = out.write_all(&buffer).and_then(|()| out.flush()),
            Message::Flush(written) => _ = written.send(()),
        }
    }
}

fn write_text(out: &mut Vec<u8>, now: &str, entry: &AccessLogEntry<'_>) -> std::io::Result<()> {
    let AccessLogEntry { client, method, host, path, protocol, status, bytes, .. } = entry;
    let scheme = protocol.scheme(entry.tls);
    let target = (host.escape_default(), Escaped(path));
    write!(out, "{now} {client} \"{method} {scheme}://{}{} {protocol}\"", target.0, target.1)?;
    let milliseconds = entry.duration.as_secs_f64() * 1e3;
    write!(out, " {} {bytes} {milliseconds:.3}ms", status.as_u16())?;
    for (name, value) in [
        ("ingress", entry.ingress),
        ("upstream", entry.upstream),
        ("reason", entry.reason),
        ("source", entry.source_principal),
        ("destination", entry.destination_principal),
        ("policy", entry.policy),
        ("id", entry.request_id),
    ] {
        if !value.is_empty() {
            write!(out, " {name}={}", Escaped(value))?;
        }
    }
    if !entry.user_agent.is_empty() {
        write!(out, " \"{}\"", Escaped(entry.user_agent))?;
    }
    writeln!(out)
}

fn write_json(out: &mut Vec<u8>, now: &str, entry: &AccessLogEntry<'_>) -> std::io::Result<()> {
    #[derive(Serialize)]
    struct Line<'a> {
        timestamp: &'a str,
        level: &'static str,
        #[serde(flatten)]
        entry: &'a AccessLogEntry<'a>,
    }
    serde_json::to_writer(&mut *out, &Line { timestamp: now, level: "INFO", entry })?;
    out.push(b'\n');
    Ok(())
}

/// Escapes quotes, backslashes and control characters, so that a value cannot forge a line or control a terminal.
struct Escaped<'a>(&'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for part in self.0.split_inclusive(|c: char| c.is_control() || c == '"' || c == '\\') {
            let mut rest = part.chars();
            match rest.next_back() {
                Some(last) if last.is_control() || last == '"' || last == '\\' => {
                    write!(f, "{}{}", rest.as_str(), last.escape_default())?;
                }
                _ => f.write_str(part)?,
            }
        }
        Ok(())
    }
}

fn display<S: serde::Serializer>(value: &impl fmt::Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn status<S: serde::Serializer>(status: &StatusCode, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u16(status.as_u16())
}

fn seconds<S: serde::Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(duration.as_secs_f64())
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, data: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(data);
            Ok(data.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    const HOSTILE: &str = "/a\r\n127.0.0.1 \"GET /forged\x1b[2J";

    pub fn entry() -> AccessLogEntry<'static> {
        AccessLogEntry {
            client: IpAddr::from([192, 0, 2, 1]),
            method: &Method::GET,
            host: "example.com",
            path: HOSTILE,
            protocol: LoggedProtocol::Http(Version::HTTP_2),
            tls: true,
            status: StatusCode::NOT_FOUND,
            bytes: 12,
            duration: Duration::from_micros(1500),
            ingress: "shop/web",
            upstream: "",
            request_id: "0a",
            reason: "no_route",
            source_principal: "",
            destination_principal: "",
            policy: "",
            user_agent: "curl \"x\"",
            details: Details::default(),
        }
    }

    fn lines(format: LogFormat) -> String {
        let mut out = Vec::new();
        match format {
            LogFormat::Text => write_text(&mut out, "now", &entry()).unwrap(),
            LogFormat::Json => write_json(&mut out, "now", &entry()).unwrap(),
        }
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn no_client_can_forge_a_line() {
        for format in [LogFormat::Text, LogFormat::Json] {
            let line = lines(format);
            assert_eq!(line.matches('\n').count(), 1, "{line}");
            assert!(!line.contains(['\r', '\x1b']), "{line}");
        }
        assert!(lines(LogFormat::Text).contains("404 12 1.500ms ingress=shop/web reason=no_route id=0a"));
        let json: serde_json::Value = serde_json::from_str(&lines(LogFormat::Json)).unwrap();
        assert_eq!(json["path"], HOSTILE);
        assert_eq!(json["timestamp"], "now");
        assert_eq!(
            (&json["status"], &json["level"], &json["duration"]),
            (&404.into(), &"INFO".into(), &0.0015.into())
        );
    }

    #[test]
    fn text_lines_omit_empty_fields() {
        let mut out = Vec::new();
        let entry = AccessLogEntry { path: "/", ingress: "", reason: "", user_agent: "", ..entry() };
        write_text(&mut out, "now", &entry).unwrap();
        let line = String::from_utf8(out).unwrap();
        assert_eq!(line, "now 192.0.2.1 \"GET https://example.com/ HTTP/2.0\" 404 12 1.500ms id=0a\n");
    }

    #[test]
    fn times_have_microseconds() {
        let time = |nanoseconds| {
            let time = OffsetDateTime::UNIX_EPOCH + Duration::from_nanos(nanoseconds);
            time.format(TIME).unwrap()
        };
        assert_eq!(time(0), "1970-01-01T00:00:00.000000Z");
        assert_eq!(time(1_120_000_999), "1970-01-01T00:00:01.120000Z");
    }

    #[test]
    fn lines_reach_the_writer_at_a_tick() {
        let sink = Sink::default();
        let logs = AccessLogs::start(sink.clone()).unwrap();
        let log = logs.for_worker();
        log.write(&entry(), &Lines::Text);
        log.flush();
        drop((log, logs));
        while sink.0.lock().unwrap().is_empty() {
            std::thread::yield_now();
        }
        assert!(sink.0.lock().unwrap().ends_with(b"\"\n"));
    }

    #[test]
    fn finish_waits_for_the_last_lines() {
        let sink = Sink::default();
        let logs = AccessLogs::start(sink.clone()).unwrap();
        let log = logs.for_worker();
        log.write(&entry(), &Lines::Text);
        drop(log);
        logs.finish();
        assert!(sink.0.lock().unwrap().ends_with(b"\"\n"));
        // A writer that does not read is not waited for.
        let (sender, _stuck) = sync_channel(0);
        AccessLogs { sender, dropped: Arc::default() }.finish();
    }

    #[test]
    fn dropped_lines_are_counted() {
        let (sender, _stuck) = sync_channel(0);
        let logs = AccessLogs { sender, dropped: Arc::default() };
        let log = logs.for_worker();
        log.write(&entry(), &Lines::Json);
        log.write(&entry(), &Lines::Json);
        log.flush();
        assert_eq!(logs.dropped(), 2);
    }
}
