//! A renewal that an operator requests. It goes through the storage, so any replica can run it.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use portcullis_base::clock::now;
use portcullis_certs::keys::KeyPair;
use tokio::time::{Instant, sleep};

use super::document::Place;
use super::record::{EARLY_PER_WEEK, Record};
use super::storage::Storage;
use super::subject::Subject;

const POLL: Duration = Duration::from_millis(500);

/// Returns the new certificate, or `None` if no order ended within `patience`. The request stays until one succeeds.
pub async fn renew(
    storage: &Storage,
    subject: &Subject,
    patience: Duration,
) -> anyhow::Result<Option<KeyPair>> {
    let started = Instant::now();
    let read = async || {
        storage.refresh_record(subject).await?;
        anyhow::Ok(storage.stored().get(subject).cloned().unwrap_or_default())
    };
    let before = read().await?;
    let brake = before
        .certificates()
        .next_back()
        .and_then(|(entry, _)| entry.brake.as_ref()?.holds_until(now()));
    if let Some(until) = brake {
        bail!(
            "it was replaced early {EARLY_PER_WEEK} times within a week, and CAs limit that: try again in {} hours",
            until.abs_diff(now()).div_ceil(3600)
        );
    }
    ensure!(
        storage.request_renewal(subject).await?,
        "ACME has no certificate or order for it there: check the name, --state-dir and --acme-secret, and see \
         portcullis problems for a CA that does not accept its first order"
    );
    let fingerprint = |record: &Record| record.newest().map(|certificate| certificate.fingerprint);
    while started.elapsed() < patience {
        sleep(POLL).await;
        let record = read().await?;
        if let Some(new) = record
            .newest()
            .filter(|new| Some(new.fingerprint) != fingerprint(&before))
        {
            return Ok(Some(
                new.pem
                    .parse()
                    .map_err(|_| anyhow!("the stored certificate is damaged"))?,
            ));
        }
        // A running order may still succeed.
        for entry in record.entries.iter().filter(|_| record.lease.is_none()) {
            let known = before
                .failure(&entry.directory)
                .map_or(0, |failure| failure.count);
            if let Some(failure) = entry
                .failure
                .as_ref()
                .filter(|it| it.count > known && it.interruptions == 0)
            {
                bail!("{}; the gateway tries again", failure.message);
            }
        }
    }
    let stored = storage.stored();
    let pauses = stored
        .at(Place::Main)
        .pauses
        .iter()
        .filter(|it| it.domain.is_none() && it.delay.end() > now());
    let failures = stored
        .get(subject)
        .into_iter()
        .flat_map(|record| &record.entries)
        .filter_map(|it| it.failure.as_ref());
    match failures
        .map(|it| &it.message)
        .chain(pauses.map(|it| &it.message))
        .next()
    {
        Some(reason) if !patience.is_zero() => bail!("{reason}; the gateway tries again"),
        _ => Ok(None),
    }
}
