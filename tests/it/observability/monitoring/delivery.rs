//! Releases by Argo Rollouts and Flagger: the objects that they write, evaluated by Prometheus with
//! the manual's queries. The `api` application is released, and `web` shares its host.

mod http_routes;
mod ingresses;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fs;
use std::time::Instant;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::message::Response;
use tempfile::TempDir;

use super::prometheus::Prometheus;
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::repository::manual::markdown::code_blocks;

const HOST: &str = "shop.example";

/// Pods that respond with `body`.
fn pods(status: u16, body: &str) -> Backend {
    let length = body.len();
    let response = format!("HTTP/1.1 {status} X\r\nContent-Length: {length}\r\n\r\n{body}");
    Backend::answering(response, After::KeepAlive)
}

/// A gateway, and the pods that a Service can select.
struct Shop {
    gateway: Gateway,
    pods: [(&'static str, Backend); 5],
    step: Cell<u32>,
}

impl Shop {
    fn start(setup: Setup) -> Self {
        let all = [
            ("old", 200),
            ("new", 200),
            ("broken", 500),
            ("web", 200),
            ("sorry", 200),
        ];
        Self {
            gateway: setup.setting("access-log: false").start(),
            pods: all.map(|(name, status)| (name, pods(status, name))),
            step: Cell::new(0),
        }
    }

    /// Returns a Service for these pods. For `none`, it has Kubernetes' placeholder EndpointSlice.
    fn service(&self, name: &str, version: &str) -> String {
        if let Some((_, pods)) = self.pods.iter().find(|(known, _)| *known == version) {
            return service(name, &[pods.address()]);
        }
        assert_eq!(version, "none");
        service(name, &[])
            + &format!(
                "---\napiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\n\
             metadata: {{name: {name}-0, labels: {{kubernetes.io/service-name: {name}}}}}\n\
             addressType: IPv4\nports: null\nendpoints: null\n"
            )
    }

    /// Replaces the routes and the pods of both versions, and waits until the monitor knows them.
    fn apply(&self, routes: &str, stable: &str, canary: &str) {
        let marker = format!("step-{}.test", self.step.replace(self.step.get() + 1));
        let objects = [
            routes.to_owned(),
            self.service("api", stable),
            self.service("api-canary", canary),
            self.service("web", "web"),
            self.service("web-canary", "none"),
            self.service("sorry", "sorry"),
            Ingress::new("marker", &marker)
                .path("Prefix", "/", "web")
                .yaml(),
        ];
        self.gateway.write("shop.yaml", &objects.concat());
        eventually("the next step", || {
            self.gateway.admin("/api/v1/verdicts").contains(&marker)
                && self.gateway.client().get(&marker, "/").status == 200
        });
    }

    fn ask(&self, path: &str, fields: &str, count: usize) -> Vec<Response> {
        let mut client = self.gateway.client();
        let request = format!("GET {path} HTTP/1.1\r\nHost: {HOST}\r\n{fields}\r\n");
        (0..count).map(|_| client.ask(request.clone())).collect()
    }

    /// Returns the sorted versions that respond to requests with these headers.
    fn versions(&self, fields: &str) -> Vec<String> {
        let responses = self.ask("/api", fields, 50);
        let bodies: BTreeSet<_> = responses
            .iter()
            .map(|response| String::from_utf8_lossy(&response.body).into_owned())
            .collect();
        bodies.into_iter().collect()
    }

    /// Returns the reasons of all problems and warnings, except the recent errors from a failed
    /// release.
    fn problems(&self) -> Vec<String> {
        let report = self.gateway.api("problems");
        let all = ["problems", "diagnostics"]
            .into_iter()
            .flat_map(|list| report[list].as_array().unwrap());
        all.map(|problem| problem["reason"].as_str().unwrap().to_owned())
            .filter(|reason| reason != "ServerErrors")
            .collect()
    }

    #[track_caller]
    fn assert_rests_at(&self, version: &str) {
        assert_eq!(self.versions(""), [version]);
        assert_eq!(self.problems(), [""; 0]);

        let question = format!("explain?url=http://{HOST}/api");
        let steps = self.gateway.api(&question).to_string();
        assert!(steps.contains("Service default/api"), "{steps}");
        assert!(!steps.contains("scaled to zero"), "{steps}");
    }
}

/// Runs a release tool's queries.
struct Analysis<'a> {
    shop: &'a Shop,
    prometheus: Prometheus,
    _folder: TempDir,
}

impl<'a> Analysis<'a> {
    fn of(shop: &'a Shop) -> Self {
        let folder = TempDir::new().unwrap();
        Self {
            shop,
            prometheus: Prometheus::scraping_every("1s", folder.path(), shop.gateway.admin),
            _folder: folder,
        }
    }

    /// Sends requests to all applications until `query` returns a number. Its range covers only
    /// these requests. Some of them have the headers in `fields`.
    fn measure(&self, query: &str, fields: &str) -> f64 {
        let send = || {
            for (path, fields) in [("/api", fields), ("/api", ""), ("/", fields)] {
                self.shop.ask(path, fields, 5);
            }
        };

        // A rate misses the requests before the first sample of a series, so all must exist.
        for _ in 0..10 {
            send();
        }
        let started = Instant::now();
        eventually(query, || {
            send();
            let range = format!("[{}ms]", started.elapsed().as_millis().max(1));
            self.prometheus.number(&query.replace("[1m]", &range))
        })
    }

    fn percent(&self, query: &str, fields: &str) -> String {
        format!("{:.0}%", self.measure(query, fields))
    }
}

/// Returns the manual's query that has this variable, with the values for `api`.
fn documented_query(variable: &str) -> String {
    let page = fs::read_to_string("docs/progressive-delivery.md").unwrap();
    let mut blocks = code_blocks(&page).into_iter();
    let (_, query) = blocks.find(|(_, text)| text.contains(variable)).unwrap();
    query
        .replace("{{args.namespace}}", "default")
        .replace("{{args.canary}}", "default-api-canary-80")
        .replace("{{args.service}}", "api-canary")
        .replace("{{ namespace }}", "default")
        .replace("{{ ingress }}", "shop")
        .replace("{{ target }}", "api")
        .replace("{{ interval }}", "1m")
}
