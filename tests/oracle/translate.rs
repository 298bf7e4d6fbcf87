//! The nginx configuration that the behavior of ingress-nginx 1.15 amounts to, with its default settings except
//! `ssl-redirect: "false"`. Snippets go in verbatim.
//!
//! This file describes ingress-nginx. Never adapt it to what Portcullis does.

use std::collections::BTreeMap;

use crate::case::{Case, Ingress, Map, field};
use crate::servers::Ports;
use crate::services::Services;

const COMMON: &str = include_str!("common.conf");

const TO_BACKEND: &[(&str, &str)] = &[
    ("Connection", "$connection_upgrade"),
    ("Proxy", ""),
    ("Upgrade", "$http_upgrade"),
    ("X-Forwarded-For", "$remote_addr"),
    ("X-Forwarded-Host", "$http_host"),
    ("X-Forwarded-Port", "$pass_port"),
    ("X-Forwarded-Proto", "$scheme"),
    ("X-Forwarded-Scheme", "$scheme"),
    ("X-Original-Forwarded-For", "$http_x_forwarded_for"),
    ("X-Original-Forwarded-Host", "$http_x_forwarded_host"),
    ("X-Real-IP", "$remote_addr"),
    ("X-Request-ID", "$req_id"),
    ("X-Scheme", "$scheme"),
];

const TO_LOGIN: &[(&str, &str)] = &[
    ("Content-Length", ""),
    ("X-Forwarded-For", "$remote_addr"),
    ("X-Forwarded-Proto", ""),
    ("X-Original-Method", "$request_method"),
    ("X-Original-URL", "$scheme://$http_host$request_uri"),
    ("X-Real-IP", "$remote_addr"),
    ("X-Request-ID", "$req_id"),
    ("X-Sent-From", "nginx-ingress-controller"),
];

const TO_ERROR_PAGE: &[(&str, &str)] = &[
    ("Host", "$http_host"),
    ("X-Format", "$http_accept"),
    ("X-Forwarded-For", "$remote_addr"),
    ("X-Ingress-Name", "$ingress_name"),
    ("X-Namespace", "$namespace"),
    ("X-Original-URI", "$request_uri"),
    ("X-Request-ID", "$req_id"),
    ("X-Service-Name", "$service_name"),
    ("X-Service-Port", "$service_port"),
];

/// Returns the content of the `http` block.
pub fn configuration(cases: &[Case], ports: Ports, services: &Services) -> String {
    let both = |case| [false, true].map(|is_https| servers(case, is_https, ports, services));
    COMMON.to_owned() + &cases.iter().flat_map(both).collect::<String>()
}

/// Each scheme has its own servers, so that the redirect to HTTPS needs no `if`, which would displace those of snippets.
fn servers(case: &Case, is_https: bool, ports: Ports, services: &Services) -> String {
    let listen = if is_https { format!("{} ssl", ports.https) } else { ports.http.to_string() };
    let mut hosts = BTreeMap::<_, Vec<_>>::new();
    for (index, ingress) in case.ingresses.iter().enumerate() {
        hosts.entry(case.host(&ingress.host)).or_default().push(Route {
            name: case.ingress_name(index),
            ingress,
            unread: ingress.annotations.clone(),
            is_https,
            ports,
            services,
            directives: Vec::new(),
            in_server: Vec::new(),
        });
    }
    let mut text = String::new();
    for (host, mut routes) in hosts {
        let snippets: Vec<_> = routes.iter_mut().filter_map(|it| it.take("server-snippet")).collect();
        let oldest = snippets.first().map_or("", String::as_str);
        let patterns = routes.iter().any(|it| it.unread.contains_key("rewrite-target"));
        let routes: String = routes.into_iter().map(|it| it.translate(patterns)).collect();
        text += &format!("server {{\nlisten {listen};\nserver_name {host};\n{oldest}\n{routes}}}\n");
    }
    text
}

struct Route<'a> {
    name: String,
    ingress: &'a Ingress,
    unread: Map,
    is_https: bool,
    ports: Ports,
    services: &'a Services,
    /// The content of the location of the path.
    directives: Vec<String>,
    /// What the route adds to its server.
    in_server: Vec<String>,
}

impl Route<'_> {
    /// With `patterns`, all paths of the host are regular expressions. The order of the steps matters for the
    /// directives of the rewrite module, and for those that set the same field.
    fn translate(mut self, patterns: bool) -> String {
        let Ingress { namespace, service, path, .. } = self.ingress;
        self.add(format!("set $namespace {namespace}; set $ingress_name {};", self.name));
        self.add(format!("set $service_name {service}; set $service_port 80;"));
        self.addresses();
        self.login();
        self.sign_in();
        self.password();
        self.headers();
        self.error_pages();
        self.mirror();
        self.redirects();
        self.forward();
        assert!(self.unread.is_empty(), "no translation for {:?}", self.unread);
        let selectors = match path.as_str() {
            _ if patterns => vec![format!("~* \"^{path}\"")],
            "/" => vec![path.clone()],
            _ => vec![format!("= {path}"), format!("{path}/")],
        };
        self.in_server.extend(selectors.iter().map(|it| location(it, &self.directives)));
        self.in_server.concat()
    }

    fn take(&mut self, annotation: &str) -> Option<String> {
        self.unread.remove(annotation)
    }

    fn take_list(&mut self, annotation: &str) -> Vec<String> {
        self.take(annotation).iter().flat_map(|it| it.split(',')).map(|it| it.trim().to_owned()).collect()
    }

    fn is_on(&mut self, annotation: &str) -> bool {
        self.take(annotation).is_some_and(|it| it == "true")
    }

    fn add(&mut self, directives: impl Into<String>) {
        self.directives.push(directives.into());
    }

    /// Does the work of DNS: returns the host of `url`, and `url` with the address of a Service or of nginx itself.
    fn resolve(&self, url: &str) -> (String, String) {
        let (scheme, rest) = url.split_once("://").expect("a URL");
        let (host, path) = rest.split_at(rest.find('/').or_else(|| rest.rfind('$')).expect("a path"));
        let address = match host.split_once('.') {
            Some((service, domain)) if domain.contains(".svc") => self.services.address(service),
            _ if scheme == "https" => self.ports.https,
            _ => self.ports.http,
        };
        (host.to_owned(), format!("{scheme}://{address}{path}"))
    }

    fn addresses(&mut self) {
        for network in self.take_list("denylist-source-range") {
            self.add(format!("deny {network};"));
        }
        let allowed = self.take_list("whitelist-source-range");
        if !allowed.is_empty() {
            self.directives.extend(allowed.iter().map(|network| format!("allow {network};")));
            self.add("deny all;");
        }
        if let Some(mode) = self.take("satisfy") {
            self.add(format!("satisfy {mode};"));
        }
    }

    fn login(&mut self) {
        let Some(url) = self.take("auth-url") else { return };
        let path = format!("/_external-auth-{}", self.name);
        let subrequest = self.login_request(&url, &path);
        self.in_server.push(location(&format!("= {path}"), &subrequest));
        let always = if self.is_on("auth-always-set-cookie") { "always" } else { "" };
        self.add(format!("auth_request {path}; auth_request_set $auth_cookie $upstream_http_set_cookie;"));
        self.add(format!("add_header Set-Cookie $auth_cookie {always};"));
        for (index, name) in self.take_list("auth-response-headers").iter().enumerate() {
            let variable = name.to_lowercase().replace('-', "_");
            self.add(format!("auth_request_set $identity{index} $upstream_http_{variable};"));
            self.add(set(&[(name, &format!("$identity{index}"))]));
        }
    }

    fn login_request(&mut self, url: &str, path: &str) -> Vec<String> {
        let (host, url) = self.resolve(url);
        let back = self.take("auth-request-redirect").unwrap_or("$request_uri".into());
        let mut lines = vec![
            "internal; proxy_pass_request_body off;".into(),
            set(TO_LOGIN),
            set(&[("Host", &host), ("X-Auth-Request-Redirect", &back)]),
        ];
        if let Some(method) = self.take("auth-method") {
            lines.push(format!("proxy_method {method};"));
            lines.push(set(&[("X-Original-URI", "$request_uri"), ("X-Scheme", "$scheme")]));
        }
        if let Some(key) = self.take("auth-cache-key") {
            lines.push(format!("set $login_key '$server_name{path}{key}';"));
            lines.push("proxy_cache logins; proxy_cache_key $login_key; proxy_buffering on;".into());
            let durations = self.take("auth-cache-duration").unwrap_or("200 202 401 5m".into());
            lines.extend(durations.split(',').map(|it| format!("proxy_cache_valid {it};")));
        }
        lines.extend(
            self.take("auth-proxy-set-headers").map(|it| set(&Vec::from_iter(it.lines().map(field)))),
        );
        lines.extend(self.take("auth-snippet"));
        lines.push(format!("set $login_url \"{url}\"; proxy_pass $login_url;"));
        lines
    }

    fn sign_in(&mut self) {
        let Some(mut url) = self.take("auth-signin") else { return };
        let parameter = self.take("auth-signin-redirect-param").unwrap_or("rd".into());
        if !url.split(['?', '&']).any(|it| it.starts_with(&format!("{parameter}="))) {
            url.push(if url.contains('?') { '&' } else { '?' });
            url += &format!("{parameter}=$scheme://$http_host$escaped_request_uri");
        }
        let name = format!("@sign-in-{}", self.name);
        self.in_server
            .push(location(&name, &[format!("add_header Set-Cookie $auth_cookie; return 302 {url};")]));
        self.add(format!("set_escape_uri $escaped_request_uri $request_uri; error_page 401 = {name};"));
    }

    fn password(&mut self) {
        let Some(kind) = self.take("auth-type") else { return };
        assert_eq!(kind, "basic");
        let (realm, file) = (self.take("auth-realm").unwrap_or_default(), self.take("auth-secret").unwrap());
        self.add(format!("auth_basic \"{realm}\"; auth_basic_user_file {file};"));
        self.add(set(&[("Authorization", "")]));
    }

    fn headers(&mut self) {
        let host = self.take("upstream-vhost").unwrap_or("$http_host".into());
        self.add(set(&[("Host", &host)]) + &set(TO_BACKEND));
        self.add("more_set_headers \"Strict-Transport-Security: $hsts\";");
        let snippet = self.take("configuration-snippet");
        self.directives.extend(snippet);
        for line in self.take("custom-headers").unwrap_or_default().lines() {
            self.add(format!("more_set_headers \"{}\";", line.replace('$', "${literal_dollar}")));
        }
    }

    fn error_pages(&mut self) {
        let Some(service) = self.take("default-backend") else { return };
        let statuses = self.take_list("custom-http-errors");
        if !statuses.is_empty() {
            self.add("proxy_intercept_errors on;");
        }
        for status in statuses {
            let name = format!("@error-{}-{status}", self.name);
            let forward =
                format!("rewrite ^ / break; proxy_pass http://{};", self.services.address(&service));
            self.in_server.push(location(&name, &[set(TO_ERROR_PAGE), set(&[("X-Code", &status)]), forward]));
            self.add(format!("error_page {status} = {name};"));
        }
    }

    fn mirror(&mut self) {
        let Some(url) = self.take("mirror-target") else { return };
        let (host, url) = self.resolve(&url);
        let host = self.take("mirror-host").unwrap_or(host);
        let path = format!("/_mirror-{}", self.name);
        let subrequest = [set(&[("Host", &host)]), format!("internal; proxy_pass {url};")];
        self.in_server.push(location(&format!("= {path}"), &subrequest));
        let body = self.take("mirror-request-body").unwrap_or("on".into());
        self.add(format!("mirror {path}; mirror_request_body {body};"));
    }

    fn redirects(&mut self) {
        if let Some(root) = self.take("app-root") {
            self.in_server.push(format!("if ($uri = /) {{ return 302 $scheme://$http_host{root}; }}\n"));
        }
        for (annotation, status) in [("temporal-redirect", 302), ("permanent-redirect", 301)] {
            if let Some(url) = self.take(annotation) {
                self.add(format!("return {status} {url};"));
            }
        }
        // ingress-nginx does this in Lua, after all directives of the rewrite module.
        if self.is_on("force-ssl-redirect") && !self.is_https {
            self.add("return 308 https://$host$without_last_slash;");
        }
    }

    fn forward(&mut self) {
        if let Some(target) = self.take("rewrite-target").filter(|it| *it != self.ingress.path) {
            self.add(format!("rewrite \"(?i){}\" {target} break;", self.ingress.path));
            if let Some(prefix) = self.take("x-forwarded-prefix") {
                self.add(set(&[("X-Forwarded-Prefix", &prefix)]));
            }
        }
        self.add(format!("proxy_pass http://{};", self.services.address(&self.ingress.service)));
    }
}

fn location(selector: &str, directives: &[String]) -> String {
    format!("location {selector} {{\n{}\n}}\n", directives.join("\n"))
}

fn set(fields: &[(&str, &str)]) -> String {
    fields.iter().map(|(name, value)| format!("proxy_set_header {name} \"{value}\";\n")).collect()
}
