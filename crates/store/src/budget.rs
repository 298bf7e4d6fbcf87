//! Budgets for objects, namespaces and files, and the handling of refused objects.
//!
//! Each [`BudgetMeasure`] is known before the work that it stands for is done. A refused object keeps its
//! last good version, unless it has a guard that the last good version lacks. In that case, or if
//! there is no last good version, it fails closed (see `closed`), so that its requests do not reach
//! a less protected route.
//!
//! Within a namespace, a version in use is never evicted to make room. Versions that need more than
//! their predecessor wait for the end of the batch, and are then admitted oldest first. Any that do
//! not fit are retried when room is freed.
//!
//! A source can refuse a version too, and then sends its [`Coverage`](crate::objects::Coverage) instead. Start reading at
//! `submit_version` and `close`.

mod closed;
mod cost;
mod coverage;
mod files;
mod ledger;
mod parents;
mod routes;
mod version;

use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::{Diagnostic, Effect, ObjectRef, Reason, Severity};

pub use self::closed::all_paths as closed_on_all_paths;
use self::cost::Cost;
pub use self::cost::{BudgetLimit, BudgetMeasure};
pub use self::files::{FileBudget, SharedFile};
pub(crate) use self::ledger::BudgetLedger;
use self::ledger::Displaced;
pub use self::routes::MAX_ROUTES;
pub(crate) use self::version::ObjectVersion;
use crate::Store;
use crate::annotations::AnnotationOptions;
use crate::ingress::translate;
use crate::objects::{Kind, Object};
use crate::routes::RouteSet;
use crate::routes::gateway::ObjectKey;

/// Returns whether `object` alone exceeds its budget, in which case a source must keep the previous
/// version.
///
/// This assumes the default settings. It only decides what the source keeps: the store decides what
/// is served.
pub fn is_over_budget(object: &Object) -> bool {
    let kind = object.kind();
    if kind != Kind::Ingress && !kind.is_route() {
        return false;
    }

    let _mark = mark(kind, &object.metadata().name, Blame::Full);
    with_default_settings(object)
        .is_some_and(|mut version| version.measure().check_object().is_err())
}

/// Translates an Ingress or a route with the default settings. Returns `None` for other kinds.
fn with_default_settings(object: &Object) -> Option<ObjectVersion> {
    match object {
        Object::Ingress(ingress) => {
            let set = translate(ingress, &AnnotationOptions::default());
            Some(ObjectVersion::Ingress(set.into()))
        }
        Object::GatewayRoute(object) => Some(ObjectVersion::Route(object.route.clone().into())),
        _ => None,
    }
}

/// Why the newest version of an object is not used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectRefusal {
    pub reason: Reason,
    pub field: &'static str,
    /// The cause and the fix, in whole sentences. The store appends the consequence.
    pub message: String,
}

impl Store {
    /// Returns the diagnostic for an object whose newest version is refused, which says what is
    /// served instead.
    pub fn refusal(&self, key: &ObjectKey) -> Option<Diagnostic> {
        let ObjectRefusal {
            reason,
            field,
            message,
        } = self.ledger.refusal(key)?;

        // A last good version is displaced, and replaced with a fail-closed form, if it lacks an
        // access rule that the refused version has.
        let displaced = self.ledger.displaced.get(key);
        let missing_guard = displaced.map(|displaced| &displaced.missing_guard);
        let (consequence, effect) = match (missing_guard, self.version(key)) {
            (Some(guard), _) => (
                &*format!("It adds or changes {guard}."),
                Effect::UNAVAILABLE,
            ),
            // There is no last good version, so the stored one is the fail-closed form, which
            // responds with 503.
            (_, Some(version)) if version.is_closed() => {
                ("The object is refused.", Effect::UNAVAILABLE)
            }
            (_, Some(_)) => (
                "This version is refused, and the last good one stays in use.",
                Effect::KeptPrevious,
            ),
            // `version` knows only Ingresses and routes, so another kind may still be in use.
            (_, None) => (
                "This version is refused. The last good one stays in use, if there is one.",
                Effect::Refused,
            ),
        };

        let message = format!("{message} {consequence}");
        Some(
            Diagnostic::new(
                Severity::Error,
                ObjectRef::new(key.0, &key.1),
                *field,
                *reason,
                message,
            )
            .with_effect(effect),
        )
    }

    /// Returns the budget of the object's file, if that file has objects in several namespaces.
    pub fn file_of(&self, key: &ObjectKey) -> Option<FileBudget> {
        self.ledger.files.budget(key)
    }

    /// Admits the newest version of an Ingress or route, refuses it, or queues it until its
    /// namespace's budget has room.
    pub(crate) fn submit_version(&mut self, mut new: ObjectVersion) {
        let key = new.key();
        let waiting = self.ledger.take_waiting(&key);

        // Often only the status has changed, or other controllers' labels and annotations.
        if self.version(&key).is_some_and(|old| old == new) {
            self.set_refusal(&key, None);
            return;
        }

        // An unchanged version that is already queued is not measured again.
        if let Some((known, cost)) = &waiting
            && *known == new
        {
            self.ledger.wait(known.clone(), *cost);
            return;
        }

        let cost = new.measure();
        if let Err(refusal) = cost.check_object() {
            // After a restart, the last good version arrives in the same batch and may still be
            // queued. Admit it now, so that it can stay in use.
            if let Some((last_good, cost)) = waiting
                && self.ledger.check_room(&key, cost).is_ok()
            {
                self.admit(last_good, cost);
            }
            self.close(&new);
            self.set_refusal(&key, Some(refusal));
        } else if self.ledger.needs_room(&key, cost) {
            // The version costs more than the one in use. Room is allocated by object age at the
            // end of the batch, not in event order. A version that costs no more is admitted at
            // once.
            self.ledger.wait(new, cost);
        } else {
            self.admit(new, cost);
        }
    }

    /// Admits the waiting versions that fit into their namespaces, and refuses the others.
    pub(crate) fn admit_waiting(&mut self) {
        while let Some(keys) = self.ledger.next_queue() {
            for (key, cost) in keys {
                let refusal = self.ledger.check_room(&key, cost).err();
                if refusal.is_none() {
                    if let Some((new, cost)) = self.ledger.take_waiting(&key) {
                        self.admit(new, cost);
                    }
                } else if let Some(new) = self.ledger.newly_refused(&key) {
                    // The version stays queued, and is retried when room is freed.
                    self.close(&new);
                }
                self.set_refusal(&key, refusal);
            }
        }
    }

    /// Installs `routes`, or their fail-closed form if they are over budget, without charging the
    /// namespace. Returns the previous refusal.
    pub(crate) fn try_candidate(&mut self, routes: RouteSet) -> Option<ObjectRefusal> {
        let mut new = ObjectVersion::Ingress(routes.into());
        let key = new.key();
        let cost = new.measure();
        let refusal = cost
            .check_object()
            .and_then(|()| self.ledger.check_room(&key, cost))
            .err();

        match refusal {
            None => self.install(new),
            Some(_) => self.install(new.closed()),
        }
        self.ledger.set_refusal(&key, refusal)
    }

    /// Releases the budget and the diagnostics of a deleted object.
    pub(crate) fn forget(&mut self, key: &ObjectKey) {
        self.ledger.forget(key);
        self.set_refusal(key, None);
    }

    pub(crate) fn set_refusal(&mut self, key: &ObjectKey, refusal: Option<ObjectRefusal>) {
        if self.ledger.refusal(key) == refusal.as_ref() {
            return;
        }
        self.ledger.set_refusal(key, refusal);
        self.touch_diagnostics(key);
    }

    fn touch_diagnostics(&mut self, key: &ObjectKey) {
        match key.0 {
            Kind::Ingress => self.changes.ingresses.insert(key.1.clone()),
            kind if kind.is_route() => self.changes.gateway_objects.insert(key.clone()),
            _ => self.changes.refusals.insert(key.clone()),
        };
    }

    fn admit(&mut self, new: ObjectVersion, cost: Cost) {
        let key = new.key();
        self.ledger.charge(&key, cost);
        self.ledger.displaced.remove(&key);
        self.set_refusal(&key, None);
        self.install(new);
    }

    /// Chooses what is served in place of `refused`: the last good version, or a fail-closed form
    /// that responds with 503. The result does not depend on earlier refusals.
    fn close(&mut self, refused: &ObjectVersion) {
        let key = refused.key();
        // An Ingress that moves to another controller must leave this one, even if it is invalid.
        let last_good = self
            .last_good(&key)
            .filter(|old| !old.has_other_class_than(refused));
        let displaced = self.ledger.displaced.remove(&key);
        let reported_guard = displaced.map(|displaced| displaced.missing_guard);

        let next = match last_good {
            // Without hosts, it is unknown which requests should fail closed.
            None if !refused.has_hosts() => return,
            None => {
                // A fail-closed form needs no budget.
                self.ledger.charge(&key, Cost::default());
                refused.closed()
            }
            Some(old) => match refused.guard_added_to(&old) {
                // A mistake that touches no guard must not cause an outage.
                None => old,
                // The old version would serve requests that the author now intends to protect, so
                // it is set aside (displaced). The diagnostic names the guard, so it is refreshed
                // if that has changed.
                Some(guard) => {
                    let closed = refused.closed_with(&old);
                    if reported_guard.as_ref() != Some(&guard) {
                        self.touch_diagnostics(&key);
                    }
                    let displaced = Displaced {
                        version: old,
                        missing_guard: guard,
                    };
                    self.ledger.displaced.insert(key.clone(), displaced);
                    closed
                }
            },
        };

        // Installing an identical version would cause a needless recompile.
        if self.version(&key).is_none_or(|current| current != next) {
            self.install(next);
        }
    }

    fn last_good(&self, key: &ObjectKey) -> Option<ObjectVersion> {
        match self.ledger.displaced.get(key) {
            Some(displaced) => Some(displaced.version.clone()),
            None => self.version(key).filter(|version| !version.is_closed()),
        }
    }

    /// Makes `version` the one that `compile` sees.
    fn install(&mut self, mut version: ObjectVersion) {
        version.prepare(&mut self.ledger.patterns);
        let key = version.key();
        match version {
            ObjectVersion::Ingress(set) => self.set_routes(&key.1, Some(set)),
            ObjectVersion::Route(route) => self.set_gateway_route(&key, Some(route)),
        }
    }

    /// Returns the installed version, which may be a fail-closed form.
    fn version(&self, key: &ObjectKey) -> Option<ObjectVersion> {
        match key.0 {
            Kind::Ingress => self.routes.get(&key.1).cloned().map(ObjectVersion::Ingress),
            _ => self.gateways.route(key).cloned().map(ObjectVersion::Route),
        }
    }
}
