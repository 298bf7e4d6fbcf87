//! Chart data: one list for each line, oldest sample first.

use portcullis_base::clock::Timestamp;
use portcullis_base::names::HostPattern;
use serde::Serialize;

use super::changes::ChangeJson;
use crate::monitor::changes::RecentChange;
use crate::monitor::history::TrafficHistory;
use crate::monitor::series::{CompactCount, SAMPLES, STEP, TrafficSample, TrafficSeries};
use crate::rfc3339::Rfc3339Time;

/// The traffic of the last 15 minutes, with marks for the changes in that time.
#[derive(Serialize)]
pub struct Charts {
    step: u32,
    end: Rfc3339Time,
    /// Responses by status class, and then handshakes, all per second.
    s2: Vec<f64>,
    s3: Vec<f64>,
    s4: Vec<f64>,
    s5: Vec<f64>,
    handshakes: Vec<f64>,
    handshakes_failed: Vec<f64>,
    /// Latency percentiles, in milliseconds.
    p50: Vec<f64>,
    p99: Vec<f64>,
    /// Open connections, which are only counted for the whole gateway.
    connections: Option<Vec<u64>>,
    marks: Vec<ChangeJson>,
}

impl Charts {
    /// Builds the charts for `host`, or for the whole gateway if it is `None`. `changes` must be
    /// newest first.
    pub fn new<'a>(
        history: &TrafficHistory,
        host: Option<&HostPattern>,
        changes: impl Iterator<Item = &'a RecentChange>,
    ) -> Self {
        // A host without recent traffic has no series, and gets flat lines.
        let idle = TrafficSeries::default();
        let series = host.map_or(&history.gateway, |host| history.of(host).unwrap_or(&idle));
        let samples = series.last::<SAMPLES>();
        // Soon after startup, only the last samples of the series have been taken.
        let taken = || samples.iter().skip(SAMPLES - history.connections.len());
        let rate = |pick: fn(&TrafficSample) -> CompactCount| {
            taken()
                .map(|sample| rounded(f64::from(pick(sample).get()) / f64::from(STEP)))
                .collect()
        };

        Self {
            step: STEP,
            end: Rfc3339Time(history.end),
            s2: rate(|sample| sample.classes[0]),
            s3: rate(|sample| sample.classes[1]),
            s4: rate(|sample| sample.classes[2]),
            s5: rate(|sample| sample.classes[3]),
            handshakes: rate(|sample| sample.handshakes),
            handshakes_failed: rate(|sample| sample.handshakes_failed),
            p50: taken()
                .map(|sample| rounded(sample.p50.milliseconds()))
                .collect(),
            p99: taken()
                .map(|sample| rounded(sample.p99.milliseconds()))
                .collect(),
            connections: host
                .is_none()
                .then(|| history.connections.iter().copied().collect()),
            marks: marks(changes, history.end),
        }
    }
}

/// Selects one change for each chart step: the one with the worst effect, or else the newest.
fn marks<'a>(changes: impl Iterator<Item = &'a RecentChange>, end: Timestamp) -> Vec<ChangeJson> {
    let step = |change: &RecentChange| (end - change.at) / i64::from(STEP);
    let mut marks: Vec<_> = changes
        .filter(|change| step(change) < SAMPLES as i64)
        .collect();
    marks.sort_by_key(|change| (step(change), change.effect.is_none(), change.effect));
    marks.dedup_by_key(|change| step(change));
    marks.into_iter().map(ChangeJson::new).collect()
}

/// Rounds to four decimal places, to keep the JSON short.
pub fn rounded(number: f64) -> f64 {
    (number * 1e4).round() / 1e4
}
