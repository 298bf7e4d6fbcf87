//! One table of failures: each way in which a server fails, in each setup and for each kind of route.
//!
//! A request is delivered at most three times, and a POST at most once. While another server works,
//! none is lost after the first request has shown the failure. The exception is a POST that a server
//! with an open port has read, while only a standby could have taken it.

mod app;

use std::thread;

use portcullis_testing::eventually;
use serde_json::json;

use self::app::{App, BUG, Failure};
use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::routes::gateway_api::{edge, object};

const ATTEMPTS: usize = 3;
const CHECKED: &str =
    "portcullis.dev/health-check-path: /up, portcullis.dev/health-check-interval: '1'";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Layout {
    Alone,
    List,
    Standby,
    CheckedWithStandby,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Waits for its backend, by default.
    Site,
    /// Does not wait.
    Ingress,
    /// Waits for a stated time.
    Route,
}

struct Cell {
    name: String,
    failure: Failure,
    layout: Layout,
    kind: Kind,
    failing: App,
    working: App,
}

/// All tests share one limit on open files.
impl Drop for Cell {
    fn drop(&mut self) {
        self.failing.exit();
        self.working.exit();
    }
}

fn table() -> Vec<Cell> {
    use Failure::{CrashesOnOneUrl, Hangs, Resets, Restarts, Stops, StopsBehindForwarder};
    use Layout::{Alone, CheckedWithStandby, List, Standby};

    let mut cells = Vec::new();
    for failure in [
        Stops,
        Hangs,
        Resets,
        Restarts,
        CrashesOnOneUrl,
        StopsBehindForwarder,
    ] {
        for layout in [Alone, List, Standby, CheckedWithStandby] {
            for kind in [Kind::Site, Kind::Ingress, Kind::Route] {
                cells.push(Cell {
                    name: format!("{failure:?}-{layout:?}-{kind:?}").to_lowercase(),
                    failure,
                    layout,
                    kind,
                    failing: App::start(),
                    working: App::start(),
                });
            }
        }
    }
    cells
}

impl Cell {
    fn manifests(&self, body_size: &str) -> String {
        let Self { name, layout, .. } = self;
        let host = format!("{name}.example");
        let has_standby = matches!(layout, Layout::Standby | Layout::CheckedWithStandby);
        let mut servers = vec![self.failing.address];
        servers.extend((*layout == Layout::List).then_some(self.working.address));

        let mut options = vec![("proxy-body-size", body_size.to_owned())];
        if self.failure == Failure::Hangs {
            options.push(("proxy-read-timeout", "2".into()));
        }

        if self.kind == Kind::Site {
            let mut site = json!({"to": servers, "ssl-redirect": false});
            for (option, value) in options {
                site[option] = json!(value);
            }
            if has_standby {
                site["default-backend"] = json!(self.working.address);
            }
            if *layout == Layout::CheckedWithStandby {
                site["health-check-path"] = json!("/up");
                site["health-check-interval"] = json!(1);
            }
            return format!("---\n{}\n", json!({"kind": "Sites", "sites": {host: site}}));
        }

        let mut services = service(name, &servers);
        if *layout == Layout::CheckedWithStandby {
            let port = self.failing.address.port();
            services = format!(
                "---\n{{apiVersion: v1, kind: Service, metadata: {{name: {name}, annotations: {{{CHECKED}}}}}, \
                 spec: {{type: ExternalName, externalName: localhost, ports: [{{port: 80, targetPort: {port}}}]}}}}\n"
            );
        }
        if has_standby {
            let standby = format!("{name}-standby");
            services += &service(&standby, &[self.working.address]);
            options.push(("default-backend", standby));
        }

        if self.kind == Kind::Ingress {
            let mut ingress = Ingress::new(name, &host).path("Prefix", "/", name);
            for (option, value) in &options {
                ingress = ingress.own_annotation(option, value);
            }
            return services + &ingress.yaml();
        }

        options.push(("wait-for-backend", "3".into()));
        let annotations = options
            .iter()
            .map(|(option, value)| format!("portcullis.dev/{option}: '{value}'"));
        let metadata = format!(
            "{name}, annotations: {{{}}}",
            annotations.collect::<Vec<_>>().join(", ")
        );
        let spec = format!(
            "parentRefs: [{{name: edge}}], hostnames: [{host}], rules: [{{backendRefs: [{{name: {name}, port: 80}}]}}]"
        );
        services + &object("HTTPRoute", &metadata, &spec)
    }

    /// Sends a request, and returns what is wrong with its fate.
    fn judge(&self, gateway: &Gateway, method: &str, path: &str) -> Option<String> {
        let body = if method == "GET" { "" } else { "order" };
        let response = gateway.client().ask(format!(
            "{method} {path} HTTP/1.1\r\nHost: {}.example\r\nContent-Length: {}\r\n\r\n{body}",
            self.name,
            body.len()
        ));
        let is_served = response.status == 200 && response.text() == body;

        let deliveries = self.failing.deliveries(path) + self.working.deliveries(path);
        let allowed = if method == "POST" { 1 } else { ATTEMPTS };

        let returns = matches!(self.failure, Failure::Restarts | Failure::CrashesOnOneUrl);
        let outlasts_failure = returns && self.kind != Kind::Ingress && path != BUG;
        let has_server = self.layout != Layout::Alone || outlasts_failure;

        let is_unrepeatable = method == "POST" && self.failing.deliveries(path) > 0;
        let may_be_lost = !has_server || is_unrepeatable && self.layout != Layout::List;

        let is_right = deliveries <= allowed && (is_served || may_be_lost);
        let (name, status) = (&self.name, response.status);
        (!is_right)
            .then(|| format!("{name}: {method} {path} got {status} after {deliveries} deliveries"))
    }

    /// Sends a series of requests. The first two can be repeated, and reach each server of a list.
    fn visit(&self, gateway: &Gateway, round: usize) -> Vec<String> {
        let mut mistakes = Vec::new();
        for (number, method) in ["GET", "PUT", "POST", "POST"].into_iter().enumerate() {
            mistakes.extend(self.judge(gateway, method, &format!("/{round}/{number}")));
        }
        mistakes
    }
}

fn in_all_cells(cells: &[Cell], run: impl Fn(&Cell) -> Vec<String> + Sync) {
    let mistakes: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = cells.iter().map(|cell| scope.spawn(|| run(cell))).collect();
        threads
            .into_iter()
            .flat_map(|it| it.join().unwrap())
            .collect()
    });
    assert!(mistakes.is_empty(), "{mistakes:#?}");
}

#[test]
fn no_failure_loses_or_repeats_more_than_it_must() {
    let cells = table();
    let manifests =
        |body_size| -> String { cells.iter().map(|cell| cell.manifests(body_size)).collect() };
    let gateway = Setup::new()
        .manifest(edge("listeners: [{name: http, protocol: HTTP, port: 80}]"))
        .named("table.yaml", &manifests("1m"))
        .start();

    in_all_cells(&cells, |cell| {
        let host = format!("{}.example", cell.name);
        for _ in 0..2 {
            assert_eq!(gateway.client().get(&host, "/").status, 200, "{host}");
        }
        assert!(cell.failing.deliveries("/") > 0, "{host}");

        cell.failing.fail(cell.failure);
        let mut mistakes = Vec::new();
        if cell.failure == Failure::CrashesOnOneUrl {
            mistakes.extend(cell.judge(&gateway, "GET", BUG));

            // If the gateway has not seen the port closed, the last delivery comes at the end of the
            // wait. A site's requests share that wait, so none is left for the next restart.
            if (cell.layout, cell.kind) == (Layout::Alone, Kind::Site) {
                eventually("the restart", || cell.failing.is_listening());
            }
        }
        mistakes.extend(cell.visit(&gateway, 0));
        mistakes
    });

    gateway.until_applied(|| gateway.write("table.yaml", &manifests("2m")));
    in_all_cells(&cells, |cell| cell.visit(&gateway, 1));

    gateway.restart();
    in_all_cells(&cells, |cell| cell.visit(&gateway, 2));
}
