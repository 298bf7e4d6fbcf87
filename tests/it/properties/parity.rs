//! A site is written as Ingresses, as routes with their own CA, and as routes behind `tls.frontend`.
//! Clients get the same answers from each form, and the operator gets the same diagnostics.
//!
//! | difference | source | see |
//! |---|---|---|
//! | `tls.frontend` refuses a client in the handshake, so no path is exempt | Gateway API | [`is_same_answer`] |
//! | `tls.frontend` does not cover HTTP listeners | Gateway API | [`is_same_answer`] |
//! | `AllowInsecureFallback` is a field of the Gateway, and no annotation of a route | Gateway API | [`expected_reports`] |
//! | routes may repeat a match, so only a lost guard is reported | Gateway API | [`expected_reports`] |

mod sites;
mod visitors;

use std::collections::BTreeSet;

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use serde_json::{Value, json};

use self::sites::{Form, SERVICES, SHARED_PATH, Site, namespaces};
use self::visitors::{Answer, Identity, VISITORS, Version, Visits};
use super::client::USERS;
use super::objects::{gateway_class, yaml};
use super::servers::Servers;
use super::{Violations, seeds};
use crate::fixtures::gateway::Setup;

const SITES: usize = 40;

/// A diagnostic without its wording.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Report {
    /// The position of the object in its site.
    part: usize,
    reason: String,
    severity: String,
    effect: String,
    status: Option<u64>,
}

/// Everything that can be observed about one form of a site.
struct Observed {
    form: Form,
    /// The responses, indexed by visitor and then by path.
    answers: Vec<Vec<Answer>>,
    reports: BTreeSet<Report>,
}

impl Observed {
    fn is_closed(&self) -> bool {
        self.reports.iter().any(|report| report.status == Some(503))
    }

    fn has_report(&self, part: usize, reason: &str) -> bool {
        let mut reports = self.reports.iter();
        reports.any(|report| report.part == part && report.reason == reason)
    }
}

fn reports(site: &Site, form: Form, diagnostics: &Value) -> BTreeSet<Report> {
    let mut reports = BTreeSet::new();
    for found in diagnostics["diagnostics"].as_array().unwrap() {
        let text = |field: &str| found[field].as_str().unwrap_or_default().to_owned();
        let is_about = |part: &usize| found["object"]["name"] == site.name(form, *part);
        if let Some(part) = (0..site.parts.len()).find(is_about) {
            reports.insert(Report {
                part,
                reason: text("reason"),
                severity: text("severity"),
                effect: text("effect"),
                status: found["status"].as_u64(),
            });
        }
    }
    reports
}

/// Whether `observed` corresponds to the Ingresses, for the visitor and the path at these positions.
fn is_same_answer(
    site: &Site,
    ingresses: &Observed,
    observed: &Observed,
    (visitor, path): (usize, usize),
) -> bool {
    let expected = &ingresses.answers[visitor][path];
    let answer = &observed.answers[visitor][path];
    let visitor = &VISITORS[visitor];
    let part = site.part_for(site.paths()[path]);

    if observed.form != Form::Frontend {
        return answer == expected;
    }

    if visitor.version == Version::Plain {
        // Without a rule of its own, nothing requests a certificate from the client.
        return match expected.status {
            _ if part.requests_certificate() => answer == expected,
            Some(403) if matches!(answer.status, Some(401 | 403)) => !visitor.is_staff(),
            Some(403) if ingresses.is_closed() => answer.status == Some(503),
            Some(403) => answer.status == Some(200),
            _ => answer.status == expected.status,
        };
    }

    let is_valid = matches!(visitor.identity, Identity::Web | Identity::Intern);
    if site.requires_certificate() && !is_valid {
        return answer.status.is_none();
    }
    if part.is_exempt() && part.get("auth-tls-verify-client") == Some("off") {
        // The backend still learns the result of the listener's validation.
        return (answer.status, &answer.server) == (expected.status, &expected.server);
    }
    answer == expected
}

/// Returns the expected reports for `observed`, given the reports for the Ingresses.
fn expected_reports(site: &Site, ingresses: &Observed, observed: &Observed) -> BTreeSet<Report> {
    let mut expected = ingresses.reports.clone();

    // `lost_guard` checks that this warning is not missing.
    expected.retain(|report| report.reason != "PathConflict");
    let outranked = observed.reports.iter().filter(|report| {
        let mut conflicts = ["PathConflict", "PathGuardedElsewhere"].into_iter();
        report.reason == "GuardOutranked"
            && conflicts.any(|it| ingresses.has_report(report.part, it))
    });
    expected.extend(outranked.cloned());

    if observed.form == Form::Frontend {
        expected.retain(|report| report.part != 0 || report.reason != "UnverifiedClients");
        for (index, part) in site.parts.iter().enumerate() {
            let is_laxer = match part.get("auth-tls-verify-client") {
                Some("off" | "optional") => site.requires_certificate(),
                _ => false,
            };
            if part.is_exempt() && is_laxer {
                expected.insert(Report {
                    part: index,
                    reason: "ClientAuthConflict".into(),
                    severity: "warning".into(),
                    effect: "ignored".into(),
                    status: None,
                });
            }
        }
    }
    expected
}

/// Finds a visitor that a part denies on its own path, but that gets the path shared with an older
/// part, without any warning to the operator.
fn lost_guard(site: &Site, observed: &Observed) -> Option<String> {
    let shared = site.paths().iter().position(|path| *path == SHARED_PATH)?;
    let reason = match observed.form {
        Form::Ingresses => "PathConflict",
        Form::Routes | Form::Frontend => "GuardOutranked",
    };

    for (index, part) in site.parts.iter().enumerate() {
        if !part.shares_path || part.annotations.is_empty() || observed.has_report(index, reason) {
            continue;
        }
        for (visitor, answers) in VISITORS.iter().zip(&observed.answers) {
            // An optional certificate is not a guard, although it refuses plain HTTP and other CAs.
            let is_denied = match answers[index].status {
                Some(400) => visitor.identity == Identity::Anonymous,
                Some(401 | 403) => visitor.version != Version::Plain,
                _ => false,
            };
            if is_denied && answers[shared].status == Some(200) {
                return Some(format!("part {index}, {visitor:?}"));
            }
        }
    }
    None
}

/// Returns the violations of one form, each with its kind.
fn compare(site: &Site, ingresses: &Observed, observed: &Observed) -> Vec<(String, String)> {
    let mut found = Vec::new();

    for (number, visitor) in VISITORS.iter().enumerate() {
        for (index, path) in site.paths().into_iter().enumerate() {
            if !is_same_answer(site, ingresses, observed, (number, index)) {
                let expected = &ingresses.answers[number][index];
                let answer = &observed.answers[number][index];
                found.push((
                    format!("{:?} instead of {:?}", answer.status, expected.status),
                    format!("{path}, {visitor:?}\n{answer:?}\ninstead of {expected:?}"),
                ));
            }
        }
    }

    let expected = expected_reports(site, ingresses, observed);
    for report in expected.difference(&observed.reports) {
        found.push((format!("no {}", report.reason), format!("{report:?}")));
    }
    for report in observed.reports.difference(&expected) {
        found.push((format!("a false {}", report.reason), format!("{report:?}")));
    }
    found
}

#[test]
fn ingresses_and_routes_agree_on_responses_and_diagnostics() {
    let servers = Servers::start(&SERVICES);
    let issuer = Authority::new("servers");
    let clients = ["partners", "others"].map(Authority::new);
    let mut visits = Visits::new(&servers, &issuer, &clients);

    let mut common = vec![gateway_class()];
    for namespace in namespaces() {
        for service in SERVICES {
            common.extend(namespace.service(service, &[servers.address(service)]));
        }
        common.push(namespace.secret("partners", json!({"ca.crt": clients[0].pem()})));
        common.push(namespace.secret("others", json!({"ca.crt": clients[1].pem()})));
        common.push(namespace.secret("users", json!({"auth": USERS})));
    }

    let mut violations = Violations::default();
    for seed in seeds(3) {
        let rng = &mut Rng::with_seed(seed);
        let sites: Vec<_> = (0..SITES).map(|it| Site::random(rng, it)).collect();
        let mut objects = common.clone();
        for site in &sites {
            objects.push(site.certificate(&issuer));
            objects.extend(site.forms().iter().flat_map(|form| site.objects(*form)));
        }

        // Routes do not inherit this setting.
        let setup = Setup::new().setting("ssl-redirect: false");
        let setup = setup.setting("log-level: error");
        let gateway = setup.manifest(yaml(&objects)).start();
        let diagnostics = gateway.api("diagnostics");

        for site in &sites {
            let observe = |&form: &Form| Observed {
                form,
                answers: visits.all(&gateway, &site.server_name(form), &site.paths()),
                reports: reports(site, form, &diagnostics),
            };
            let all: Vec<_> = site.forms().iter().map(observe).collect();

            for observed in &all {
                let form = observed.form;
                let mut found = match form {
                    Form::Ingresses => Vec::new(),
                    Form::Routes | Form::Frontend => compare(site, &all[0], observed),
                };
                if let Some(case) = lost_guard(site, observed) {
                    found.push(("a lost guard is not reported".into(), case));
                }
                for (kind, case) in found {
                    let case = format!("{case}\n{}", yaml(&site.objects(form)));
                    violations.add(format!("{form:?}: {kind}"), seed, case);
                }
            }
        }
    }

    violations.assert_none();
    let statuses = [200, 308, 400, 401, 403].map(Some);
    for status in statuses.into_iter().chain([None]) {
        assert!(visits.statuses.contains(&status), "no visit got {status:?}");
    }
}
