//! Affinity sessions in ingress-nginx's format: the cookie is `KEY|BACKEND`, and any text is a
//! valid key.

use std::cell::Cell;

use portcullis_base::fields::Fields;
use portcullis_snapshot::backends::affinity::{Affinity, AffinityMode};
use portcullis_snapshot::backends::clusters::{Cluster, ring};

use super::MAX_DRAWS;
use crate::pipeline::cookies;

/// The affinity of one request, compatible with the cookies that ingress-nginx has issued.
pub struct NginxSession {
    mode: AffinityMode,
    change_on_failure: bool,
    sent: Option<SentKey>,
    /// Set if the client needs a new cookie.
    new_key: Cell<Option<u128>>,
}

#[derive(Clone, Copy)]
struct SentKey {
    point: u32,
    /// Set if the key has the form of a persistent key.
    digest: Option<u128>,
}

/// Returns the key of the backend at which the client's session started.
pub fn backend_key(headers: &Fields, affinity: &Affinity) -> Option<u128> {
    digest(parts(headers, affinity).nth(1)?)
}

fn parts<'a>(headers: &'a Fields, affinity: &'a Affinity) -> impl Iterator<Item = &'a [u8]> {
    let value = cookies::all(headers, &affinity.cookie.name)
        .next()
        .unwrap_or_default();
    value
        .split(|byte| *byte == b'|')
        .filter(|part| !part.is_empty())
}

fn digest(text: &[u8]) -> Option<u128> {
    let hex = str::from_utf8(text).ok().filter(|hex| hex.len() == 32)?;
    u128::from_str_radix(hex, 16).ok()
}

fn text(key: u128) -> String {
    format!("{key:032x}")
}

impl NginxSession {
    pub fn new(headers: &Fields, affinity: &Affinity) -> Self {
        let key = parts(headers, affinity).next();
        Self {
            mode: affinity.mode,
            change_on_failure: affinity.change_on_failure,
            sent: key.map(|key| SentKey {
                point: ring::point(key),
                digest: digest(key),
            }),
            new_key: Cell::default(),
        }
    }

    /// Returns the endpoint that the cookie names.
    pub fn pinned_endpoint(&self, cluster: &Cluster) -> Option<usize> {
        let sent = self.sent?;
        match self.mode {
            AffinityMode::Balanced => cluster.next_on_ring(sent.point, |_| true),
            AffinityMode::Persistent => cluster
                .session_keys()
                .iter()
                .position(|key| Some(*key) == sent.digest),
        }
    }

    /// Returns the position of the endpoint to try next. Endpoints that were `tried` are used only
    /// if there are no others.
    pub fn choose(&self, cluster: &Cluster, tried: impl Fn(usize) -> bool) -> Option<usize> {
        self.new_key.set(None);

        match (self.pinned_endpoint(cluster), self.sent) {
            (Some(home), Some(_)) if !tried(home) => Some(home),
            // This request goes elsewhere, but the session keeps its endpoint.
            (Some(home), Some(sent)) if !self.change_on_failure => cluster
                .next_on_ring(sent.point, |at| !tried(at))
                .or(Some(home)),
            _ => {
                let (key, at) = self
                    .draw(cluster, &tried)
                    .or_else(|| self.draw(cluster, |_| false))?;
                self.new_key.set(Some(key));
                Some(at)
            }
        }
    }

    /// Draws a key for an endpoint that was not `tried`, and returns it with that endpoint's
    /// position.
    fn draw(&self, cluster: &Cluster, tried: impl Fn(usize) -> bool) -> Option<(u128, usize)> {
        let untried: Vec<_> = (0..cluster.endpoints.len())
            .filter(|at| !tried(*at))
            .collect();
        let any = fastrand::choice(untried)?;

        match self.mode {
            AffinityMode::Persistent => Some((*cluster.session_keys().get(any)?, any)),
            AffinityMode::Balanced => {
                // The hash of the key selects the endpoint, so keys are drawn until one fits.
                let keys = std::iter::repeat_with(|| fastrand::u128(..)).take(MAX_DRAWS);
                let home = |key, cluster: &Cluster| {
                    cluster.next_on_ring(ring::point(text(key).as_bytes()), |_| true)
                };
                let mut drawn = keys
                    .filter(|key| !cluster.is_terminating_session(|all| home(*key, all)))
                    .filter_map(|key| Some((key, home(key, cluster)?)));
                drawn
                    .find(|(_, at)| !tried(*at))
                    .or(Some((fastrand::u128(..), any)))
            }
        }
    }

    /// Returns the new cookie value, or `None` if the client's cookie stays.
    pub fn cookie_value(&self, cluster: &Cluster) -> Option<String> {
        let key = text(self.new_key.get()?);
        Some(format!("{key}|{}", text(cluster.backend_key())))
    }
}
