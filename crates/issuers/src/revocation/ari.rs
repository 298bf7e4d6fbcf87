//! Requests the renewal information of certificates that other ACME clients renew. It needs no account.
//!
//! A certificate does not name the directory of its CA, so the issuer's name selects one from `ari-directories` or
//! from [`PUBLIC_CAS`].

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Response, StatusCode};
use portcullis_base::fair_queue::FairSlots;
use portcullis_base::http_exchange::ExchangeError;
use portcullis_base::names::http_url::HttpUrl;
use portcullis_certs::fetch::FetchError;
use portcullis_certs::keys::KeyPair;
use portcullis_certs::map::Certificate;
use portcullis_certs::ocsp::schedule::retry_delay;
use portcullis_certs::revocation::certificate::RevocationFacts;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, sleep_until};

use super::budget::acquire;
use super::context::{Context, MAX_WAITERS, Task, namespace};
use super::http::Get;
use super::renewal_info::{self, RenewalInfo};

/// By the organization of the issuer. Used only for chains that lead to a public root.
const PUBLIC_CAS: [(&str, &str); 3] = [
    (
        "Let's Encrypt",
        "https://acme-v02.api.letsencrypt.org/directory",
    ),
    (
        "Google Trust Services",
        "https://dv.acme-v02.api.pki.goog/directory",
    ),
    ("ZeroSSL", "https://acme.zerossl.com/v2/DV90"),
];

/// Concurrent requests to one CA.
pub const REQUESTS: usize = 2;
/// In bytes.
const MAX_BODY: usize = 64 * 1024;
/// Any certificate can claim the name of a CA. Requests for such ones must not use up its rate limit.
const AFTER_REFUSAL: Duration = Duration::from_secs(30);
const MIN_INTERVAL: Duration = Duration::from_secs(60);
/// Without `Retry-After` (RFC 9773, section 4.3.3). Also how long a directory is cached.
const INTERVAL: Duration = Duration::from_secs(6 * 3600);

pub struct Directories {
    context: Rc<Context>,
    /// By a part of the issuer's name, the longest first.
    configured: Vec<(String, Rc<Directory>)>,
    public: Vec<(&'static str, Rc<Directory>)>,
}

impl Directories {
    pub fn new(context: Rc<Context>) -> Self {
        let mut configured: Vec<(String, Rc<Directory>)> = Vec::new();
        for (name, url) in &context.options.directories {
            let shared = configured
                .iter()
                .map(|(_, it)| it)
                .find(|it| it.url == *url)
                .cloned();
            configured.push((
                name.clone(),
                shared.unwrap_or_else(|| Directory::new(&context, url.clone(), true)),
            ));
        }
        configured.sort_by_key(|(name, _)| std::cmp::Reverse(name.len()));
        let public = |(name, url)| {
            Some((
                name,
                Directory::new(&context, HttpUrl::parse(url).ok()?, false),
            ))
        };
        let public = PUBLIC_CAS.into_iter().filter_map(public).collect();
        Self {
            context,
            configured,
            public,
        }
    }

    /// `None` if no directory is known. The ACME client requests the information for the gateway's own certificates.
    pub fn watch(&self, certificate: &Certificate, facts: &RevocationFacts) -> Option<Task> {
        let pair = certificate.pair.clone();
        let namespace = namespace(certificate);
        if self.context.options.ari && namespace.is_empty() {
            return None;
        }
        let directory = self.find(facts).filter(|_| self.context.options.ari);
        let (Some(directory), Some(id)) = (directory, &facts.ari_id) else {
            self.context
                .results
                .edit(pair.fingerprint, |status| status.ari = None);
            return None;
        };
        self.context.results.edit(pair.fingerprint, |status| {
            _ = status.ari.get_or_insert_default()
        });
        Some(Task::spawn(follow(
            directory.clone(),
            pair,
            namespace,
            id.clone(),
        )))
    }

    pub fn continue_outages(&self, before: &Self) {
        for directory in self.all() {
            let same = before.all().find(|it| it.url == directory.url);
            directory
                .outage
                .replace(same.and_then(|it| it.outage.borrow().clone()));
        }
    }

    fn all(&self) -> impl Iterator<Item = &Rc<Directory>> {
        self.configured
            .iter()
            .map(|(_, it)| it)
            .chain(self.public.iter().map(|(_, it)| it))
    }

    fn find(&self, facts: &RevocationFacts) -> Option<&Rc<Directory>> {
        let organization = &facts.issuer_organization;
        let common_name = &facts.issuer_common_name;
        let is_named = |name: &str| organization.contains(name) || common_name.contains(name);
        let configured = self
            .configured
            .iter()
            .find(|(name, _)| is_named(name))
            .map(|(_, it)| it);
        configured.or_else(|| {
            self.public
                .iter()
                .find(|(name, _)| organization.starts_with(name))
                .map(|(_, it)| it)
        })
    }
}

async fn follow(directory: Rc<Directory>, pair: Arc<KeyPair>, namespace: Arc<str>, id: String) {
    let context = &directory.context;
    let leaf = pair.fingerprint;
    if !directory.is_configured && !directory.may_have_issued(pair.clone(), &namespace).await {
        return context.results.edit(leaf, |status| status.ari = None);
    }
    let validity = pair.not_before..pair.not_after;
    let lifetime = Duration::from_secs(u64::try_from(validity.end - validity.start).unwrap_or(0));
    let interval = (lifetime / 24).clamp(MIN_INTERVAL, INTERVAL);
    let mut failures = 0;
    loop {
        // Clients must not request it for an expired certificate (RFC 9773, section 4.3). The clock may be wrong.
        if context.now() > validity.end {
            sleep(interval).await;
            continue;
        }
        let turn = acquire(&directory.turns, &namespace).await;
        // Boxed, so that the tasks that wait stay small.
        let result = Box::pin(directory.request(&id, &namespace)).await;
        failures = if result.is_ok() { 0 } else { failures + 1 };
        let delay = match &result {
            Ok((_, retry_after)) => retry_after.map_or(interval, |delay| delay.max(MIN_INTERVAL)),
            Err(Failure {
                delay: Some(delay), ..
            }) => *delay,
            Err(Failure {
                is_temporary: true, ..
            }) => retry_delay(failures, fastrand::f64()),
            Err(_) => interval,
        };
        let next = Instant::now() + delay.mul_f64(1.0 + fastrand::f64() / 10.0);
        let is_refused = matches!(
            result,
            Err(Failure {
                is_temporary: false,
                ..
            })
        );
        let mut known = None;
        context.results.edit(leaf, |status| {
            let check = status.ari.get_or_insert_default();
            check.error = result.as_ref().err().map(|failure| failure.message.clone());
            let previous = check.answer.take().map(|it| RenewalInfo {
                window: it.window,
                explanation: it.explanation,
            });
            known = result.ok().map(|(info, _)| info).or(previous);
            check.answer = known
                .as_ref()
                .map(|info| info.answer(&validity, context.now()));
        });
        if is_refused {
            sleep(AFTER_REFUSAL).await;
        }
        drop(turn);
        // The window can end before the next request.
        if let Some(info) = known
            && let Ok(left) =
                u64::try_from(info.window.end - context.now()).map(Duration::from_secs)
            && left < next.saturating_duration_since(Instant::now())
        {
            sleep(left).await;
            let answer = info.answer(&validity, context.now().max(info.window.end));
            context.results.edit(leaf, |status| {
                status.ari.get_or_insert_default().answer = Some(answer)
            });
        }
        sleep_until(next).await;
    }
}

struct Directory {
    context: Rc<Context>,
    url: HttpUrl,
    /// It comes from the settings: its address is not checked, and `acme-roots` applies.
    is_configured: bool,
    slots: FairSlots<Arc<str>>,
    /// A namespace waits here after a refusal, where it holds up no other.
    turns: FairSlots<Arc<str>>,
    /// The `renewalInfo` URL, and when it was read.
    endpoint: Mutex<Option<(HttpUrl, Instant)>>,
    outage: RefCell<Option<Outage>>,
}

/// A failure that concerns all certificates. No request is sent until it ends.
#[derive(Clone)]
struct Outage {
    message: Arc<str>,
    until: Instant,
    failures: u32,
}

struct Failure {
    message: Arc<str>,
    /// Time until the next request is allowed.
    delay: Option<Duration>,
    is_temporary: bool,
}

impl Directory {
    fn new(context: &Rc<Context>, url: HttpUrl, is_configured: bool) -> Rc<Self> {
        Rc::new(Self {
            context: context.clone(),
            url,
            is_configured,
            slots: FairSlots::new(REQUESTS, REQUESTS, MAX_WAITERS),
            turns: FairSlots::new(usize::MAX, REQUESTS, MAX_WAITERS),
            endpoint: Mutex::default(),
            outage: RefCell::default(),
        })
    }

    /// Verifies the chain in a slot, which limits the threads.
    async fn may_have_issued(&self, pair: Arc<KeyPair>, namespace: &Arc<str>) -> bool {
        let slot = acquire(&self.slots, namespace).await;
        let is_trusted = self.context.environment.is_publicly_trusted;
        spawn_blocking(move || (is_trusted(&pair), slot))
            .await
            .is_ok_and(|(is_trusted, _)| is_trusted)
    }

    /// Returns the information and its `Retry-After`.
    async fn request(
        &self,
        id: &str,
        namespace: &Arc<str>,
    ) -> Result<(RenewalInfo, Option<Duration>), Failure> {
        let _slot = acquire(&self.slots, namespace).await;
        let mut url = self.endpoint().await?;
        url.path = format!("{}/{id}", url.path.trim_end_matches('/'));
        let response = self.get(url).await?;
        self.outage.take();
        let info = RenewalInfo::parse(response.body());
        self.context
            .environment
            .metrics
            .count("ari", if info.is_some() { "ok" } else { "invalid" });
        let info = info.ok_or_else(|| {
            self.failure("the response has no valid suggestedWindow", None, false)
        })?;
        Ok((
            info,
            renewal_info::retry_after(response.headers(), self.context.now()),
        ))
    }

    async fn endpoint(&self) -> Result<HttpUrl, Failure> {
        let mut cached = self.endpoint.lock().await;
        if let Some(Outage { message, until, .. }) = self
            .outage
            .borrow()
            .as_ref()
            .filter(|it| it.until > Instant::now())
        {
            return Err(Failure {
                message: message.clone(),
                delay: Some(*until - Instant::now()),
                is_temporary: true,
            });
        }
        if let Some((url, _)) = cached
            .as_ref()
            .filter(|(_, read)| read.elapsed() < INTERVAL)
        {
            return Ok(url.clone());
        }
        let response = self
            .get(self.url.clone())
            .await
            .map_err(|failure| self.pause(failure))?;
        let url =
            renewal_info::endpoint(response.body()).filter(|url| url.https || !self.url.https);
        let missing = || {
            self.pause(self.failure(
                "the directory has no valid renewalInfo",
                Some(INTERVAL),
                false,
            ))
        };
        Ok(cached
            .insert((url.ok_or_else(missing)?, Instant::now()))
            .0
            .clone())
    }

    /// Returns a response with the status 200.
    async fn get(&self, url: HttpUrl) -> Result<Response<Bytes>, Failure> {
        let get = Get {
            trusted: self.is_configured && url.origin() == self.url.origin(),
            url,
            header: None,
            roots: if self.is_configured {
                self.context.roots.clone()
            } else {
                Vec::new()
            },
            max_body: MAX_BODY,
            settings: self.context.options.ocsp.clone(),
            received: Arc::default(),
        };
        let (error, delay) = match (self.context.environment.get)(get).await {
            Ok(response) if response.status() == StatusCode::OK => return Ok(response),
            Ok(response) => {
                let delay = renewal_info::retry_after(response.headers(), self.context.now());
                (
                    ExchangeError::Status(response.status()).into(),
                    delay.filter(|delay| !delay.is_zero()),
                )
            }
            Err(error) => (error, None),
        };
        self.context.environment.metrics.count("ari", error.label());
        Err(match error {
            // Other statuses can be caused by the certificate, which a tenant controls.
            FetchError::Exchange(ExchangeError::Status(status))
                if !matches!(status.as_u16(), 429 | 503) =>
            {
                self.failure(
                    error,
                    delay.map(|delay| delay.max(MIN_INTERVAL)),
                    status.is_server_error(),
                )
            }
            _ => self.pause(self.failure(error, delay, true)),
        })
    }

    fn failure(
        &self,
        cause: impl std::fmt::Display,
        delay: Option<Duration>,
        is_temporary: bool,
    ) -> Failure {
        Failure {
            message: format!("{}: {cause}", self.url).into(),
            delay,
            is_temporary,
        }
    }

    /// Starts an outage, or extends the current one to the `Retry-After` of `failure`.
    fn pause(&self, failure: Failure) -> Failure {
        let mut outage = self.outage.borrow_mut();
        let now = Instant::now();
        let (failures, until) = match outage.as_ref() {
            Some(current) if current.until > now => (current.failures, current.until),
            before => {
                let failures = before.map_or(0, |it| it.failures).saturating_add(1);
                (failures, now + retry_delay(failures, fastrand::f64()))
            }
        };
        let until = until.max(now + failure.delay.unwrap_or_default());
        *outage = Some(Outage {
            message: failure.message.clone(),
            until,
            failures,
        });
        Failure {
            delay: Some(until - now),
            ..failure
        }
    }
}
