//! `ca trust`: the roots of other CAs that workloads trust.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use portcullis_ca::bundle::RootBundle;
use portcullis_ca::roots::{self, RootMaterial};

use super::output::Printer;
use super::root::{print_root, publish_change};
use super::{Context, now, read_roots};

#[derive(Args)]
pub struct TrustArgs {
    /// PEM file with the root certificates.
    file: PathBuf,
    /// Remove them from the trusted roots instead.
    #[arg(long)]
    remove: bool,
}

/// Adds the roots in a file to those that workloads trust, or removes them, and publishes the
/// result.
pub async fn trust(
    context: &Context,
    args: TrustArgs,
    output: Printer,
) -> anyhow::Result<ExitCode> {
    let before = context.self_signed().await?.material;
    let named = read_roots(&args.file)?;
    let none = RootBundle::default();

    let (checked, change) = if args.remove {
        (check_removal(&named, &before), (&none, &named))
    } else {
        (check_addition(&named, &before), (&named, &none))
    };
    let mut warnings = checked.with_context(|| args.file.display().to_string())?;

    let root = roots::change_trusted(&context.store, &context.root, change, now()).await?;
    publish_change(context, &root, &before.roots).await?;

    // A root that has the replaced key, or may have it, is trusted only until phase 3.
    for dropped in root.material.roots_to_drop().iter() {
        if named.contains(dropped) {
            warnings.push(format!(
                "phase 3 still drops {}: if it belongs to another CA, add it again afterwards",
                dropped.describe()
            ));
        }
    }
    print_root(context, output, &root, warnings).await
}

/// Fails for a certificate that cannot be a root. Returns warnings.
fn check_addition(added: &RootBundle, before: &RootMaterial) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    for root in added.iter() {
        anyhow::ensure!(
            root.permissions.is_ca && root.is_valid_at(now()),
            "{} is no CA certificate, or is not valid now",
            root.subject_text
        );

        // A self-signed root finds itself here.
        let mut trusted = added.iter().chain(before.roots.iter());
        if !trusted.any(|issuer| root.is_issued_by(issuer)) {
            warnings.push(format!(
                "{} is not self-signed, so peers with OpenSSL reject its certificates: add its root",
                root.describe()
            ));
        }
    }
    Ok(warnings)
}

/// Fails for a root that workloads must keep trusting. Returns warnings.
fn check_removal(removed: &RootBundle, before: &RootMaterial) -> anyhow::Result<Vec<String>> {
    let remaining = before.roots.without(removed);
    let mut warnings = Vec::new();
    for root in removed.iter() {
        let name = root.describe();
        anyhow::ensure!(
            !before.needs_key_of(root),
            "{name} is a root of this CA: use `ca rotate-key` to replace it"
        );

        // Neither is an error, so that a script can repeat the command.
        if remaining.has_key_of(root) {
            warnings.push(format!(
                "another trusted root has the key of {name}: remove that one too"
            ));
        } else if !before.roots.contains(root) {
            warnings.push(format!(
                "{name} was not removed, because the Secret does not have it: compare it with \
                 the trusted roots"
            ));
        }
    }
    Ok(warnings)
}
