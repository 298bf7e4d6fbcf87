//! These tests build objects by hand. Decoding manifests into objects is tested with the sources.

mod aliases;
mod backends;
mod budgets;
mod canaries;
mod certificates;
mod client_auth;
mod enforcement;
mod failures;
mod gateway_advice;
mod gateway_auth;
mod gateway_fields;
mod gateway_grpc;
mod gateway_limits;
mod gateway_owners;
mod gateways;
mod incremental;
mod listener_sets;
mod misplaced;
mod mounted;
mod mutations;
mod objects;
mod owners;
mod properties;
mod rate_limits;
mod ready_policies;
mod redirects;
mod restrictions;
mod rewrites;
mod routes;
mod sizes;
mod snippets;
mod staples;
mod ticket_keys;
mod trust_bundles;
mod verifications;
mod waypoints;
mod workloads;

use std::sync::Arc;

use portcullis_base::clock::Timestamp;
use portcullis_settings::Settings;
use portcullis_settings::choices::SourceKind;
use portcullis_snapshot::routing::hosts::{Route, RouteAction};
use portcullis_snapshot::routing::redirects::RequestedUrl;
use portcullis_store::objects::{Kind, Object, ObjectName};
use portcullis_store::{Event, Store};
use portcullis_tls::tickets::Tickets;

use super::report::ReportSubject;
use super::{Compiled, compile};

const PERIOD: std::time::Duration = std::time::Duration::from_secs(60);

/// A store and its last compile result.
struct World {
    store: Store,
    settings: Arc<Settings>,
    compiled: Compiled,
    now: Timestamp,
}

impl World {
    fn new(objects: impl IntoIterator<Item = Object>) -> Self {
        Self::with(Settings::default(), objects)
    }

    fn in_cluster(objects: impl IntoIterator<Item = Object>) -> Self {
        Self::with(
            Settings {
                source: SourceKind::Kubernetes,
                ..Settings::default()
            },
            objects,
        )
    }

    fn with(settings: Settings, objects: impl IntoIterator<Item = Object>) -> Self {
        let settings = Arc::new(settings);
        let tickets = Tickets::new(settings.ssl_session_timeout).unwrap();
        let now = portcullis_base::clock::now();
        let compiled = Compiled::empty(&settings, &tickets, now).unwrap();
        let mut world = Self {
            store: Store::new(),
            settings,
            compiled,
            now,
        };
        world.apply(objects);
        world
    }

    fn apply(&mut self, objects: impl IntoIterator<Item = Object>) {
        objects
            .into_iter()
            .for_each(|object| self.store.apply(Event::Apply(object)));
        self.compile();
    }

    fn delete(&mut self, kind: Kind, namespace: &str, name: &str) {
        self.store
            .apply(Event::Delete(kind, ObjectName::of_stored(namespace, name)));
        self.compile();
    }

    fn set(&mut self, settings: Settings) {
        self.settings = Arc::new(settings);
        self.compile();
    }

    fn compile(&mut self) {
        self.store.set_snippet_settings(&self.settings);
        let changes = self.store.take_changes();
        self.compiled = compile(
            &self.store,
            &changes,
            &self.settings,
            &self.compiled,
            self.now,
        );
    }

    fn route(&self, host: &str, path: &str) -> Option<&Arc<Route>> {
        let host = self.compiled.snapshot.ingresses.hosts.find(host)?;
        host.routes
            .find(path)
            .or(host.unmatched.as_ref().filter(|_| host.is_refused()))
    }

    /// Returns the backend for a request, or its response status.
    fn serves(&self, host: &str, path: &str) -> String {
        match self.route(host, path).map(|route| &route.action) {
            Some(RouteAction::Forward(cluster)) => cluster.to_string(),
            Some(RouteAction::Respond(response)) => response.status.as_str().into(),
            Some(RouteAction::NotFound) | None => "404".into(),
            Some(RouteAction::Fail) => "500".into(),
            Some(RouteAction::Split(split)) => format!("{split:?}"),
            Some(RouteAction::Refuse(closure)) => format!("503 {}", closure.cause.name()),
            Some(RouteAction::Redirect(redirect)) => {
                let request = RequestedUrl {
                    https: true,
                    host: Some(host),
                    port: None,
                    path,
                    canonical: path,
                    query: None,
                };
                let location = redirect.location.fill(&request).unwrap();
                format!("{} {location}", redirect.status.as_str())
            }
        }
    }

    fn endpoints(&self, cluster: &str) -> Vec<String> {
        let clusters = &self.compiled.snapshot.clusters.0;
        let (_, cluster) = clusters
            .iter()
            .find(|(key, _)| key.to_string() == cluster)
            .expect("a cluster");
        cluster.endpoints.iter().map(ToString::to_string).collect()
    }

    fn diagnostics(&self) -> Vec<String> {
        self.compiled
            .report
            .all()
            .map(ToString::to_string)
            .collect()
    }

    /// Returns the diagnostics' reasons with the names of their objects.
    fn reasons(&self) -> Vec<(&'static str, String)> {
        let found = self.compiled.report.all();
        found
            .map(|found| {
                (
                    found.reason.as_str(),
                    found.object.as_ref().unwrap().name.to_string(),
                )
            })
            .collect()
    }

    /// Returns the snapshot and the diagnostics as text.
    fn view(&self) -> Vec<String> {
        let snapshot = &self.compiled.snapshot;
        let mut lines = Vec::new();
        for pattern in snapshot.ingresses.hosts.patterns() {
            let host = snapshot.ingresses.hosts.get(&pattern).unwrap();
            lines.push(format!(
                "host {pattern} tls={} {}",
                host.has_tls,
                client_auth::view(host)
            ));
            let passthrough = host
                .passthrough
                .as_ref()
                .map(|it| (&it.route.owner, it.closed_by.clone()));
            lines.push(format!(
                "options {pattern} {:?} {} {passthrough:?}",
                host.snippet,
                host.tls.is_some()
            ));
            let found = ["/", "/a", "/a/b", "/ab"]
                .map(|path| host.routes.find(path).map(|route| &route.path));
            lines.push(format!("matches {pattern} {found:?}"));
            for (kind, path, route) in host.routes.entries() {
                let Route {
                    host,
                    path: own,
                    owner: ingress,
                    action,
                    withheld,
                    fallback,
                    rewrite,
                    policy,
                    canary,
                    conditional: None,
                    kind: _,
                    created: _,
                    stats: _,
                    service_stats: _,
                } = &**route
                else {
                    panic!("an Ingress has no conditions")
                };
                assert_eq!((host, &**own), (&pattern, path));
                lines.push(format!(
                    "route {pattern} {kind:?} {path} {ingress} {action:?} {withheld:?} {policy:?} {rewrite:?} {fallback:?}"
                ));
                if let Some(canary) = canary {
                    let Route {
                        host,
                        path: own,
                        owner: ingress,
                        action,
                        fallback,
                        rewrite,
                        policy,
                        canary: none,
                        conditional: _,
                        withheld: _,
                        kind: _,
                        created: _,
                        stats: _,
                        service_stats: _,
                    } = &*canary.route;
                    assert_eq!((host, &**own, none.is_none()), (&pattern, path, true));
                    lines.push(format!(
                        "canary {pattern} {kind:?} {path} {ingress} {action:?} {policy:?} {rewrite:?} {fallback:?} {:?}",
                        canary.rules
                    ));
                }
            }
        }
        for cluster in snapshot.clusters.0.values() {
            let endpoints: Vec<_> = cluster.endpoints.iter().map(ToString::to_string).collect();
            lines.push(format!(
                "cluster {} {endpoints:?} {:?}",
                cluster.key, cluster.unavailable
            ));
            if let Some(all) = &cluster.with_terminating {
                lines.push(format!("sessions of {} {:?}", cluster.key, all.endpoints));
            }
            if cluster.balancing.by_client_address {
                lines.push(format!("{} by client address", cluster.key));
            }
        }
        for pattern in snapshot.certificates.patterns() {
            let bindings = snapshot.certificates.get(&pattern).unwrap().iter();
            let serials: Vec<_> = bindings
                .map(|binding| &binding.certificate.pair.serial)
                .collect();
            lines.push(format!("certificates {pattern} {serials:?}"));
        }
        lines.sort();
        lines.extend(self.diagnostics());
        lines
    }
}

#[test]
fn an_empty_store_serves_nothing() {
    let mut world = World::new([]);
    assert_eq!(world.compiled.snapshot.revision, 1);
    world.compile();
    assert_eq!(world.compiled.snapshot.revision, 2);
    assert_eq!(world.serves("a.test", "/"), "404");
    assert!(world.compiled.report.is_empty());
    assert_eq!(world.compiled.recheck_at(), None);
    let current = |settings: &Arc<Settings>, compiled: &Compiled| {
        compiled.is_current(&Default::default(), settings, world.now)
    };
    assert!(current(&world.settings, &world.compiled));
    assert!(
        !current(&Arc::new(Settings::default()), &world.compiled),
        "other settings"
    );
    let never =
        Compiled::empty(&world.settings, &Tickets::new(PERIOD).unwrap(), world.now).unwrap();
    assert!(
        !current(&world.settings, &never),
        "the first snapshot is compiled even without objects"
    );
    assert!(
        world
            .compiled
            .report
            .about(&ReportSubject::DefaultCertificate)
            .is_empty()
    );
}

#[test]
fn unsupported_tls_settings_keep_the_previous_policy() {
    let mut world = World::new([]);
    let before = world.compiled.snapshot.tls.clone();
    world.set(Settings {
        ssl_ciphers: vec!["NO-SUCH-SUITE".into()],
        ..Settings::default()
    });
    assert!(Arc::ptr_eq(&before, &world.compiled.snapshot.tls));
    assert!(
        world.diagnostics()[0].contains("NO-SUCH-SUITE"),
        "{:?}",
        world.diagnostics()
    );
    world.set(Settings {
        ssl_ciphers: Vec::new(),
        use_http2: false,
        ..Settings::default()
    });
    assert!(!Arc::ptr_eq(&before, &world.compiled.snapshot.tls));
    assert!(world.compiled.report.is_empty());
}
