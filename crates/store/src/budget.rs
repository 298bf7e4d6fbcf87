//! Budgets of an object, a namespace and a file, and the refusal of objects.
//!
//! Each [`Measure`] is known before the work that it stands for is done. A refused object keeps its last good version.
//! Without one it is [`closed`], so that its requests do not reach a route with less protection.
//!
//! Within a namespace, a version in use is never displaced. Versions that need more than their predecessor wait for
//! the end of the batch, and are then admitted by age. Those that do not fit are tried again when room is freed.

mod closed;
mod cost;
mod files;
mod ledger;
mod routes;
mod version;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Severity};

pub use self::closed::all_paths as closed_on_all_paths;
use self::cost::Cost;
pub use self::cost::{Limit, Measure};
pub use self::files::{FileBudget, SharedFile};
pub(crate) use self::ledger::Ledger;
pub use self::routes::MAX_ROUTES;
pub(crate) use self::version::Version;
use crate::Store;
use crate::objects::{Kind, Object};
use crate::routes::RouteSet;
use crate::routes::gateway::ObjectKey;

/// Reason of the diagnostic about an object beyond a [`Limit`].
pub const OVER_BUDGET: &str = "OverBudget";

/// Why the newest version of an object is not used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reason: &'static str,
    pub field: &'static str,
    /// Whole sentences, with the cause and the repair. The store adds the consequence.
    pub message: String,
}

impl Store {
    /// Closes an Ingress or a route, unless it has a good version. Objects of other kinds must deny as they are.
    pub(crate) fn put_closed(&mut self, object: Object) {
        let version = match object {
            Object::Ingress(new) => {
                self.shared_variables.forget(&new.metadata.name);
                Version::Ingress(self.translate(&new).into())
            }
            Object::GatewayRoute(new) => Version::Route(new.route.into()),
            other => return self.put(other),
        };
        self.ledger.take_waiting(&version.key());
        self.close(&version);
    }

    /// The diagnostic about an object whose newest version is refused.
    pub fn refusal(&self, key: &ObjectKey) -> Option<Diagnostic> {
        let Refusal { reason, field, message } = self.ledger.refusal(key)?;
        let consequence = match self.version(key) {
            Some(version) if version.is_closed() => "The object is refused, and its requests get 503.",
            Some(_) => "This version is refused, and the last good one stays in use.",
            None => "This version is refused. The last good one stays in use, if there is one.",
        };
        let message = format!("{message} {consequence}");
        Some(Diagnostic::new(Severity::Error, ObjectRef::new(key.0, &key.1), *field, reason, message))
    }

    /// The budget of the file of an object, if that has objects of several namespaces.
    pub fn file_of(&self, key: &ObjectKey) -> Option<FileBudget> {
        self.ledger.files.budget(key)
    }

    /// Receives the newest version of an Ingress or a route.
    pub(crate) fn offer(&mut self, mut new: Version) {
        let key = new.key();
        let waiting = self.ledger.take_waiting(&key);
        // Often only the status changed, or labels and annotations of other controllers.
        if self.version(&key).is_some_and(|old| old == new) {
            return self.set_refusal(&key, None);
        }
        let cost = match waiting {
            Some((known, cost)) if known == new => return self.ledger.wait(known, cost),
            _ => new.measure(),
        };
        if let Err(refusal) = cost.check_object() {
            self.close(&new);
            self.set_refusal(&key, Some(refusal));
        } else if self.ledger.needs_room(&key, cost) {
            self.ledger.wait(new, cost);
        } else {
            self.admit(new, cost);
        }
    }

    /// Admits the waiting versions that fit into their namespaces, and refuses the others.
    pub(crate) fn settle(&mut self) {
        while let Some(keys) = self.ledger.next_unsettled() {
            for (key, cost) in keys {
                let refusal = self.ledger.check_room(&key, cost).err();
                if refusal.is_none() {
                    self.ledger.take_waiting(&key).into_iter().for_each(|(new, cost)| self.admit(new, cost));
                } else if let Some(new) = self.ledger.newly_refused(&key) {
                    self.close(&new);
                }
                self.set_refusal(&key, refusal);
            }
        }
    }

    /// Sets `routes` or their closed form, without charging the namespace. Returns the previous refusal.
    pub(crate) fn try_candidate(&mut self, routes: RouteSet) -> Option<Refusal> {
        let mut new = Version::Ingress(routes.into());
        let (key, cost) = (new.key(), new.measure());
        let refusal = cost.check_object().and_then(|()| self.ledger.check_room(&key, cost)).err();
        match refusal {
            None => self.install(new),
            Some(_) => self.install(new.closed()),
        }
        self.ledger.set_refusal(&key, refusal)
    }

    /// For a deleted object.
    pub(crate) fn forget(&mut self, key: &ObjectKey) {
        self.ledger.forget(key);
        self.set_refusal(key, None);
    }

    pub(crate) fn set_refusal(&mut self, key: &ObjectKey, refusal: Option<Refusal>) {
        if self.ledger.refusal(key) == refusal.as_ref() {
            return;
        }
        self.ledger.set_refusal(key, refusal);
        match key.0 {
            Kind::Ingress => self.changes.ingresses.insert(key.1.clone()),
            kind if kind.is_route() => self.changes.gateway_objects.insert(key.clone()),
            _ => self.changes.refusals.insert(key.clone()),
        };
    }

    fn admit(&mut self, new: Version, cost: Cost) {
        let key = new.key();
        self.ledger.charge(&key, cost);
        self.set_refusal(&key, None);
        self.install(new);
    }

    /// Sets the closed form of `refused`, unless there is a good version.
    fn close(&mut self, refused: &Version) {
        let old = self.version(&refused.key());
        if old.as_ref().is_some_and(|old| old.can_stand_in_for(refused)) {
            return;
        }
        let closed = refused.closed();
        if old.is_none_or(|old| old != closed) {
            self.ledger.charge(&closed.key(), Cost::default());
            self.install(closed);
        }
    }

    fn install(&mut self, mut version: Version) {
        version.prepare(&mut self.ledger.patterns);
        let key = version.key();
        match version {
            Version::Ingress(set) => self.set_routes(&key.1, Some(set)),
            Version::Route(route) => self.gateways.set_route(&key, Some(route), &mut self.changes),
        }
    }

    fn version(&self, key: &ObjectKey) -> Option<Version> {
        match key.0 {
            Kind::Ingress => self.routes.get(&key.1).cloned().map(Version::Ingress),
            _ => self.gateways.route(key).cloned().map(Version::Route),
        }
    }
}
