//! The gateway's own log on standard error, as text or JSON. Level and format can change at run
//! time.
//!
//! All modules log through `tracing`. Lines go to a writer thread; if its queue is full, they are
//! dropped, so that nothing waits for the log. A line that repeats is written a few times and then
//! only counted, so that one broken client cannot fill a disk. Libraries log warnings and errors
//! only, because their debug output can contain headers and keys.

mod journal;

use std::collections::HashMap;
use std::io::{self, Write};
use std::sync::mpsc::{Receiver, Sender, SyncSender, channel, sync_channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use portcullis_base::text::printable_json;
use portcullis_settings::Settings;
use portcullis_settings::choices::{LogFormat, LogLevel};
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::{Registry, fmt, reload};

use self::journal::LogDestination;

/// The capacity of the writer's queue, in lines.
const QUEUE_CAPACITY: usize = 4096;
/// Log target for messages that list many objects, one line each. It allows [`MAX_IN_BULK`] lines
/// per `WINDOW`.
pub const IN_BULK: &str = "portcullis::in_bulk";
/// The most lines that a caller may write to [`IN_BULK`] at once.
pub const MAX_IN_BULK: usize = 100;
/// Log target for the lines that explain a handshake or a request.
pub const TRAFFIC: &str = "portcullis::traffic";
/// The most lines that one log statement may write per [`WINDOW`].
const BURST: u32 = 20;
/// The limit per window for statements with the [`IN_BULK`] target.
const BULK_BURST: u32 = MAX_IN_BULK as u32;
/// The limit per window for [`TRAFFIC`]. A browser sends hundreds of requests for one page.
const TRAFFIC_BURST: u32 = 1000;
/// Lines that each namespace may write after the burst is used up, so that a noisy namespace cannot
/// suppress them.
const RESERVE_PER_NAMESPACE: u32 = 3;
/// The most namespaces with a reserve, for one statement.
const MAX_RESERVES: usize = 32;
/// Fields whose value ends with `NAMESPACE/NAME`.
const OBJECT_FIELDS: [&str; 5] = ["object", "backend", "secret", "config_map", "what"];
const WINDOW: Duration = Duration::from_secs(10);
/// How long a stopping process waits for the writer.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

type FormatLayer = Box<dyn Layer<Registry> + Send + Sync>;
type ReloadableFormat = reload::Layer<FormatLayer, Registry>;

/// Handle of the running log. Writes the remaining lines when dropped.
pub struct Logging {
    level: Box<dyn Fn(Targets) + Send>,
    format: reload::Handle<FormatLayer, Registry>,
    out: LogQueue,
}

/// Why the log could not be started.
#[derive(Debug, thiserror::Error)]
pub enum LoggingError {
    #[error("the log is already started")]
    Started,
    #[error("cannot start the log thread: {0}")]
    Thread(#[from] io::Error),
}

impl Logging {
    /// Starts to log to standard error.
    ///
    /// # Errors
    /// Another `tracing` subscriber is installed, or the thread could not be started.
    pub fn start(settings: &Settings) -> Result<Self, LoggingError> {
        let (subscriber, logging) = Self::new(settings, io::stderr(), LogDestination::detect())?;
        tracing::subscriber::set_global_default(subscriber).map_err(|_| LoggingError::Started)?;
        Ok(logging)
    }

    /// Starts the writer for `out`. Returns the subscriber to install, and the handle that changes
    /// its level and format later.
    fn new(
        settings: &Settings,
        out: impl Write + Send + 'static,
        destination: LogDestination,
    ) -> Result<(impl Subscriber + Send + Sync + 'static, Self), LoggingError> {
        let out = LogQueue::start(out, destination)?;
        let (lines, format_handle): (ReloadableFormat, _) =
            reload::Layer::new(format_layer(settings.log_format, &out));
        let (level_filter, level_handle) = reload::Layer::new(targets(settings.log_level));
        let subscriber = Registry::default()
            .with(lines)
            .with(level_filter)
            .with(RepeatLimiter::default());

        let set_level = move |targets| {
            // Fails only if the subscriber has been dropped.
            let _ = level_handle.reload(targets);
        };
        let logging = Self {
            level: Box::new(set_level),
            format: format_handle,
            out,
        };
        Ok((subscriber, logging))
    }

    /// Applies the level and format of `settings`.
    pub fn set(&self, settings: &Settings) {
        (self.level)(targets(settings.log_level));
        let _ = self
            .format
            .reload(format_layer(settings.log_format, &self.out));
    }

    /// Waits up to a second until the lines logged so far are written.
    pub fn flush(&self) {
        self.out.flush();
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        self.out.flush();
    }
}

/// Returns whether `log-level` includes debug lines. It costs one relaxed atomic load.
#[inline]
pub fn is_debug() -> bool {
    LevelFilter::current() >= LevelFilter::DEBUG
}

/// Returns the log filter: `level` for the gateway's crates, and at most warnings for libraries,
/// whose debug output can contain headers and keys.
fn targets(level: LogLevel) -> Targets {
    let level = match level {
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    };
    Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        // Every crate name in the workspace starts with this prefix.
        .with_target("portcullis", level)
        // Any client can trigger warnings in the QUIC library, and so could fill the log.
        .with_target("quinn_proto", LevelFilter::ERROR)
        // Any DNS server can trigger resolver messages. The gateway reports a failed lookup itself,
        // and names the backend.
        .with_target("hickory", LevelFilter::OFF)
        // The Kubernetes library quotes URLs and responses, which can contain secrets.
        .with_target("kube_client", LevelFilter::OFF)
}

fn format_layer(format: LogFormat, out: &LogQueue) -> FormatLayer {
    let layer = fmt::layer()
        .with_ansi(false)
        .with_target(false)
        .with_writer(out.clone());
    match (format, out.destination) {
        (LogFormat::Text, LogDestination::Stream) => layer.boxed(),
        (LogFormat::Text, LogDestination::Journal) => layer.without_time().boxed(),
        // Programs read these lines, so they have the same fields everywhere.
        (LogFormat::Json, _) => layer.json().flatten_event(true).boxed(),
    }
}

/// Sends lines to the writer thread.
#[derive(Clone)]
struct LogQueue {
    queue: SyncSender<LogMessage>,
    destination: LogDestination,
}

/// Writes one line to the queue.
struct LineWriter<'a> {
    queue: &'a SyncSender<LogMessage>,
    prefix: &'static str,
}

enum LogMessage {
    Line(Vec<u8>),
    /// Answered once all earlier lines are written.
    Flush(Sender<()>),
}

impl LogQueue {
    fn start(out: impl Write + Send + 'static, destination: LogDestination) -> io::Result<Self> {
        let (sender, receiver) = sync_channel(QUEUE_CAPACITY);
        std::thread::Builder::new()
            .name("log".into())
            .spawn(move || write_all(&receiver, out))?;
        Ok(Self {
            queue: sender,
            destination,
        })
    }

    fn flush(&self) {
        let (done, wait) = channel();
        if self.queue.try_send(LogMessage::Flush(done)).is_ok() {
            let _ = wait.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

fn write_all(receiver: &Receiver<LogMessage>, mut out: impl Write) {
    while let Ok(message) = receiver.recv() {
        // Standard error may be closed; serving continues without a log.
        let _ = match message {
            LogMessage::Line(line) => out.write_all(&line),
            LogMessage::Flush(done) => {
                let _ = done.send(());
                out.flush()
            }
        };
    }
}

impl<'a> MakeWriter<'a> for LogQueue {
    type Writer = LineWriter<'a>;

    fn make_writer(&'a self) -> LineWriter<'a> {
        LineWriter {
            queue: &self.queue,
            prefix: "",
        }
    }

    fn make_writer_for(&'a self, metadata: &Metadata<'_>) -> LineWriter<'a> {
        LineWriter {
            queue: &self.queue,
            prefix: self.destination.prefix(*metadata.level()),
        }
    }
}

impl Write for LineWriter<'_> {
    /// Queues one line, escaped because any message or field can contain user-controlled text.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(line);
        let text = printable_json(text.strip_suffix('\n').unwrap_or(&text));
        let text = format!("{}{text}\n", self.prefix);
        // Drops the line if the queue is full.
        let _ = self.queue.try_send(LogMessage::Line(text.into_bytes()));
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits each log statement to [`BURST`] lines per [`WINDOW`], or to the burst of its target.
#[derive(Default)]
struct RepeatLimiter(Mutex<HashMap<Identifier, Window>>);

struct Window {
    started: Instant,
    written: u32,
    /// Lines beyond the burst, by namespace.
    reserves: HashMap<String, u32>,
    held_back: u64,
}

impl Window {
    fn new(started: Instant) -> Self {
        Self {
            started,
            written: 0,
            reserves: HashMap::new(),
            held_back: 0,
        }
    }

    fn take_reserve(&mut self, namespace: String) -> bool {
        if self.reserves.len() >= MAX_RESERVES && !self.reserves.contains_key(&namespace) {
            return false;
        }

        let used = self.reserves.entry(namespace).or_default();
        *used = used.saturating_add(1);
        *used <= RESERVE_PER_NAMESPACE
    }
}

impl RepeatLimiter {
    /// Limits a log statement to `burst` lines per window. Returns whether to write this line, and
    /// how many suppressed lines to report before it.
    fn admit(
        &self,
        statement: Identifier,
        burst: u32,
        namespace: impl FnOnce() -> Option<String>,
        now: Instant,
    ) -> (bool, u64) {
        let mut windows = self.0.lock();
        let window = windows.entry(statement).or_insert_with(|| Window::new(now));

        // The first line of a new window reports how many lines the previous window suppressed.
        if now.saturating_duration_since(window.started) >= WINDOW {
            let held_back = window.held_back;
            *window = Window {
                written: 1,
                ..Window::new(now)
            };
            return (true, held_back);
        }

        // After the burst, each namespace has a small reserve, so that a noisy one hides no other.
        let admitted = window.written < burst
            || namespace().is_some_and(|namespace| window.take_reserve(namespace));
        if admitted {
            window.written += 1;
        } else {
            window.held_back += 1;
        }
        (admitted, 0)
    }
}

/// Returns the namespace of the object that a line is about.
fn event_namespace(event: &Event<'_>) -> Option<String> {
    struct Namespace(Option<String>);
    impl Visit for Namespace {
        fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
            if self.0.is_none() && OBJECT_FIELDS.contains(&field.name()) {
                let object = format!("{value:?}");
                let before_name = object.rsplit_once('/').map(|(before, _)| before);
                self.0 = before_name
                    .and_then(|before| before.rsplit([' ', '/']).next())
                    .map(str::to_owned);
            }
        }
    }

    let mut namespace = Namespace(None);
    event.record(&mut namespace);
    namespace.0
}

impl<S: Subscriber> Layer<S> for RepeatLimiter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        let burst = match metadata.target() {
            IN_BULK => BULK_BURST,
            TRAFFIC => TRAFFIC_BURST,
            _ => BURST,
        };
        let (admitted, held_back) = self.admit(
            metadata.callsite(),
            burst,
            || event_namespace(event),
            Instant::now(),
        );

        if held_back > 0 {
            let place = format_args!(
                "{}:{}",
                metadata.file().unwrap_or("?"),
                metadata.line().unwrap_or(0)
            );
            tracing::warn!(held_back, %place, "suppressed repeated log lines like the next one");
        }
        admitted
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[derive(Clone, Default)]
    struct Sink(Arc<Mutex<Vec<u8>>>);

    impl Write for Sink {
        fn write(&mut self, data: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(data);
            Ok(data.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns the log output of `log`.
    fn written(settings: &Settings, log: impl FnOnce(&Logging)) -> String {
        written_to(LogDestination::Stream, settings, log)
    }

    fn written_to(
        destination: LogDestination,
        settings: &Settings,
        log: impl FnOnce(&Logging),
    ) -> String {
        let sink = Sink::default();
        let (subscriber, logging) = Logging::new(settings, sink.clone(), destination).unwrap();
        tracing::subscriber::with_default(subscriber, || log(&logging));
        drop(logging);
        String::from_utf8(sink.0.lock().clone()).unwrap()
    }

    #[test]
    fn level_and_format_change_at_run_time() {
        let text = written(&Settings::default(), |logging| {
            tracing::debug!("too detailed");
            tracing::info!(port = 80, "first");
            let json = Settings {
                log_level: LogLevel::Debug,
                log_format: LogFormat::Json,
                ..Settings::default()
            };
            logging.set(&json);
            tracing::debug!(port = 443, "second");
        });
        let lines: Vec<_> = text.lines().collect();
        assert_eq!(lines.len(), 2, "{text}");
        assert!(
            lines[0].contains(" INFO ") && lines[0].ends_with("first port=80"),
            "{text}"
        );
        let json: serde_json::Value = serde_json::from_str(lines[1]).unwrap();
        assert_eq!(
            (&json["level"], &json["message"], &json["port"]),
            (&"DEBUG".into(), &"second".into(), &443.into())
        );
    }

    #[test]
    fn the_journal_gets_priorities_and_no_second_timestamp() {
        let settings = Settings {
            log_level: LogLevel::Debug,
            ..Settings::default()
        };
        let text = written_to(LogDestination::Journal, &settings, |_| {
            tracing::error!("a");
            tracing::warn!("b");
            tracing::info!("c");
            tracing::debug!("d");
        });
        assert_eq!(text, "<3>ERROR a\n<4> WARN b\n<6> INFO c\n<7>DEBUG d\n");
    }

    #[test]
    fn json_keeps_its_fields_in_the_journal() {
        let settings = Settings {
            log_format: LogFormat::Json,
            ..Settings::default()
        };
        let text = written_to(LogDestination::Journal, &settings, |_| tracing::error!("a"));
        assert!(text.starts_with(r#"<3>{"timestamp":"#), "{text}");
    }

    #[test]
    fn debug_output_of_libraries_is_not_logged() {
        let settings = Settings {
            log_level: LogLevel::Trace,
            ..Settings::default()
        };
        let text = written(&settings, |_| {
            tracing::trace!(target: "h2::codec", "authorization: Bearer abc");
            tracing::warn!(target: "h2::codec", "worth a line");
            tracing::trace!("own");
        });
        assert!(!text.contains("Bearer"), "{text}");
        assert!(
            text.contains("worth a line") && text.contains("own"),
            "{text}"
        );
    }

    #[test]
    fn repeated_lines_are_suppressed() {
        let text = written(&Settings::default(), |_| {
            (0..1000).for_each(|client| tracing::warn!(client, "broken"));
            (0..1000).for_each(|object| tracing::warn!(target: IN_BULK, object, "problem"));
            tracing::warn!("another");
        });
        assert_eq!(text.matches("broken").count(), BURST as usize);
        assert_eq!(text.matches("problem").count(), MAX_IN_BULK);
        assert_eq!(text.matches("another").count(), 1);
    }

    #[test]
    fn suppressed_lines_are_reported_with_the_next_line() {
        let metadata =
            tracing::callsite!(name: "x", kind: tracing::metadata::Kind::EVENT, fields: );
        let line = tracing::callsite::Callsite::metadata(metadata).callsite();
        let (repeats, start) = (RepeatLimiter::default(), Instant::now());
        for count in 0..30 {
            assert_eq!(
                repeats.admit(line.clone(), BURST, || None, start),
                (count < BURST, 0)
            );
        }
        assert_eq!(
            repeats.admit(line.clone(), BURST, || None, start + WINDOW),
            (true, 10)
        );
        assert_eq!(
            repeats.admit(line, BURST, || None, start + WINDOW),
            (true, 0)
        );
    }

    #[test]
    fn no_client_can_forge_a_line() {
        for log_format in [LogFormat::Text, LogFormat::Json] {
            let settings = Settings {
                log_format,
                ..Settings::default()
            };
            let path = "/a\nERROR forged\x1b[2J\x7f\u{9b}\u{202e}";
            let text = written(
                &settings,
                |_| tracing::info!(path, shown = %path, "refused {path}"),
            );
            let line = text.strip_suffix('\n').unwrap();
            assert!(
                !line.contains(portcullis_base::text::is_unprintable),
                "{text:?}"
            );
            if log_format == LogFormat::Json {
                assert_eq!(
                    serde_json::from_str::<serde_json::Value>(line).unwrap()["shown"],
                    path
                );
            }
        }
    }

    #[test]
    fn one_namespace_does_not_suppress_the_lines_of_others() {
        let text = written(&Settings::default(), |_| {
            let log = |namespace: &str| tracing::warn!(object = %format_args!("Ingress {namespace}/web"), "problem");
            (0..1000).for_each(|_| log("busy"));
            log("quiet");
            (0..1000).for_each(|number| log(&format!("n{number}")));
        });
        assert_eq!(
            text.matches("busy/").count(),
            (BURST + RESERVE_PER_NAMESPACE) as usize
        );
        assert_eq!(text.matches("quiet/").count(), 1);
        assert_eq!(text.matches("Ingress n").count(), MAX_RESERVES - 2);
    }
}
