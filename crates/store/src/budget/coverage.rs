//! Versions that a source has refused. Their coverage is compared with the version in use, which
//! stays in use unless it lacks one of their guards.

use portcullis_base::crash_marks::{Blame, mark};
use portcullis_base::diagnostics::Reason;
use smallvec::SmallVec;

use super::{ObjectRefusal, ObjectVersion};
use crate::Store;
use crate::objects::{Coverage, Kind, Object};
use crate::routes::gateway::ObjectKey;

impl Store {
    /// Handles the coverage of a version that a source has refused. Ingresses and routes
    /// are deferred to the end of the batch. Other kinds fail closed at once, unless
    /// their last good version can stay.
    pub(crate) fn put_coverage(&mut self, coverage: Coverage) {
        let key = coverage.id();
        if key.0 == Kind::Ingress || key.0.is_route() {
            // The last good version may come later in the batch, or be queued until the batch ends.
            self.ledger.closing.insert(key, coverage);
            return;
        }

        match coverage.into_object() {
            parent @ (Object::Gateway(_) | Object::ListenerSet(_)) => self.close_parent(parent),
            Object::BackendTlsPolicy(_) if self.has_good_tls_policy(&key) => {}
            // This is a mesh policy. Its table keeps the last good version, if there is one.
            denial => self.put(denial),
        }
    }

    fn has_good_tls_policy(&self, (_, name): &ObjectKey) -> bool {
        let policy = self.gateways.tls_policy(name);
        policy.is_some_and(|policy| policy.not_understood.is_none())
    }

    /// Processes the coverages in a batch, now that their last good versions are known.
    ///
    /// A coverage is the hosts, paths and guards (access rules) of a version that a source has
    /// refused. Its object keeps the last good version unless that lacks one of these guards, and
    /// otherwise fails closed.
    pub(crate) fn close_covered(&mut self) {
        let closing = std::mem::take(&mut self.ledger.closing);
        if closing.is_empty() {
            return;
        }

        for (key, coverage) in closing {
            // A crash from here on is attributed to this object. `Full` means that the work is for
            // it alone.
            let _mark = mark(key.0, &key.1, Blame::Full);

            // The coverage supersedes any version that is still waiting for variables or for room.
            self.shared_variables.forget(&key);

            // An Ingress is also remembered for its ACME challenge paths. That record belongs to
            // the superseded version too.
            if key.0 == Kind::Ingress {
                self.solver_services.forget(&key.1);
            }
            self.ledger.take_waiting(&key);

            let last_good = self.last_good(&key);
            if let Some(refused) = self.translate_coverage(coverage, last_good.as_ref()) {
                self.close(&refused);
            }

            // The source has already reported the error. A second message is only needed if the
            // last good version was taken out of service.
            let is_displaced = self.ledger.displaced.contains_key(&key);
            let refusal = is_displaced.then(|| ObjectRefusal {
                reason: Reason::GuardNotApplied,
                field: "",
                message: "The newest version cannot be used. Correct the object.".into(),
            });
            self.set_refusal(&key, refusal);
        }

        // An object that fails closed can free room, and no longer assigns its variables.
        self.translate_and_admit();
    }

    /// Translates a coverage (the hosts, paths and access rules that an invalid object names) into
    /// a version, and fills in the parts that cannot be read. Returns `None` if it covers nothing.
    fn translate_coverage(
        &self,
        coverage: Coverage,
        last_good: Option<&ObjectVersion>,
    ) -> Option<ObjectVersion> {
        let has_hosts = coverage.has_hosts();
        let has_unknown_paths = coverage.has_unknown_paths();
        let mut version = match coverage.into_object() {
            Object::Ingress(ingress) => {
                let mut set = self.translate(&ingress);
                // An Ingress without rules would stand for all hosts, but here the hosts are only
                // unreadable.
                if !has_hosts {
                    set.hosts = SmallVec::new();
                }
                ObjectVersion::Ingress(set.into())
            }
            // A route without hostnames would match all hosts of its listeners, so one whose
            // hostnames are unreadable covers only those of its last good version.
            Object::GatewayRoute(mut object) => {
                match last_good {
                    _ if has_hosts => {}
                    Some(ObjectVersion::Route(old)) => object.route.add_hostnames(old.hostnames()),
                    _ => return None,
                }
                ObjectVersion::Route(self.translate_route(*object).into())
            }
            _ => return None,
        };

        // If the paths cannot be listed, all of the namespace's paths on these hosts fail closed.
        if has_unknown_paths {
            version.cover_namespace();
        }

        // The class, the parents and the creation time may be unreadable too.
        if let Some(last_good) = last_good {
            version.complete_from(last_good);
        }
        Some(version)
    }
}
