//! Effective PeerAuthentications of workloads.
//!
//! There are three levels: mesh, namespace and workload. The oldest object on a level wins; if its mode is unset, the
//! level above decides. The result is a DENY for plaintext, never an ALLOW, which could override other policies.
//! DISABLE also accepts mTLS, like PERMISSIVE.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Reason, Severity};
use portcullis_snapshot::mesh::policies::{
    Action, Authorization, CONVERTED_PREFIX, Condition, Group, Match, Rule, STATIC_STRICT, Scope,
    StringMatch, Values,
};
use portcullis_store::objects::{Kind, MtlsMode, ObjectName, PeerAuthentication};

use super::Mesh;
use super::selections::selects;

#[derive(Clone, Debug)]
pub(super) struct Levels {
    static_strict: ObjectName,
    /// There is at least one PeerAuthentication, effective or not.
    any: bool,
    mesh: Option<PeerAuthentication>,
    namespaces: BTreeMap<Arc<str>, PeerAuthentication>,
    /// Objects with a selector, the oldest first.
    selecting: BTreeMap<Arc<str>, Vec<Selecting>>,
}

/// An object with a summary of its ports, so that they are not read for each workload.
#[derive(Clone, Debug)]
struct Selecting {
    object: PeerAuthentication,
    has_strict_port: bool,
    has_plaintext_port: bool,
}

impl Selecting {
    fn new(object: &PeerAuthentication) -> Self {
        let has = |modes: &[MtlsMode]| object.ports.values().any(|mode| modes.contains(mode));
        Self {
            object: object.clone(),
            has_strict_port: has(&[MtlsMode::Strict]),
            has_plaintext_port: has(&[MtlsMode::Permissive, MtlsMode::Disable]),
        }
    }
}

impl Levels {
    /// Also reports objects without effect.
    pub fn new(
        mesh: &Mesh,
        peer_authentications: &[PeerAuthentication],
    ) -> (Self, Vec<Diagnostic>) {
        let mut levels = Self {
            static_strict: ObjectName::new(mesh.root_namespace.as_str(), STATIC_STRICT),
            any: !peer_authentications.is_empty(),
            mesh: None,
            namespaces: BTreeMap::new(),
            selecting: BTreeMap::new(),
        };
        let mut by_age: Vec<_> = peer_authentications.iter().collect();
        by_age.sort_by_key(|pa| pa.metadata.age_order());
        let ignored = by_age
            .into_iter()
            .filter_map(|pa| levels.add(mesh, pa))
            .collect();
        (levels, ignored)
    }

    /// Objects must be added in the order of age.
    fn add(&mut self, mesh: &Mesh, pa: &PeerAuthentication) -> Option<Diagnostic> {
        let namespace = &pa.metadata.name.namespace;
        let counts = match (**namespace == *mesh.root_namespace, pa.selector.is_empty()) {
            (true, true) => self.mesh.get_or_insert_with(|| pa.clone()),
            (false, true) => self
                .namespaces
                .entry(namespace.clone())
                .or_insert_with(|| pa.clone()),
            (false, false) => {
                self.selecting
                    .entry(namespace.clone())
                    .or_default()
                    .push(Selecting::new(pa));
                return None;
            }
            (true, false) => {
                let message =
                    "selectors are not supported in the root namespace; the object is ignored";
                return Some(ignored(
                    pa,
                    "spec.selector",
                    Reason::SelectorIgnored,
                    message.into(),
                ));
            }
        };
        let counting = &counts.metadata.name;
        (*counting != pa.metadata.name).then(|| {
            let message = format!(
                "the older {counting} applies to the same workloads; the object is ignored"
            );
            ignored(pa, "", Reason::Outranked, message)
        })
    }

    pub fn transport(&self, namespace: &str, labels: &BTreeMap<String, String>) -> Transport<'_> {
        let own = self.selecting.get(namespace).into_iter().flatten();
        self.resolve(
            namespace,
            own.clone().find(|it| selects(&it.object.selector, labels)),
        )
    }

    /// Namespaces with a PeerAuthentication for the whole namespace.
    pub fn namespaces(&self) -> impl Iterator<Item = &Arc<str>> {
        self.namespaces.keys()
    }

    /// All policies that workloads can refer to.
    pub fn authorizations(&self) -> impl Iterator<Item = Authorization> {
        let strict = self
            .any
            .then(|| deny(self.static_strict.clone(), [group([plaintext()])].into()));
        let converted = self
            .selecting
            .iter()
            .flat_map(|(namespace, all)| all.iter().map(move |pa| (namespace, pa)))
            .filter_map(|(namespace, pa)| self.resolve(namespace, Some(pa)).converted());
        strict.into_iter().chain(converted)
    }

    fn resolve<'a>(&'a self, namespace: &str, selecting: Option<&'a Selecting>) -> Transport<'a> {
        let selected = selecting.map(|it| &it.object);
        let set = |pa: &&PeerAuthentication| pa.mode != MtlsMode::Unset;
        let parent = self
            .namespaces
            .get(namespace)
            .filter(set)
            .or(self.mesh.as_ref().filter(set));
        let base = selected.filter(set).or(parent);
        let strict = base.is_some_and(is_strict);
        let has_exceptions = selecting.is_some_and(|it| {
            if strict {
                it.has_plaintext_port
            } else {
                it.has_strict_port
            }
        });
        Transport {
            static_strict: &self.static_strict,
            selected,
            parent,
            base,
            has_exceptions,
        }
    }
}

/// Effective result for a workload: whether it accepts plaintext, and on which ports.
#[derive(Clone, Copy, Debug)]
pub struct Transport<'a> {
    static_strict: &'a ObjectName,
    /// The object whose selector matches the workload.
    selected: Option<&'a PeerAuthentication>,
    /// The object of the namespace or mesh, which applies without a selected one.
    parent: Option<&'a PeerAuthentication>,
    /// The object with the mode for all other ports; `None` is PERMISSIVE.
    pub base: Option<&'a PeerAuthentication>,
    /// Whether the mode of a port differs from the others.
    has_exceptions: bool,
}

impl Transport<'_> {
    /// Whether ports without their own mode reject plaintext.
    pub fn strict(&self) -> bool {
        self.base.is_some_and(is_strict)
    }

    /// Ports with their own mode in ascending order, and the object that defines it.
    pub fn ports(&self) -> impl Iterator<Item = (&PeerAuthentication, u16, MtlsMode)> {
        let ports = self
            .selected
            .into_iter()
            .flat_map(|pa| pa.ports.iter().map(move |(port, mode)| (pa, *port, *mode)));
        ports.filter(|(_, _, mode)| *mode != MtlsMode::Unset)
    }

    pub(crate) fn has_own_mode(&self, port: u16) -> bool {
        self.selected
            .and_then(|pa| pa.ports.get(&port))
            .is_some_and(|mode| *mode != MtlsMode::Unset)
    }

    /// Ports whose mode differs from the others.
    fn exceptions(&self) -> impl Iterator<Item = u16> {
        let strict = self.strict();
        self.ports()
            .filter(move |(_, _, mode)| (*mode == MtlsMode::Strict) != strict)
            .map(|(_, port, _)| port)
    }

    /// Reference of the workload: its own policy if a port differs, otherwise the static policy if it is strict.
    pub(super) fn key(&self) -> Option<ObjectName> {
        if self.has_exceptions {
            self.converted_name()
        } else {
            self.strict().then(|| self.static_strict.clone())
        }
    }

    fn converted_name(&self) -> Option<ObjectName> {
        let name = &self.selected?.metadata.name;
        Some(ObjectName::new(
            name.namespace.clone(),
            format!("{CONVERTED_PREFIX}{}", name.name),
        ))
    }

    /// The policy for the selected object, if a port differs. Groups and rules have the order of istiod, so that
    /// documents are identical byte for byte.
    fn converted(&self) -> Option<Authorization> {
        let exceptions: Vec<u16> = self.exceptions().collect();
        if exceptions.is_empty() {
            return None;
        }
        let groups = if self.strict() {
            [self.strict_except(&exceptions)].into()
        } else {
            exceptions
                .into_iter()
                .map(|port| group([plaintext_to(port)]))
                .collect()
        };
        Some(deny(self.converted_name()?, groups))
    }

    /// "No identity and none of these ports", in a single group because groups are ORed. As in istiod, the condition
    /// on the identity precedes the ports if it comes from the selected object, and follows them if it comes from the
    /// level above.
    fn strict_except(&self, exempt: &[u16]) -> Group {
        let own = self.selected.is_some_and(is_strict).then(plaintext);
        let inherited = self.parent.is_some_and(is_strict).then(plaintext);
        group(
            own.into_iter()
                .chain(exempt.iter().map(|port| other_than(*port)))
                .chain(inherited),
        )
    }
}

fn ignored(pa: &PeerAuthentication, field: &str, reason: Reason, message: String) -> Diagnostic {
    let object = ObjectRef::new(Kind::PeerAuthentication, &pa.metadata.name);
    Diagnostic::new(Severity::Warning, object, field, reason, message)
}

fn is_strict(pa: &PeerAuthentication) -> bool {
    pa.mode == MtlsMode::Strict
}

fn deny(name: ObjectName, groups: Box<[Group]>) -> Authorization {
    Authorization {
        name,
        scope: Scope::WorkloadSelector,
        action: Action::Deny,
        groups,
        dry_run: false,
    }
}

fn group(rules: impl IntoIterator<Item = Rule>) -> Group {
    Group {
        rules: rules.into_iter().collect(),
    }
}

fn plaintext() -> Rule {
    rule([no_identity()])
}

fn plaintext_to(port: u16) -> Rule {
    rule([
        no_identity(),
        Condition {
            negated: false,
            values: Values::DestinationPorts([port].into()),
        },
    ])
}

fn other_than(port: u16) -> Rule {
    rule([Condition {
        negated: true,
        values: Values::DestinationPorts([port].into()),
    }])
}

fn no_identity() -> Condition {
    Condition {
        negated: true,
        values: Values::Principals([StringMatch::Presence].into()),
    }
}

fn rule<const N: usize>(conditions: [Condition; N]) -> Rule {
    Rule {
        matches: [Match {
            conditions: conditions.into(),
        }]
        .into(),
    }
}
