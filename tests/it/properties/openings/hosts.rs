//! Random hosts with guards, in each form that the gateway reads, and random edits to them.

use fastrand::Rng;
use portcullis_testing::certificates::Authority;
use serde_json::{Map, Value, json};

use crate::properties::client::{OFFICE_NETWORK, USERS};
use crate::properties::objects::{
    Namespace, backend_ref, gateway_class, ingress_backend, listeners, yaml,
};
use crate::properties::servers::Servers;
use crate::properties::{one_in, pick};

/// A header that a snippet refuses.
pub const BOT: &str = "x-bot";

const PREFIXES: [&str; 5] = ["/", "/admin", "/admin/public", "/api", "/api/admin"];
const PATTERNS: [&str; 2] = ["/api(/|$)(.*)", r"/.*\.php"];

#[derive(Clone, Copy, PartialEq)]
enum Form {
    Ingresses,
    HttpRoutes,
    Sites,
}

#[derive(Clone, Copy, PartialEq)]
enum Guard {
    Allowlist,
    Denylist,
    Password,
    ApiKey,
    Token,
    AuthUrl,
    Filter,
    Certificate,
    FixedResponse,
    AllowAndDeny,
    LimitExcept,
    Condition,
    ServerRules,
    DenyingLocation,
}

const GUARDS: [Guard; 14] = [
    Guard::Allowlist,
    Guard::Denylist,
    Guard::Password,
    Guard::ApiKey,
    Guard::Token,
    Guard::AuthUrl,
    Guard::Filter,
    Guard::Certificate,
    Guard::FixedResponse,
    Guard::AllowAndDeny,
    Guard::LimitExcept,
    Guard::Condition,
    Guard::ServerRules,
    Guard::DenyingLocation,
];

/// One object with one rule.
#[derive(Clone)]
struct Rule {
    name: usize,
    path: &'static str,
    service: &'static str,
    guards: Vec<Guard>,
    satisfies_any: bool,
    /// These two apply to HTTPRoutes.
    is_only_on_https: bool,
    is_only_for_post: bool,
    options: Value,
}

#[derive(Clone)]
pub struct Host {
    pub name: String,
    form: Form,
    rules: Vec<Rule>,
    /// The guard in the annotations of the host's own Gateway.
    of_gateway: Option<Guard>,
    /// Address lists and passwords have values that admit another visitor.
    has_other_values: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub enum EditKind {
    MayOpen,
    ChangesValue,
    KeepsGuards,
}

pub struct Edit {
    pub name: &'static str,
    pub kind: EditKind,
}

fn namespace() -> Namespace {
    Namespace {
        name: "default".into(),
        year: 2025,
    }
}

pub fn common_objects(servers: &Servers, clients: &Authority) -> Vec<Value> {
    let namespace = namespace();
    let certificate = Authority::new("servers").leaf(&["*.shop.test"]).issue();
    let staff = USERS.replace("ann", "bob");

    let mut all = vec![gateway_class()];
    all.extend(namespace.secrets(&certificate, clients, USERS));
    all.push(namespace.secret("staff", json!({"auth": staff})));
    all.push(namespace.secret("keys", json!({"ann": "0123456789abcdef0123456789abcdef"})));
    for service in ["web", "other", "guard"] {
        all.extend(namespace.service(service, &[servers.address(service)]));
    }
    all
}

pub fn manifests(hosts: &[Host], servers: &Servers) -> String {
    let mut objects = Vec::new();
    let mut sites = Map::new();
    for host in hosts {
        if host.form == Form::HttpRoutes {
            objects.push(host.gateway());
        }
        for rule in &host.rules {
            match host.form {
                Form::Ingresses => objects.push(host.ingress(rule)),
                Form::HttpRoutes => objects.push(host.http_route(rule)),
                Form::Sites => {
                    let mut options = host.options(rule);
                    options["to"] = json!(servers.address(rule.service).to_string());
                    let key = format!("{}{}", host.name, rule.path.trim_end_matches('/'));
                    sites.insert(key, options);
                }
            }
        }
    }
    if !sites.is_empty() {
        objects.push(json!({"kind": "Sites", "sites": sites}));
    }
    yaml(&objects)
}

impl Host {
    pub fn random(rng: &mut Rng, number: usize) -> Self {
        let mut host = Self {
            name: format!("host-{number}.shop.test"),
            form: pick(rng, &[Form::Ingresses, Form::HttpRoutes, Form::Sites]),
            rules: vec![Rule::new(0, "/")],
            of_gateway: None,
            has_other_values: false,
        };
        for _ in 0..rng.usize(1..=2) {
            host.add_rule(rng);
        }

        for position in 0..host.rules.len() {
            let count = if position == 0 { 0..=1 } else { 1..=2 };
            for _ in 0..rng.usize(count) {
                host.add_guard(rng, position);
            }
        }
        if host.form == Form::HttpRoutes && one_in(rng, 4) {
            host.of_gateway = Some(pick(rng, &[Guard::Allowlist, Guard::Password]));
        }
        host
    }

    pub fn marker(options: Value) -> Self {
        Self {
            name: "marker.shop.test".into(),
            form: Form::Ingresses,
            rules: vec![Rule {
                options,
                ..Rule::new(0, "/")
            }],
            of_gateway: None,
            has_other_values: false,
        }
    }

    /// Returns the prefixes of the rules and of the locations.
    pub fn literal_paths(&self) -> Vec<&'static str> {
        let mut paths = Vec::new();
        for rule in &self.rules {
            if PREFIXES.contains(&rule.path) {
                paths.push(rule.path);
            }
            if rule.guards.contains(&Guard::DenyingLocation) {
                paths.push("/secret");
            }
        }
        paths
    }

    fn unused_path(&self, rng: &mut Rng) -> &'static str {
        let mut paths = PREFIXES.to_vec();
        if self.form != Form::Sites {
            paths.extend(PATTERNS);
        }
        paths.retain(|path| self.rules.iter().all(|rule| rule.path != *path));
        pick(rng, &paths)
    }

    fn add_rule(&mut self, rng: &mut Rng) {
        self.rules.push(Rule {
            service: pick(rng, &["web", "web", "other"]),
            is_only_on_https: one_in(rng, 6),
            is_only_for_post: one_in(rng, 6),
            ..Rule::new(self.rules.len(), self.unused_path(rng))
        });
    }

    fn add_guard(&mut self, rng: &mut Rng, position: usize) {
        let mut choices = GUARDS.to_vec();
        let guards = &mut self.rules[position].guards;
        choices.retain(|guard| match guard {
            _ if guards.contains(guard) => false,
            Guard::Filter => self.form == Form::HttpRoutes,
            // A site has these on its host.
            Guard::ServerRules | Guard::DenyingLocation => {
                position == 0 || self.form != Form::Sites
            }
            // Both are sent in `Authorization`.
            Guard::Password => !guards.contains(&Guard::Token),
            Guard::Token => !guards.contains(&Guard::Password),
            _ => true,
        });
        guards.push(pick(rng, &choices));
    }

    pub fn edit(&mut self, rng: &mut Rng) -> Edit {
        let position = rng.usize(1..self.rules.len());
        let (name, kind) = match rng.usize(..13) {
            0 | 1 => {
                let guarded = self.rules.iter_mut().filter(|it| !it.guards.is_empty());
                let mut guarded = Vec::from_iter(guarded);
                let chosen = rng.usize(..guarded.len());
                guarded[chosen].guards.remove(0);
                ("a guard is removed", EditKind::MayOpen)
            }
            2 => {
                self.add_guard(rng, position);
                self.rules[position].guards.remove(0);
                ("a guard is replaced", EditKind::MayOpen)
            }
            3 => {
                self.rules.remove(position);
                ("a rule is deleted", EditKind::MayOpen)
            }
            4 => {
                self.add_rule(rng);
                ("a public rule is added", EditKind::MayOpen)
            }
            5 => {
                self.rules[position].path = self.unused_path(rng);
                ("a path is changed", EditKind::MayOpen)
            }
            6 => {
                self.rules[position].satisfies_any = true;
                ("satisfy becomes any", EditKind::MayOpen)
            }
            7 => {
                self.add_guard(rng, position);
                ("a guard is added", EditKind::MayOpen)
            }
            8 => {
                let rule = &mut self.rules[position];
                match self.of_gateway.take() {
                    Some(_) => {}
                    None if rng.bool() => rule.is_only_on_https = true,
                    None => rule.is_only_for_post = true,
                }
                ("a guard covers fewer requests", EditKind::MayOpen)
            }
            9 | 10 => {
                self.has_other_values = true;
                ("values are changed", EditKind::ChangesValue)
            }
            11 => {
                self.rules[position].name += 10;
                ("an object is renamed", EditKind::KeepsGuards)
            }
            _ => {
                self.rules[position].options = json!({
                    "proxy-read-timeout": "90",
                    "configuration-snippet": "add_header X-Team shop;",
                });
                ("other options are set", EditKind::KeepsGuards)
            }
        };
        Edit { name, kind }
    }

    /// Returns the annotations of a rule, without their prefix.
    fn options(&self, rule: &Rule) -> Value {
        let mut options = rule.options.clone();
        for guard in &rule.guards {
            self.write_guard(*guard, &mut options);
        }
        if rule.satisfies_any {
            options["satisfy"] = json!("any");
        }
        options
    }

    fn write_guard(&self, guard: Guard, options: &mut Value) {
        let (office, stranger, users) = match self.has_other_values {
            false => (OFFICE_NETWORK, "127.0.0.1", "staff"),
            true => ("127.0.0.0/24", "192.0.2.1", "users"),
        };
        let rules = format!("allow {office}; deny all;");
        let mut append = |name: &str, text: &str| {
            options[name] = json!(format!("{}{text}", options[name].as_str().unwrap_or("")));
        };

        match guard {
            Guard::Allowlist => append("allowlist-source-range", office),
            Guard::Denylist => append("denylist-source-range", stranger),
            Guard::Password => append("auth-secret", users),
            Guard::ApiKey => append("api-key-secret", "keys"),
            Guard::Token => {
                append("jwt-issuer", "https://login.shop.test");
                append("jwt-audiences", "shop");
                append(
                    "jwt-jwks-url",
                    "http://guard.default.svc.cluster.local/keys",
                );
            }
            Guard::AuthUrl => append("auth-url", "http://guard.default.svc.cluster.local/"),
            Guard::Filter => {}
            Guard::Certificate => append("auth-tls-secret", "default/ca"),
            Guard::FixedResponse => append("fixed-response-status", "403"),
            Guard::AllowAndDeny => append("configuration-snippet", &rules),
            Guard::LimitExcept => append("configuration-snippet", "limit_except GET { deny all; }"),
            Guard::Condition => append("configuration-snippet", "if ($http_x_bot) { return 403; }"),
            Guard::ServerRules => append("server-snippet", &rules),
            Guard::DenyingLocation => append("server-snippet", "location /secret { deny all; }"),
        }
    }

    fn object(&self, kind: &str, name: usize, spec: Value, options: &Value) -> Value {
        let name = format!("{}-{name}", self.name);
        let mut object = namespace().object(kind, &name, "spec", spec);
        for (name, value) in options.as_object().unwrap() {
            object["metadata"]["annotations"][format!("portcullis.dev/{name}")] = value.clone();
        }
        object
    }

    fn ingress(&self, rule: &Rule) -> Value {
        let mut options = self.options(rule);
        let mut kind = "Prefix";
        if PATTERNS.contains(&rule.path) {
            options["use-regex"] = json!("true");
            kind = "ImplementationSpecific";
        }
        let backend = ingress_backend(rule.service);
        let paths = json!([{"path": rule.path, "pathType": kind, "backend": backend}]);
        let spec = json!({
            "tls": [{"hosts": [self.name], "secretName": "tls"}],
            "rules": [{"host": self.name, "http": {"paths": paths}}],
        });
        self.object("Ingress", rule.name, spec, &options)
    }

    fn gateway(&self) -> Value {
        let mut options = json!({"apply-to-routes": "true"});
        if let Some(guard) = self.of_gateway {
            self.write_guard(guard, &mut options);
        }
        let listeners = listeners(Some(&self.name), "Same");
        let spec = json!({"gatewayClassName": "portcullis", "listeners": listeners});
        self.object("Gateway", 0, spec, &options)
    }

    fn http_route(&self, rule: &Rule) -> Value {
        let kind = match PATTERNS.contains(&rule.path) {
            true => "RegularExpression",
            false => "PathPrefix",
        };
        let mut matched = json!({"path": {"type": kind, "value": rule.path}});
        if rule.is_only_for_post {
            matched["method"] = json!("POST");
        }
        let mut written = json!({"matches": [matched], "backendRefs": [backend_ref(rule.service)]});
        if rule.guards.contains(&Guard::Filter) {
            let auth = json!({"protocol": "HTTP", "backendRef": backend_ref("guard"), "http": {}});
            written["filters"] = json!([{"type": "ExternalAuth", "externalAuth": auth}]);
        }

        let mut parent = json!({"name": format!("{}-0", self.name)});
        if rule.is_only_on_https {
            parent["sectionName"] = json!("https");
        }
        let spec = json!({"parentRefs": [parent], "hostnames": [self.name], "rules": [written]});
        self.object("HTTPRoute", rule.name, spec, &self.options(rule))
    }
}

impl Rule {
    fn new(name: usize, path: &'static str) -> Self {
        Self {
            name,
            path,
            service: "web",
            guards: Vec::new(),
            satisfies_any: false,
            is_only_on_https: false,
            is_only_for_post: false,
            options: json!({}),
        }
    }
}
