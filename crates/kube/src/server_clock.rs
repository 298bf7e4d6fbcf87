//! The API server's clock, taken from the `Date` header of its responses.

use std::time::{Instant, UNIX_EPOCH};

use http::HeaderMap;
use http::header::DATE;
use parking_lot::Mutex;
use portcullis_base::clock::Timestamp;

/// The date of the last response, and when it arrived.
#[derive(Default)]
pub(crate) struct ServerClock(Mutex<Option<(Timestamp, Instant)>>);

impl ServerClock {
    /// Returns the API server's time. It keeps running without new responses, because a wrong local
    /// clock also breaks new TLS connections.
    pub fn now(&self) -> Option<Timestamp> {
        let (date, arrived) = (*self.0.lock())?;
        Some(date + arrived.elapsed())
    }

    pub fn follow(&self, response: &HeaderMap) {
        if let Some(date) = parse_date(response) {
            *self.0.lock() = Some((date, Instant::now()));
        }
    }
}

fn parse_date(response: &HeaderMap) -> Option<Timestamp> {
    let date = httpdate::parse_http_date(response.get(DATE)?.to_str().ok()?).ok()?;
    Some(Timestamp::after_epoch(
        date.duration_since(UNIX_EPOCH).ok()?,
    ))
}
