//! Runs the jobs of the planner. Each step of an order is stored before the next begins, so any process can resume it.

use std::rc::Rc;
use std::time::Duration;

use instant_acme::{AuthorizationStatus, ChallengeStatus, OrderStatus};
use portcullis_base::causes::with_causes;
use portcullis_base::clock::now;
use portcullis_certs::keys::{KeyPair, KeyPairError};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::accounts::AccountConfig;
use super::ask::Ask;
use super::certificate::{Certificate, Confidential, Pem};
use super::chain;
use super::challenge::Solver;
use super::document::{Claim, Document, Pause, Place};
use super::http::Gate;
use super::key::{Generator, signing_request};
use super::planner::{Check, Job, Order, Ordered, Report};
use super::record::{LEASE, PendingOrder, Record};
use super::renewal::Suggestion;
use super::session::{Refusal, Session, register};
use super::setback::{Cause, Setback};
use super::storage::Storage;
use super::subject::{Subject, Wanted};

const HEARTBEAT: Duration = Duration::from_secs(LEASE.unsigned_abs() / 3);
const SAVE_RETRY: Duration = Duration::from_secs(5);
/// Interruptions after which `replaces` is left out, in case the CA fails on it without saying so.
const MAX_ATTEMPTS_WITH_REPLACES: usize = 4;
/// Failed renewals of a customer domain after which a refusal ends it. They take hours, so that a short fault of the
/// service costs no customer the certificate.
const MAX_REFUSALS: usize = 6;
/// Tolerance for `notBefore`, in seconds.
const CLOCK_SKEW: i64 = 300;
/// In bytes: URLs and tokens of the CA that are stored.
const MAX_STORED_TEXT: usize = 512;
const BAD_KEY: &str = "the CA refused the CSR (if it requires another key, set acme-key-type, or key-type in acme-accounts)";

pub struct Client {
    pub storage: Rc<Storage>,
    /// Name of this process in leases.
    pub holder: String,
    pub solver: Rc<Solver>,
    pub ask: Option<Ask>,
    /// By issuer.
    pub contacts: Vec<Contact>,
}

#[derive(Default)]
pub struct Contact {
    pub gate: Gate,
    keys: Generator,
    /// Concurrent orders wait for one registration, and share its failure.
    registration: Mutex<Option<(Instant, Setback)>>,
}

/// An order whose lease this process has.
struct Attempt<'a> {
    client: &'a Client,
    job: &'a Order,
    place: Place,
}

impl Client {
    pub async fn run(&self, job: Job, wanted: &Wanted) -> Report {
        match job {
            Job::Order(order) => {
                let outcome = self.order(&order, wanted).await;
                Report::Order(order, outcome)
            }
            Job::Check(check) => {
                let outcome = self.check(&check).await;
                if let Err(Setback { message, .. }) = &outcome {
                    tracing::debug!(host = %check.subject, error = message, "no renewal information");
                }
                Report::Check(check, outcome)
            }
            Job::Evict(eviction) => {
                let place = self.storage.stored().home(&eviction.subject);
                // The storage reports its errors, and the planner tries again.
                _ = self
                    .storage
                    .update(place, |it| it.evict(&eviction.subject, &eviction.seen))
                    .await;
                Report::Evict(eviction)
            }
        }
    }

    async fn order(&self, job: &Order, wanted: &Wanted) -> Ordered {
        let subject = &job.subject;
        let holder = &*self.holder;
        let directory = &*job.account.directory;
        let claim = Claim {
            subject,
            holder,
            seen: job.seen.as_ref(),
            skew: job.skew,
            wanted,
        };
        let attempt = match self.storage.claim(&claim).await {
            Ok(Some(place)) => Attempt {
                client: self,
                job,
                place,
            },
            Ok(None) => return Ordered::NotNow,
            Err(error) => return Ordered::NotStorable(with_causes(&error)),
        };
        let outcome = tokio::select! {
            outcome = attempt.obtain() => outcome,
            never = attempt.keep_lease() => match never {},
        };
        if let Err(setback) = &outcome {
            self.share_pause(&job.account, setback).await;
        }
        let proof = || {
            self.storage
                .stored()
                .get(subject)
                .and_then(|record| record.key_authorization.clone())
        };
        let published = proof();
        let finish = |record: &mut Record| match &outcome {
            Ok(pair) => {
                let pem = Pem::split(&Zeroizing::new(pair.to_pem()));
                record.succeed(holder, directory, Certificate::of(pair, pem), now());
                true
            }
            Err(setback) => record.fail(holder, directory, setback, now()),
        };
        // CAs limit repeated orders, so the result is kept until it can be stored.
        while let Err(error) = self
            .storage
            .update(attempt.place, |it| it.change(subject, finish))
            .await
        {
            let error = with_causes(&error);
            tracing::warn!(host = %subject, error, "cannot store the result of an ACME order");
            sleep(SAVE_RETRY).await;
        }
        if let (Some(published), None) = (published, proof()) {
            self.solver
                .withdraw(subject, &job.request, &published)
                .await;
        }
        outcome.map_or_else(Ordered::Failed, |pair| {
            tracing::info!(host = %subject, serial = &*pair.serial, "certificate issued");
            Ordered::Issued
        })
    }

    async fn check(&self, job: &Check) -> Result<Suggestion, Setback> {
        let session = async {
            let credentials = self.credentials(job.issuer, &job.account).await?;
            Session::open(
                &job.account,
                &credentials,
                self.contacts[job.issuer].gate.line(),
                &job.subject,
            )
            .await
        };
        match session.await {
            Ok(session) => session.suggestion(&job.certificate).await,
            Err(setback) => {
                self.share_pause(&job.account, &setback).await;
                Err(setback)
            }
        }
    }

    /// If that fails, each replica learns of the pause from the CA.
    async fn share_pause(&self, account: &AccountConfig, setback: &Setback) {
        if let Some(pause) = Pause::of(account.id(), setback, now()) {
            _ = self
                .storage
                .update(Place::Main, |main| main.pause(&pause))
                .await;
        }
    }

    fn stored_account(&self, id: &str) -> Option<Confidential> {
        self.storage
            .stored()
            .at(Place::Main)
            .accounts
            .get(id)
            .cloned()
    }

    /// If several replicas register at once, all use the account that is stored first.
    async fn credentials(
        &self,
        issuer: usize,
        config: &AccountConfig,
    ) -> Result<Confidential, Setback> {
        let id = config.id();
        let contact = &self.contacts[issuer];
        let started = Instant::now();
        if let Some(credentials) = self.stored_account(&id) {
            return Ok(credentials);
        }
        let mut failed = contact.registration.lock().await;
        if let Some((_, setback)) = failed.as_ref().filter(|(at, _)| *at > started) {
            return Err(setback.clone());
        }
        self.storage.refresh(Place::Main).await.map_err(unstored)?;
        if let Some(credentials) = self.stored_account(&id) {
            return Ok(credentials);
        }
        let registered = register(config, contact.gate.line()).await;
        let new =
            registered.inspect_err(|setback| *failed = Some((Instant::now(), setback.clone())))?;
        let add = |main: &mut Document| main.accounts.insert(id.clone(), new.clone()).is_none();
        self.storage
            .update(Place::Main, add)
            .await
            .map_err(unstored)?;
        Ok(self.stored_account(&id).unwrap_or(new))
    }
}

impl Attempt<'_> {
    async fn keep_lease(&self) -> std::convert::Infallible {
        loop {
            sleep(HEARTBEAT).await;
            // The next step of the order notices a lost lease.
            _ = self.advance(|_| {}).await;
        }
    }

    async fn advance(&self, change: impl Fn(&mut Record)) -> Result<(), Setback> {
        let Client {
            storage, holder, ..
        } = self.client;
        let advance = |record: &mut Record| record.advance(holder, now(), &change);
        match storage
            .update(self.place, |document| {
                document.change(&self.job.subject, advance)
            })
            .await
        {
            Ok(true) => Ok(()),
            Ok(false) => Err(Setback::new(
                Cause::Interrupted,
                "another replica took over the order",
            )),
            Err(error) => Err(unstored(error)),
        }
    }

    async fn obtain(&self) -> Result<KeyPair, Setback> {
        let Self { client, job, .. } = *self;
        let pending = job.entry().and_then(|entry| entry.order.as_ref());
        if pending.is_none() {
            // The CA may still have a valid authorization, and would then request no proof.
            client
                .solver
                .proofs(&job.subject, &job.request)
                .map_err(refused)?;
            self.confirm_customer().await?;
        }
        let owner =
            pending.and_then(|it| Some((it.account.clone(), client.stored_account(&it.account)?)));
        let (id, credentials) = match owner {
            Some(owner) => owner,
            None => (
                job.account.id(),
                client.credentials(job.issuer, &job.account).await?,
            ),
        };
        let line = client.contacts[job.issuer].gate.line();
        let session = Session::open(&job.account, &credentials, line, &job.subject).await?;
        let host = job.subject.to_string();
        let directory = &job.account.directory;
        let outcome = if let Some(pending) = pending {
            tracing::info!(host, directory, "resuming the order of a certificate");
            self.resume(&session, pending).await
        } else {
            tracing::info!(host, directory, "ordering a certificate");
            self.begin(&session, &id).await
        };
        match outcome {
            Err(refusal) if refusal.ends_account() => {
                let forget = |main: &mut Document| {
                    main.accounts
                        .remove(&id)
                        .is_some_and(|it| it == credentials)
                };
                client
                    .storage
                    .update(Place::Main, forget)
                    .await
                    .map_err(unstored)?;
                Err(refusal.because(Cause::Refused).setback)
            }
            Err(refusal) if matches!(&*refusal.kind, "badCSR" | "badPublicKey") => {
                Err(refusal.within(BAD_KEY).setback)
            }
            outcome => outcome.map_err(|refusal| refusal.setback),
        }
    }

    /// The first certificate follows an approval anyway.
    async fn confirm_customer(&self) -> Result<(), Setback> {
        let Self { client, job, .. } = *self;
        let is_renewal =
            job.request.is_customer() && job.seen.as_ref().is_some_and(|it| it.newest().is_some());
        let (Some(ask), Subject::Name(name), true) = (&client.ask, &job.subject, is_renewal) else {
            return Ok(());
        };
        if ask
            .approves(name)
            .await
            .map_err(|error| refused(error.context("acme-ask-url")))?
        {
            return Ok(());
        }
        if job
            .entry()
            .and_then(|entry| entry.failure.as_ref())
            .map_or(0, |it| it.count)
            < MAX_REFUSALS
        {
            return Err(Setback::new(
                Cause::Refused,
                "acme-ask-url does not approve it",
            ));
        }
        self.advance(|record| record.approved = None).await?;
        Err(Setback::new(
            Cause::Refused,
            "acme-ask-url does not approve it: it is no longer a customer domain",
        ))
    }

    async fn begin(&self, session: &Session<'_>, account: &str) -> Result<KeyPair, Refusal> {
        let job = self.job;
        let key = self.client.contacts[job.issuer]
            .keys
            .generate(job.account.key_type)
            .await
            .map_err(refused)?;
        let replaces = job
            .replaces
            .as_ref()
            .filter(|_| self.interruptions() < MAX_ATTEMPTS_WITH_REPLACES);
        let order = session
            .new_order(job.account.profile.as_deref(), replaces)
            .await?;
        let pending = PendingOrder {
            url: storable(order.url())?,
            account: account.to_owned(),
            key,
        };
        self.advance(|record| record.begin(&job.account.directory, pending.clone()))
            .await?;
        self.complete(session, order, &pending.key).await
    }

    async fn resume(
        &self,
        session: &Session<'_>,
        pending: &PendingOrder,
    ) -> Result<KeyPair, Refusal> {
        let order = session.order(&pending.url).await.map_err(doubt)?;
        self.complete(session, order, &pending.key).await
    }

    /// Continues from whichever status the order has (RFC 8555, section 7.1.6).
    async fn complete(
        &self,
        session: &Session<'_>,
        mut order: instant_acme::Order,
        key: &str,
    ) -> Result<KeyPair, Refusal> {
        // Vault removes the authorizations from an invalid order.
        let authorization = order
            .state()
            .authorizations
            .first()
            .map(|it| it.url.clone());
        if order.state().status == OrderStatus::Pending {
            self.validate(session, &mut order).await.map_err(doubt)?;
        }
        let is_validated = order.state().status != OrderStatus::Invalid;
        if order.state().status == OrderStatus::Ready {
            let request = signing_request(&self.job.subject, key).map_err(refused)?;
            session.call(order.finalize_csr(&request)).await?;
        }
        session
            .wait_while(&mut order, OrderStatus::Processing)
            .await
            .map_err(doubt)?;
        if order.state().status == OrderStatus::Invalid {
            let (cause, authorization) = if is_validated {
                (Cause::Refused, None)
            } else {
                (Cause::Validation, authorization)
            };
            return Err(session
                .reason(&mut order, authorization.as_deref(), cause)
                .await);
        }
        // The certificate exists, so its download is worth more attempts.
        let insist = |refusal: Refusal| match refusal.setback.cause {
            Cause::Refused | Cause::Validation | Cause::Unreadable => {
                refusal.because(Cause::Interrupted)
            }
            _ => refusal,
        };
        let chain = session
            .call(order.certificate())
            .await
            .map_err(insist)?
            .unwrap_or_default();
        let pair = self.accept(&chain, key, session.date())?;
        Ok(match &self.job.account.preferred_chain {
            Some(issuer) => chain::prefer(session, &self.job.subject, issuer, pair, key).await,
            None => pair,
        })
    }

    /// `date` is the time at the CA. Our own clock may be wrong, so it decides only if that keeps a valid certificate.
    fn accept(&self, chain: &str, key: &str, date: Option<i64>) -> Result<KeyPair, Setback> {
        let pair = KeyPair::parse(chain.as_bytes(), key.as_bytes()).map_err(|error| {
            // Otherwise the download may be cut off, or be the page of a proxy.
            let cause = if matches!(error, KeyPairError::KeyMismatch) {
                Cause::Unusable
            } else {
                Cause::Interrupted
            };
            Setback::new(cause, &format!("invalid certificate: {error}"))
        })?;
        let time = date.or(self.job.replaces.as_ref().map(|_| now()));
        let fault = if !self.job.subject.is_covered_by(&pair) {
            "is for other names"
        } else if time.is_some_and(|time| pair.not_after <= time) {
            "has expired"
        } else if time.is_some_and(|time| pair.not_before > time.saturating_add(CLOCK_SKEW)) {
            "is not valid yet"
        } else {
            return Ok(pair);
        };
        Err(Setback::new(
            Cause::Unusable,
            &format!("the CA issued a certificate that {fault}"),
        ))
    }

    /// Returns when the order is no longer pending.
    async fn validate(
        &self,
        session: &Session<'_>,
        order: &mut instant_acme::Order,
    ) -> Result<(), Refusal> {
        let Self { client, job, .. } = *self;
        let mut authorizations = order.authorizations();
        let authorization = session
            .call(async { authorizations.next().await.transpose() })
            .await?;
        let mut authorization = authorization.ok_or_else(|| {
            Setback::new(
                Cause::Unreadable,
                "the CA sent a pending order without an authorization",
            )
        })?;
        let url = authorization.url().to_owned();
        match authorization.status {
            AuthorizationStatus::Pending => {}
            AuthorizationStatus::Valid => {
                return session.wait_while(order, OrderStatus::Pending).await;
            }
            // It cannot become valid, even if the order stays pending.
            _ => return Err(session.reason(order, Some(&url), Cause::Validation).await),
        }
        let mut proofs = client
            .solver
            .proofs(&job.subject, &job.request)
            .map_err(unsolvable)?;
        proofs.retain(|proof| {
            authorization
                .challenges
                .iter()
                .any(|it| it.r#type == proof.challenge_type())
        });
        let turn = job.seen.as_ref().map_or(0, |record| record.challenge_turn);
        let proof = turn
            .checked_rem(proofs.len())
            .and_then(|turn| proofs.get(turn).copied());
        let offered =
            proof.and_then(|proof| Some((proof, authorization.challenge(proof.challenge_type())?)));
        let (proof, mut challenge) = offered.ok_or_else(|| {
            unsolvable(anyhow::anyhow!(
                "the CA offers none of the challenges that acme-challenges or acme-dns select"
            ))
        })?;

        let response = storable(challenge.key_authorization().as_str())?;
        self.advance(|record| record.key_authorization = Some(response.clone()))
            .await?;
        let failed = |refusal: Refusal| refusal.within(&proof.failure(&job.subject));
        proof.publish(&response).await.map_err(unsolvable)?;
        if challenge.status == ChallengeStatus::Pending {
            match session.call(challenge.set_ready()).await {
                Err(refusal) if refusal.setback.cause == Cause::Validation => {
                    return Err(failed(refusal));
                }
                outcome => outcome?,
            }
        }
        session.wait_while(order, OrderStatus::Pending).await?;
        match order.state().status {
            OrderStatus::Invalid => Err(failed(
                session.reason(order, Some(&url), Cause::Validation).await,
            )),
            _ => Ok(()),
        }
    }

    fn interruptions(&self) -> usize {
        self.job
            .entry()
            .and_then(|entry| entry.failure.as_ref())
            .map_or(0, |failure| failure.interruptions)
    }
}

/// A CA with lagging database replicas denies an order that it has just created, so a refusal must be repeated.
fn doubt(refusal: Refusal) -> Refusal {
    if refusal.setback.cause == Cause::Refused {
        refusal.because(Cause::Unreadable)
    } else {
        refusal
    }
}

fn storable(text: &str) -> Result<String, Setback> {
    let is_plain =
        text.len() <= MAX_STORED_TEXT && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain
        .then(|| text.to_owned())
        .ok_or_else(|| Setback::new(Cause::Refused, "the CA sent a malformed response"))
}

fn refused(error: anyhow::Error) -> Setback {
    Setback::new(Cause::Refused, &with_causes(&error))
}

fn unsolvable(error: anyhow::Error) -> Setback {
    Setback::new(Cause::Validation, &with_causes(&error))
}

fn unstored(error: anyhow::Error) -> Setback {
    Setback::new(Cause::Interrupted, &with_causes(&error))
}
