//! Watch of a collection: a list, followed by the changes since its version.
//!
//! ```text
//! list ──► watch ──► closed normally ──► compare versions ──► watch
//!  ▲         │                              │
//!  │         └─ expired, broken, hung ──┐   └─ older than before (etcd was restored)
//!  └──────────────── delay ◄────────────┴─────────────────┘
//! ```
//!
//! After any other end than a normal close the collection is listed again, because the server may
//! have other data than before. Callers keep the versions of known objects and skip unchanged ones.

use std::time::Duration;

use futures_util::FutureExt;
use portcullis_base::document::Element;
use serde::Deserialize;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::lines::Lines;
use super::list::{List, Page};
use super::object::{ApiObject, version_of};
use super::{ApiError, Retries};

/// Lifetime of a watch. It is short, because only the normal end of a silent watch proves that
/// there were no changes: a proxy may keep a connection alive while the API server behind it is
/// gone.
const LIFETIME: Lifetime = Lifetime {
    shortest: Duration::from_secs(25),
    spread: Duration::from_secs(10),
};
/// Lifetime of the watch of a single object, and of others of which there can be many.
const SINGLE_OBJECT_LIFETIME: Lifetime = Lifetime {
    shortest: Duration::from_secs(45),
    spread: Duration::from_secs(45),
};
/// Time after the requested lifetime until the server counts as hung.
const GRACE: Duration = Duration::from_secs(5);
/// After a watch that was closed sooner than this, the next one is delayed.
const MIN_LIFETIME: Duration = Duration::from_secs(1);

/// The range from which each watch draws its `timeoutSeconds`.
struct Lifetime {
    shortest: Duration,
    spread: Duration,
}

/// What a [`Watch`] reports: objects, or the state of the watch itself.
pub enum WatchEvent<'a> {
    /// A page of a list. The last page replaces everything the caller knew before.
    Page(Page<'a>),
    /// A watch is open.
    Opened,
    /// The object was created or changed.
    Applied(ApiObject<'a>),
    /// The object was deleted or no longer matches the selectors.
    Deleted(ApiObject<'a>),
    /// No further change is available now: the caller can apply what it has collected.
    Idle,
    /// A watch was closed normally: all changes up to this version were returned.
    Confirmed(String),
    /// The list or watch failed. The next call waits and then lists again.
    Failed(ApiError),
}

/// Follows a collection without end, and lists it again after any failure.
pub struct Watch {
    list: List,
    step: Step,
    backoff: Retries,
    /// Time of the next list after an error.
    resume: Option<Instant>,
}

enum Step {
    /// Read the next page.
    List,
    /// Open a watch from this version.
    Open(String),
    Read(OpenWatch),
    /// The watch was closed normally at this version. Compare versions, but not before this time.
    Confirm(String, Instant),
}

struct OpenWatch {
    lines: Lines,
    /// The version of the last event.
    version: String,
    opened: Instant,
    /// When the server counts as hung.
    deadline: Instant,
    /// Changes were returned since the last [`WatchEvent::Idle`].
    in_burst: bool,
}

impl Watch {
    pub fn new(list: List) -> Self {
        Self {
            list,
            step: Step::List,
            backoff: Retries::default(),
            resume: None,
        }
    }

    /// Lists again immediately.
    pub fn restart(&mut self) {
        self.list.restart();
        self.step = Step::List;
        self.resume = None;
    }

    /// Waits for the next event. Cancel-safe: no change is lost, but a list may start again.
    pub async fn next(&mut self) -> WatchEvent<'_> {
        let event = match self.advance().await {
            Ok(Some(event)) => Ok(event),
            Ok(None) => read(&mut self.list, &mut self.step, &mut self.backoff).await,
            Err(error) => Err(error),
        };

        match event {
            Ok(event) => event,
            Err(error) => {
                self.resume = Some(Instant::now() + self.backoff.delay_after(&error));
                WatchEvent::Failed(error)
            }
        }
    }

    /// Opens, awaits and confirms watches until there is something to report. Returns an event
    /// about the watch itself, or `None` if the caller is to [`read`] a page or a line.
    async fn advance(&mut self) -> Result<Option<WatchEvent<'static>>, ApiError> {
        if let Some(resume) = self.resume {
            sleep_until(resume).await;
            self.restart();
        }

        loop {
            match &mut self.step {
                Step::List => return Ok(None),
                Step::Open(version) => {
                    self.list.drop_page();
                    self.step = Step::Read(OpenWatch::open(&self.list, version).await?);
                    return Ok(Some(WatchEvent::Opened));
                }
                Step::Read(watch) => match watch.wait().await? {
                    Waited::Line => return Ok(None),
                    Waited::Idle => return Ok(Some(WatchEvent::Idle)),
                    Waited::Closed => {
                        // A server that closes each watch at once must not cause a busy loop.
                        let pause = if watch.opened.elapsed() < MIN_LIFETIME {
                            self.backoff.delay_after(&ApiError::Ended)
                        } else {
                            self.backoff.reset();
                            Duration::ZERO
                        };
                        let version = std::mem::take(&mut watch.version);
                        self.step = Step::Confirm(version, Instant::now() + pause);
                    }
                },
                Step::Confirm(version, after) => {
                    sleep_until(*after).await;
                    // A watch would stay silent after a restore of etcd, so that is ruled out
                    // first.
                    if !self.list.is_one_of_many {
                        self.list.check_version().await?;
                    }
                    let version = std::mem::take(version);
                    self.step = Step::Open(version.clone());
                    return Ok(Some(WatchEvent::Confirmed(version)));
                }
            }
        }
    }
}

/// Reads a page of the list or a line of the watch.
async fn read<'a>(
    list: &'a mut List,
    step: &'a mut Step,
    backoff: &mut Retries,
) -> Result<WatchEvent<'a>, ApiError> {
    match step {
        Step::Read(watch) => watch.next_change(list, backoff),
        step => {
            let page = list.next_page().await?;
            if let Some(version) = &page.completes {
                *step = Step::Open(version.clone());
            }
            Ok(WatchEvent::Page(page))
        }
    }
}

enum Waited {
    Line,
    Idle,
    Closed,
}

impl OpenWatch {
    /// Requests the changes after `version`. The server is to close the watch after a random time,
    /// and counts as hung if it does not.
    async fn open(list: &List, version: &str) -> Result<Self, ApiError> {
        let opened = Instant::now();
        // There can be many watches of single objects, and each end costs two requests.
        let Lifetime { shortest, spread } = if list.collection.is_single || list.is_one_of_many {
            SINGLE_OBJECT_LIFETIME
        } else {
            LIFETIME
        };
        let lifetime = shortest + spread.mul_f64(fastrand::f64());

        let path = list.collection.path(&[
            ("watch", "1"),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", &lifetime.as_secs().to_string()),
            ("resourceVersion", version),
        ]);
        let lines = list.api.watch(&path).await?;

        let deadline = opened + lifetime + GRACE;
        Ok(Self {
            lines,
            version: version.to_owned(),
            opened,
            deadline,
            in_burst: false,
        })
    }

    /// Waits for a complete line. After a burst of lines, it reports `Idle` once before it waits.
    async fn wait(&mut self) -> Result<Waited, ApiError> {
        while !self.lines.has_line() {
            let filled = if self.in_burst {
                // Only data that has already arrived is read. If the response has ended, the next
                // call sees that again.
                self.lines.fill().now_or_never().unwrap_or(Ok(false))?
            } else {
                timeout_at(self.deadline, self.lines.fill())
                    .await
                    .map_err(|_| ApiError::Timeout)??
            };

            if !filled {
                let was_in_burst = std::mem::take(&mut self.in_burst);
                return Ok(if was_in_burst {
                    Waited::Idle
                } else {
                    Waited::Closed
                });
            }
        }

        self.in_burst = true;
        Ok(Waited::Line)
    }

    /// Turns the buffered line into an event. A line without a change results in `Idle`.
    fn next_change(
        &mut self,
        list: &mut List,
        backoff: &mut Retries,
    ) -> Result<WatchEvent<'_>, ApiError> {
        let line = self.lines.next_line().unwrap_or_default();
        let Some(Line { kind, object }) = Line::parse(line)? else {
            return Ok(WatchEvent::Idle);
        };
        backoff.reset();

        // Bookmarks also advance the version from which the next watch starts.
        let version = version_of(&object);
        if !version.is_empty() {
            version.clone_into(&mut self.version);
            list.record_version(version);
        }

        Ok(match (kind, ApiObject::new(object)) {
            (LineKind::Added | LineKind::Modified, Some(object)) => WatchEvent::Applied(object),
            (LineKind::Deleted, Some(object)) => WatchEvent::Deleted(object),
            _ => WatchEvent::Idle,
        })
    }
}

#[derive(Deserialize)]
struct Line<'a> {
    #[serde(rename = "type")]
    kind: LineKind,
    #[serde(borrow)]
    object: Element<'a>,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum LineKind {
    Added,
    Modified,
    Deleted,
    Bookmark,
    Error,
    #[serde(other)]
    Unknown,
}

impl<'a> Line<'a> {
    /// `None` for lines without a change.
    ///
    /// # Errors
    /// The line is invalid, or reports why the watch ends.
    fn parse(text: &'a [u8]) -> Result<Option<Self>, ApiError> {
        if text.is_empty() {
            return Ok(None);
        }
        let line: Self = serde_json::from_slice(text).map_err(|_| ApiError::Unreadable)?;
        match line.kind {
            LineKind::Error => Err(refusal(&line.object)),
            LineKind::Unknown => Ok(None),
            _ => Ok(Some(line)),
        }
    }
}

/// Converts the `Status` object of an `ERROR` event.
fn refusal(status: &Element<'_>) -> ApiError {
    let code = match status.get("code") {
        Some(Element::Integer(code)) => u16::try_from(*code).unwrap_or_default(),
        _ => 0,
    };
    let message = status.get_str("message").unwrap_or_default().to_owned();
    match code {
        410 => ApiError::Expired,
        code => ApiError::Refused {
            code,
            message,
            retry_after: None,
        },
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn arbitrary_lines_do_not_panic(
            text in ".{0,100}",
            kind in "ADDED|MODIFIED|DELETED|ERROR|BOOKMARK|[A-Z]{0,8}",
            object in r#"\{\}|null|7|"a"|\{"(metadata|code|message)":(\{\}|\[\]|-?[1-9][0-9]{0,19}|null|"b")\}"#,
        ) {
            let _ = Line::parse(text.as_bytes());
            let line = format!(r#"{{"type":"{kind}","object":{object}}}"#);
            match Line::parse(line.as_bytes()) {
                Ok(Some(line)) => prop_assert!(version_of(&line.object).is_empty()),
                Ok(None) => prop_assert!(!["ADDED", "MODIFIED", "DELETED", "BOOKMARK"].contains(&&*kind)),
                Err(error) => {
                    prop_assert!(matches!(error, ApiError::Refused { .. } | ApiError::Expired), "{error}");
                }
            }
        }
    }
}
