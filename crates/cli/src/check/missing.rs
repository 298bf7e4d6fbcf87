//! `--allow-missing`: references to objects that a cluster will supply, such as the Secrets of
//! cert-manager.

use std::collections::BTreeSet;

use clap::ValueEnum;
use portcullis_base::diagnostics::{Diagnostic, Reason, Severity};

/// A kind of object that the manifests may lack, named as in kubectl.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[value(rename_all = "lower")]
pub enum MissingKind {
    #[value(alias = "secret")]
    Secrets,
    #[value(alias = "service")]
    Services,
    #[value(alias = "configmap")]
    ConfigMaps,
    #[value(alias = "endpointslice")]
    EndpointSlices,
}

impl MissingKind {
    /// The kind of the object whose absence `diagnostic` reports.
    fn of(diagnostic: &Diagnostic) -> Option<Self> {
        match diagnostic.reason {
            Reason::SecretNotFound => return Some(Self::Secrets),
            Reason::ServiceNotFound => return Some(Self::Services),
            Reason::ConfigMapNotFound => return Some(Self::ConfigMaps),
            Reason::NoEndpoints => return Some(Self::EndpointSlices),
            _ => {}
        }

        // The Gateway API prescribes one reason for a missing and for an unusable object, so only
        // the message distinguishes them.
        let (object, _advice) = diagnostic.message.split_once(" does not exist")?;
        match object.split(' ').collect::<Vec<_>>()[..] {
            ["Secret", _name] => Some(Self::Secrets),
            ["Service", _name] => Some(Self::Services),
            ["ConfigMap", _name] => Some(Self::ConfigMaps),
            _ => None,
        }
    }
}

/// Turns the problems about missing objects of the `allowed` kinds into infos. They stay in the
/// output, because a name can still be misspelled.
pub fn allow(diagnostics: &mut [Diagnostic], allowed: &[MissingKind]) {
    for diagnostic in diagnostics {
        if MissingKind::of(diagnostic).is_some_and(|kind| allowed.contains(&kind)) {
            diagnostic.severity = Severity::Info;
        }
    }
}

/// A sentence with the flag that allows the missing objects, if any of them is an error.
pub fn hint(diagnostics: &[Diagnostic]) -> Option<String> {
    let kinds: BTreeSet<_> = diagnostics
        .iter()
        .filter(|diagnostic| diagnostic.severity == Severity::Error)
        .filter_map(MissingKind::of)
        .collect();
    if kinds.is_empty() {
        return None;
    }

    let names: Vec<_> = kinds
        .iter()
        .filter_map(|kind| Some(kind.to_possible_value()?.get_name().to_owned()))
        .collect();
    Some(format!(
        "If a cluster will supply the missing objects, add --allow-missing {}",
        names.join(",")
    ))
}
