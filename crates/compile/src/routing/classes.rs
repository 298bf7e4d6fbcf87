//! Decides which route sets the gateway serves, and reports the others.

use portcullis_base::diagnostics::{Diagnostic, Effect, Finding, Reason, quoted};
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::classes::{ClassFilter, NotServed};
use portcullis_store::near_misses::words::nearest;
use portcullis_store::routes::{Class, RouteSet};

const CLASS_ANNOTATION_FIELD: &str = r#"metadata.annotations["kubernetes.io/ingress.class"]"#;

/// Decides whether the gateway serves an Ingress, based on its class.
pub(crate) struct Classes<'a> {
    settings: &'a Settings,
    filter: ClassFilter<'a>,
    has_default_class: bool,
    /// `false` if the gateway may not read IngressClasses, and so knows no other controller's.
    knows_classes: bool,
}

impl<'a> Classes<'a> {
    pub fn new(store: &'a Store, settings: &'a Settings) -> Self {
        Self {
            settings,
            filter: ClassFilter::new(store, settings),
            has_default_class: store.ingress_classes().any(|class| class.default),
            knows_classes: store.ingress_classes().next().is_some(),
        }
    }

    pub fn serves(&self, set: &RouteSet) -> bool {
        self.filter.refusal(&set.class).is_none()
    }

    /// Like [`Self::serves`], but excludes canaries, which have no routes or certificates of their
    /// own.
    pub fn serves_as_main(&self, set: &RouteSet) -> bool {
        self.serves(set) && !set.is_canary()
    }

    /// Returns whether no controller can be expected to serve a set, because its class is missing
    /// or misspelled.
    pub fn has_no_controller(&self, set: &RouteSet) -> bool {
        match self.filter.refusal(&set.class) {
            None | Some(NotServed::Foreign) => false,
            Some(NotServed::Unknown) => true,
            Some(NotServed::Classless) => !self.has_default_class,
        }
    }

    /// Reports why a set is not served. In a cluster, other controllers' classes are normal and are
    /// not reported.
    pub fn diagnose(&self, set: &RouteSet) -> Option<Diagnostic> {
        let (name, field) = match &set.class {
            Class::Named(name) => (&**name, "spec.ingressClassName"),
            Class::Annotated(name) => (&**name, CLASS_ANNOTATION_FIELD),
            Class::None => ("", "spec.ingressClassName"),
        };
        let class = quoted(name);
        let ours = &self.settings.ingress_class;

        // Only a Kubernetes source is `shared` with other controllers.
        let is_cluster = self.settings.source.capabilities().shared;

        let finding = match self.filter.refusal(&set.class)? {
            NotServed::Foreign if is_cluster => return None,
            NotServed::Foreign => Finding::info(
                Reason::OtherIngressClass,
                "The Ingress is not served: its class belongs to another controller.",
            ),
            NotServed::Unknown => {
                let mut message = format!(
                    "The Ingress is not served: there is no IngressClass {class}. This gateway's \
                     class is {ours}."
                );

                // A class that is misspelled was probably meant for this gateway, and in a manifest
                // folder so was one that is copied from an example. Any other name may belong to
                // another controller, or to a second gateway that reads the same folder.
                let is_mistake = if is_cluster {
                    self.knows_classes && nearest(name, [&**ours]).is_some()
                } else {
                    is_copied_or_misspelled(name, ours)
                };
                if is_mistake {
                    message += if is_cluster {
                        " Use that name."
                    } else {
                        " Use that name, or remove the field."
                    };
                    Finding::warning(Reason::IngressClassNotFound, message)
                } else {
                    Finding::info(Reason::IngressClassNotFound, message)
                }
            }
            NotServed::Classless => {
                let message = format!(
                    "The Ingress is not served: it has no class. This gateway's class is {ours}."
                );
                Finding::info(Reason::NoIngressClass, message)
            }
        };
        Some(finding.with_effect(Effect::Ignored).at(set.object(), field))
    }
}

/// Returns whether `class` looks like a mistake. Any other name may belong to a second gateway that
/// reads the same folder.
fn is_copied_or_misspelled(class: &str, ours: &str) -> bool {
    const EXAMPLE_CLASSES: [&str; 7] = [
        "alb", "contour", "haproxy", "istio", "kong", "nginx", "traefik",
    ];
    class.is_empty() || EXAMPLE_CLASSES.contains(&class) || nearest(class, [ours]).is_some()
}
