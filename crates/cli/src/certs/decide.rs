//! `portcullis certs undo` and `certs accept`. The gateway says what to write and where, because its
//! admin port is read-only.

mod places;

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use portcullis_admin::api::renewal::{RenewalRequest, RenewalState};
use portcullis_base::text::printable;
use portcullis_store::decisions::Decision;

use self::places::SerialList;
use crate::admin::{AdminOutput, encoded};
use crate::cluster::ClusterClient;
use crate::output::EscapedText;
use crate::report::TargetArgs;

const POLL: Duration = Duration::from_millis(250);
const LOST: &str = "the gateway has no previous certificate for it. It keeps one for a day, and through a stop \
                    only if the renewal had a warning and is no mounted file. Restore it from a backup, \
                    or refer to the previous Secret again";

#[derive(Args, Clone, Debug)]
pub struct DecideArgs {
    /// Host name, wildcard or IP address
    host: String,
    /// Seconds to wait until the gateway serves the certificate
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    timeout: u64,
    #[command(flatten)]
    target: TargetArgs,
}

/// One command, and the gateway or the replicas that it addresses.
struct Command {
    args: DecideArgs,
    cluster: Option<ClusterClient>,
}

impl DecideArgs {
    pub fn run(self, decision: Decision) -> anyhow::Result<ExitCode> {
        let command = Command {
            cluster: self.target.connect()?,
            args: self,
        };
        let host = printable(&command.args.host);
        let states = match decision {
            Decision::Reject => command
                .undo()
                .with_context(|| format!("the renewal of {host} is not undone"))?,
            Decision::Accept => command
                .accept()
                .with_context(|| format!("no renewal of {host} is accepted"))?,
        };
        command.print(&states)?;
        Ok(ExitCode::SUCCESS)
    }
}

impl Command {
    fn undo(&self) -> anyhow::Result<Vec<RenewalState>> {
        let mut states = self.states()?;

        // For each source, follow the replica that knows the longest way back.
        let mut all = Vec::from_iter(states.iter().flat_map(|state| state.undo.clone()));
        all.sort_by_key(|it| (it.result.is_some(), it.serials.len()));
        let requests = BTreeMap::from_iter(all.iter().map(|it| (&it.source, it)));

        if requests.is_empty() && !states.iter().all(|state| state.is_undone) {
            match states.iter().find_map(|state| state.hold.as_ref()) {
                Some(hold) => bail!("the gateway holds it already: {}", printable(hold)),
                None => bail!(LOST),
            }
        }

        // Those that can fail come last, so that the others are undone anyway.
        let (certain, uncertain): (Vec<_>, Vec<_>) =
            requests.into_values().partition(|it| it.result.is_some());
        for request in certain.into_iter().chain(uncertain) {
            states = self.reject(request)?;
        }
        Ok(states)
    }

    fn reject(&self, request: &RenewalRequest) -> anyhow::Result<Vec<RenewalState>> {
        let list = SerialList::open(Decision::Reject, request, &self.args.target)?;
        let earlier = list.add(&request.serials)?;
        let is_pending = |state: &RenewalState| {
            let mut served = state.served.iter().filter(|it| it.name == request.source);
            served.any(|it| request.serials.contains(&it.serial))
        };

        // Without a predecessor, the gateway needs no time to check one.
        let has_failed = |state: &RenewalState| {
            request.result.is_none() && state.served.iter().any(|it| it.is_rejected)
        };
        let states = self.wait(|state| !is_pending(state) || has_failed(state))?;
        if states.iter().any(is_pending) {
            list.write(earlier)?;
            bail!(LOST);
        }
        Ok(states)
    }

    fn accept(&self) -> anyhow::Result<Vec<RenewalState>> {
        let mut states = self.states()?;
        let all = states.iter().flat_map(|state| state.accept.clone());
        let requests = BTreeMap::from_iter(all.map(|it| (it.source.clone(), it)));

        for request in requests.values() {
            SerialList::open(Decision::Accept, request, &self.args.target)?
                .add(&request.serials)?;
            states = self.wait(|state| {
                let is_open = state
                    .accept
                    .iter()
                    .any(|it| it.source == request.source && it.serials == request.serials);
                !is_open
                    && state
                        .served
                        .iter()
                        .any(|it| request.serials.contains(&it.serial))
            })?;
        }
        if let Some(hold) = states.iter().find_map(|state| state.hold.as_ref()) {
            bail!("no client would work with it: {}", printable(hold));
        }
        Ok(states)
    }

    fn wait(&self, is_done: impl Fn(&RenewalState) -> bool) -> anyhow::Result<Vec<RenewalState>> {
        let started = Instant::now();
        while started.elapsed() < Duration::from_secs(self.args.timeout) {
            sleep(POLL);
            // The gateway may be restarting.
            if let Ok(states) = self.states()
                && states.iter().all(&is_done)
            {
                return Ok(states);
            }
        }
        bail!(
            "the request is stored, but has had no effect for {} s: see portcullis problems",
            self.args.timeout
        )
    }

    /// Asks the gateway, or each replica that responds.
    fn states(&self) -> anyhow::Result<Vec<RenewalState>> {
        let path = format!("/api/v1/renewal?name={}", encoded(&self.args.host));
        let mut states = Vec::<RenewalState>::new();
        match &self.cluster {
            None => states.push(self.args.target.admin.get(&path)?),
            Some(cluster) => {
                let mut failure = String::new();
                for replica in cluster.run(cluster.replicas())? {
                    match cluster.run(cluster.get(&replica, &path))? {
                        Ok(answer) => states.push(answer),
                        Err(why) if replica.is_ready => bail!("pod {}: {why}", replica.pod),
                        Err(why) => failure = why,
                    }
                }
                anyhow::ensure!(!states.is_empty(), "no replica responds: {failure}");
            }
        }

        if states.iter().all(|state| state.served.is_empty()) {
            bail!("the gateway has no certificate for this name: portcullis certs lists the names");
        }
        Ok(states)
    }

    fn print(&self, states: &[RenewalState]) -> anyhow::Result<()> {
        let Some(state) = states.first() else {
            return Ok(());
        };
        if self.args.target.admin.output == AdminOutput::Json {
            return Ok(EscapedText::json(&serde_json::to_value(state)?)?.print()?);
        }

        let mut text = EscapedText::default();
        for it in &state.served {
            text.line(format!(
                "{} gets serial {} of {}, issued by {}, valid until {}.",
                self.args.host, it.serial, it.source, it.issuer, it.valid_until
            ));
        }
        if state.is_undone {
            text.line("The renewal is held. Provide a certificate that clients accept before this one expires.");
        }
        Ok(text.print()?)
    }
}
