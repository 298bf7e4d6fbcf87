//! The ingress-nginx histograms (`nginx-metrics`) for one method and status of a route.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use portcullis_settings::Settings;
use portcullis_settings::buckets::Bound;

const MAX_BOUNDS: usize = 32;

/// The quantity that a histogram measures. Durations are in microseconds. Sizes are in bytes and
/// include the message head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NginxMeasure {
    RequestDuration,
    /// The backend's time until the end of its response.
    ResponseDuration,
    HeaderDuration,
    RequestSize,
    ResponseSize,
    BytesSent,
}

/// The values of one request, indexed by [`NginxMeasure`]. `None` is not counted.
pub type Measured = [Option<u64>; 6];

/// The sorted upper bounds of each [`NginxMeasure`].
#[derive(Debug)]
pub struct Buckets([Box<[u64]>; 6]);

impl Buckets {
    /// Returns the configured buckets, or `None` if `nginx-metrics` is off.
    pub fn new(settings: &Settings) -> Option<Arc<Self>> {
        if !settings.has_nginx_metrics() {
            return None;
        }

        let time = || sorted(&settings.time_buckets, 1e6);
        let length = || sorted(&settings.length_buckets, 1.0);
        let size = sorted(&settings.size_buckets, 1.0);
        Some(Self([time(), time(), time(), length(), length(), size]).into())
    }
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "bounds are not negative, and saturate"
)]
fn sorted(bounds: &[Bound], factor: f64) -> Box<[u64]> {
    let mut bounds: Vec<_> = bounds
        .iter()
        .map(|bound| (bound.0 * factor).round() as u64)
        .collect();
    bounds.sort_unstable();
    bounds.dedup();
    bounds.truncate(MAX_BOUNDS);
    bounds.into()
}

/// One histogram for each [`NginxMeasure`].
#[derive(Debug)]
pub struct NginxSeries {
    buckets: Arc<Buckets>,
    /// For each measure: the sum, the count up to each bound, and the count above the last one.
    cells: [Box<[AtomicU64]>; 6],
}

impl NginxSeries {
    pub(super) fn new(buckets: &Arc<Buckets>) -> Self {
        let cells = buckets
            .0
            .each_ref()
            .map(|bounds| (0..bounds.len() + 2).map(|_| AtomicU64::new(0)).collect());
        Self {
            buckets: buckets.clone(),
            cells,
        }
    }

    pub(super) fn observe(&self, measured: &Measured) {
        for ((bounds, cells), value) in self.buckets.0.iter().zip(&self.cells).zip(measured) {
            let (Some(value), [sum, counts @ ..]) = (*value, &**cells) else {
                continue;
            };
            sum.fetch_add(value, Ordering::Relaxed);
            counts[bounds.partition_point(|bound| *bound < value)].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the sum, and the upper bound (`None` for infinity) and cumulative count of each
    /// bucket.
    pub fn read(&self, measure: NginxMeasure) -> (u64, impl Iterator<Item = (Option<u64>, u64)>) {
        let bounds = self.buckets.0[measure as usize]
            .iter()
            .copied()
            .map(Some)
            .chain([None]);
        let mut cells = self.cells[measure as usize]
            .iter()
            .map(|cell| cell.load(Ordering::Relaxed));
        let sum = cells.next().unwrap_or(0);
        let counts = cells.scan(0, |total, count| {
            *total += count;
            Some(*total)
        });
        (sum, bounds.zip(counts))
    }
}
