//! Assessments of Gateway API objects, for their status and for diagnostics.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use imbl::OrdMap;
use portcullis_base::diagnostics::{Effect, Finding, Reason, Repair};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_store::routes::gateway::{ObjectKey, ParentRef};

use super::services::GatewayService;

pub const ACCEPTED: &str = "Accepted";
pub const PROGRAMMED: &str = "Programmed";
pub const RESOLVED_REFS: &str = "ResolvedRefs";
/// Objects in several namespaces use the same host.
pub const HOST_CONFLICT: &str = "portcullis.dev/HostConflict";

/// An annotation makes the object's routes fail closed.
pub const CLOSED: &str = "portcullis.dev/Closed";

pub(super) type ConditionResult = Result<(), GatewayProblem>;

/// An entry of `status.conditions`, without its time and generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayCondition {
    /// The `type` field.
    pub name: &'static str,
    pub holds: bool,
    /// The reason, or `None` if nothing is wrong.
    pub reason: Option<Reason>,
    /// The problem to report for a failure. It is `None` if the failure follows from another one,
    /// or is reported elsewhere.
    pub(super) problem: Option<GatewayProblem>,
    pub message: String,
}

impl GatewayCondition {
    pub const fn holds(name: &'static str) -> Self {
        Self {
            name,
            holds: true,
            reason: None,
            problem: None,
            message: String::new(),
        }
    }

    /// Returns the `reason` field, which repeats the type if nothing is wrong.
    pub fn reason_name(&self) -> &'static str {
        self.reason.map_or(self.name, Reason::as_str)
    }

    /// Creates a condition that is true, with an explanation.
    pub fn notice(name: &'static str, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            name,
            holds: true,
            reason: Some(reason),
            problem: None,
            message: message.into(),
        }
    }

    pub fn fails(name: &'static str, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            name,
            holds: false,
            reason: Some(reason),
            problem: None,
            message: message.into(),
        }
    }
}

/// Builds a condition such as `Accepted` or `Programmed` from the outcome of a check.
pub(super) fn condition(name: &'static str, outcome: &ConditionResult) -> GatewayCondition {
    match outcome {
        Ok(()) => GatewayCondition::holds(name),
        Err(problem) => problem.fails(name),
    }
}

/// The conditions of a ListenerSet, a listener or a route, of which a cluster can have thousands.
pub type ConditionList = Cow<'static, [GatewayCondition]>;

/// Converts conditions to a list. Objects without a problem all have the same conditions, so they
/// share one static list.
pub(super) fn condition_list(conditions: Vec<GatewayCondition>) -> ConditionList {
    static HEALTHY_SET: [GatewayCondition; 2] = [
        GatewayCondition::holds(ACCEPTED),
        GatewayCondition::holds(PROGRAMMED),
    ];
    static HEALTHY_ROUTE: [GatewayCondition; 2] = [
        GatewayCondition::holds(ACCEPTED),
        GatewayCondition::holds(RESOLVED_REFS),
    ];
    static HEALTHY_LISTENER: [GatewayCondition; 3] = [
        GatewayCondition::holds(ACCEPTED),
        GatewayCondition::holds(RESOLVED_REFS),
        GatewayCondition::holds(PROGRAMMED),
    ];

    for usual in [HEALTHY_SET.as_slice(), &HEALTHY_ROUTE, &HEALTHY_LISTENER] {
        if conditions == usual {
            return Cow::Borrowed(usual);
        }
    }
    Cow::Owned(conditions)
}

/// The reason why a condition is false. It is boxed, because each listener stores several results.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct GatewayProblem(Box<ProblemDetails>);

/// The content of a [`GatewayProblem`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProblemDetails {
    pub reason: Reason,
    /// The diagnostic, whose reason can be more specific than the one that the Gateway API
    /// prescribes.
    pub finding: Finding,
    pub place: ProblemField,
}

impl Deref for GatewayProblem {
    type Target = ProblemDetails;

    fn deref(&self) -> &ProblemDetails {
        &self.0
    }
}

impl DerefMut for GatewayProblem {
    fn deref_mut(&mut self) -> &mut ProblemDetails {
        &mut self.0
    }
}

/// The field with the mistake, relative to the part of the object that has the condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProblemField {
    Here,
    CertificateRefs,
    /// `backend` is `None` for a reference in a filter.
    Rule {
        rule: usize,
        backend: Option<usize>,
    },
}

impl ProblemField {
    pub fn field(self, here: &str) -> String {
        match self {
            Self::Here => here.into(),
            Self::CertificateRefs => format!("{here}.tls.certificateRefs"),
            Self::Rule {
                rule,
                backend: Some(backend),
            } => format!("spec.rules[{rule}].backendRefs[{backend}]"),
            Self::Rule {
                rule,
                backend: None,
            } => format!("spec.rules[{rule}].filters"),
        }
    }
}

impl GatewayProblem {
    /// Creates the problem for an object with unknown fields, which `fields` describes.
    pub fn not_understood(fields: &str, consequence: &str) -> Self {
        let message = format!(
            "{fields}. That could restrict access, so {consequence}: correct or remove the field."
        );
        Self::new(Reason::UnsupportedValue, message)
    }

    pub fn new(reason: Reason, message: impl Into<String>) -> Self {
        Self(Box::new(ProblemDetails {
            reason,
            finding: Finding::error(reason, message),
            place: ProblemField::Here,
        }))
    }

    /// Creates the problem for a reference to an object that does not exist.
    pub fn missing(reason: Reason, kind: Kind, name: &ObjectName) -> Self {
        Self::new(reason, format!("{kind} {name} does not exist."))
            .with_repair(Repair::create(kind, name))
    }

    pub fn with_effect(mut self, effect: Effect) -> Self {
        self.finding.effect = effect;
        self
    }

    pub fn with_repair(mut self, repair: Repair) -> Self {
        self.finding.repair = repair;
        self
    }

    /// Returns the condition `name`, set to false because of this problem.
    pub fn fails(&self, name: &'static str) -> GatewayCondition {
        GatewayCondition {
            problem: Some(self.clone()),
            ..GatewayCondition::fails(name, self.reason, self.finding.message())
        }
    }
}

/// The desired status of all Gateway API objects that this controller serves.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Assessments {
    pub classes: OrdMap<ObjectName, Arc<ClassAssessment>>,
    pub gateways: OrdMap<ObjectName, Arc<GatewayAssessment>>,
    pub sets: OrdMap<ObjectName, Arc<SetAssessment>>,
    pub tls_policies: OrdMap<ObjectName, Arc<PolicyAssessment>>,
    pub routes: OrdMap<ObjectKey, Arc<RouteAssessment>>,
}

/// Assessment of a GatewayClass.
#[derive(Clone, Debug, PartialEq)]
pub struct ClassAssessment {
    pub features: &'static [&'static str],
    pub generation: i64,
    pub conditions: Vec<GatewayCondition>,
}

/// Assessment of a Gateway.
#[derive(Clone, Debug, PartialEq)]
pub struct GatewayAssessment {
    pub generation: i64,
    /// `false` until it is known whether its ports could be opened.
    pub is_final: bool,
    pub conditions: Vec<GatewayCondition>,
    /// The Gateway's own addresses. `None` means the addresses of `service` or, without one, the
    /// Ingress addresses.
    pub addresses: Option<Vec<IpAddr>>,
    pub service: Option<GatewayService>,
    pub listeners: Vec<ListenerAssessment>,
    /// Number of accepted ListenerSets.
    pub sets: usize,
}

/// Assessment of a ListenerSet.
#[derive(Clone, Debug, PartialEq)]
pub struct SetAssessment {
    pub generation: i64,
    pub is_final: bool,
    pub conditions: ConditionList,
    pub listeners: Vec<ListenerAssessment>,
}

/// Assessment of a BackendTLSPolicy.
#[derive(Clone, Debug, PartialEq)]
pub struct PolicyAssessment {
    pub generation: i64,
    /// Gateways that forward requests to its Services.
    pub gateways: BTreeSet<ObjectName>,
    pub conditions: Vec<GatewayCondition>,
}

/// Assessment of one listener of a Gateway or ListenerSet.
#[derive(Clone, Debug, PartialEq)]
pub struct ListenerAssessment {
    pub name: String,
    pub kinds: Vec<Kind>,
    /// Number of attached routes.
    pub attached: usize,
    pub conditions: ConditionList,
}

/// Assessment of a route of any kind.
#[derive(Clone, Debug, PartialEq)]
pub struct RouteAssessment {
    pub generation: i64,
    /// The results for the parents that this gateway serves.
    pub parents: Box<[ParentAssessment]>,
}

/// The conditions of a route for one of its `parentRefs`.
#[derive(Clone, Debug, PartialEq)]
pub struct ParentAssessment {
    /// Index in `spec.parentRefs`.
    pub index: usize,
    pub parent: Arc<ParentRef>,
    pub conditions: ConditionList,
}
