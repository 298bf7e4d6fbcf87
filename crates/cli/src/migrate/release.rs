//! The Helm release of Portcullis that replaces one installation, and the commands that refer to it.

use std::path::Path;

use super::workload::{Labels, SELECTOR_LABELS};
use crate::quoting::shell;

/// The chart shortens the names of its objects to this length.
const MAX_NAME: usize = 40;

pub(super) struct Release {
    /// Also the name of the workload and the GatewayClass.
    pub name: String,
}

impl Release {
    /// Releases have cluster-wide objects, so each class gets its own name.
    pub fn for_class(class: &str) -> Self {
        if class == "nginx" {
            return Self {
                name: "portcullis".into(),
            };
        }

        let words = class.split(|char: char| !char.is_ascii_alphanumeric());
        let mut name = format!("portcullis-{}", Vec::from_iter(words).join("-")).to_lowercase();
        name.truncate(MAX_NAME);
        Self {
            name: name.trim_end_matches('-').into(),
        }
    }

    /// Returns the labels that select the release's pods.
    pub fn selector(&self) -> Labels {
        let values = ["portcullis", &self.name, "controller"];
        let labels = SELECTOR_LABELS.into_iter().zip(values);
        labels
            .map(|(key, value)| (key.into(), value.into()))
            .collect()
    }

    /// Returns a label for the old and the new pods, with which a Service can select both.
    pub fn shared_label(&self) -> Labels {
        Labels::from([("portcullis.dev/migration".into(), self.name.clone())])
    }
}

/// Starts the command lines of kubectl and Helm, for the cluster that was read.
#[derive(Clone, Copy)]
pub(super) struct Tools<'a> {
    pub kubeconfig: Option<&'a Path>,
}

impl Tools<'_> {
    pub fn kubectl(self, namespace: &str) -> String {
        self.start("kubectl", namespace)
    }

    pub fn helm(self, namespace: &str) -> String {
        self.start("helm", namespace)
    }

    fn start(self, program: &str, namespace: &str) -> String {
        let namespace = shell(namespace);
        match self.kubeconfig {
            Some(file) => format!("{program} --kubeconfig {} -n {namespace}", shell(file)),
            None => format!("{program} -n {namespace}"),
        }
    }
}
