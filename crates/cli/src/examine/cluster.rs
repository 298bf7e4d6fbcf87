//! Reads the objects of a cluster as the gateway would. Nothing is written to the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use portcullis_kube::{Api, Collection, List};
use portcullis_settings::Settings;
use portcullis_sources::Batch;
use portcullis_sources::kubernetes::Kubernetes;
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

/// How long a failing list is retried before the command fails. The gateway itself would retry
/// forever.
const RETRY_TIME: Duration = Duration::from_secs(15);

/// The source cannot sync without these, so a missing permission to list them fails the command at
/// once.
const REQUIRED: [&str; 4] = ["ingresses", "services", "endpointslices", "secrets"];

/// Runs the gateway's own source until it has listed every kind once.
pub(crate) async fn list_once(api: Api, settings: &Settings) -> anyhow::Result<Batch> {
    // The source continues without IngressClasses, and would skip the Ingresses that need them, so
    // access is checked first.
    let classes = Collection::new(&["networking.k8s.io/v1"], "ingressclasses");
    List::new(api.clone(), classes)
        .next_page()
        .await
        .context("cannot list ingressclasses")?;

    let (_settings, settings) = watch::channel(Arc::new(settings.clone()));
    let (sender, mut batches) = mpsc::channel(16);
    tokio::task::spawn_local(
        Kubernetes {
            api,
            max_named_watches: portcullis_sources::kubernetes::max_named_watches(),
            // A single listing needs no on-disk cache, and has no previous certificates whose
            // Secrets must stay watched.
            cache_options: None,
            held_secrets: watch::channel(Arc::default()).1,
            settings,
        }
        .run(sender),
    );

    let mut all = Batch::default();
    let mut errors = BTreeMap::new();
    while !all.synced {
        let listed = async {
            while !all.synced {
                let batch = batches
                    .recv()
                    .await
                    .context("cannot read the objects of the cluster")?;
                for state in batch.states {
                    // An error after a kind has synced comes from its watch, which this command
                    // does not need.
                    let error = if state.synced { None } else { state.last_error };

                    // The source can never sync without the required kinds, and a missing
                    // permission does not go away, so retrying would not help. It continues without
                    // the other kinds.
                    if let Some(error) = &error
                        && state.is_forbidden
                        && REQUIRED.contains(&&*state.name)
                    {
                        bail!("cannot list {}: {error}: grant this permission", state.name);
                    }
                    errors.insert(state.name, error);
                }
                all.events.extend(batch.events);
                all.object_diagnostics.extend(batch.object_diagnostics);
                all.synced = batch.synced;
            }
            anyhow::Ok(())
        };

        // A list that is slow but has no error gets more time.
        if let Ok(listed) = timeout(RETRY_TIME, listed).await {
            listed?;
        } else if let Some((name, Some(error))) = errors.iter().find(|(_, error)| error.is_some()) {
            bail!("cannot list {name}: {error}");
        }
    }
    Ok(all)
}
