//! Ingress classes: which route sets the gateway serves.
//!
//! 1. `spec.ingressClassName`: the IngressClass must have the controller of this gateway. If it
//!    does not exist, as is usual with manifests on one machine, the name itself must be the class
//!    of this gateway. With the setting `ingress-class-by-name`, the name is enough in any case.
//! 2. The legacy annotation must be the class of this gateway.
//! 3. An Ingress without a class is served if this gateway has the default IngressClass, if a
//!    setting allows it, and always with the directory source.

use portcullis_base::diagnostics::{Diagnostic, Reason, quoted};
use portcullis_settings::Settings;
use portcullis_store::Store;
use portcullis_store::near_misses::words::nearest;
use portcullis_store::routes::{Class, RouteSet};

use crate::report::Finding;

/// Decides by its class whether the gateway serves an Ingress.
pub(crate) struct Classes<'a> {
    store: &'a Store,
    settings: &'a Settings,
    serve_classless: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum NotServed {
    /// Its class belongs to another controller.
    Foreign,
    /// The IngressClass does not exist, and its name is not the class of this gateway.
    Unknown,
    Classless,
}

impl<'a> Classes<'a> {
    pub fn new(store: &'a Store, settings: &'a Settings) -> Self {
        let ours = |controller: &str| controller == settings.controller_class;
        let default_is_ours = store
            .ingress_classes()
            .any(|class| class.default && ours(&class.controller));
        let serve_classless = default_is_ours
            || settings.watch_ingress_without_class
            || !settings.source.capabilities().shared;
        Self {
            store,
            settings,
            serve_classless,
        }
    }

    pub fn serves(&self, set: &RouteSet) -> bool {
        self.refusal(set).is_none()
    }

    /// Like [`Self::serves`], without canaries, which have no routes and certificates of their own.
    pub fn serves_as_main(&self, set: &RouteSet) -> bool {
        self.serves(set) && !set.is_canary()
    }

    fn refusal(&self, set: &RouteSet) -> Option<NotServed> {
        match &set.class {
            Class::Named(class) => self.refusal_of_class(class),
            Class::Annotated(class) if **class == *self.settings.ingress_class => None,
            Class::Annotated(_) => Some(NotServed::Foreign),
            Class::None if self.serve_classless => None,
            Class::None => Some(NotServed::Classless),
        }
    }

    fn refusal_of_class(&self, name: &str) -> Option<NotServed> {
        match self.store.ingress_class(name) {
            Some(class) if class.controller == self.settings.controller_class => None,
            Some(_)
                if self.settings.ingress_class_by_name && name == self.settings.ingress_class =>
            {
                None
            }
            Some(_) => Some(NotServed::Foreign),
            None if name == self.settings.ingress_class => None,
            None => Some(NotServed::Unknown),
        }
    }

    /// Reports why a set is not served. In a cluster, classes of other controllers are normal and
    /// not reported.
    pub fn diagnose(&self, set: &RouteSet) -> Option<Diagnostic> {
        let class = match &set.class {
            Class::Named(class) | Class::Annotated(class) => quoted(class),
            Class::None => String::new(),
        };
        let ours = &self.settings.ingress_class;
        let is_cluster = self.settings.source.capabilities().shared;

        let finding = match self.refusal(set)? {
            NotServed::Foreign if is_cluster => return None,
            NotServed::Foreign => Finding::info(
                Reason::OtherIngressClass,
                "The Ingress is not served: its class belongs to another controller.",
            ),
            NotServed::Unknown => {
                let mut message = format!(
                    "The Ingress is not served: there is no IngressClass {class}. The class of \
                     this gateway is {ours}."
                );
                if !is_cluster
                    && let Class::Named(class) = &set.class
                    && is_copied_or_misspelled(class, ours)
                {
                    message += " Use that name, or remove the field.";
                    Finding::warning(Reason::IngressClassNotFound, message)
                } else {
                    Finding::info(Reason::IngressClassNotFound, message)
                }
            }
            NotServed::Classless => {
                let message = format!(
                    "The Ingress is not served: it has no class. The class of this gateway is \
                     {ours}."
                );
                Finding::info(Reason::NoIngressClass, message)
            }
        };
        Some(finding.at(set.object(), "spec.ingressClassName"))
    }
}

/// Other names may be those of a second gateway that reads the same folder.
fn is_copied_or_misspelled(class: &str, ours: &str) -> bool {
    const OF_EXAMPLES: [&str; 7] = [
        "alb", "contour", "haproxy", "istio", "kong", "nginx", "traefik",
    ];
    class.is_empty() || OF_EXAMPLES.contains(&class) || nearest(class, [ours]).is_some()
}
