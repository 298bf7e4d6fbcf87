//! Reads the ingress-nginx chart values, and writes values that install Portcullis alongside it.

mod exclusive;
mod load_balancer;
mod pods;
mod written;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, bail};
use portcullis_base::diagnostics::{Diagnostic, Reason};
use portcullis_base::names::object::ObjectName;
use portcullis_base::text;
use portcullis_settings::Settings;
use portcullis_store::manifest::{documents, parser_options};
use serde_json::{Value, json};

pub(super) use self::load_balancer::LoadBalancer;
use super::controller::{NginxController, difference, is_template};
use super::scalars::{string, strings};

/// Values without an effect, each with its alternative. The chart prints the same list after
/// installation.
const WITHOUT_EFFECT: &str =
    include_str!("../../../../config/helm/portcullis/files/ingress-nginx.yaml");

/// Values and the flags that they set.
const FLAGS: [(&str, &str); 5] = [
    ("controller.ingressClass", "ingress-class"),
    (
        "controller.ingressClassResource.controllerValue",
        "controller-class",
    ),
    ("controller.ingressClassByName", "ingress-class-by-name"),
    (
        "controller.watchIngressWithoutClass",
        "watch-ingress-without-class",
    ),
    (
        "controller.scope.namespaceSelector",
        "watch-namespace-selector",
    ),
];

/// Returns the ingress-nginx chart defaults that differ from ours, as in our chart's
/// `ingress-nginx.yaml`. The webhook keeps our failure policy, so that a trial installation cannot
/// block Ingress changes.
fn defaults() -> Value {
    json!({
        "ingressNginxDefaults": true,
        "controller": {
            "replicaCount": "", "minAvailable": 1, "maxUnavailable": "", "terminationGracePeriodSeconds": 300,
            "resources": {"requests": {"memory": "90Mi"}},
            "autoscaling": {
                "minReplicas": 1, "maxReplicas": 11,
                "targetCPUUtilizationPercentage": 50, "targetMemoryUtilizationPercentage": 50,
                "behavior": {"scaleDown": {"stabilizationWindowSeconds": 300}},
            },
            "service": {
                "externalTrafficPolicy": "", "ipFamilyPolicy": "", "appProtocol": true,
                "internal": {"appProtocol": true},
            },
            "networkPolicy": {"adminFrom": []},
            "admissionWebhooks": {"port": 8443},
        },
    })
}

/// Programs that lifecycle hooks use and the image lacks. The chart has the same list.
const FOREIGN_PROGRAMS: [&str; 7] = [
    "ash",
    "bash",
    "dumb-init",
    "nginx",
    "sh",
    "sleep",
    "wait-shutdown",
];

/// The values of a Helm chart, addressed by paths such as `controller.service.type`.
#[derive(Clone)]
pub(super) struct ChartValues(Value);

impl Default for ChartValues {
    fn default() -> Self {
        Self(defaults())
    }
}

impl ChartValues {
    /// Reads the values, and adds the defaults that they rely on.
    pub fn read(file: &Path) -> anyhow::Result<Self> {
        let context = || format!("cannot read the chart values in {}", file.display());
        let text = text::read_to_string(file).with_context(context)?;
        let Some(document) = documents(&text).next() else {
            return Ok(Self::default());
        };

        // This parser checks the syntax first, because its errors never quote the file. It loses
        // decimal numbers, so a second parser reads the values.
        document.content.with_context(context)?;
        match serde_saphyr::from_str_with_options(&text, parser_options(&text)) {
            Ok(mut values @ Value::Object(_)) => {
                add_missing(&mut values, defaults());
                Ok(Self(values))
            }
            _ => bail!(
                "{}: expected one YAML mapping, as from `helm get values --output yaml`",
                context()
            ),
        }
    }

    /// Returns the flags and the ConfigMap that the ingress-nginx chart creates from these values.
    pub fn controller(&self) -> NginxController {
        let mut flags: BTreeMap<_, _> = FLAGS
            .iter()
            .map(|(path, flag)| ((*flag).to_owned(), string(self.get(path))))
            .collect();
        // The chart ignores the namespace unless the scope is enabled.
        if self.get("controller.scope.enabled") == true {
            flags.insert(
                "watch-namespace".into(),
                string(self.get("controller.scope.namespace")),
            );
        }

        // A value that is not set yields no flag, so that the flag's default applies.
        flags.retain(|_, value| !value.is_empty());
        for (name, value) in strings(self.get("controller.extraArgs")) {
            // The chart renders an empty value as a bare switch.
            let value = if value.is_empty() {
                "true".into()
            } else {
                value
            };
            flags.insert(name, value);
        }

        let mut config = strings(self.get("controller.config"));

        // Only `false` changes anything, because the gateway allows snippets by default. The same
        // key in `controller.config` takes precedence.
        if self.get("controller.allowSnippetAnnotations") == false {
            config
                .entry("allow-snippet-annotations".into())
                .or_insert_with(|| "false".into());
        }

        let templates = config.iter().filter(|(_, value)| is_template(value));
        NginxController {
            flags,
            templates: templates.map(|(key, _)| key.clone()).collect(),
            config,
            ..NginxController::default()
        }
    }

    /// Returns the objects that the ingress-nginx chart creates and the gateway reads, and points
    /// `settings` at them.
    pub fn objects(&self, settings: &mut Settings) -> Vec<Value> {
        let mut objects = Vec::new();
        let class = self.get("controller.ingressClassResource");
        let aliases = class["aliases"].as_array().into_iter().flatten();
        for name in aliases.chain(class.get("name")) {
            objects.push(json!({
                "apiVersion": "networking.k8s.io/v1", "kind": "IngressClass", "metadata": {"name": name},
                "spec": {"controller": settings.controller_class},
            }));
        }

        let image = self.get("defaultBackend.image");

        // Only a custom image counts as a default backend, because the gateway sends its own 404 in
        // place of the stock one. The chart accepts the image's name under either key.
        if self.get("defaultBackend.enabled") == true
            && (is_set(&image["image"]) || is_set(&image["repository"]))
        {
            // The chart's Service is not in the input, so `chart-values` is a placeholder namespace
            // for it and for the ConfigMaps below.
            settings.default_backend_service =
                Some(ObjectName::new("chart-values", "default-backend"));
        }

        // The chart turns each of these mappings into a ConfigMap.
        for (path, setting) in [
            ("controller.addHeaders", &mut settings.add_headers),
            (
                "controller.proxySetHeaders",
                &mut settings.proxy_set_headers,
            ),
            ("tcp", &mut settings.tcp_services_configmap),
            ("udp", &mut settings.udp_services_configmap),
        ] {
            let mut data = strings(self.get(path));

            // Only Helm can expand a template, so its result is unknown.
            data.retain(|_, value| !is_template(value));

            // A setting that already names a ConfigMap takes precedence over the chart value. An
            // empty mapping configures nothing, and needs no ConfigMap.
            if setting.is_none() && !data.is_empty() {
                let name =
                    setting.insert(ObjectName::new("chart-values", path.to_ascii_lowercase()));
                objects
                    .push(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": name, "data": data}));
            }
        }
        objects
    }

    /// Returns the values that have no effect in our chart.
    pub fn differences(&self) -> anyhow::Result<Vec<Diagnostic>> {
        let mut differences = Vec::new();
        unsupported(
            &self.0,
            &serde_saphyr::from_str(WITHOUT_EFFECT)?,
            "",
            &mut differences,
        );

        for hook in [
            "controller.lifecycle.postStart",
            "controller.lifecycle.preStop",
        ] {
            if loses_commands(&self.get(hook)["exec"]["command"]) {
                let message = "is not supported: the image has no shell, so only the sleep of a \
                               preStop hook is kept";
                differences.push(difference(
                    hook.into(),
                    Reason::UnsupportedValue,
                    message.into(),
                ));
            }
        }

        Ok(differences)
    }

    /// Returns the name of the IngressClass, if the values have one.
    pub fn class_name(&self) -> Option<&str> {
        let resource = self.get("controller.ingressClassResource.name").as_str();
        resource.or_else(|| self.get("controller.ingressClass").as_str())
    }

    pub fn to_yaml(&self) -> anyhow::Result<String> {
        Ok(serde_saphyr::to_string(&self.0)?)
    }

    /// Returns the ports in `tcp` and `udp`, by their names in both charts, such as `5432-tcp`.
    pub fn stream_ports(&self) -> Vec<String> {
        let mut names = Vec::new();
        for protocol in ["tcp", "udp"] {
            let ports = strings(self.get(protocol)).into_keys();
            names.extend(ports.map(|port| format!("{port}-{protocol}")));
        }
        names
    }

    fn get(&self, path: &str) -> &Value {
        path.split('.').fold(&self.0, |value, key| &value[key])
    }

    fn get_mut(&mut self, path: &str) -> Option<&mut Value> {
        path.split('.')
            .try_fold(&mut self.0, |value, key| value.get_mut(key))
    }

    pub fn set(&mut self, path: &str, value: Value) {
        let mut target = &mut self.0;
        for key in path.split('.') {
            if !target.is_object() {
                *target = json!({});
            }
            target = &mut target[key];
        }
        *target = value;
    }

    fn remove(&mut self, path: &str) {
        let mut keys = path.split('.');
        if let Some(last) = keys.next_back()
            && let Some(Value::Object(parent)) =
                keys.try_fold(&mut self.0, |value, key| value.get_mut(key))
        {
            parent.remove(last);
        }
    }
}

/// Merges `defaults` into `values`. `null` counts as a value, because it removes a default in Helm.
fn add_missing(values: &mut Value, defaults: Value) {
    let (Value::Object(values), Value::Object(defaults)) = (values, defaults) else {
        return;
    };
    for (key, default) in defaults {
        match values.get_mut(&key) {
            Some(value) => add_missing(value, default),
            None => drop(values.insert(key, default)),
        }
    }
}

/// Reports each value that is set, and for which `table` names an alternative.
fn unsupported(values: &Value, table: &Value, prefix: &str, found: &mut Vec<Diagnostic>) {
    for (key, entry) in table.as_object().into_iter().flatten() {
        match entry.as_str() {
            None => unsupported(&values[key], entry, &format!("{prefix}{key}."), found),
            Some(instead) if !instead.is_empty() && is_set(&values[key]) => {
                let message = format!("is not supported: {instead}");
                found.push(difference(
                    format!("{prefix}{key}"),
                    Reason::UnsupportedValue,
                    message,
                ));
            }
            Some(_) => {}
        }
    }
}

/// Returns whether a hook's command cannot run in the image, and does more than wait.
fn loses_commands(command: &Value) -> bool {
    let command: Vec<_> = command
        .as_array()
        .into_iter()
        .flatten()
        .map(string)
        .collect();
    let words = command
        .iter()
        .flat_map(|argument| argument.split([' ', '\n', ';', '&']))
        .filter(|word| !word.is_empty());
    let mut words = words.filter_map(|word| word.rsplit('/').next()).peekable();

    let waits = |word: &str| {
        word != "nginx" && FOREIGN_PROGRAMS.contains(&word)
            || word == "-c"
            || word.starts_with(char::is_numeric)
    };
    words
        .peek()
        .is_some_and(|first| FOREIGN_PROGRAMS.contains(first))
        && !words.all(waits)
}

/// Escapes text for a value in which the chart expands templates.
fn literal(text: &str) -> String {
    text.replace("{{", r#"{{ "{{" }}"#)
}

fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::Bool(true) => true,
        Value::Number(_) => *value != 0,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        Value::Object(entries) => value["enabled"] != false && entries.values().any(is_set),
    }
}
