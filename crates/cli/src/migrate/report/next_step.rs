//! The end of the text report: one sentence, and the command to run next.

use std::path::Path;

use portcullis_base::diagnostics::Reason;

use super::MigrationReport;
use crate::migrate::steps::CHART;
use crate::migrate::verdict::Compatibility;
use crate::quoting::shell;

/// The way `migrate` was called.
pub struct Invocation<'a> {
    /// The arguments, without the program name.
    pub arguments: Vec<String>,
    pub reads_cluster: bool,
    pub written_values: Option<&'a Path>,
    pub has_values: bool,
    /// The name of the new Helm release.
    pub release: &'a str,
}

impl Invocation<'_> {
    /// Returns the command line without `flags`, each of which has a value.
    fn without(&self, flags: &[&str]) -> String {
        let mut words = vec!["portcullis".to_owned()];
        let mut arguments = self.arguments.iter();
        while let Some(argument) = arguments.next() {
            let name = argument.split('=').next().unwrap_or_default();
            if !flags.contains(&name) {
                words.push(shell(argument));
            } else if name == argument {
                arguments.next();
            }
        }
        words.join(" ")
    }
}

impl MigrationReport {
    /// Returns the conclusion, and the next command unless the report lists steps.
    pub(super) fn next_step(&self, invocation: &Invocation<'_>) -> (String, Option<String>) {
        // `--write-values` never overwrites its file, so it would fail the second time.
        let again = invocation.without(&["--write-values"]);

        // If the only errors are files that are not manifests, and no Ingress was found, the user
        // probably named the wrong folder.
        let has_only_foreign_files = !self.unread.is_empty()
            && self
                .unread
                .iter()
                .all(|error| error.reason == Reason::NotAManifest);
        if has_only_foreign_files && self.ingresses.is_empty() {
            return self.step_without_ingresses(invocation);
        }
        if !self.unread.is_empty() {
            return (
                "The report is incomplete: correct the input under NOT READ, then run:".into(),
                Some(again),
            );
        }
        if self.is_failure() {
            return (
                "Requests would fail after the move: correct the causes at the top, then run:"
                    .into(),
                Some(again),
            );
        }
        if self.ingresses.is_empty() {
            return self.step_without_ingresses(invocation);
        }

        let has_differences = self.with_verdict(Compatibility::Differs).next().is_some()
            || !self.settings.is_empty()
            || self.notes().next().is_some();
        let start = if has_differences {
            "Nothing is refused: if the differences are acceptable,"
        } else {
            "Nothing is refused, so"
        };
        let Some(file) = invocation.written_values else {
            return (
                format!("{start} create the values for the chart:"),
                Some(format!(
                    "{again} --write-values {}-values.yaml",
                    invocation.release
                )),
            );
        };

        if !self.steps.is_empty() {
            return (format!("{start} follow the steps above."), None);
        }

        let mut conclusion = format!("{start} add your image to the values and install the chart");
        conclusion += if invocation.has_values {
            ":"
        } else {
            ". It has no load balancer:"
        };
        let release = invocation.release;
        let command = format!(
            "helm install {release} {CHART} -n {release} --create-namespace -f {}",
            shell(file)
        );
        (conclusion, Some(command))
    }

    fn step_without_ingresses(&self, invocation: &Invocation<'_>) -> (String, Option<String>) {
        if let Some(other) = self.skipped.iter().find(|other| !other.class.is_empty()) {
            let command =
                invocation.without(&["--write-values", "--ingress-class", "--controller-class"]);
            return (
                "No Ingress has the class of ingress-nginx: if yours has another name, run:".into(),
                Some(format!("{command} --ingress-class {}", shell(&other.class))),
            );
        }

        let command = if invocation.reads_cluster {
            "kubectl get ingress --all-namespaces"
        } else {
            "portcullis migrate --cluster"
        };
        (
            "No ingress-nginx Ingresses were found: to check the current cluster, run:".into(),
            Some(command.into()),
        )
    }
}
