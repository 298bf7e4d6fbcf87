//! The wait until the authoritative servers have a TXT value. A recursive resolver would cache its earlier absence.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use futures_util::future::join_all;
use hickory_proto::rr::{Name, RData, RecordType};
use tokio::time::{Instant, sleep};

use super::record::{answers_for, shown};
use super::server::Server;

const INTERVAL: Duration = Duration::from_secs(1);

/// Waits for all `servers` that answer, of which there must be one. The CA does not use a server that is down either,
/// and many machines cannot reach IPv6 addresses.
pub async fn wait(
    servers: &[Server],
    name: &Name,
    value: &str,
    patience: Duration,
) -> anyhow::Result<()> {
    let deadline = Instant::now() + patience;
    // A server that once answered without the value counts until it has it, even if it fails meanwhile.
    let mut known: Vec<anyhow::Result<bool>> =
        servers.iter().map(|_| Err(anyhow!("no answer"))).collect();
    loop {
        let pending = servers
            .iter()
            .zip(&mut known)
            .filter(|(_, known)| !matches!(known, Ok(true)));
        join_all(pending.map(async |(server, known)| {
            let answer = has_value(server, name, value).await;
            if answer.is_ok() || known.is_err() {
                *known = answer;
            }
        }))
        .await;
        let lagging = servers
            .iter()
            .zip(&known)
            .find(|(_, known)| matches!(known, Ok(false)));
        let name = shown(name);
        let problem = match (
            lagging,
            known.iter().find(|known| known.is_ok()).or(known.first()),
        ) {
            (Some((server, _)), _) => anyhow!(
                "DNS server {server} does not have the TXT record of {name} after {} s: check the zone transfer, or \
                 raise timeout",
                patience.as_secs()
            ),
            (None, Some(Err(error))) => {
                anyhow!("no name server of {name} answers: check name-servers: {error:#}")
            }
            (None, _) => return Ok(()),
        };
        if Instant::now() >= deadline {
            return Err(problem);
        }
        sleep(INTERVAL).await;
    }
}

async fn has_value(server: &Server, name: &Name, value: &str) -> anyhow::Result<bool> {
    let response = server.query(name, RecordType::TXT).await?;
    ensure!(
        response.authoritative,
        "DNS server {server} is not authoritative"
    );
    Ok(answers_for(&response, name)
        .any(|data| matches!(data, RData::TXT(text) if text.txt_data.concat() == value.as_bytes())))
}
