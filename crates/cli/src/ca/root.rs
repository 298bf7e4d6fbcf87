//! `ca init`, `show`, `rotate` and `rotate-key`.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use portcullis_ca::authority::Authority;
use portcullis_ca::bundle::RootBundle;
use portcullis_ca::distribution::{self, Role};
use portcullis_ca::plugged_in::PluggedInCa;
use portcullis_ca::roots::rollover::{self, Phase, Readiness};
use portcullis_ca::roots::{self, RootError, SelfSignedRoot};
use portcullis_ca::signing_ca::{self, CaSource};
use serde::Serialize;

use super::output::{CertificateView, Printer, rfc3339};
use super::{Context, duration, now};
use crate::output::Text;

const EXPIRY_WARNING_PERIOD: time::Duration = time::Duration::days(30);

/// The default maximum TTL of a CSR service.
const MIN_SETTLE_TIME: Duration = Duration::from_secs(90 * 24 * 3600);

#[derive(Args)]
pub struct ShowArgs {
    #[command(flatten)]
    settle: SettleArgs,
}

#[derive(Args)]
pub struct RotateArgs {
    /// Renew only if the root is in the last 20 % of its lifetime.
    #[arg(long)]
    if_due: bool,
}

#[derive(Args)]
pub struct RotateKeyArgs {
    #[command(flatten)]
    settle: SettleArgs,
    /// Start the next phase even if not all workloads have the result of the current one.
    #[arg(long)]
    force: bool,
}

#[derive(Args)]
struct SettleArgs {
    /// How long clients of the CSR service may use certificates of the previous phase. Default: the
    /// highest maximum TTL that the service ever had, at least 90 days.
    #[arg(long = "settle", value_name = "DURATION", value_parser = duration)]
    duration: Option<Duration>,
}

impl SettleArgs {
    fn resolve(&self, root: &SelfSignedRoot) -> Duration {
        let noted = root.material.max_workload_ttl().unwrap_or_default();
        self.duration.unwrap_or_else(|| noted.max(MIN_SETTLE_TIME))
    }
}

#[derive(Serialize)]
struct RootView {
    mode: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    secret: Option<String>,
    signing: CertificateView,
    chain: Vec<CertificateView>,
    roots: Vec<CertificateView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    rollover: Option<RolloverView>,
    warnings: Vec<String>,
}

#[derive(Serialize)]
struct RolloverView {
    phase: Phase,
    since: String,
    waiting_for: Vec<String>,
    /// The roots that the last phase removes.
    drops: Vec<CertificateView>,
}

/// Creates the self-signed root if there is none, and publishes it.
pub async fn init(context: &Context, output: Printer) -> anyhow::Result<ExitCode> {
    let published = context.published().await?;
    let replaced = published
        .is_replaced(&context.root)
        .then(|| published.roots());

    if let Some(authority) = context.plugged().await? {
        published.admit(&authority, None, &context.root, now())?;
        // For a plugged-in CA, the command only has work to do with `--replace-root`.
        let needless =
            "the CA is plugged in and has its own root certificate: `ca init` is not needed";
        let previous = replaced.ok_or(anyhow::anyhow!(needless))?;
        distribute(context, &authority, previous).await?;
        return print(context, output, &authority, None, Readiness::default());
    }

    let root = signing_ca::load_self_signed(
        &context.store,
        &CaSource::Store,
        &context.root,
        &published,
        now(),
    )
    .await?;

    let previous = replaced.unwrap_or(&root.material.roots);
    distribute(context, &root.authority, previous).await?;
    print_root(context, output, &root, Vec::new()).await
}

/// Prints the CA, with a warning for each stored certificate that it refuses to sign with.
pub async fn show(context: &Context, args: ShowArgs, output: Printer) -> anyhow::Result<ExitCode> {
    let published = context.published().await?;
    let refusal = |authority: &Authority| {
        let reason = published
            .admit(authority, None, &context.root, now())
            .err()?;
        Some(format!(
            "the CA does not sign with {}: {reason}",
            authority.signer().subject_text
        ))
    };

    if let Some(stored) = context.plugged().await? {
        let found = Readiness {
            warnings: Vec::from_iter(refusal(&stored)),
            ..Readiness::default()
        };
        let authority = published.with_inherited(
            &Arc::new(stored),
            &RootBundle::default(),
            &context.root,
            now(),
            now(),
        );
        return print(context, output, &authority, None, found);
    }

    let root = match roots::load(&context.store, &context.root, now()).await {
        Err(error @ RootError::Missing(_)) => {
            // If a root is already published, that error says more than "missing".
            published.admit_new_root(&context.root)?;
            return Err(error.into());
        }
        other => other?,
    };

    let mut found = readiness(context, args.settle.resolve(&root)).await?;
    // A plugged-in CA can be stored without being selected yet.
    let stored =
        PluggedInCa::load_secret(&context.store, &context.root.storage_namespace, now()).await?;
    if let Some((_, authority)) = &stored {
        found.warnings.extend(refusal(authority));
    }
    found.warnings.extend(refusal(&root.authority));
    print(context, output, &root.authority, Some(&root), found)
}

pub async fn rotate(
    context: &Context,
    args: RotateArgs,
    output: Printer,
) -> anyhow::Result<ExitCode> {
    if args.if_due {
        let root = context.self_signed().await?;
        if !roots::is_due(root.authority.signer(), context.root.grace_percent, now()) {
            distribute(context, &root.authority, &root.material.roots).await?;
            return print_root(context, output, &root, Vec::new()).await;
        }
    }

    // The root is not loaded first, so that one that is not valid yet can be renewed too.
    context.prepare_change().await?;
    let root = roots::rotate(&context.store, &context.root, now()).await?;
    publish_change(context, &root, &root.material.roots).await?;
    print_root(context, output, &root, Vec::new()).await
}

pub async fn rotate_key(
    context: &Context,
    args: RotateKeyArgs,
    output: Printer,
) -> anyhow::Result<ExitCode> {
    let before = context.self_signed().await?;
    let settle = args.settle.resolve(&before);
    let advanced = rollover::advance(
        &context.store,
        &context.root,
        &context.maps,
        settle,
        args.force,
        now(),
    )
    .await;

    let root = advanced?;
    publish_change(context, &root, &before.material.roots).await?;
    let waiting = readiness_or_reason(context, settle).await;
    print(context, output, &root.authority, Some(&root), waiting)
}

/// Publishes the roots of a Secret that the command has just changed, in place of `previous`.
///
/// Fails if a ConfigMap cannot be read or written. The error says that the Secret has the change.
pub async fn publish_change(
    context: &Context,
    root: &SelfSignedRoot,
    previous: &RootBundle,
) -> anyhow::Result<()> {
    // A repeated `rotate-key` would start yet another phase.
    let advice = format!(
        "Secret {} has the change, so do not repeat this command. Workloads get it once the CA \
         runs, because the command could not update their ConfigMaps",
        context.root.secret_name()
    );
    distribute(context, &root.authority, previous)
        .await
        .context(advice)
}

async fn distribute(
    context: &Context,
    authority: &Authority,
    previous: &RootBundle,
) -> anyhow::Result<()> {
    let namespace = &context.root.storage_namespace;
    let done = distribution::distribute(
        &context.store,
        authority,
        namespace,
        &context.maps,
        Role::Command { previous },
    )
    .await?;
    for (name, other) in &done.contested {
        tracing::warn!("cannot update ConfigMap {name}: {other}");
    }
    match done.failed.into_iter().next() {
        Some((name, error)) => Err(anyhow::Error::new(error).context(format!("ConfigMap {name}"))),
        None => Ok(()),
    }
}

async fn readiness(context: &Context, settle: Duration) -> anyhow::Result<Readiness> {
    Ok(rollover::readiness(&context.store, &context.root, &context.maps, settle, now()).await?)
}

/// Like [`readiness`], for a command that has done its work and must no longer fail.
async fn readiness_or_reason(context: &Context, settle: Duration) -> Readiness {
    readiness(context, settle)
        .await
        .unwrap_or_else(|error| Readiness {
            missing: vec![format!("unknown: {error}")],
            warnings: Vec::new(),
        })
}

/// Prints the result of a command that has no `--settle`, with its own `warnings`.
pub async fn print_root(
    context: &Context,
    output: Printer,
    root: &SelfSignedRoot,
    warnings: Vec<String>,
) -> anyhow::Result<ExitCode> {
    let settle = SettleArgs { duration: None }.resolve(root);
    let mut found = readiness_or_reason(context, settle).await;
    found.warnings.extend(warnings);
    print(context, output, &root.authority, Some(root), found)
}

/// Prints the CA's certificates, rollover and warnings. `root` is `None` for a plugged-in CA.
fn print(
    context: &Context,
    output: Printer,
    authority: &Authority,
    root: Option<&SelfSignedRoot>,
    readiness: Readiness,
) -> anyhow::Result<ExitCode> {
    let Readiness {
        missing,
        mut warnings,
    } = readiness;
    let now = now();
    let view = |certificate| CertificateView::new(certificate, now);
    let rollover = root.and_then(|root| rollover_view(root, missing));

    let ends = authority.expires_at();
    if ends - now < EXPIRY_WARNING_PERIOD {
        warnings.push(format!(
            "the CA certificate expires at {}; renew it now",
            rfc3339(ends)
        ));
    }
    warnings.extend(
        authority
            .warnings(now)
            .iter()
            .map(|concern| format!("the CA {concern}")),
    );

    let view = RootView {
        mode: if root.is_some() {
            "self-signed"
        } else {
            "plugged-in"
        },
        secret: root.map(|_| context.root.secret_name().to_string()),
        signing: view(authority.signer()),
        chain: authority.chain().iter().map(view).collect(),
        roots: authority.roots().iter().map(view).collect(),
        rollover,
        warnings,
    };
    output.print(&view, text)?;
    Ok(ExitCode::SUCCESS)
}

fn rollover_view(root: &SelfSignedRoot, waiting_for: Vec<String>) -> Option<RolloverView> {
    let since = rfc3339(root.rollover.since()?);
    let dropped = root.material.roots_to_drop();
    Some(RolloverView {
        phase: root.rollover.phase(),
        since,
        waiting_for,
        drops: dropped
            .iter()
            .map(|old| CertificateView::new(old, now()))
            .collect(),
    })
}

/// The form of `view` for people: one line for each certificate, step or warning.
fn text(view: &RootView) -> Text {
    let mut lines = vec![format!("CA:       {}", view.mode)];
    if let Some(secret) = &view.secret {
        lines.push(format!("Secret:   {secret}"));
    }
    lines.push(format!("Signing:  {}", view.signing.line()));
    let above = view
        .chain
        .iter()
        .filter(|link| link.serial != view.signing.serial);
    lines.extend(above.map(|link| format!("Chain:    {}", link.line())));
    for root in &view.roots {
        lines.push(format!("Trusted:  {}", root.line()));
    }

    if let Some(rollover) = &view.rollover {
        let phase = match rollover.phase {
            Phase::Trust => "1 of 3, trust: the next root is being distributed, the old key signs",
            Phase::Sign => "2 of 3, sign: the new key signs, the old root is still trusted",
            Phase::Steady => "none",
        };
        lines.push(format!("Rollover: phase {phase}; since {}", rollover.since));
        for root in &rollover.drops {
            lines.push(format!("  phase 3 drops: {}", root.line()));
        }
        for missing in &rollover.waiting_for {
            lines.push(format!("  waits:  {missing}"));
        }
        if rollover.waiting_for.is_empty() {
            lines.push("  ready for the next phase".to_owned());
        }
    }

    for warning in &view.warnings {
        lines.push(format!("WARNING:  {warning}"));
    }
    lines.iter().collect()
}

#[cfg(test)]
mod tests {
    use portcullis_ca::roots::{RootCheck, RootOptions};
    use portcullis_ca::store::memory::MemoryStore;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn the_settle_time_covers_the_maximum_ttl() {
        let store = MemoryStore::default();
        let mut root = roots::load_or_create(&store, &RootOptions::default(), now())
            .await
            .unwrap();
        let default = SettleArgs { duration: None };
        assert_eq!(default.resolve(&root), MIN_SETTLE_TIME);
        for (lifetime, settle) in [
            (24 * HOUR, MIN_SETTLE_TIME),
            (365 * 24 * HOUR, 365 * 24 * HOUR),
        ] {
            let options = RootOptions {
                max_workload_ttl: Some(lifetime),
                ..RootOptions::default()
            };
            let RootCheck::Reloaded(next) = roots::check(&store, &options, &root, true, now())
                .await
                .unwrap()
            else {
                panic!("the maximum TTL is stored");
            };
            root = *next;
            assert_eq!(default.resolve(&root), settle);
        }
        assert_eq!(
            SettleArgs {
                duration: Some(HOUR)
            }
            .resolve(&root),
            HOUR
        );
    }
}
