//! cert-manager's HTTP-01 solvers: they add one path, and bypass guards only for a challenge.

mod gateways;
mod guards;
mod hosts;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::eventually;
use portcullis_testing::message::Response;

use crate::fixtures::gateway::{Gateway, Setup};
use crate::fixtures::manifests::{Ingress, service};
use crate::migration::nginx_class::{NGINX, USERS};

const HOST: &str = "a.example";
const PATH: &str = "/.well-known/acme-challenge/q0-Token_1";
const KEY: &str = "q0-Token_1.0123456789abcdefghijklmnopqrstuvwxyzABCDE-_";
const LABELS: &str = "labels: {acme.cert-manager.io/http01-solver: 'true'}";
const CLASSES: [&str; 2] = ["controller-class: portcullis.dev/ingress-controller", NGINX];
const EXCLUSIVE: &str = "allow-shared-hosts: 'false'";

/// The backends of the Services `web` and `solver`.
struct Pods {
    web: Backend,
    solver: Backend,
}

impl Pods {
    fn new() -> Self {
        Self::with_solver(&ok(KEY))
    }

    fn with_solver(response: &str) -> Self {
        Self {
            web: Backend::answering(ok("web"), After::KeepAlive),
            solver: Backend::answering(response, After::KeepAlive),
        }
    }

    /// Sets up both Services in the `default` and `tenant` namespaces, and the Secret `users`.
    fn setup(&self) -> Setup {
        let services = service("web", &[self.web.address()]) + &self.solver_service();
        Setup::new()
            .manifest(of_tenant(&services))
            .named("services.yaml", &services)
            .manifest(USERS)
    }

    fn solver_service(&self) -> String {
        let labelled = format!("{{name: solver, {LABELS},");
        service("solver", &[self.solver.address()]).replacen("{name: solver,", &labelled, 1)
    }
}

fn ok(body: &str) -> String {
    let length = body.len();
    format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{body}")
}

fn of_tenant(yaml: &str) -> String {
    yaml.replace("namespace: default", "namespace: tenant")
}

fn labelled(ingress: &Ingress) -> String {
    let metadata = format!("metadata:\n  {LABELS}\n");
    ingress.yaml().replacen("metadata:\n", &metadata, 1)
}

/// Returns the Ingress that cert-manager creates for a challenge.
fn solver(name: &str, host: &str) -> String {
    let ingress = Ingress::new(name, host)
        .path("Exact", PATH, "solver")
        .annotation("whitelist-source-range", "0.0.0.0/0,::/0");
    labelled(&ingress)
}

/// Returns the Ingress after cert-manager has added a rule for `host` to it
/// (`http01-edit-in-place`).
fn edited(ingress: &Ingress, host: &str) -> String {
    let mut yaml = ingress.yaml();
    if !yaml.contains("  rules:\n") {
        yaml += "  rules:\n";
    }
    let backend = "backend: {service: {name: solver, port: {number: 80}}}";
    let path = format!("{{path: {PATH}, pathType: ImplementationSpecific, {backend}}}");
    yaml + &format!("  - {{host: {host}, http: {{paths: [{path}]}}}}\n")
}

fn site(name: &str, host: &str) -> Ingress {
    Ingress::new(name, host).path("Prefix", "/", "web")
}

fn with_password(ingress: Ingress) -> Ingress {
    ingress
        .annotation("auth-type", "basic")
        .annotation("auth-secret", "users")
}

/// Returns the body of a 200, or else the status.
fn outcome(response: &Response) -> String {
    match response.status {
        200 => String::from_utf8_lossy(&response.body).into(),
        status => status.to_string(),
    }
}

/// Returns the outcome of a GET over plain HTTP. Fails if `explain` predicts another one.
fn get(gateway: &Gateway, host: &str, path: &str) -> String {
    let response = gateway.client().get(host, path);
    let explained = gateway.api(&format!("explain?client=127.0.0.1&url=http://{host}{path}"));

    let predicted = explained["status"].as_u64().unwrap_or(200);
    assert_eq!(predicted, u64::from(response.status), "{explained:#}");
    assert_eq!(
        explained.to_string().contains("The ACME solver"),
        response.body == KEY.as_bytes(),
        "{explained:#}"
    );
    outcome(&response)
}

/// Waits until the challenge for `host` is answered, or is no longer answered.
fn wait_for_challenge(gateway: &Gateway, host: &str, is_answered: bool) {
    eventually("the solver is added or removed", || {
        (outcome(&gateway.client().get(host, PATH)) == KEY) == is_answered
    });
}

/// Returns all errors and warnings, as `object reason: message`.
fn problems(gateway: &Gateway) -> Vec<String> {
    let response = gateway.api("diagnostics");
    let mut problems = Vec::new();
    for found in response["diagnostics"].as_array().unwrap() {
        if found["severity"] != "info" {
            let [object, reason, message] = [
                &found["object"]["name"],
                &found["reason"],
                &found["message"],
            ]
            .map(|value| value.as_str().unwrap_or_default());
            problems.push(format!("{object} {reason}: {message}"));
        }
    }
    problems
}

#[track_caller]
fn assert_problem(gateway: &Gateway, start: &str, words: &str) {
    let problems = problems(gateway);
    let is_it = |problem: &String| problem.starts_with(start) && problem.contains(words);
    assert!(problems.iter().any(is_it), "{problems:#?}");
}
