//! Compares the admin port's reports with real requests.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::Violations;
use super::objects::yaml;
use super::sites::{Address, Port, Promise, Round, UNKNOWN_NAME, covers};
use super::visits::{Network, Visit};

/// The kind of a violation, and its details.
type Disagreement = (String, String);

pub struct Judge<'a> {
    round: &'a Round,
    network: Network,
    /// The rows of `hosts`, and of `hosts --routes`.
    verdicts: BTreeMap<String, Value>,
    routes: BTreeMap<String, Value>,
    /// The explanations, keyed by site, name and port.
    explanations: BTreeMap<(usize, String, Port), Value>,
}

impl<'a> Judge<'a> {
    /// Reads all reports before the first visit, because failed requests would change them.
    pub fn new(round: &'a Round, network: Network, api: &dyn Fn(&str) -> Value) -> Self {
        let by_host = |resource| {
            let rows = api(resource)["hosts"].as_array().unwrap().clone();
            let host = |row: &Value| row["host"].as_str().unwrap().to_owned();
            rows.into_iter().map(|row| (host(&row), row)).collect()
        };

        let mut explanations = BTreeMap::new();
        for (number, site) in round.sites.iter().enumerate() {
            let named = site.promises.iter().filter(|promise| promise.host != "*");
            for promise in named {
                let name = name_for(&promise.host);
                let of_listeners = site.listeners.iter().map(|listener| listener.port);
                for port in of_listeners.chain([Port::HTTP, Port::HTTPS]) {
                    explanations
                        .entry((number, name.clone(), port))
                        .or_insert_with(|| api(&format!("explain?url={}", port.url(&name))));
                }
            }
        }
        Self {
            round,
            network,
            verdicts: by_host("verdicts"),
            routes: by_host("hosts"),
            explanations,
        }
    }

    pub fn add_violations(mut self, seed: u64, violations: &mut Violations) {
        let round = self.round;
        let mut add = |site: usize, (kind, details): Disagreement| {
            let objects = round.sites[site].objects.iter();
            let manifests = yaml(objects.filter(|object| object["kind"] != "Secret"));
            violations.add(kind, seed, format!("{details}\n{manifests}"));
        };

        for ((site, name, port), explanation) in std::mem::take(&mut self.explanations) {
            if let Err(found) = self.judge_explanation(site, &name, port, &explanation) {
                add(site, found);
            }
        }

        let mut sites_by_host = BTreeMap::new();
        for (number, site) in round.sites.iter().enumerate() {
            sites_by_host.extend(site.promises.iter().map(|promise| (&promise.host, number)));
        }
        for (host, site) in &sites_by_host {
            if let Err(found) = self.judge_row(host) {
                add(*site, found);
            }
        }

        // Any other host belongs to a route that could not attach.
        let objects = round.sites.iter().flat_map(|site| &site.objects);
        let hostnames = objects.filter_map(|object| object["spec"]["hostnames"].as_array());
        let of_routes: BTreeSet<_> = hostnames.flatten().filter_map(Value::as_str).collect();
        for (host, row) in &self.verdicts {
            if !sites_by_host.contains_key(host) {
                assert!(of_routes.contains(host.as_str()), "no object has {host}");
                assert_eq!(row["symptom"], "Not served", "{row}");
            }
        }
    }

    /// `explain` does not know DNS, so it can describe any address that is configured for the name.
    fn judge_explanation(
        &mut self,
        site: usize,
        name: &str,
        port: Port,
        explanation: &Value,
    ) -> Result<(), Disagreement> {
        let is_for_name = |host: &str| host != "*" && covers(host, name);
        let promises = self.round.promises();
        let mut addresses: BTreeSet<_> = promises
            .filter(|promise| is_for_name(&promise.host))
            .map(|promise| promise.address)
            .collect();
        let listeners = &self.round.sites[site].listeners;
        if listeners.iter().any(|listener| is_for_name(&listener.host)) {
            addresses.extend(self.round.mode.address_of(site));
        }

        let visits: Vec<_> = addresses
            .into_iter()
            .map(|address| self.network.visit(address, port, name))
            .collect();
        if visits.iter().any(|visit| describes(explanation, visit)) {
            return Ok(());
        }
        let kind = format!(
            "explain says {} with status {}, but a client gets {:?}",
            explanation["state"],
            explanation["status"],
            visits[0].last().status
        );
        Err((kind, format!("{explanation}\n{visits:?}")))
    }

    fn judge_row(&mut self, host: &str) -> Result<(), Disagreement> {
        let round = self.round;
        let name = name_for(host);
        let promises = round.promises().filter(|promise| promise.host == host);
        let visits: Vec<_> = promises
            .map(|promise| {
                let visit = self.network.visit(promise.address, promise.port, &name);
                (promise, visit)
            })
            .collect();

        let row = self.verdicts.get(host).cloned().unwrap_or_default();
        let is_broken = |(promise, visit): &(&Promise, Visit)| {
            !visit.succeeds() && !self.is_reported_elsewhere(promise, visit)
        };
        let is_diverted = |(_, visit): &(&Promise, Visit)| {
            let backend = visit.first().backend.as_deref();
            backend.is_some_and(|backend| !self.lists_backend(host, backend))
        };

        let is_true = match row["state"].as_str() {
            Some("works") => !visits.iter().any(|one| is_broken(one) || is_diverted(one)),
            Some("fails") => {
                let has_ingress = visits.iter().any(|(promise, _)| promise.is_ingress);
                visits.iter().any(|(_, visit)| !visit.succeeds())
                    || has_ingress && self.fails_without_tls_entry(&row, &name)
            }
            // An Ingress's Secret is unusable, but another Secret covers its host.
            Some("degraded") if row["symptom"] == "Fallback certificate" => {
                !visits.iter().any(is_broken)
            }
            Some("degraded") => visits
                .iter()
                .any(|(promise, _)| self.has_narrower_listener(promise)),
            _ => false,
        };
        if is_true {
            return Ok(());
        }

        let kind = format!("hosts says {} with {}", row["state"], row["symptom"]);
        let lines = visits.iter().map(|(promise, visit)| {
            let url = promise.port.url(&name);
            format!("\n{url} at {:?}: {visit:?}", promise.address)
        });
        Err((kind, format!("{row}{}", String::from_iter(lines))))
    }

    /// Whether a failed visit says nothing about the host of `promise`.
    fn is_reported_elsewhere(&self, promise: &Promise, visit: &Visit) -> bool {
        let Promise { host, address, .. } = promise;
        if visit.0.len() == 1 {
            return false;
        }

        // After a redirect, a wider host can serve the name. Its backend is reported in its row.
        let last = visit.last();
        if last.is_trusted && last.status == Some(503) {
            let mut rows = self.verdicts.iter();
            return rows.any(|(other, row)| {
                other != host && covers(other, host) && row["state"] == "fails"
            });
        }

        // A redirect for many names is meant for the names that have their own routes and rows.
        let is_of_filter = visit.first().status == Some(302);
        let is_for_many = host == "*" || host.starts_with('*') && is_of_filter;
        let has_no_route = matches!(last.status, None | Some(404)) || host == "*";
        let is_served = |other: &Promise| {
            other.address == *address
                && (other.port.is_tls || other.is_ingress)
                && covers(host, &other.host)
        };
        is_for_many && has_no_route && self.round.promises().any(is_served)
    }

    /// An Ingress also serves HTTPS if another one has a certificate for its host.
    fn fails_without_tls_entry(&mut self, row: &Value, name: &str) -> bool {
        let visit = self.network.visit(Address::Shared, Port::HTTPS, name);
        let has_certificate = row["tls"] != "plain" && row["tls"] != "fake";
        has_certificate && !visit.succeeds() || visit.last().status == Some(503)
    }

    /// Whether the port has two listeners for the host, of which only the narrower one answers.
    fn has_narrower_listener(&self, promise: &Promise) -> bool {
        let sites = self.round.sites.iter().enumerate();
        let at_address = sites
            .filter(|(number, _)| self.round.mode.address_of(*number) == Some(promise.address));
        let listeners = at_address.flat_map(|(_, site)| &site.listeners);
        let for_host = listeners
            .filter(|listener| listener.port == promise.port)
            .filter(|listener| covers(&listener.host, &promise.host));
        for_host.count() > 1
    }

    fn lists_backend(&self, host: &str, backend: &str) -> bool {
        let routes = self.routes[host]["routes"].as_array().unwrap();
        let service = format!("default/{backend}:80");
        routes.iter().any(|route| route["backend"] == service)
    }
}

/// Returns a name that only `host` and wider hosts cover.
fn name_for(host: &str) -> String {
    match host {
        "*" => UNKNOWN_NAME.into(),
        _ => host.replace('*', "other"),
    }
}

/// Whether `explanation` has the visit's outcome, and the first request's status and backend.
fn describes(explanation: &Value, visit: &Visit) -> bool {
    let first = visit.first();
    let own_status = first.status.filter(|_| first.backend.is_none());
    let steps = explanation["steps"].as_array().unwrap();
    let names_backend = |backend: &String| {
        let service = format!("Service default/{backend}:80");
        steps.iter().any(|step| step["object"] == service)
    };

    (explanation["state"] != "fails") == visit.succeeds()
        && explanation["status"].as_u64() == own_status.map(u64::from)
        && first.backend.as_ref().is_none_or(names_backend)
}
