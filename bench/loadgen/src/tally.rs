//! Latencies and failures of a window.

use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Default)]
pub struct Tally {
    latencies: Vec<Duration>,
    quantity: usize,
    failures: BTreeMap<String, u64>,
}

impl Tally {
    pub fn succeed(&mut self, latency: Duration, quantity: usize) {
        self.quantity += quantity;
        self.latencies.push(latency);
    }

    pub fn fail(&mut self, reason: &str) {
        *self.failures.entry(reason.to_owned()).or_default() += 1;
    }

    pub fn summary(mut self) -> serde_json::Value {
        self.latencies.sort_unstable();
        let micros = |permille: usize| {
            let latency = self.latencies.get(self.latencies.len() * permille / 1000)?;
            Some(latency.as_secs_f64() * 1e6)
        };
        serde_json::json!({
            "operations": self.latencies.len(),
            "quantity": self.quantity,
            "latency": { "p50": micros(500), "p99": micros(990), "p99.9": micros(999) },
            "failures": self.failures,
        })
    }
}
