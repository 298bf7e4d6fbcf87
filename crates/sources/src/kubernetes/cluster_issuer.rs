//! Polls the public keys with which the API server signs ServiceAccount tokens.
//!
//! They are read from the API server itself, whatever its `jwks_uri` is, so that the gateway's
//! credentials go nowhere else.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use portcullis_kube::{Api, KEY_SET};
use portcullis_snapshot::access::providers::ClusterIssuer;
use portcullis_store::Event;
use portcullis_store::objects::ObjectName;
use portcullis_tokens::keys::KeySet;
use portcullis_tokens::token::Jwt;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use super::aggregator::{Aggregator, WatchDelta, WatchId};
use super::cache::ObjectJson;
use super::cache_handle::TargetCache;
use crate::WatchState;

pub(super) const PARTITION: &str = "cluster-issuer";
/// The keys cannot be watched, so they are polled at this interval. A new key is published before
/// it signs.
const INTERVAL: Duration = Duration::from_secs(10);
/// The issuer rarely changes without the keys, so it is read only once in this many rounds.
const ROUNDS_PER_ISSUER: u64 = 12;
const RETRY: Duration = Duration::from_secs(2);
/// The timeout for one round, which is also the longest delay of the initial sync.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The values that common distributions pass as `--api-audiences`. Only the gateway's own
/// ServiceAccount token shows the actual ones.
const USUAL_AUDIENCES: [&str; 6] = [
    "api",
    "k3s",
    "rke2",
    "kubernetes.svc.default",
    "https://kubernetes.default.svc",
    "https://kubernetes.default.svc.cluster.local",
];

/// The issuer and the keys that the API server publishes. The on-disk cache stores them in this
/// form.
#[derive(PartialEq, Serialize, Deserialize)]
struct IssuerKeys {
    issuer: Box<str>,
    #[serde(default)]
    keys: String,
}

/// Polls the keys. The last ones stay in use while the API server is unavailable.
pub(super) async fn follow(
    api: Api,
    aggregator: Rc<Aggregator>,
    id: WatchId,
    cache: Option<TargetCache>,
) {
    let name = ObjectName::new("", "keys");
    let mut known = None;
    let mut failure = None;
    for round in 0..=u64::MAX {
        // The issuer's name rarely changes without the keys, so it is only read in some rounds and
        // after a failure. `fetch` skips it if the keys equal `recent`.
        let is_issuer_due = failure.is_some() || round.is_multiple_of(ROUNDS_PER_ISSUER);
        let recent = if is_issuer_due { None } else { known.as_ref() };
        let fetched = timeout(TIMEOUT, fetch(&api, recent))
            .await
            .unwrap_or_else(|_| Err("no response".into()));
        let pause = if fetched.is_ok() { INTERVAL } else { RETRY };
        let last_error = fetched.as_ref().err().cloned();

        // The watch state is only sent if the error has appeared, changed or ended.
        let state = (failure != last_error).then(|| watch_state(last_error.clone()));
        failure = last_error;

        // The cache and the error only matter as long as there are no keys, because keys from the
        // API server are newer than cached ones, and stay in use after an error.
        let fetched = match (fetched, &cache) {
            (Err(error), Some(cache)) if known.is_none() => {
                restore(cache, &name).await.ok_or(error)
            }
            (fetched, _) => fetched,
        };
        let change = match fetched {
            Ok(published) if known.as_ref() != Some(&published) => {
                if let Some(cache) = &cache {
                    save(cache, &name, &published).await;
                }
                Some(known.insert(published).to_issuer(&api))
            }
            Err(error) if known.is_none() => Some(Err(error)),
            Ok(_) | Err(_) => None,
        };

        if change.is_some() || state.is_some() {
            // Even an error counts as an answer, so that missing keys do not block the initial
            // sync.
            aggregator.mark_listed(id);
            let events = change.map(Event::ClusterIssuer).into_iter().collect();
            let delta = WatchDelta {
                events,
                ..WatchDelta::default()
            };
            aggregator.send(delta, state).await;
        }
        sleep(pause).await;
    }
}

fn watch_state(last_error: Option<String>) -> WatchState {
    WatchState {
        is_forbidden: false,
        name: "the keys for ServiceAccount tokens".into(),
        synced: true,
        absent: false,
        is_requested: true,
        last_error,
        since: portcullis_base::clock::now(),
        stale_since: None,
    }
}

/// Reads the keys. Also reads the issuer, unless the keys are the `known` ones.
async fn fetch(api: &Api, known: Option<&IssuerKeys>) -> Result<IssuerKeys, String> {
    let keys = api.get(KEY_SET).await.map_err(|error| error.to_string())?;
    let keys = KeySet::from_json(&keys)
        .map_err(|error| error.to_string())?
        .to_json();
    if let Some(known) = known
        && known.keys == keys
    {
        let issuer = known.issuer.clone();
        return Ok(IssuerKeys { issuer, keys });
    }

    let document = api
        .get("/.well-known/openid-configuration")
        .await
        .map_err(|error| error.to_string())?;
    let IssuerKeys { issuer, .. } =
        serde_json::from_slice(&document).or(Err("it names no issuer"))?;
    Ok(IssuerKeys { issuer, keys })
}

async fn save(cache: &TargetCache, name: &ObjectName, published: &IssuerKeys) {
    let Ok(json) = serde_json::to_vec(published) else {
        return;
    };
    cache
        .write_objects(vec![(name.clone(), Some(ObjectJson::new(json)))])
        .await;
    cache.confirm("0").await;
}
async fn restore(cache: &TargetCache, name: &ObjectName) -> Option<IssuerKeys> {
    serde_json::from_slice(&cache.last_good(name.clone()).await?).ok()
}

impl IssuerKeys {
    fn to_issuer(&self, api: &Api) -> Result<Arc<ClusterIssuer>, String> {
        let keys = KeySet::from_json(self.keys.as_bytes())
            .map_err(|error| error.to_string())?
            .into();
        let own = api.bearer_token();
        let own = Jwt::parse(own.trim()).ok();
        let actual = own.iter().flat_map(Jwt::unverified_audiences);
        let own_audiences = actual
            .chain(USUAL_AUDIENCES)
            .chain([&*self.issuer])
            .map(Box::from)
            .collect();
        Ok(Arc::new(ClusterIssuer {
            issuer: self.issuer.clone(),
            keys,
            own_audiences,
        }))
    }
}
