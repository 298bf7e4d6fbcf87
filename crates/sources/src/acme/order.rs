//! Exchanges with a CA: accounts, orders and renewal information.

use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use futures_util::FutureExt;
use instant_acme::{
    Account, AuthorizationStatus, CertificateIdentifier, ChallengeType, Error, Identifier, NewAccount,
    NewOrder, Order, OrderStatus, Problem, RetryPolicy,
};
use portcullis_base::causes::with_causes;
use portcullis_base::clock::now;
use portcullis_base::names::{HostName, HostPattern};
use portcullis_certs::keys::KeyPair;
use portcullis_settings::choices::AcmeChallenge;
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

use super::accounts::AccountConfig;
use super::http::Transport;
use super::renewal::{Suggestion, default_renewal};
use super::state::{AcmeState, StoredCertificate};
use super::storage::Storage;

const TIMEOUT: Duration = Duration::from_secs(240);
/// In seconds. Longer than an order, with room for differing clocks.
const LEASE: i64 = 300;
/// Time for all replicas to read a challenge before the CA validates it.
const PROPAGATION: Duration = Duration::from_secs(2);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(TIMEOUT);
const SAVE_RETRY: Duration = Duration::from_secs(5);
/// In characters. Messages contain text of the CA.
const MAX_MESSAGE: usize = 600;

pub struct Client {
    pub storage: Storage,
    /// Name of this process in leases.
    pub holder: String,
    pub challenges: Vec<AcmeChallenge>,
}

pub struct OrderRequest {
    pub host: HostName,
    pub account: Rc<AccountConfig>,
    /// Of the stored entry that made the order necessary.
    pub sequence: u64,
    pub challenge_turn: usize,
    pub replaces: Option<Arc<KeyPair>>,
}

impl Client {
    /// Orders a certificate, unless another process was first, and stores it or the reason of the failure.
    ///
    /// # Errors
    /// The lease cannot be written.
    pub async fn order(&self, request: &OrderRequest) -> anyhow::Result<()> {
        let (host, directory) = (request.host.as_str(), &request.account.directory);
        let acquire = |state: &mut AcmeState| {
            state.hosts.entry(host.to_owned()).or_default().acquire(
                request.sequence,
                &self.holder,
                now() + LEASE,
            )
        };
        if !self.storage.update(acquire).await? {
            return Ok(());
        }
        tracing::info!(host, directory, "ordering a certificate");
        let outcome = contained(self.obtain(request)).await;
        let finish = |state: &mut AcmeState| {
            if outcome.as_ref().is_err_and(is_unknown_account) {
                state.accounts.remove(&request.account.id());
            }
            let stored = outcome.as_ref().map_err(message).map(|pair| StoredCertificate {
                pem: pair.to_pem().into(),
                directory: directory.clone(),
                not_after: pair.not_after,
            });
            state.hosts.entry(host.to_owned()).or_default().finish(&self.holder, stored, now());
            true
        };
        // CAs limit repeated orders, so the result is kept until it can be stored.
        while let Err(error) = self.storage.update(finish).await {
            tracing::warn!(host, error = with_causes(&error), "cannot store the result of an ACME order");
            sleep(SAVE_RETRY).await;
        }
        if let Ok(pair) = outcome {
            tracing::info!(host, serial = &*pair.serial, "certificate issued");
        }
        Ok(())
    }

    pub async fn suggestion(&self, config: &AccountConfig, pair: &KeyPair) -> anyhow::Result<Suggestion> {
        contained(async {
            let id = identifier(pair).context("the certificate has no authority key identifier")?;
            let (info, retry_after) = self.account(config).await?.renewal_info(&id).await?;
            let window = info.suggested_window;
            Ok(Suggestion { window: window.start.unix_timestamp()..window.end.unix_timestamp(), retry_after })
        })
        .await
    }

    async fn account(&self, config: &AccountConfig) -> anyhow::Result<Account> {
        let builder = Account::builder_with_http(Box::new(Transport::new(config.roots.as_deref())?));
        let registering = config.registering.lock().await;
        if let Some(stored) = self.storage.load().await?.accounts.get(&config.id()) {
            drop(registering);
            let credentials =
                serde_json::from_str(stored).map_err(|_| anyhow!("the stored account is damaged"))?;
            return Ok(builder.from_credentials(credentials).await?);
        }
        let contact = format!("mailto:{}", config.email);
        let new =
            NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };
        let created = builder.create(&new, config.directory.clone(), config.binding()?.as_ref()).await;
        let (account, credentials) = created.context("cannot register an account")?;
        let credentials = Zeroizing::new(serde_json::to_string(&credentials)?);
        let add = |state: &mut AcmeState| {
            state.accounts.insert(config.id(), String::clone(&credentials).into()).is_none()
        };
        self.storage.update(add).await?;
        Ok(account)
    }

    async fn obtain(&self, request: &OrderRequest) -> anyhow::Result<KeyPair> {
        let mut order = new_order(&self.account(&request.account).await?, request).await?;
        if let Some(challenge) = self.start_challenge(&mut order, request).await? {
            let port = if challenge == AcmeChallenge::Http01 { 80 } else { 443 };
            validated(&mut order).await.with_context(|| {
                format!("{challenge} failed (the CA must reach this gateway at {}:{port})", request.host)
            })?;
        }
        let key = Zeroizing::new(order.finalize().await?);
        let chain = order.poll_certificate(&POLLING).await?;
        let pair = KeyPair::parse(chain.as_bytes(), key.as_bytes()).context("invalid certificate")?;
        ensure!(
            *pair.names == [HostPattern::Exact(request.host.clone())],
            "the certificate is for other names"
        );
        ensure!(
            default_renewal(&pair) > now(),
            "the new certificate is already due for renewal: check the clock"
        );
        Ok(pair)
    }

    /// Returns `None` if the CA still has a valid authorization.
    async fn start_challenge(
        &self,
        order: &mut Order,
        request: &OrderRequest,
    ) -> anyhow::Result<Option<AcmeChallenge>> {
        let mut authorizations = order.authorizations();
        let authorization = authorizations.next().await.transpose()?;
        let Some(mut authorization) = authorization.filter(|it| it.status != AuthorizationStatus::Valid)
        else {
            return Ok(None);
        };
        let mut offered = self.challenges.clone();
        offered.retain(|kind| authorization.challenges.iter().any(|it| it.r#type == challenge_type(*kind)));
        let kind =
            request.challenge_turn.checked_rem(offered.len()).and_then(|turn| offered.get(turn).copied());
        let kind = kind.context("the CA offers none of the types in acme-challenges")?;
        let mut challenge = authorization.challenge(challenge_type(kind)).context("no challenge")?;
        let response = challenge.key_authorization();
        let publish = |state: &mut AcmeState| {
            let lease = state.hosts.get_mut(request.host.as_str()).and_then(|host| host.lease.as_mut());
            let Some(lease) = lease.filter(|lease| lease.holder == self.holder) else { return false };
            lease.key_authorization = Some(response.as_str().to_owned());
            true
        };
        ensure!(self.storage.update(publish).await?, "another replica took over the order");
        sleep(PROPAGATION).await;
        challenge.set_ready().await?;
        Ok(Some(kind))
    }
}

async fn new_order(account: &Account, request: &OrderRequest) -> Result<Order, Error> {
    let names = [Identifier::Dns(request.host.to_string())];
    // A CA rejects `replaces` if it has no ARI, or if another account ordered or replaced the certificate.
    if let Some(old) = request.replaces.as_deref().and_then(identifier)
        && let Ok(order) = account.new_order(&NewOrder::new(&names).replaces(old)).await
    {
        return Ok(order);
    }
    account.new_order(&NewOrder::new(&names)).await
}

async fn validated(order: &mut Order) -> anyhow::Result<()> {
    if order.poll_ready(&POLLING).await? == OrderStatus::Ready {
        return Ok(());
    }
    // Most CAs report the reason only in the challenge.
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await.context("the order is invalid")??;
    let problem =
        authorization.refresh().await?.challenges.iter().find_map(|challenge| challenge.error.clone());
    Err(problem.map_or_else(|| anyhow!("the order is invalid"), Into::into))
}

/// Applies the timeout. `instant_acme` panics on some malformed responses, which must count as failures too.
async fn contained<T>(exchange: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let outcome = timeout(TIMEOUT, AssertUnwindSafe(exchange).catch_unwind()).await;
    let outcome = outcome.map_err(|_| anyhow!("the CA did not finish within {} s", TIMEOUT.as_secs()))?;
    outcome.map_err(|_| anyhow!("the CA sent a malformed response"))?
}

fn identifier(pair: &KeyPair) -> Option<CertificateIdentifier<'static>> {
    CertificateIdentifier::try_from(pair.certified.cert.first()?).ok()
}

fn challenge_type(challenge: AcmeChallenge) -> ChallengeType {
    match challenge {
        AcmeChallenge::Http01 => ChallengeType::Http01,
        AcmeChallenge::TlsAlpn01 => ChallengeType::TlsAlpn01,
    }
}

fn is_unknown_account(error: &anyhow::Error) -> bool {
    let Some(Error::Api(Problem { r#type: Some(kind), .. })) = error.downcast_ref() else { return false };
    kind == "urn:ietf:params:acme:error:accountDoesNotExist"
}

fn message(error: &anyhow::Error) -> String {
    with_causes(error).replace(char::is_control, " ").chars().take(MAX_MESSAGE).collect()
}
