//! The arguments of `portcullis serve`. The flags for settings are generated from the table in
//! `schema`. ingress-nginx flags are accepted too; `load` converts them.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches, value_parser};

use super::Settings;
use super::field::{ChangeClass, SettingField};
pub use super::ingress_nginx::INGRESS_NGINX_DEFAULTS;
use super::ingress_nginx::{self, FlagArity};
use super::load::SettingsInputs;
use super::schema::{FIELDS, field};
use super::value::{Raw, SettingScalar, SettingUnit};

/// The parsed command line of `portcullis serve`.
#[derive(Clone, Debug, Default)]
pub struct ServeArgs {
    /// Settings file. `None` if the flag is not set.
    pub settings: Option<PathBuf>,
    /// Settings by key.
    pub flags: Vec<(&'static str, Raw)>,
}

/// The ingress-nginx controller name, with which `ingress-nginx-behavior` is on by default.
pub const NGINX_CONTROLLER: &str = "k8s.io/ingress-nginx";

/// Settings that have a flag, under their headings in `--help`.
const GROUPS: &[(&str, &[&str])] = &[
    (
        "Sources",
        &["source", "manifests", "pem-namespace", "state-dir"],
    ),
    (
        "Listeners",
        &[
            "bind-address",
            "http-port",
            "https-port",
            "redirect-port",
            "share-ports",
            "accept-while-draining",
            "workers",
        ],
    ),
    (
        "Automatic certificates",
        &[
            "local-ca",
            "acme-email",
            "acme-directory",
            "acme-addresses",
            "acme-secret",
            "acme-spare",
        ],
    ),
    (
        "TLS",
        &[
            "default-ssl-certificate",
            "certificate-folders",
            "enable-ssl-chain-completion",
            "enable-ssl-passthrough",
            "ssl-session-ticket-secret",
        ],
    ),
    (
        "Routing",
        &[
            "annotations-prefix",
            "default-backend-service",
            "disable-catch-all",
            "tcp-services-configmap",
            "udp-services-configmap",
            "enable-topology-aware-routing",
            "maxmind-edition-ids",
        ],
    ),
    (
        "Logs and admin port",
        &[
            "log-level",
            "log-format",
            "admin-port",
            "admin-bind-address",
            "admin-local-only",
        ],
    ),
    (
        "Metrics",
        &[
            "metrics-per-host",
            "metrics-per-undefined-host",
            "report-status-classes",
            "exclude-socket-metrics",
            "time-buckets",
            "length-buckets",
            "size-buckets",
        ],
    ),
    (
        "Kubernetes",
        &[
            "kubeconfig",
            "configmap",
            "watch-namespace",
            "watch-namespace-selector",
            "secret-access",
            "helm-release",
            "helm-gateway-classes",
        ],
    ),
    (
        "Ingress classes",
        &[
            "ingress-class",
            "controller-class",
            "ingress-nginx-behavior",
            "ingress-class-by-name",
            "watch-ingress-without-class",
        ],
    ),
    (
        "Status of objects",
        &[
            "update-status",
            "publish-status-address",
            "publish-service",
            "report-node-internal-ip-address",
            "election-id",
            "update-status-on-shutdown",
        ],
    ),
    (
        "Admission webhook",
        &[
            "validating-webhook",
            "validating-webhook-configuration",
            "validating-webhook-certificate",
            "validating-webhook-key",
        ],
    ),
    ("Mesh", &["mesh-port", "ca", "ca-port"]),
];

/// Returns whether `serve` has a flag for the setting `key`.
pub fn has_flag(key: &str) -> bool {
    GROUPS.iter().any(|(_, keys)| keys.contains(&key))
}

impl ServeArgs {
    /// Combines the arguments with the environment variables of this process.
    pub fn inputs(
        self,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> SettingsInputs {
        // Other variables can be skipped, because the names of Portcullis variables are always
        // valid Unicode.
        let text = |(name, value): (OsString, OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        let environment: Vec<_> = variables.into_iter().filter_map(text).collect();

        let variable = environment
            .iter()
            .find(|(name, value)| name == SETTINGS_VARIABLE && !value.is_empty());
        let file = self
            .settings
            .or_else(|| variable.map(|(_, value)| PathBuf::from(value)));
        SettingsInputs {
            flags: self.flags,
            environment,
            file,
            ..SettingsInputs::default()
        }
    }
}

const PATHS: &str = "paths";
const SETTINGS_VARIABLE: &str = "PORTCULLIS_SETTINGS";

impl Args for ServeArgs {
    /// Adds the positional paths, a flag for each setting in `GROUPS`, and the hidden ingress-nginx
    /// flags.
    fn augment_args(command: Command) -> Command {
        let settings = Arg::new("settings")
            .long("settings")
            .value_name("FILE")
            .value_parser(value_parser!(PathBuf))
            .help(format!(
                "Settings file (YAML or JSON), reloaded on changes [env: {SETTINGS_VARIABLE}]"
            ));
        let defaults = Arg::new(INGRESS_NGINX_DEFAULTS)
            .long(INGRESS_NGINX_DEFAULTS)
            .hide(true);
        let paths = Arg::new(PATHS)
            .value_name("PATH")
            .action(ArgAction::Append)
            .value_parser(path)
            .help("Folders or files with sites, manifests and certificates, like --manifests");
        let default_settings = &Settings::default();
        let flags = GROUPS.iter().flat_map(|&(heading, keys)| {
            let fields = keys.iter().filter_map(|key| field(key));
            fields.map(move |field| flag(field, default_settings).help_heading(heading))
        });

        command
            .arg(paths)
            .arg(settings)
            .args(flags)
            .arg(defaults.action(ArgAction::SetTrue))
            .args(ingress_nginx::all_flags().map(|(name, takes)| ingress_nginx_flag(name, takes)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for ServeArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let settings = matches.get_one::<PathBuf>("settings").cloned();

        // The later of two values for a setting wins, so the defaults come first.
        let mut flags = Vec::new();
        if matches.get_flag(INGRESS_NGINX_DEFAULTS) {
            let defaults = ingress_nginx::DEFAULTS.iter();
            flags.extend(defaults.map(|(key, value)| (*key, Raw::Text((*value).to_owned()))));
            flags.push((INGRESS_NGINX_DEFAULTS, Raw::Text("true".into())));
        }
        let own = FIELDS.iter().map(|field| field.key);
        let foreign = ingress_nginx::all_flags().map(|(name, _)| name);
        for name in own.chain(foreign) {
            if let Some(value) = flag_value(matches, name) {
                flags.push((name, value));
            }
        }
        Ok(Self { settings, flags })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// Joins all values of a flag into one list. Positional paths count as `--manifests`.
fn flag_value(matches: &ArgMatches, name: &str) -> Option<Raw> {
    let ids: &[&str] = if name == "manifests" {
        &[PATHS, name]
    } else {
        &[name]
    };
    let values: Vec<String> = ids
        .iter()
        .filter_map(|id| matches.try_get_many(id).ok()?)
        .flatten()
        .cloned()
        .collect();
    (!values.is_empty()).then(|| Raw::Text(values.join(",")))
}

/// Validates a positional path. It rejects the `false` in `--switch false`, which would otherwise
/// enable the switch.
fn path(text: &str) -> Result<String, String> {
    match bool::read(text, SettingUnit::None) {
        Some(_) => Err(format!(
            "write --FLAG={text} for a switch, or ./{text} for a folder"
        )),
        None => Ok(text.to_owned()),
    }
}

/// Builds the command-line flag for a setting.
fn flag(field: &'static SettingField, defaults: &Settings) -> Arg {
    // The value is parsed here only to reject it early. `load` receives the original text.
    let set = field.set;
    let check = move |text: &str| match set(&mut Settings::default(), &Raw::Text(text.to_owned())) {
        Ok(()) => Ok(text.to_owned()),
        Err(invalid) => Err(format!("expected {}", invalid.expected)),
    };

    let arg = Arg::new(field.key)
        .long(field.key)
        .value_parser(check)
        .help(help(field, defaults));
    let arg = arg.value_name(match field.key {
        "manifests" | "state-dir" => "DIR",
        "kubeconfig" => "FILE",
        key if key.ends_with("-port") => "PORT",
        _ => "VALUE",
    });

    match field.key {
        // These flags can be repeated to build a list.
        "manifests" | "bind-address" => arg.action(ArgAction::Append),
        // As in Kubernetes, the last of several repeated flags wins. The Helm chart relies on this
        // when it appends `extraArgs` to its own flags.
        _ if (field.get)(defaults).is_boolean() => switch(arg).overrides_with(field.key),
        _ => arg.action(ArgAction::Set).overrides_with(field.key),
    }
}

/// Makes `arg` a switch. As in Kubernetes, a flag without a value means `true`.
fn switch(arg: Arg) -> Arg {
    arg.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .value_name("BOOL")
        .default_missing_value("true")
}

/// Builds a hidden ingress-nginx flag that is not a setting.
fn ingress_nginx_flag(name: &'static str, takes: FlagArity) -> Arg {
    let arg = Arg::new(name).long(name).hide(true);
    let arg = if name.len() == 1 {
        arg.short(name.chars().next())
    } else {
        arg
    };
    match takes {
        FlagArity::Switch => switch(arg).overrides_with(name),
        FlagArity::Value => arg.action(ArgAction::Append),
    }
}

fn help(field: &SettingField, defaults: &Settings) -> String {
    let default = super::field::display(&(field.get)(defaults));
    let default = if default.is_empty() {
        "none".into()
    } else {
        default
    };
    let restart = if let ChangeClass::Restart(_) = field.class {
        ", restart-requiring"
    } else {
        ""
    };

    format!(
        "{} [default: {default}{restart}] [env: {}]",
        plain_text(field.doc),
        field.env()
    )
}

/// Converts Markdown for a terminal: `[text](page.md)` becomes `text (docs/page.md)`.
fn plain_text(markdown: &str) -> String {
    let mut text = markdown.replace('`', "");
    while let Some((start, target)) = text.split_once("](")
        && let Some((before, label)) = start.rsplit_once('[')
    {
        text = format!("{before}{label} (docs/{target}");
    }
    text
}

#[cfg(test)]
mod tests;
