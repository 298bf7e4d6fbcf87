//! Access log: one line for each request.
//!
//! Each worker formats lines into its own buffer and passes full buffers to one writer thread. If
//! the writer cannot keep up or fails, lines are dropped and counted; requests never wait for the
//! log. An ordinary line needs neither `fmt` nor an allocation.

pub mod causes;
pub mod custom;
mod digits;
mod escape;
mod standard;
mod times;
mod writer;

use std::cell::RefCell;
use std::fmt::Display;
use std::fs::File;
use std::io::{Write, stdout};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::{Duration, Instant};

use http::{Method, StatusCode, Version};
use portcullis_base::clock;
use portcullis_base::grpc::GrpcStatus;
use portcullis_base::names::object::ObjectName;
use portcullis_settings::Settings;
use portcullis_settings::choices::LogFormat;
use portcullis_settings::log_line::LogLineFormat;
use portcullis_snippets::facts::UpstreamResponse;

use self::custom::LogDetails;
pub use self::escape::Escape;
use self::times::LogTime;
use self::writer::LineCounts;

/// Buffer size at which a worker passes its lines to the writer. It also does so at each tick.
const BUFFER: usize = 32 * 1024;
/// Extra capacity for the line that fills a buffer.
const BUFFER_HEADROOM: usize = 2 * 1024;
/// The capacity of the writer's queue, in buffers. All workers share it.
const QUEUE_CAPACITY: usize = 256;

/// One access log line. `docs/rules/monitoring.md` lists the fields.
pub struct AccessLogEntry<'a> {
    pub client: IpAddr,
    pub method: &'a Method,
    pub host: &'a [u8],
    pub path: &'a [u8],
    pub protocol: LoggedProtocol,
    pub tls: bool,
    pub status: StatusCode,
    pub grpc_status: Option<GrpcStatus>,
    pub bytes: u64,
    pub duration: Duration,
    pub ingress: Option<&'a ObjectName>,
    pub upstream: Option<LoggedEndpoint<'a>>,
    /// The attempts before the one at `upstream`.
    pub retried: &'a [RetriedAttempt],
    pub request_id: &'a [u8],
    /// Why the gateway sent its own response, or why the response was incomplete.
    pub reason: &'a str,
    /// SPIFFE ID of the client, from its verified certificate.
    pub source_principal: &'a str,
    pub destination_principal: &'a str,
    /// The authorization policy that decided, if any.
    pub policy: Option<&'a ObjectName>,
    pub user_agent: &'a [u8],
    /// Values that only custom formats use.
    pub details: Option<&'a LogDetails<'a>>,
}

/// An attempt that has failed, after which the request was sent again.
#[derive(Clone, Copy, Debug)]
pub struct RetriedAttempt {
    /// `None` for a Unix socket.
    pub address: Option<SocketAddr>,
    pub status: StatusCode,
    /// Empty if the endpoint has responded with `status`.
    pub reason: &'static str,
    pub duration: Duration,
}

impl RetriedAttempt {
    pub fn total_duration(attempts: &[Self]) -> Duration {
        attempts.iter().map(|attempt| attempt.duration).sum()
    }

    /// Describes the attempt that has followed `retried`. `total` is the time of all attempts.
    pub fn followed_by(
        retried: &[Self],
        status: StatusCode,
        address: Option<SocketAddr>,
        total: Option<Duration>,
    ) -> UpstreamResponse {
        UpstreamResponse {
            status,
            address,
            duration: total.map(|total| total.saturating_sub(Self::total_duration(retried))),
            is_retried: false,
        }
    }
}

impl From<&RetriedAttempt> for UpstreamResponse {
    fn from(attempt: &RetriedAttempt) -> Self {
        Self {
            status: attempt.status,
            address: attempt.address,
            duration: Some(attempt.duration),
            is_retried: true,
        }
    }
}

/// The endpoint that a request was forwarded to.
#[derive(Clone, Copy)]
pub enum LoggedEndpoint<'a> {
    Address(SocketAddr),
    /// An endpoint with a name, such as the target of an ExternalName Service.
    Named(&'a dyn Display),
}

impl LoggedEndpoint<'_> {
    fn write(self, out: &mut Vec<u8>, escape: impl Fn(&mut Vec<u8>, &[u8])) {
        match self {
            Self::Address(address) => digits::socket(out, address),
            Self::Named(name) => {
                // The name is written in place, so that it only needs a copy if it must be escaped.
                let start = out.len();
                _ = write!(out, "{name}");
                if !out.get(start..).is_some_and(escape::is_plain) {
                    let raw = out.split_off(start);
                    escape(out, &raw);
                }
            }
        }
    }
}

/// The protocol of a logged request or connection.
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
    /// Returns the URL scheme for the log. `tls` says whether the gateway terminates TLS.
    fn scheme(self, tls: bool) -> &'static str {
        match self {
            Self::Http(_) if tls => "https",
            Self::Http(_) => "http",
            Self::Tls => "tls",
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Http(Version::HTTP_09) => "HTTP/0.9",
            Self::Http(Version::HTTP_10) => "HTTP/1.0",
            Self::Http(Version::HTTP_2) => "HTTP/2.0",
            Self::Http(Version::HTTP_3) => "HTTP/3.0",
            Self::Http(_) => "HTTP/1.1",
            Self::Tls => "TLS",
            Self::Tcp => "TCP",
            Self::Udp => "UDP",
        }
    }
}

/// Output format.
pub enum AccessLogFormat {
    Text,
    Json,
    Custom(LogLineFormat, Escape),
}

impl AccessLogFormat {
    pub fn new(settings: &Settings) -> Self {
        match (settings.log_line(), settings.log_format) {
            (Some(format), _) if settings.log_format_escape_none => {
                Self::Custom(format, Escape::Controls)
            }
            (Some(format), _) if settings.log_format_escape_json => {
                Self::Custom(format, Escape::Json)
            }
            (Some(format), _) => Self::Custom(format, Escape::Default),
            (None, LogFormat::Text) => Self::Text,
            (None, LogFormat::Json) => Self::Json,
        }
    }
}

/// How long a stopping process waits for the writer.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);

/// One worker's access log. Passes its remaining lines to the writer when dropped.
pub struct AccessLog {
    sender: SyncSender<Vec<u8>>,
    pending: RefCell<PendingLines>,
    counts: Arc<LineCounts>,
}

#[derive(Default)]
struct PendingLines {
    buffer: Vec<u8>,
    lines: u64,
    time: LogTime,
}

/// Handle of the writer thread, which creates each worker's log.
pub struct AccessLogs {
    sender: SyncSender<Vec<u8>>,
    counts: Arc<LineCounts>,
}

impl AccessLogs {
    /// Starts the writer thread, which ends when the logs of all workers are dropped. `out` must be
    /// unbuffered, or lost lines are not noticed.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn start(out: impl Write + Send + 'static) -> std::io::Result<Self> {
        Self::with_write_size(writer::PIPE_BUF, out)
    }

    /// Creates a log without a writer, which loses its lines.
    pub fn discarding() -> Self {
        Self {
            sender: sync_channel(0).0,
            counts: Arc::default(),
        }
    }

    /// Like [`Self::start`], for standard output.
    ///
    /// # Errors
    /// Its descriptor could not be copied, or the thread could not be started.
    pub fn standard() -> std::io::Result<Self> {
        let out = File::from(stdout().as_fd().try_clone_to_owned()?);
        // Two generations can share the output. A write to a regular file is atomic at any size,
        // but a write to a pipe only up to `PIPE_BUF`.
        let is_file = out.metadata().is_ok_and(|metadata| metadata.is_file());
        let size = if is_file {
            usize::MAX
        } else {
            writer::PIPE_BUF
        };
        Self::with_write_size(size, out)
    }

    fn with_write_size(size: usize, out: impl Write + Send + 'static) -> std::io::Result<Self> {
        let (sender, receiver) = sync_channel(QUEUE_CAPACITY);
        let counts = Arc::<LineCounts>::default();
        let writer_counts = counts.clone();
        std::thread::Builder::new()
            .name("access-log".into())
            .spawn(move || writer::run(&receiver, out, size, &writer_counts))?;
        Ok(Self { sender, counts })
    }

    pub fn for_worker(&self) -> AccessLog {
        AccessLog {
            sender: self.sender.clone(),
            pending: RefCell::default(),
            counts: self.counts.clone(),
        }
    }

    /// Blocks until the queued lines are written, because the writer thread dies with the process.
    /// Warns if that times out.
    pub fn finish(&self) {
        let started = Instant::now();
        while let lines @ 1.. = self.counts.waiting.load(Ordering::Relaxed) {
            if started.elapsed() >= FINISH_TIMEOUT {
                tracing::warn!(
                    lines,
                    "standard output is too slow, so the last lines of the access log are \
                     dropped: check what receives it"
                );
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Returns the number of lines dropped because the writer could not keep up, or failed.
    pub fn dropped(&self) -> u64 {
        self.counts.dropped.load(Ordering::Relaxed)
    }
}

impl AccessLog {
    pub fn write(&self, entry: &AccessLogEntry<'_>, lines: &AccessLogFormat) {
        let mut pending = self.pending.borrow_mut();
        let PendingLines {
            buffer,
            time,
            lines: count,
        } = &mut *pending;
        time.set(clock::since_epoch());

        // The previous buffer went to the writer, so the first line allocates a new one.
        if *count == 0 {
            buffer.reserve_exact(BUFFER + BUFFER_HEADROOM);
        }

        match lines {
            AccessLogFormat::Text => standard::text(buffer, time, entry),
            AccessLogFormat::Json => standard::json(buffer, time, entry),
            AccessLogFormat::Custom(format, escape) => {
                custom::write(buffer, format, *escape, time, entry)
            }
        }
        *count += 1;

        if buffer.len() >= BUFFER {
            drop(pending);
            self.flush();
        }
    }

    /// Passes the buffered lines to the writer. Called at each tick of the worker.
    pub fn flush(&self) {
        let PendingLines { buffer, lines, .. } = &mut *self.pending.borrow_mut();
        let lines = std::mem::take(lines);
        if lines == 0 {
            return;
        }

        // The lines are counted first, because the writer may subtract them at once.
        self.counts.waiting.fetch_add(lines, Ordering::Relaxed);
        if self.sender.try_send(std::mem::take(buffer)).is_err() {
            self.counts.waiting.fetch_sub(lines, Ordering::Relaxed);
            self.counts.dropped.fetch_add(lines, Ordering::Relaxed);
        }
    }
}

impl Drop for AccessLog {
    fn drop(&mut self) {
        self.flush();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{LazyLock, Mutex};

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

    pub(super) fn entry() -> AccessLogEntry<'static> {
        static INGRESS: LazyLock<ObjectName> = LazyLock::new(|| ObjectName::new("shop", "web"));
        AccessLogEntry {
            grpc_status: None,
            retried: &[],
            client: IpAddr::from([192, 0, 2, 1]),
            method: &Method::GET,
            host: b"example.com",
            path: b"/a\r\n127.0.0.1 \"GET /forged\x1b[2J",
            protocol: LoggedProtocol::Http(Version::HTTP_2),
            tls: true,
            status: StatusCode::NOT_FOUND,
            bytes: 12,
            duration: Duration::from_micros(1500),
            ingress: Some(&INGRESS),
            upstream: None,
            request_id: b"0a",
            reason: "no_route",
            source_principal: "",
            destination_principal: "",
            policy: None,
            user_agent: b"curl \"x\"",
            details: None,
        }
    }

    pub(super) fn time() -> LogTime {
        let mut time = LogTime::default();
        time.set(Duration::new(1_797_916_118, 12_345_678));
        time
    }

    #[test]
    fn lines_reach_the_writer_at_a_tick() {
        let sink = Sink::default();
        let logs = AccessLogs::start(sink.clone()).unwrap();
        let log = logs.for_worker();
        log.write(&entry(), &AccessLogFormat::Text);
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
        log.write(&entry(), &AccessLogFormat::Text);
        drop(log);
        logs.finish();
        assert!(sink.0.lock().unwrap().ends_with(b"\"\n"));
    }

    #[test]
    fn dropped_lines_are_counted() {
        let (sender, _stuck) = sync_channel(0);
        let logs = AccessLogs {
            sender,
            counts: Arc::default(),
        };
        let log = logs.for_worker();
        log.write(&entry(), &AccessLogFormat::Json);
        log.write(&entry(), &AccessLogFormat::Json);
        log.flush();
        assert_eq!(
            (logs.dropped(), logs.counts.waiting.load(Ordering::Relaxed)),
            (2, 0)
        );
    }
}
