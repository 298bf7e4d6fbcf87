//! Settings with a different effect, and the Ingresses that they affect.

use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};
use portcullis_settings::load::Notice;
use portcullis_settings::schema::field;
use portcullis_store::objects::Kind;

use super::alike::is_alike;
use super::controller::Controller;
use super::served::Served;
use crate::examine::Examined;

/// Starts of keys that affect no response of a route, or whose effect the routes show themselves.
const BESIDE_ROUTES: &str = "access-log allow-cross-namespace bind-address disable-ipv6 disable-stream enable-access-log \
     enable-auth-access-log enable-modsecurity enable-opentelemetry enable-owasp enable-syslog \
     error-log global-rate-limit- http-access-log log- main-snippet max-worker modsecurity- \
     opentelemetry-operation nginx-status proxy-stream ssl- stream- use-geoip use-http3 worker-";

/// Parts of directives that change requests or responses from the `http` block.
const ACTIVE_DIRECTIVES: [&str; 8] = [
    "_header",
    "brotli",
    "charset",
    "client_max",
    "expires",
    "gzip",
    "proxy_cache ",
    "_timeout",
];

/// Whether a notice about a setting means that the gateway behaves differently from ingress-nginx.
pub(super) fn is_difference(notice: &Notice, controller: &Controller) -> bool {
    let value = controller
        .config
        .get(&notice.key)
        .map_or("", |value| value.trim());
    match notice.reason {
        // ingress-nginx ignores unknown keys too.
        Reason::UnknownSetting => false,
        // These are as doubtful in ingress-nginx.
        Reason::DoubtfulSetting => {
            !["proxy-real-ip-cidr", "watch-namespace-selector"].contains(&&*notice.key)
        }
        // A setting has such a notice if a part of its value is ignored, such as TLSv1.
        Reason::SettingWithoutEffect => !value.is_empty() && field(&notice.key).is_some(),
        _ => notice.severity > Severity::Info,
    }
}

/// Problems with the objects that settings refer to, and with TCP and UDP services.
pub(super) fn of_objects(examined: &Examined) -> impl Iterator<Item = Diagnostic> {
    let settings = &examined.compiled.snapshot.settings;
    let streams = [
        &settings.tcp_services_configmap,
        &settings.udp_services_configmap,
    ];
    let is_about_settings = move |diagnostic: &&Diagnostic| match &diagnostic.object {
        None => diagnostic.file.is_none(),
        Some(object) => {
            let mut names = streams.into_iter().flatten();
            object.kind == Kind::ConfigMap && names.any(|name| *name == object.id)
        }
    };

    examined
        .diagnostics
        .iter()
        .filter(is_about_settings)
        .filter(|diagnostic| !is_alike(diagnostic, None))
        .map(|diagnostic| {
            // Routes are served without these fields.
            let severity = if diagnostic.field.ends_with("-headers")
                && !diagnostic.field.starts_with("global-")
            {
                Severity::Warning
            } else {
                diagnostic.severity
            };
            Diagnostic {
                severity,
                ..diagnostic.clone()
            }
        })
}

/// Whether a setting that closes no route changes what the clients or the backend of `route` get.
pub(super) fn affects(setting: &Diagnostic, controller: &Controller, route: &Served<'_>) -> bool {
    let key = setting.field.as_str();
    let value = controller.config.get(&setting.field);
    match key {
        _ if setting.severity == Severity::Error || setting.reason == Reason::ConfigMapNotFound => {
            false
        }
        "add-headers" | "proxy-set-headers" => true,
        "ssl-ciphers" if setting.reason == Reason::CipherGroups => route.host.has_tls,
        "limit-conn-zone-variable" => route.route.policy.limits.is_some(),
        "http-snippet" => value.is_some_and(|text| {
            ACTIVE_DIRECTIVES
                .iter()
                .any(|directive| text.contains(directive))
        }),
        _ => value.is_some() && !BESIDE_ROUTES.split(' ').any(|start| key.starts_with(start)),
    }
}
