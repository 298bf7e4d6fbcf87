//! The ingress-nginx flags.

use super::KeyRule::{self, NotNeeded, Unsupported};
use super::KeyTreatment;
use crate::field::SettingUnit;
use crate::value::{Raw, SettingScalar};

/// Whether a flag needs a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagArity {
    Switch,
    Value,
}
use FlagArity::{Switch, Value};

/// The flag that enables the ingress-nginx defaults.
pub const INGRESS_NGINX_DEFAULTS: &str = "ingress-nginx-defaults";

/// The ingress-nginx defaults that differ from the Portcullis defaults, by settings key.
/// `ingress-nginx-behavior` is set in `load` instead, so that the ConfigMap can turn it off.
pub const DEFAULTS: &[(&str, &str)] = &[
    ("source", "kubernetes"),
    ("http-port", "80"),
    ("https-port", "443"),
    ("admin-bind-address", "::"),
    ("ingress-class", "nginx"),
    ("controller-class", "k8s.io/ingress-nginx"),
    ("election-id", "ingress-controller-leader"),
    ("update-status-on-shutdown", "true"),
];

/// Returns all flags that are not settings.
pub fn all() -> impl Iterator<Item = (&'static str, FlagArity)> {
    FLAGS.iter().map(|(name, takes, _)| (*name, *takes))
}

pub(super) fn rule(flag: &str) -> Option<KeyRule> {
    FLAGS
        .iter()
        .find(|(name, ..)| *name == flag)
        .map(|(.., rule)| *rule)
}

/// Converts flags that are aliases for a setting.
pub(super) fn alias(flag: &str, value: &Raw) -> Option<KeyTreatment> {
    let Raw::Text(text) = value else { return None };
    let (setting, value) = match flag {
        "healthz-port" => ("admin-port", text.clone()),
        "healthz-host" if text.is_empty() => ("admin-bind-address", "::".to_owned()),
        "healthz-host" => ("admin-bind-address", text.clone()),
        "disable-svc-external-name" => (
            "allow-external-name",
            (!bool::read(text, SettingUnit::None)?).to_string(),
        ),
        // From level 5 on, ingress-nginx logs its decisions, which corresponds to `debug`.
        "v" => {
            let level = if text.parse::<u8>().ok()? >= 5 {
                "debug"
            } else {
                "info"
            };
            ("log-level", level.to_owned())
        }
        _ => return None,
    };
    Some(KeyTreatment::SameAs(setting, Raw::Text(value)))
}

const NGINX: &str = "it configures nginx internals";
const METRICS: &str = "docs/metrics.md lists the metrics and their labels";
const PASSTHROUGH: &str = "TLS passthrough needs no separate port";
const GEOIP: &str = "the gateway downloads no database: mount the files, see docs/geoip.md";
const KUBECONFIG: &str = "set the API server and its CA in a kubeconfig file (`--kubeconfig`)";

/// Sorted by name.
const FLAGS: &[(&str, FlagArity, KeyRule)] = &[
    ("apiserver-host", Value, Unsupported("", KUBECONFIG)),
    (
        "bucket-factor",
        Value,
        Unsupported("0", "there are no native histograms; use `--time-buckets`"),
    ),
    ("certificate-authority", Value, Unsupported("", KUBECONFIG)),
    (
        "deep-inspect",
        Switch,
        NotNeeded("annotations cannot inject configuration"),
    ),
    ("default-server-port", Value, NotNeeded(NGINX)),
    (
        "disable-full-test",
        Switch,
        NotNeeded("the webhook always validates an Ingress together with all others"),
    ),
    (
        "disable-leader-election",
        Switch,
        Unsupported(
            "",
            "the replicas always elect a leader; to write no status, use `--update-status=false`",
        ),
    ),
    (
        "disable-svc-external-name",
        Switch,
        NotNeeded("use the `allow-external-name` setting"),
    ),
    (
        "disable-sync-events",
        Switch,
        NotNeeded("there are no Events about reloads"),
    ),
    ("dynamic-configuration-retries", Value, NotNeeded(NGINX)),
    (
        "election-ttl",
        Value,
        Unsupported(
            "30s",
            "a replica that stops renewing the Lease loses it after 15 s",
        ),
    ),
    (
        "enable-annotation-validation",
        Switch,
        NotNeeded("annotations are always validated"),
    ),
    (
        "enable-metrics",
        Switch,
        NotNeeded("the admin port always serves metrics"),
    ),
    (
        "health-check-path",
        Value,
        Unsupported(
            "/healthz",
            "the health checks are /healthz and /readyz on the admin port",
        ),
    ),
    (
        "health-check-timeout",
        Value,
        NotNeeded("set the timeout in the probe of the pod"),
    ),
    (
        "healthz-host",
        Value,
        NotNeeded("use the `admin-bind-address` setting"),
    ),
    (
        "healthz-port",
        Value,
        NotNeeded("use the `admin-port` setting"),
    ),
    ("internal-logger-address", Value, NotNeeded(NGINX)),
    (
        "max-buckets",
        Value,
        NotNeeded("it requires `--bucket-factor`"),
    ),
    ("maxmind-license-key", Value, Unsupported("", GEOIP)),
    ("maxmind-mirror", Value, Unsupported("", GEOIP)),
    ("maxmind-retries-count", Value, NotNeeded(GEOIP)),
    ("maxmind-retries-timeout", Value, NotNeeded(GEOIP)),
    ("monitor-max-batch-size", Value, NotNeeded(METRICS)),
    (
        "post-shutdown-grace-period",
        Value,
        NotNeeded("the process exits when its last connection has closed"),
    ),
    (
        "profiler-address",
        Value,
        NotNeeded("there is no Go profiler"),
    ),
    ("profiler-port", Value, NotNeeded("there is no Go profiler")),
    ("profiling", Switch, NotNeeded("there is no Go profiler")),
    (
        "shutdown-grace-period",
        Value,
        Unsupported("0", "use a `preStop` hook with `sleep`"),
    ),
    ("ssl-passthrough-proxy-port", Value, NotNeeded(PASSTHROUGH)),
    ("status-port", Value, NotNeeded(NGINX)),
    (
        "status-update-interval",
        Value,
        NotNeeded("the status is written when addresses change"),
    ),
    ("stream-port", Value, NotNeeded(NGINX)),
    ("sync-period", Value, NotNeeded("all changes are watched")),
    ("sync-rate-limit", Value, NotNeeded("there are no reloads")),
    ("v", Value, NotNeeded("use the `log-level` setting")),
];
