//! The condition of AuthorizationPolicies with the result of compiling them.

use std::borrow::Cow;
use std::sync::Arc;

use imbl::OrdSet;
use portcullis_base::diagnostics::Reason;
use portcullis_compile::mesh::policies::Policies;
use portcullis_store::objects::ObjectName;
use serde_json::{Value, json};

use super::conditions::StatusCondition;
use super::records::{Record, Status};

/// The type that istiod uses, which existing tools expect.
const ACCEPTED: &str = "ZtunnelAccepted";

#[derive(Clone, Debug, PartialEq, Hash)]
pub(super) struct PolicyStatus(Option<StatusCondition>);

impl Status for PolicyStatus {
    /// If another controller such as istiod owns the conditions, they are not changed.
    const FORCE: bool = false;
    const FORBIDDEN: Reason = Reason::ConditionsForbidden;
    const WHAT: &'static str = "the conditions of AuthorizationPolicies";

    fn read(status: &Value) -> Self {
        Self(StatusCondition::find(&status["conditions"], ACCEPTED))
    }

    fn to_apply(&self, before: &Self) -> Value {
        let condition = self
            .0
            .as_ref()
            .map(|condition| condition.to_json(ACCEPTED, before.0.as_ref()));
        condition.map_or(
            Value::Null,
            |condition| json!({ "conditions": [condition] }),
        )
    }
}

/// Results of compiling all AuthorizationPolicies. Clones share the data.
#[derive(Clone, Default)]
pub(super) struct PolicyAssessments {
    /// `None` before the first compile.
    policies: Option<Arc<Policies>>,
    /// Invalid policies whose last valid version stays in use.
    outdated: OrdSet<ObjectName>,
}

impl PolicyAssessments {
    /// Returns whether the results may have changed.
    pub fn update(
        &mut self,
        policies: &Arc<Policies>,
        outdated: impl FnOnce() -> OrdSet<ObjectName>,
    ) -> bool {
        if self
            .policies
            .as_ref()
            .is_some_and(|known| Arc::ptr_eq(known, policies))
        {
            return false;
        }
        (self.policies, self.outdated) = (Some(policies.clone()), outdated());
        true
    }

    pub fn wanted(&self, policy: &Record<PolicyStatus>) -> Option<Cow<'static, PolicyStatus>> {
        let acceptance = self.policies.as_ref()?.acceptances.get(&policy.name);
        let condition = acceptance.map(|acceptance| {
            let (holds, reason, message) = if self.outdated.contains(&policy.name) {
                let message = "the policy is invalid: its last valid version stays in use";
                (false, "Invalid", message.to_owned())
            } else {
                (
                    acceptance.accepted,
                    acceptance.reason.map_or("Accepted", Reason::as_str),
                    acceptance.message.clone(),
                )
            };
            let holds = Some(holds);
            let reason = reason.into();
            let message = message.into();
            StatusCondition {
                holds,
                reason,
                message,
                observed_generation: policy.generation,
                since: None,
            }
        });
        Some(Cow::Owned(PolicyStatus(condition)))
    }
}
