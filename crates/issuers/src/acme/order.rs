//! Runs the planner's jobs. Each step of an order is stored before the next starts, so any process
//! can resume it.

mod account;
mod customer;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use instant_acme::{AuthorizationStatus, Challenge, ChallengeStatus, OrderStatus};
use portcullis_base::causes::with_causes;
use portcullis_base::clock::{Timestamp, now};
use portcullis_certs::keys::{KeyPair, KeyPairError};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::accounts::AccountConfig;
use super::ask::AskClient;
use super::certificate::{Confidential, Pem, StoredCertificate};
use super::chain;
use super::challenge::{ChallengeSolver, Proof};
use super::document::{DocumentId, LeaseRequest, Pause, StateDocument};
use super::failure::{OrderFailure, OrderFailureKind};
use super::http::CircuitBreaker;
use super::key::{OrderKeyGenerator, select_type, signing_request};
use super::planner::{AcmeJob, AriJob, JobReport, OrderJob, OrderOutcome};
use super::record::{AcmeRecord, CLOCK_SKEW, LEASE, PendingOrder, StoredFailure};
use super::renewal::Suggestion;
use super::session::{AcmeRequestError, AcmeSession, read_ca_time};
use super::storage::Storage;
use super::subject::{AcmeSubject, WantedCertificates};

const HEARTBEAT: Duration = Duration::from_secs(LEASE.unsigned_abs() / 3);
const SAVE_RETRY: Duration = Duration::from_secs(5);
/// The number of interruptions after which `replaces` is left out, in case the CA silently fails on
/// it.
const MAX_ATTEMPTS_WITH_REPLACES: usize = 4;
/// The maximum size of a CA's URL or token that is stored, in bytes.
const MAX_STORED_TEXT: usize = 512;
const BAD_KEY: &str = "the CA refused the CSR (if it requires another key, set acme-key-type, or \
                       key-type in acme-accounts)";

/// The state that all jobs of this process share.
pub struct AcmeClient {
    pub storage: Rc<Storage>,
    /// This process's name in leases.
    pub holder: String,
    pub solver: Rc<ChallengeSolver>,
    pub ask: Option<AskClient>,
    /// The state of each account, in account order.
    pub account_states: Vec<AccountState>,
}

/// The state that the jobs of one account share.
#[derive(Default)]
pub struct AccountState {
    pub breaker: CircuitBreaker,
    keys: OrderKeyGenerator,
    /// Concurrent orders wait for one registration, and share its failure.
    registration: Mutex<Option<(Instant, OrderFailure)>>,
    /// Why the account could not be registered in advance.
    pub warning: RefCell<Option<String>>,
}

/// An order for which this process holds the lease.
struct OrderAttempt<'a> {
    client: &'a AcmeClient,
    job: &'a OrderJob,
    place: DocumentId,
}

impl AcmeClient {
    pub async fn run(&self, job: AcmeJob, wanted: &WantedCertificates) -> JobReport {
        match job {
            AcmeJob::Order(order) => {
                let outcome = self.order(&order, wanted).await;
                JobReport::Order(order, outcome)
            }
            AcmeJob::Check(check) => {
                let outcome = self.check(&check).await;
                if let Err(OrderFailure { message, .. }) = &outcome {
                    tracing::debug!(host = %check.subject, error = message, "no renewal information");
                }
                JobReport::Check(check, outcome)
            }
            AcmeJob::Evict(eviction) => {
                let place = self.storage.stored().home(&eviction.subject);
                // The storage reports its errors, and the planner tries again.
                _ = self
                    .storage
                    .update(place, |document| {
                        document.evict(&eviction.subject, &eviction.seen)
                    })
                    .await;
                JobReport::Evict(eviction)
            }
        }
    }

    /// Takes the lease of a name, runs its order, and stores the result.
    async fn order(&self, job: &OrderJob, wanted: &WantedCertificates) -> OrderOutcome {
        // If only the local clock makes the order due, the CA must confirm the time. This comes
        // before the lease, so that a wrong clock changes nothing in the storage.
        if job.depends_on_clock() {
            let recorder = self.account_states[job.issuer].breaker.new_recorder();
            match read_ca_time(&job.account, recorder).await {
                Ok(Some(time)) if job.is_premature(time) => return OrderOutcome::Premature(time),
                // The order is due on the CA's clock too, or the CA sent no `Date` to compare with.
                Ok(_) => {}
                Err(failure) => {
                    // A `Retry-After` that concerns the whole account is stored, so that other
                    // replicas wait too.
                    self.share_pause(&job.account, &failure).await;
                    return OrderOutcome::Failed(failure);
                }
            }
        }

        let subject = &job.subject;
        let _turn = self.solver.turn(subject, &job.request).await;
        let holder = &*self.holder;
        let lease_request = LeaseRequest {
            subject,
            holder,
            seen: job.seen.as_ref(),
            skew: job.skew,
            wanted,
        };
        let attempt = match self.storage.acquire_lease(&lease_request).await {
            Ok(Some(place)) => OrderAttempt {
                client: self,
                job,
                place,
            },
            // The record has changed, or running orders need the remaining space.
            Ok(None) => return OrderOutcome::NotNow,
            Err(error) => return OrderOutcome::NotStorable(with_causes(&error)),
        };

        // The lease is renewed for as long as the order runs.
        let outcome = tokio::select! {
            outcome = attempt.obtain() => outcome,
            never = attempt.keep_lease() => match never {},
        };

        // A `Retry-After` for the account or a domain is stored, so that other replicas wait too.
        if let Err(failure) = &outcome {
            self.share_pause(&job.account, failure).await;
        }

        // Storing the result clears the challenge if the order has ended, and then its TXT record
        // is deleted. An order that will be resumed still needs it.
        let published = self.key_authorization(subject);
        attempt.store_result(&outcome).await;
        if let Some(published) = published
            && self.key_authorization(subject).is_none()
        {
            self.solver
                .withdraw(subject, &job.request, &published)
                .await;
        }

        match outcome {
            Ok(pair) => {
                tracing::info!(host = %subject, serial = &*pair.serial, "certificate issued");
                OrderOutcome::Issued
            }
            Err(failure) => OrderOutcome::Failed(failure),
        }
    }

    fn key_authorization(&self, subject: &AcmeSubject) -> Option<String> {
        self.storage
            .stored()
            .get(subject)?
            .key_authorization
            .clone()
    }

    /// Requests a certificate's renewal information (ARI).
    async fn check(&self, job: &AriJob) -> Result<Suggestion, OrderFailure> {
        let session = async {
            let credentials = self.credentials(job.issuer, &job.account).await?;
            AcmeSession::open(
                &job.account,
                &credentials,
                self.account_states[job.issuer].breaker.new_recorder(),
                &job.subject,
            )
            .await
        };
        match session.await {
            Ok(session) => session.suggestion(&job.certificate).await,
            Err(failure) => {
                self.share_pause(&job.account, &failure).await;
                Err(failure)
            }
        }
    }

    /// Stores a `Retry-After` for the other replicas. If that fails, each learns of it from the CA.
    async fn share_pause(&self, account: &AccountConfig, failure: &OrderFailure) {
        if let Some(pause) = Pause::from_failure(account.id(), failure, now()) {
            _ = self
                .storage
                .update(DocumentId::Main, |main| main.pause(&pause))
                .await;
        }
    }
}

impl OrderAttempt<'_> {
    async fn keep_lease(&self) -> std::convert::Infallible {
        loop {
            sleep(HEARTBEAT).await;
            // The next step of the order notices a lost lease.
            _ = self.advance(|_| {}).await;
        }
    }

    /// Stores a step of the order, which also extends the lease.
    async fn advance(&self, change: impl Fn(&mut AcmeRecord)) -> Result<(), OrderFailure> {
        let AcmeClient {
            storage, holder, ..
        } = self.client;
        let advance = |record: &mut AcmeRecord| record.advance(holder, now(), &change);
        let change = |document: &mut StateDocument| document.change(&self.job.subject, advance);
        match storage.update(self.place, change).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(OrderFailure::new(
                OrderFailureKind::Interrupted,
                "another replica took over the order",
            )),
            Err(error) => Err(storage_failure(error)),
        }
    }

    /// Stores the certificate or the failure in the name's record, retrying until the storage
    /// accepts it.
    async fn store_result(&self, outcome: &Result<KeyPair, OrderFailure>) {
        let AcmeClient {
            storage, holder, ..
        } = self.client;
        let subject = &self.job.subject;
        let directory = &self.job.account.directory;
        let finish = |record: &mut AcmeRecord| match outcome {
            Ok(pair) => {
                let pem = Pem::split(&Zeroizing::new(pair.to_pem()));

                // If the operator forced this order while another certificate covers the name, ACME
                // keeps renewing it from now on.
                let is_covered = self.job.request.covered_until(now()).is_some();
                record.is_taken_over = is_covered && record.ignores_cover();
                record.succeed(holder, directory, StoredCertificate::new(pair, pem), now());
                true
            }
            Err(failure) => record.fail(holder, directory, failure, now()),
        };

        // CAs limit repeated orders, so the result is kept until it can be stored.
        let change = |document: &mut StateDocument| document.change(subject, finish);
        while let Err(error) = storage.update(self.place, change).await {
            let error = with_causes(&error);
            tracing::warn!(host = %subject, error, "cannot store the result of an ACME order");
            sleep(SAVE_RETRY).await;
        }
    }

    /// Gets a certificate from the CA, with the stored order or a new one.
    async fn obtain(&self) -> Result<KeyPair, OrderFailure> {
        let Self { client, job, .. } = *self;
        let pending = job.entry().and_then(|entry| entry.order.as_ref());
        if pending.is_none() {
            // These checks are for new orders, because a stored one has passed them. Whether the
            // namespace may validate the name is checked before ordering: the CA may still have a
            // valid authorization, and would then issue without a challenge.
            client
                .solver
                .proofs(&job.subject, &job.request)
                .map_err(refused)?;
            self.confirm_customer().await?;
        }

        let (id, credentials) = self.account(pending).await?;
        let recorder = client.account_states[job.issuer].breaker.new_recorder();
        let session = AcmeSession::open(&job.account, &credentials, recorder, &job.subject).await?;

        let host = job.subject.to_string();
        let directory = &job.account.directory;
        let outcome = if let Some(pending) = pending {
            tracing::info!(host, directory, "resuming the order of a certificate");
            self.resume(&session, pending).await
        } else {
            tracing::info!(host, directory, "ordering a certificate");
            self.start_order(&session, &id).await
        };

        match outcome {
            // The CA no longer accepts the account, so the next attempt registers a new one.
            Err(error) if error.ends_account() => {
                client.forget_account(&id, &credentials).await?;
                Err(error.with_cause(OrderFailureKind::Refused).failure)
            }
            // The CA may require another key type, so the message names the setting.
            Err(error) if matches!(&*error.kind, "badCSR" | "badPublicKey") => {
                Err(error.with_context(BAD_KEY).failure)
            }
            outcome => outcome.map_err(|error| error.failure),
        }
    }

    /// Returns the ID and the credentials to use. A stored order stays with the account that owns
    /// it.
    async fn account(
        &self,
        pending: Option<&PendingOrder>,
    ) -> Result<(String, Confidential), OrderFailure> {
        let Self { client, job, .. } = *self;
        if let Some(order) = pending
            && let Some(credentials) = client.stored_account(&order.account)
        {
            return Ok((order.account.clone(), credentials));
        }

        let credentials = client.credentials(job.issuer, &job.account).await?;
        Ok((job.account.id(), credentials))
    }

    /// Creates an order with a new key, stores it, and completes it.
    async fn start_order(
        &self,
        session: &AcmeSession<'_>,
        account: &str,
    ) -> Result<KeyPair, AcmeRequestError> {
        let job = self.job;
        let previous = job
            .seen
            .as_ref()
            .and_then(|record| record.newest()?.pem.parse().ok());
        let key_type = select_type(
            job.account.key_type,
            previous.as_ref(),
            job.request.needs_rsa,
        );
        let key = self.client.account_states[job.issuer]
            .keys
            .generate(key_type)
            .await
            .map_err(refused)?;

        // `replaces` names the certificate that this order renews (RFC 9773, section 5). After
        // repeated interruptions, the CA may be failing on that field without saying so.
        let interruptions = self
            .last_failure()
            .map_or(0, |failure| failure.interruptions);
        let replaces = if interruptions < MAX_ATTEMPTS_WITH_REPLACES {
            job.replaces.as_ref()
        } else {
            None
        };
        let order = session
            .new_order(job.account.profile.as_deref(), replaces)
            .await?;

        // With the URL and the key, any process can complete the order.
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
        session: &AcmeSession<'_>,
        pending: &PendingOrder,
    ) -> Result<KeyPair, AcmeRequestError> {
        let order = session.order(&pending.url).await.map_err(retry_once)?;
        self.complete(session, order, &pending.key).await
    }

    /// Continues from whichever status the order has (RFC 8555, section 7.1.6).
    async fn complete(
        &self,
        session: &AcmeSession<'_>,
        mut order: instant_acme::Order,
        key: &str,
    ) -> Result<KeyPair, AcmeRequestError> {
        // The URL is saved first, because Vault removes the authorizations from an invalid order.
        let authorization = order
            .state()
            .authorizations
            .first()
            .map(|authorization| authorization.url.clone());

        // `retry_once` allows one more attempt after a refusal, because a CA with lagging database
        // replicas denies having an order that it has just created.
        if order.state().status == OrderStatus::Pending {
            self.validate(session, &mut order)
                .await
                .map_err(retry_once)?;
        }
        let is_validated = order.state().status != OrderStatus::Invalid;
        if order.state().status == OrderStatus::Ready {
            let request = signing_request(&self.job.subject, key).map_err(refused)?;
            session.call(order.finalize_csr(&request)).await?;
        }

        session
            .wait_while(&mut order, OrderStatus::Processing)
            .await
            .map_err(retry_once)?;
        if order.state().status == OrderStatus::Invalid {
            // If the order only became invalid after validation, the CA refused to issue. Otherwise
            // the authorization says why validation failed.
            let (cause, authorization) = if is_validated {
                (OrderFailureKind::Refused, None)
            } else {
                (OrderFailureKind::Validation, authorization)
            };
            return Err(session
                .failure_reason(&mut order, authorization.as_deref(), cause)
                .await);
        }

        self.download(session, &mut order, key).await
    }

    /// Downloads the certificate of a valid order, with the preferred chain.
    async fn download(
        &self,
        session: &AcmeSession<'_>,
        order: &mut instant_acme::Order,
        key: &str,
    ) -> Result<KeyPair, AcmeRequestError> {
        let chain = session
            .call(order.certificate())
            .await
            .map_err(retry_download)?
            .unwrap_or_default();
        let pair = self.accept(&chain, key, session.date())?;
        Ok(match &self.job.account.preferred_chain {
            Some(issuer) => chain::prefer(session, &self.job.subject, issuer, pair, key).await,
            None => pair,
        })
    }

    /// Checks that the issued certificate can be served.
    ///
    /// `date` is the CA's time. Our own clock may be wrong, so it is used only if a rejection
    /// leaves a valid certificate in service.
    fn accept(
        &self,
        chain: &str,
        key: &str,
        date: Option<Timestamp>,
    ) -> Result<KeyPair, OrderFailure> {
        let pair = KeyPair::parse(chain.as_bytes(), key.as_bytes()).map_err(|error| {
            let cause = match error {
                KeyPairError::KeyMismatch => OrderFailureKind::Unusable,
                // The download may be truncated, or be a proxy's error page.
                _ => OrderFailureKind::Interrupted,
            };
            OrderFailure::new(cause, &format!("invalid certificate: {error}"))
        })?;

        // `replaces` is the valid certificate that this order renews.
        let time = match date {
            None if self.job.replaces.is_some() => Some(now()),
            date => date,
        };
        let fault = if !self.job.subject.is_covered_by(&pair) {
            "is for other names"
        } else if time.is_some_and(|time| pair.not_after <= time) {
            "has expired"
        } else if time.is_some_and(|time| pair.not_before > time + CLOCK_SKEW) {
            "is not valid yet"
        } else {
            return Ok(pair);
        };
        Err(OrderFailure::new(
            OrderFailureKind::Unusable,
            &format!("the CA issued a certificate that {fault}"),
        ))
    }

    /// Answers a challenge, and returns when the order is no longer pending.
    async fn validate(
        &self,
        session: &AcmeSession<'_>,
        order: &mut instant_acme::Order,
    ) -> Result<(), AcmeRequestError> {
        let mut authorizations = order.authorizations();
        let authorization = session
            .call(async { authorizations.next().await.transpose() })
            .await?;
        let mut authorization = authorization.ok_or_else(|| {
            OrderFailure::new(
                OrderFailureKind::Unreadable,
                "the CA sent a pending order without an authorization",
            )
        })?;

        let url = authorization.url().to_owned();
        match authorization.status {
            AuthorizationStatus::Pending => {}
            // The CA has reused an earlier authorization, or has already validated this one.
            AuthorizationStatus::Valid => {
                return session.wait_while(order, OrderStatus::Pending).await;
            }
            // The authorization cannot become valid, even if the order stays pending.
            _ => {
                return Err(session
                    .failure_reason(order, Some(&url), OrderFailureKind::Validation)
                    .await);
            }
        }

        let proof = self.select_proof(&authorization.challenges)?;
        let offered =
            proof.and_then(|proof| Some((proof, authorization.challenge(proof.challenge_type())?)));
        let (proof, mut challenge) = offered.ok_or_else(|| {
            validation_failure(anyhow::anyhow!(
                "the CA offers none of the challenges that acme-challenges or acme-dns select"
            ))
        })?;

        // The response must reach all replicas through the storage before the CA is told to
        // validate.
        let response = storable(challenge.key_authorization().as_str())?;
        self.advance(|record| record.key_authorization = Some(response.clone()))
            .await?;
        proof.publish(&response).await.map_err(validation_failure)?;

        let failed =
            |error: AcmeRequestError| error.with_context(&proof.failure(&self.job.subject));
        // In a resumed order, the challenge may already have been submitted.
        if challenge.status == ChallengeStatus::Pending {
            match session.call(challenge.set_ready()).await {
                // Only a validation failure gets the challenge's troubleshooting advice. Other
                // errors, such as an outage, have nothing to do with it.
                Err(error) if error.failure.cause == OrderFailureKind::Validation => {
                    return Err(failed(error));
                }
                outcome => outcome?,
            }
        }

        session.wait_while(order, OrderStatus::Pending).await?;
        match order.state().status {
            OrderStatus::Invalid => Err(failed(
                session
                    .failure_reason(order, Some(&url), OrderFailureKind::Validation)
                    .await,
            )),
            _ => Ok(()),
        }
    }

    /// Selects one of the challenge types that both sides support. Each failed validation moves on
    /// to the next.
    fn select_proof(&self, offered: &[Challenge]) -> Result<Option<Proof<'_>>, OrderFailure> {
        let Self { client, job, .. } = *self;
        let mut proofs = client
            .solver
            .proofs(&job.subject, &job.request)
            .map_err(validation_failure)?;
        proofs.retain(|proof| {
            offered
                .iter()
                .any(|challenge| challenge.r#type == proof.challenge_type())
        });
        if proofs.is_empty() {
            return Ok(None);
        }

        let turn = job.seen.as_ref().map_or(0, |record| record.challenge_turn);
        Ok(Some(proofs[turn % proofs.len()]))
    }

    fn last_failure(&self) -> Option<&StoredFailure> {
        self.job.entry()?.failure.as_ref()
    }
}

/// Makes a refusal retryable once, because a CA with lagging database replicas denies having an
/// order that it has just created.
fn retry_once(error: AcmeRequestError) -> AcmeRequestError {
    if error.failure.cause == OrderFailureKind::Refused {
        error.with_cause(OrderFailureKind::Unreadable)
    } else {
        error
    }
}

/// Makes a failed download retryable. The certificate exists, so it is worth more attempts.
fn retry_download(error: AcmeRequestError) -> AcmeRequestError {
    match error.failure.cause {
        OrderFailureKind::Refused | OrderFailureKind::Validation | OrderFailureKind::Unreadable => {
            error.with_cause(OrderFailureKind::Interrupted)
        }
        _ => error,
    }
}

fn storable(text: &str) -> Result<String, OrderFailure> {
    let is_plain =
        text.len() <= MAX_STORED_TEXT && text.bytes().all(|byte| byte.is_ascii_graphic());
    if !is_plain {
        return Err(OrderFailure::new(
            OrderFailureKind::Refused,
            "the CA sent a malformed response",
        ));
    }
    Ok(text.to_owned())
}

fn refused(error: anyhow::Error) -> OrderFailure {
    OrderFailure::new(OrderFailureKind::Refused, &with_causes(&error))
}

fn validation_failure(error: anyhow::Error) -> OrderFailure {
    OrderFailure::new(OrderFailureKind::Validation, &with_causes(&error))
}

fn storage_failure(error: anyhow::Error) -> OrderFailure {
    OrderFailure::new(OrderFailureKind::Interrupted, &with_causes(&error))
}
