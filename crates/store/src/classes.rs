//! Ingress classes, which decide which route sets the gateway serves.
//!
//! 1. With `spec.ingressClassName`, the IngressClass must name this gateway's controller. If it
//!    does not exist, as is usual on a single machine, the name itself must be this gateway's
//!    class. With the `ingress-class-by-name` setting, the name is always enough.
//! 2. The legacy annotation must name this gateway's class.
//! 3. An Ingress without a class is served if this gateway has the default IngressClass, if a
//!    setting allows it, and always with the directory source.

use portcullis_settings::Settings;

use crate::Store;
use crate::near_misses::words::nearest;
use crate::routes::Class;

/// Decides whether the gateway serves an Ingress, based on its class.
pub struct ClassFilter<'a> {
    store: &'a Store,
    settings: &'a Settings,
    serve_classless: bool,
}

/// Why the gateway does not serve an Ingress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotServed {
    /// The class belongs to another controller.
    Foreign,
    /// The IngressClass does not exist, and its name is not this gateway's class.
    Unknown,
    Classless,
}

impl<'a> ClassFilter<'a> {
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

    pub fn refusal(&self, class: &Class) -> Option<NotServed> {
        match class {
            Class::Named(class) => self.check_class_name(class),
            Class::Annotated(class) if **class == *self.settings.ingress_class => None,
            // No object lists the valid values of the annotation, so only a near miss of this
            // gateway's class counts as unknown.
            Class::Annotated(class)
                if nearest(class, [&*self.settings.ingress_class]).is_some()
                    && self.store.ingress_class(class).is_none() =>
            {
                Some(NotServed::Unknown)
            }
            Class::Annotated(_) => Some(NotServed::Foreign),
            Class::None if self.serve_classless => None,
            Class::None => Some(NotServed::Classless),
        }
    }

    fn check_class_name(&self, name: &str) -> Option<NotServed> {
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
}
