//! Starting from the on-disk cache while the API server is unavailable.

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::rc::Rc;

use tempfile::TempDir;
use tokio::time::sleep;

use super::*;

/// State of the API server.
#[derive(Clone, Copy, PartialEq)]
enum Phase {
    Before,
    Unavailable,
    After,
    /// An Ingress was changed into one that cannot be used.
    Unusable,
}

fn answer(phase: Phase, path: &str) -> Option<Reply> {
    if phase == Phase::Unavailable {
        return Some(Reply::json(503, json!({ "code": 503, "message": "away" })));
    }
    if is_list_of(path, "services") {
        let name = if phase == Phase::Before {
            "before"
        } else {
            "after"
        };
        return Some(list(20, &[service(name, 10), service("same", 11)]));
    }
    if is_list_of(path, "ingresses") && phase == Phase::Unusable {
        let mut unusable = ingress("web", "named", 21);
        unusable["spec"]["rules"][0]["host"] = json!("shop..test");
        return Some(list(22, &[unusable]));
    }
    if is_list_of(path, "ingresses") {
        return Some(list(20, &[ingress("web", "named", 12)]));
    }
    if is_list_of(path, "secrets") && path.contains("metadata%2Ename%3Dnamed") {
        return Some(list(20, &[secret("named", 13)]));
    }
    None
}

/// Runs `test` with a server, a handle to change its state, and a filled cache.
fn with_cache<F: Future<Output = ()>>(test: impl FnOnce(Server, Rc<Cell<Phase>>, TempDir) -> F) {
    portcullis_certs::crypto::install_provider();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    LocalSet::new().block_on(&runtime, async {
        let phase = Rc::new(Cell::new(Phase::Before));
        let now = phase.clone();
        let server = Server::start(move |path, _| answer(now.get(), path)).await;
        let folder = tempfile::tempdir().unwrap();
        let (mut seen, task) = follow(&server, Some(cache_options(&folder, true)));
        seen.until(|seen, _| seen.synced && seen.has_secret("named"))
            .await;
        // Pending updates are flushed when the source stops.
        task.abort();
        let all = [
            "ingresses@shop",
            "secrets@shop",
            "services@shop",
            "endpointslices@shop",
            "secrets.named",
        ];
        timeout(Duration::from_secs(20), async {
            while !all
                .iter()
                .all(|partition| folder.path().join(partition).join(".label").exists())
            {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await
        .expect("all objects are cached");
        phase.set(Phase::Unavailable);
        test(server, phase, folder).await;
    });
}

fn cache_options(folder: &TempDir, restore: bool) -> CacheOptions {
    CacheOptions {
        folder: folder.path().to_owned(),
        restore,
        stop: tokio::sync::watch::channel(()).1,
    }
}

fn partition(folder: &TempDir, name: &str) -> Vec<String> {
    let names = |path: &Path| {
        let entries = fs::read_dir(path)
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        entries
            .map(|name| name.into_string().unwrap())
            .collect::<Vec<_>>()
    };
    let mut found = names(&folder.path().join(name).join("shop"));
    found.sort();
    found
}

#[test]
fn cached_objects_are_served_until_the_server_responds() {
    with_cache(|server, phase, folder| async move {
        let (mut seen, _task) = follow(&server, Some(cache_options(&folder, true)));
        let mut stale = Vec::new();
        timeout(Duration::from_secs(20), async {
            while !seen.synced {
                let batch = seen.until(|_, _| true).await;
                stale.extend(
                    batch
                        .states
                        .into_iter()
                        .filter(|state| state.stale_since.is_some()),
                );
            }
        })
        .await
        .expect("it counts as listed");
        assert!(seen.has_service("before") && seen.has_service("same") && seen.has_secret("named"));
        let services = stale
            .iter()
            .find(|state| &*state.name == "services")
            .expect("the error is reported");
        assert!(
            !services.synced && services.last_error.as_ref().unwrap().contains("away"),
            "{services:?}"
        );

        phase.set(Phase::After);
        let batch = seen.until(|seen, _| seen.has_service("after")).await;
        assert_eq!(
            batch.events.len(),
            2,
            "one created, one deleted, unchanged objects omitted: {batch:?}"
        );
        assert!(
            !seen.has_service("before") && seen.has_service("same") && seen.has_secret("named")
        );
        let services = batch
            .states
            .iter()
            .find(|state| &*state.name == "services")
            .unwrap();
        assert!(services.synced && services.stale_since.is_none());
        timeout(Duration::from_secs(20), async {
            while partition(&folder, "services@shop") != ["after", "same"] {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await
        .expect("the cache is updated");
    });
}

#[test]
fn the_last_good_version_of_an_object_survives_a_restart() {
    with_cache(|server, phase, folder| async move {
        phase.set(Phase::Unusable);
        let name = ObjectName::new("shop", "web");
        for _ in 0..2 {
            let (mut seen, task) = follow(&server, Some(cache_options(&folder, false)));
            let mut diagnostics = Vec::new();
            while !seen.synced {
                diagnostics.extend(seen.until(|_, _| true).await.object_diagnostics);
            }
            let web = seen.store.routes_of(&name).expect("the cached version");
            assert_eq!(web.hosts[0].host.to_string(), "shop.example.com");
            let reasons: Vec<_> = diagnostics
                .iter()
                .flat_map(|it| &it.diagnostics)
                .map(|it| it.reason.as_str())
                .collect();
            assert!(reasons.contains(&"NoUsableRule"), "{reasons:?}");
            task.abort();
        }
    });
}

#[test]
fn the_cache_is_not_served_while_another_generation_serves() {
    with_cache(|server, _, folder| async move {
        let (mut seen, _task) = follow(&server, Some(cache_options(&folder, false)));
        seen.until(|seen, _| {
            seen.states
                .iter()
                .filter(|(_, _, error)| error.is_some())
                .count()
                >= 4
        })
        .await;
        assert!(!seen.synced && !seen.has_service("same"));
    });
}

#[test]
fn a_damaged_secret_is_skipped_and_the_rest_is_served() {
    with_cache(|server, _, folder| async move {
        let file = folder.path().join("secrets.named/shop/named");
        fs::write(file, "{\"metadata\":").unwrap();
        let (mut seen, _task) = follow(&server, Some(cache_options(&folder, true)));
        seen.until(|seen, _| seen.synced).await;
        assert!(!seen.has_secret("named") && seen.has_service("same"));
    });
}

#[test]
fn an_uncached_kind_delays_the_start() {
    with_cache(|server, phase, folder| async move {
        fs::remove_file(folder.path().join("ingresses@shop/.label")).unwrap();
        let (mut seen, _task) = follow(&server, Some(cache_options(&folder, true)));
        seen.until(|seen, _| seen.has_service("same")).await;
        assert!(!seen.synced, "a partial cache must not be served");
        phase.set(Phase::After);
        seen.until(|seen, _| seen.synced && seen.has_service("after"))
            .await;
    });
}

#[test]
fn a_slow_receiver_does_not_time_out_the_first_list() {
    with_cache(|server, phase, folder| async move {
        phase.set(Phase::After);
        let (mut seen, _task) = follow_through(
            1,
            |settings| settings,
            &server,
            Some(cache_options(&folder, true)),
        );
        // Receive no batches for longer than the first list's timeout.
        sleep(Duration::from_secs(4)).await;
        seen.until(|seen, _| seen.synced && seen.has_service("after") && seen.has_secret("named"))
            .await;
        timeout(Duration::from_secs(20), async {
            while partition(&folder, "services@shop") != ["after", "same"] {
                sleep(Duration::from_millis(10)).await;
            }
        })
        .await
        .expect("deleted objects are removed from the cache");
    });
}

#[test]
fn refused_version_keeps_the_cached_one_and_is_retried() {
    with_cache(|server, _, folder| async move {
        let mut bad = ingress("web", "crashing", 30);
        bad["spec"]["rules"][0]["host"] = json!("new.example.com");
        let at = Cell::new(None);
        server.set_script(move |path, _| {
            // The time counts from the first list, so that a slow start does not use it up.
            if is_list_of(path, "ingresses") && at.get().is_none() {
                at.set(Some(portcullis_base::clock::now() + 3));
                crate::refusals::tests::refuse(Kind::Ingress, &bad, at.get());
            }
            is_list_of(path, "ingresses").then(|| list(31, std::slice::from_ref(&bad)))
        });
        let (mut seen, _task) = follow(&server, Some(cache_options(&folder, false)));
        let host = |seen: &Seen| {
            Some(
                seen.store.routes_of(&ObjectName::new("shop", "web"))?.hosts[0]
                    .host
                    .to_string(),
            )
        };
        let batch = seen.until(|seen, _| host(seen).is_some()).await;
        assert_eq!(host(&seen).unwrap(), "shop.example.com");
        assert_eq!(
            batch.object_diagnostics[0].diagnostics[0].reason.as_str(),
            "RefusedAfterCrash"
        );
        let batch = seen
            .until(|seen, _| host(seen).unwrap() == "new.example.com")
            .await;
        assert_eq!(batch.object_diagnostics[0].diagnostics, []);
    });
}
