//! Finds the ingress-nginx installations in the input, and selects one by its class.

use anyhow::bail;

use super::controller::NginxController;
use super::input::MigrationInput;
use super::scalars::string;
use super::workload::{Workload, name};
use crate::examine::listing::{DAEMON_SETS, DEPLOYMENTS, INGRESS_CLASSES};

/// An installation, and the IngressClasses that it serves.
#[derive(Clone, Default)]
pub(super) struct Candidate {
    pub controller: NginxController,
    pub ingress_classes: Vec<String>,
}

impl Candidate {
    /// Returns the class by which users know the installation.
    ///
    /// `--ingress-class` is only the value of the legacy annotation. A second installation often
    /// leaves it at `nginx`, and differs in its IngressClass and controller name.
    pub fn class_name(&self) -> &str {
        let annotation = self.controller.class();
        match self.ingress_classes.first() {
            Some(first) if !self.has_ingress_class(annotation) => first,
            _ => annotation,
        }
    }

    fn has_ingress_class(&self, class: &str) -> bool {
        self.ingress_classes.iter().any(|name| name == class)
    }
}

pub(super) async fn find(input: &MigrationInput) -> anyhow::Result<Vec<Candidate>> {
    let mut controllers = Vec::new();
    for resource in [DEPLOYMENTS, DAEMON_SETS] {
        for object in input.list(resource, None).await? {
            let kind = resource.kind;
            controllers.extend(NginxController::from_workload(Workload { kind, object }));
        }
    }
    if controllers.is_empty() {
        return Ok(Vec::new());
    }

    let classes = input.list(INGRESS_CLASSES, None).await?;
    let mut candidates = Vec::new();
    for controller in controllers {
        let is_by_name = controller.flags.get("ingress-class-by-name") == Some(&"true".into());
        let served = classes.iter().filter(|class| {
            string(&class["spec"]["controller"]) == controller.controller_class()
                || is_by_name && name(class) == controller.class()
        });
        candidates.push(Candidate {
            ingress_classes: served.map(|class| name(class).to_owned()).collect(),
            controller,
        });
    }
    Ok(candidates)
}

/// Returns the installation with this class and controller name, or `None` if none has the class.
///
/// # Errors
/// Installations of different classes remain.
pub(super) fn select(
    candidates: &[Candidate],
    class: Option<&str>,
    controller_class: Option<&str>,
) -> anyhow::Result<Option<Candidate>> {
    let mut found: Vec<_> = candidates.iter().collect();
    if let Some(class) = class {
        found.retain(|one| one.has_ingress_class(class) || one.controller.class() == class);
        prefer(&mut found, |one| one.class_name() == class);
    }
    if let Some(name) = controller_class {
        prefer(&mut found, |one| one.controller.controller_class() == name);
    }

    let [first, others @ ..] = &found[..] else {
        return Ok(None);
    };
    for other in others {
        check_same_class(first, other)?;
    }
    Ok(Some((*first).clone()))
}

/// Keeps only the preferred candidates, if there are any.
fn prefer(found: &mut Vec<&Candidate>, is_preferred: impl Fn(&Candidate) -> bool) {
    if found.iter().any(|one| is_preferred(one)) {
        found.retain(|one| is_preferred(one));
    }
}

/// Fails if an option can select one of the two. Otherwise, says which one is reported.
fn check_same_class(first: &Candidate, other: &Candidate) -> anyhow::Result<()> {
    let (class, other_class) = (first.class_name(), other.class_name());
    if class != other_class {
        bail!(
            "ingress-nginx is installed for the classes {class:?} and {other_class:?}: select one \
             with --ingress-class"
        );
    }

    let (first, other) = (&first.controller, &other.controller);
    let (name, other_name) = (first.controller_class(), other.controller_class());
    if name != other_name {
        bail!(
            "ingress-nginx is installed with the controller names {name:?} and {other_name:?}: \
             select one with --controller-class"
        );
    }

    if let (Some(first), Some(other)) = (&first.workload, &other.workload) {
        let [first, other] =
            [first, other].map(|one| format!("{}/{}", one.namespace(), one.name()));
        if first != other {
            errln!(
                "warning: {first} and {other} serve the same class. This report covers only the \
                 first: for the other, run the command on a folder with its manifests"
            );
        }
    }
    Ok(())
}
