//! Decoding of Istio's AuthorizationPolicy. `compile` converts it into the form that is evaluated.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

use http::HeaderName;
use ipnet::IpNet;
use portcullis_base::diagnostics::{Reason, has_leading_zeros};
use portcullis_settings::value::{SettingScalar, SettingUnit};
use portcullis_snapshot::mesh::policies::PathTemplate;

use super::principal::{SPIFFE_SCHEME, is_possible_name, is_possible_principal};
use super::reference_grant::{Referent, decode_referent};
use super::{DecodeObject, Diagnostics, Element, Field, Metadata, quoted, selector};

const DRY_RUN: &str = "istio.io/dry-run";
const HEADERS: &str = "request.headers[";
const CLAIMS: &str = "request.auth.claims[";
/// Caps these warnings, because a document with too many diagnostics is refused, and warnings alone
/// must not cause that.
const MAX_PRINCIPAL_WARNINGS: usize = 20;

/// `security.istio.io AuthorizationPolicy` (v1, v1beta1).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuthorizationPolicy {
    pub metadata: Metadata,
    /// The workload labels to select. If empty, the policy applies to the whole namespace or mesh.
    pub selector: BTreeMap<String, String>,
    pub action: PolicyAction,
    pub rules: Vec<PolicyRule>,
    /// `targetRef` or `targetRefs`: the policy then applies at a waypoint, not to connections.
    pub targets: Option<Vec<Referent>>,
    /// `istio.io/dry-run`.
    pub dry_run: bool,
    /// The policy is invalid and has no rules. A DENY policy then denies all connections. An ALLOW
    /// policy allows none, but other ALLOW policies still can.
    pub refused: bool,
}

/// `spec.action`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum PolicyAction {
    #[default]
    Allow,
    Deny,
    Audit,
    Custom,
}

/// A rule. It matches if any `from` term, any `to` term and all `when` terms match. An empty list
/// always matches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PolicyRule {
    pub from: Vec<Term>,
    pub to: Vec<Term>,
    pub when: Vec<Term>,
}

/// A list of clauses that must all match.
pub type Term = Vec<PolicyClause>;

/// A comparison of an attribute with a list of values. If `negated`, no value may match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyClause {
    pub negated: bool,
    pub values: ClauseValues,
}

/// An attribute and its values. Strings can start or end with `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClauseValues {
    SourceIps(Vec<IpNet>),
    DestinationIps(Vec<IpNet>),
    DestinationPorts(Vec<u16>),
    Namespaces(Vec<String>),
    Principals(Vec<String>),
    /// Namespace and name.
    ServiceAccounts(Vec<(String, String)>),
    TrustDomains(Vec<String>),
    /// An attribute that only a waypoint can evaluate, with its name as written.
    Http(String, HttpValues),
}

/// An attribute of an HTTP request, and its values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HttpValues {
    Hosts(Vec<String>),
    Methods(Vec<String>),
    Paths(Vec<String>),
    Header(HeaderName, Vec<String>),
    RemoteIps(Vec<IpNet>),
    /// `ISSUER/SUBJECT`.
    TokenPrincipals(Vec<String>),
    /// The path of a claim, and its values.
    Claim(Vec<Box<str>>, Vec<String>),
    /// SNI and Envoy metadata.
    Unsupported,
}

/// An attribute that a rule can compare, which determines the type of its values.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Attribute {
    SourceIp,
    DestinationIp,
    DestinationPort,
    Namespace,
    Principal,
    ServiceAccount,
    TrustDomain,
    Host,
    Method,
    Path,
    Header,
    RemoteIp,
    TokenPrincipal,
    Claim,
    Unsupported,
}

/// The schema of `from` or `to`.
struct Side {
    list: &'static str,
    term: &'static str,
    fields: &'static [SideField],
}

/// The name of a field, the name of its negation, and the attribute that both compare.
type SideField = (&'static str, &'static str, Attribute);

const FROM: Side = Side {
    list: "from",
    term: "source",
    fields: &[
        ("principals", "notPrincipals", Attribute::Principal),
        (
            "requestPrincipals",
            "notRequestPrincipals",
            Attribute::TokenPrincipal,
        ),
        ("namespaces", "notNamespaces", Attribute::Namespace),
        ("ipBlocks", "notIpBlocks", Attribute::SourceIp),
        ("remoteIpBlocks", "notRemoteIpBlocks", Attribute::RemoteIp),
        (
            "serviceAccounts",
            "notServiceAccounts",
            Attribute::ServiceAccount,
        ),
        ("trustDomains", "notTrustDomains", Attribute::TrustDomain),
    ],
};

const TO: Side = Side {
    list: "to",
    term: "operation",
    fields: &[
        ("hosts", "notHosts", Attribute::Host),
        ("ports", "notPorts", Attribute::DestinationPort),
        ("methods", "notMethods", Attribute::Method),
        ("paths", "notPaths", Attribute::Path),
    ],
};

/// Returns the attribute for a `when` key, or `None` if the key is unknown.
fn when_attribute(key: &str) -> Option<Attribute> {
    Some(match key {
        "source.ip" => Attribute::SourceIp,
        "source.namespace" => Attribute::Namespace,
        "source.principal" => Attribute::Principal,
        "source.serviceAccount" => Attribute::ServiceAccount,
        "source.trustDomain" => Attribute::TrustDomain,
        "destination.ip" => Attribute::DestinationIp,
        "destination.port" => Attribute::DestinationPort,
        "remote.ip" => Attribute::RemoteIp,
        "request.auth.principal" => Attribute::TokenPrincipal,
        "request.auth.audiences" | "request.auth.presenter" => Attribute::Claim,
        "connection.sni" => Attribute::Unsupported,
        _ if key.starts_with(HEADERS) => Attribute::Header,
        _ if key.starts_with(CLAIMS) => Attribute::Claim,
        _ if key.starts_with("experimental.envoy.filters.") => Attribute::Unsupported,
        _ => return None,
    })
}

impl DecodeObject for AuthorizationPolicy {
    /// Returns `None` after any error, because a rule without its invalid parts could match other
    /// requests.
    fn decode(
        metadata: Metadata,
        object: &Field<'_>,
        diagnostics: &mut Diagnostics,
    ) -> Option<Self> {
        let start = diagnostics.mark();
        let spec = object.member("spec");
        let selector = selector::decode(&spec, diagnostics);

        let namespace = &metadata.name.namespace;
        let has_selector = !selector.is_empty();
        let targets = decode_targets(&spec, namespace, has_selector, diagnostics);
        let action = PolicyAction::decode(&spec, diagnostics);
        let mut rules = spec.list_of("rules", diagnostics, |rule, diagnostics| {
            Some(PolicyRule::decode(rule, namespace, diagnostics))
        });

        // A policy without rules matches no request. That is how an ALLOW policy denies everything,
        // so only DENY is reported.
        if rules.is_empty() && action == PolicyAction::Deny {
            let message = "a DENY policy without rules has no effect";
            diagnostics.ignored(&spec.member("rules"), Reason::NoRules, message);
        }

        warn_about_principals(&spec, action, diagnostics);
        for rule in &mut rules {
            rule.drop_schemes(action);
        }

        let dry_run = is_dry_run(object, diagnostics);
        (!diagnostics.has_errors_since(start)).then_some(Self {
            metadata,
            selector,
            action,
            rules,
            targets,
            dry_run,
            refused: false,
        })
    }
}

impl AuthorizationPolicy {
    /// Returns the stand-in for an invalid policy, which applies to the workloads of `selector` or
    /// to the policy's targets.
    pub(super) fn denying(
        metadata: Metadata,
        selector: BTreeMap<String, String>,
        object: &Field<'_>,
    ) -> Self {
        let unused = &mut Diagnostics::new();
        let spec = object.member("spec");
        Self {
            targets: decode_targets(&spec, &metadata.name.namespace, false, unused),
            metadata,
            selector,
            action: PolicyAction::decode(&spec, unused),
            rules: Vec::new(),
            dry_run: is_dry_run(object, unused),
            refused: true,
        }
    }
}

/// Decodes `targetRef` or `targetRefs`. Returns `None` if the policy has neither.
pub(super) fn decode_targets(
    spec: &Field<'_>,
    namespace: &str,
    has_selector: bool,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<Referent>> {
    let one = spec.get("targetRef");
    let several = spec.get("targetRefs");
    let has_one = one.is_some();
    let has_several = several
        .as_ref()
        .is_some_and(|list| list.items(diagnostics).len() > 0);
    let given = u8::from(has_selector) + u8::from(has_one) + u8::from(has_several);
    if given > 1 {
        let message = "only one of selector, targetRef and targetRefs is allowed";
        diagnostics.error(spec, Reason::ConflictingTargets, message);
    }

    let decode = |item: &Field<'_>, diagnostics: &mut Diagnostics| {
        decode_referent(item, "", namespace, diagnostics)
    };

    // An empty `targetRefs` counts as missing. Invalid targets result in `Some` with an empty list
    // instead, so that the policy does not apply to the whole namespace.
    match (one, several) {
        (Some(one), _) => Some(decode(&one, diagnostics).into_iter().collect()),
        (None, Some(list)) if has_several => Some(list.list(diagnostics, decode)),
        (None, _) => None,
    }
}

impl PolicyAction {
    /// Returns whether a client is worse off if it has a value that a clause lists.
    pub fn denies_if(self, negated: bool) -> bool {
        match self {
            Self::Allow => negated,
            Self::Deny | Self::Custom => !negated,
            Self::Audit => false,
        }
    }

    /// Returns whether `clause` is meant to deny a principal that no client can have.
    pub fn lacks_principal_to_deny(self, clause: &PolicyClause) -> bool {
        let are_possible = match &clause.values {
            ClauseValues::Principals(texts) => texts.iter().all(|text| is_possible_principal(text)),
            ClauseValues::Namespaces(texts) => texts.iter().all(|text| is_possible_name(text)),
            ClauseValues::ServiceAccounts(accounts) => accounts
                .iter()
                .all(|(namespace, name)| is_possible_name(namespace) && is_possible_name(name)),
            _ => true,
        };
        self.denies_if(clause.negated) && !are_possible
    }

    /// Decodes `spec.action`, whose default is ALLOW, and checks that `provider` agrees with it.
    fn decode(spec: &Field<'_>, diagnostics: &mut Diagnostics) -> Self {
        let field = spec.member("action");
        let text = if field.is_null() {
            Some("ALLOW")
        } else {
            field.some_text(diagnostics)
        };

        // An unknown action, or one that is not a string (`None`), counts as DENY, because an
        // invalid ALLOW policy would not stop clients that another policy allows.
        let action = match text {
            None => Self::Deny,
            Some("ALLOW") => Self::Allow,
            Some("DENY") => Self::Deny,
            Some("AUDIT") => Self::Audit,
            Some("CUSTOM") => Self::Custom,
            Some(other) => {
                let message = format!(
                    "{} is not one of ALLOW, DENY, AUDIT and CUSTOM",
                    quoted(other)
                );
                diagnostics.error(&field, Reason::InvalidAction, message);
                Self::Deny
            }
        };

        if spec.get("provider").is_some() != (action == Self::Custom) {
            let message = "provider is required for the action CUSTOM and not allowed for others";
            diagnostics.error(&spec.member("provider"), Reason::InvalidProvider, message);
        }
        action
    }
}

/// Reads `istio.io/dry-run` from the document, because manifests may have it without quotes.
fn is_dry_run(object: &Field<'_>, diagnostics: &mut Diagnostics) -> bool {
    let metadata = object.member("metadata");
    let annotations = metadata.member("annotations");
    let field = annotations.member(DRY_RUN);
    let found = match field.element() {
        Element::Bool(value) => return *value,
        Element::Integer(1) => return true,
        Element::Null | Element::Integer(0) => return false,
        Element::String(text) if text.is_empty() => return false,
        Element::String(text) => match bool::read(text, SettingUnit::None) {
            Some(value) => return value,
            None => quoted(text),
        },
        other => other.shape().to_owned(),
    };

    let message = format!("expected true or false, found {found}: the policy is enforced");
    diagnostics.warning(&field, Reason::InvalidValue, message);
    false
}

/// Warns about sources that match no client. It is only a warning because Istio accepts them, and
/// an error would make a DENY policy deny everything at ztunnel.
fn warn_about_principals(spec: &Field<'_>, action: PolicyAction, diagnostics: &mut Diagnostics) {
    let mut warnings = 0;
    let mut check = |list: Field<'_>, attribute: Attribute, negated: bool| {
        for item in list.items_or_none() {
            if let Element::String(text) = item.element()
                && let Some((reason, message)) = attribute.warning(text, action.denies_if(negated))
                && warnings < MAX_PRINCIPAL_WARNINGS
            {
                diagnostics.warning(&item, reason, message);
                warnings += 1;
            }
        }
    };

    for rule in spec.member("rules").items_or_none() {
        for entry in rule.member("from").items_or_none() {
            let source = entry.member("source");
            for &(positive, negative, attribute) in FROM.fields {
                check(source.member(positive), attribute, false);
                check(source.member(negative), attribute, true);
            }
        }
        for entry in rule.member("when").items_or_none() {
            if let Some(attribute) = entry.element().get_str("key").and_then(when_attribute) {
                check(entry.member("values"), attribute, false);
                check(entry.member("notValues"), attribute, true);
            }
        }
    }
}

impl PolicyRule {
    /// Returns whether the rule applies to a request whoever sends it.
    pub fn ignores_source(&self) -> bool {
        let is_about_request = |clause: &PolicyClause| match &clause.values {
            ClauseValues::DestinationIps(_) | ClauseValues::DestinationPorts(_) => true,
            ClauseValues::Http(_, values) => matches!(values, HttpValues::Header(..)),
            _ => false,
        };
        self.from.is_empty() && self.when.iter().flatten().all(is_about_request)
    }

    /// Returns whether the rule is about what a client outside the mesh has too.
    pub fn reads_token_or_remote_ip(&self) -> bool {
        let mut clauses = self.from.iter().chain(&self.when).flatten();
        clauses.any(|clause| {
            matches!(
                clause.values,
                ClauseValues::Http(
                    _,
                    HttpValues::RemoteIps(_)
                        | HttpValues::TokenPrincipals(_)
                        | HttpValues::Claim(..)
                )
            )
        })
    }

    /// Removes `spiffe://` from the principals that deny, which is how certificates and logs spell
    /// them. Elsewhere that would allow a client that Istio denies.
    fn drop_schemes(&mut self, action: PolicyAction) {
        for clause in self.from.iter_mut().chain(&mut self.when).flatten() {
            if action.denies_if(clause.negated)
                && let ClauseValues::Principals(texts) = &mut clause.values
            {
                for text in texts {
                    if let Some(bare) = text.strip_prefix(SPIFFE_SCHEME) {
                        *text = bare.to_owned();
                    }
                }
            }
        }
    }

    fn decode(rule: &Field<'_>, namespace: &str, diagnostics: &mut Diagnostics) -> Self {
        Self {
            from: FROM.decode(rule, namespace, diagnostics),
            to: TO.decode(rule, namespace, diagnostics),
            when: rule.list_of("when", diagnostics, |entry, diagnostics| {
                Some(decode_when(entry, namespace, diagnostics))
            }),
        }
    }
}

impl Side {
    fn decode(
        &self,
        rule: &Field<'_>,
        namespace: &str,
        diagnostics: &mut Diagnostics,
    ) -> Vec<Term> {
        let Some(field) = rule.get(self.list) else {
            return Vec::new();
        };

        let terms = field.list(diagnostics, |entry, diagnostics| {
            Some(self.decode_term(entry, namespace, diagnostics))
        });
        if terms.is_empty() {
            let message = format!("the list must have at least one {}", self.term);
            diagnostics.error(&field, Reason::EmptyList, message);
        }
        terms
    }

    /// Decodes one `source` or `operation` into a clause for each of its fields.
    fn decode_term(
        &self,
        entry: &Field<'_>,
        namespace: &str,
        diagnostics: &mut Diagnostics,
    ) -> Term {
        let field = entry.member(self.term);
        let mut term = Term::new();
        for &(positive, negative, attribute) in self.fields {
            for (negated, name) in [(false, positive), (true, negative)] {
                // An empty list sets no condition, like a missing field, so `decode` returns `None`
                // for it.
                if let Some(list) = field.get(name)
                    && let Some(values) = attribute.decode(&list, name, namespace, diagnostics)
                {
                    term.push(PolicyClause { negated, values });
                }
            }
        }

        // A term without clauses would match every request.
        if term.is_empty() {
            let message = format!("the {} must have at least one field", self.term);
            diagnostics.error(&field, Reason::EmptyMatch, message);
        }

        // Istio rejects this combination too.
        let is_named = |clause: &PolicyClause| {
            matches!(
                clause.values,
                ClauseValues::Namespaces(_) | ClauseValues::Principals(_)
            )
        };
        let is_account =
            |clause: &PolicyClause| matches!(clause.values, ClauseValues::ServiceAccounts(_));
        if term.iter().any(is_account) && term.iter().any(is_named) {
            let message = "serviceAccounts cannot be combined with namespaces or principals";
            diagnostics.error(&field, Reason::ConflictingFields, message);
        }
        term
    }
}

/// Decodes one entry of `when`.
fn decode_when(entry: &Field<'_>, namespace: &str, diagnostics: &mut Diagnostics) -> Term {
    let field = entry.member("key");
    let key = if field.is_null() {
        None
    } else {
        field.some_text(diagnostics)
    };
    // A missing key is reported below, as the unknown condition "".
    let key = key.unwrap_or_default();
    let Some(attribute) = when_attribute(key) else {
        // The error refuses the whole policy and clears its rules, so the empty term, which would
        // match every request, is never evaluated.
        let message = format!("unknown condition {}", quoted(key));
        diagnostics.error(&field, Reason::UnknownKey, message);
        return Term::new();
    };

    let mut term = Term::new();
    for (negated, name) in [(false, "values"), (true, "notValues")] {
        // An empty list sets no condition, like a missing field, so `decode` returns `None` for it.
        if let Some(list) = entry.get(name)
            && let Some(values) = attribute.decode(&list, key, namespace, diagnostics)
        {
            term.push(PolicyClause { negated, values });
        }
    }

    // A term without clauses would match every request.
    if term.is_empty() {
        let message = format!("{} needs values or notValues", quoted(key));
        diagnostics.error(&field, Reason::EmptyMatch, message);
    }
    term
}

impl Attribute {
    /// Parses the values in `field`, whose name or key is `name`. Returns `None` if it has no
    /// values.
    fn decode(
        self,
        field: &Field<'_>,
        name: &str,
        namespace: &str,
        diagnostics: &mut Diagnostics,
    ) -> Option<ClauseValues> {
        if field.items(diagnostics).len() == 0 {
            return None;
        }

        let text = |text: &str| Ok(text.to_owned());
        let account = |text: &str| service_account(text, namespace);
        Some(match self {
            Self::SourceIp => {
                ClauseValues::SourceIps(values(field, diagnostics, Reason::InvalidAddress, network))
            }
            Self::DestinationIp => {
                let networks = values(field, diagnostics, Reason::InvalidAddress, network);
                ClauseValues::DestinationIps(networks)
            }
            Self::DestinationPort => {
                let ports = values(field, diagnostics, Reason::InvalidPort, port);
                ClauseValues::DestinationPorts(ports)
            }
            Self::Namespace => {
                ClauseValues::Namespaces(values(field, diagnostics, Reason::InvalidValue, text))
            }
            Self::Principal => {
                ClauseValues::Principals(values(field, diagnostics, Reason::InvalidValue, text))
            }
            Self::ServiceAccount => {
                let accounts = values(field, diagnostics, Reason::InvalidServiceAccount, account);
                ClauseValues::ServiceAccounts(accounts)
            }
            Self::TrustDomain => {
                ClauseValues::TrustDomains(values(field, diagnostics, Reason::InvalidValue, text))
            }
            Self::Host
            | Self::Method
            | Self::Path
            | Self::Header
            | Self::RemoteIp
            | Self::TokenPrincipal
            | Self::Claim
            | Self::Unsupported => {
                let texts = values(field, diagnostics, Reason::InvalidValue, text);
                // An unsupported value does not make the policy invalid. `compile` warns, and
                // counts it against the client: it matches in a DENY rule, and never in an ALLOW
                // rule.
                let values = self.http_values(name, texts);
                ClauseValues::Http(name.into(), values.unwrap_or(HttpValues::Unsupported))
            }
        })
    }

    /// Returns why the value `text` matches no client. `denies` is the effect of a match.
    fn warning(self, text: &str, denies: bool) -> Option<(Reason, String)> {
        let bare = text.strip_prefix(SPIFFE_SCHEME).unwrap_or(text);
        let (is_possible, what, form) = match self {
            Self::Principal => (
                is_possible_principal(bare),
                "principal",
                "TRUST-DOMAIN/ns/NAMESPACE/sa/NAME, with * only at its start or end",
            ),
            Self::Namespace => (is_possible_name(text), "namespace", "one name in each item"),
            Self::ServiceAccount => (
                text.split('/')
                    .all(|name| name.is_empty() || is_possible_name(name)),
                "ServiceAccount",
                "NAME or NAMESPACE/NAME",
            ),
            _ => return None,
        };
        if denies && !is_possible {
            let message = format!(
                "no client can have the {what} {}, so the gateway denies all that the rule could \
                 cover: write {form}",
                quoted(text)
            );
            return Some((Reason::ImpossiblePrincipal, message));
        }

        if self != Self::Principal {
            return None;
        }
        let (_, principal) = text.rsplit_once(SPIFFE_SCHEME)?;
        let result = if denies {
            "only works here, not in Istio"
        } else {
            "never matches"
        };
        let message = format!(
            "a principal with {SPIFFE_SCHEME} {result}: write {}",
            quoted(principal)
        );
        Some((Reason::InvalidPrincipal, message))
    }

    /// Returns `None` if a waypoint cannot evaluate the attribute or one of its values.
    fn http_values(self, name: &str, texts: Vec<String>) -> Option<HttpValues> {
        let is_path =
            |text: &String| !text.contains(['{', '}']) || PathTemplate::parse(text).is_some();
        Some(match self {
            Self::Host => HttpValues::Hosts(texts),
            Self::Method => HttpValues::Methods(texts),
            Self::Path if texts.iter().all(is_path) => HttpValues::Paths(texts),
            Self::Header => match name.strip_prefix(HEADERS)?.strip_suffix(']')? {
                ":authority" => HttpValues::Hosts(texts),
                ":method" => HttpValues::Methods(texts),
                header => HttpValues::Header(header.parse().ok()?, texts),
            },
            Self::RemoteIp => HttpValues::RemoteIps(
                texts
                    .iter()
                    .map(|text| network(text).ok())
                    .collect::<Option<_>>()?,
            ),
            Self::TokenPrincipal => HttpValues::TokenPrincipals(texts),
            Self::Claim => HttpValues::Claim(claim_path(name)?, texts),
            _ => return None,
        })
    }
}

/// Splits a key such as `request.auth.claims[realm][roles]` into the path of the claim.
fn claim_path(key: &str) -> Option<Vec<Box<str>>> {
    let path = match key {
        "request.auth.audiences" => "aud",
        "request.auth.presenter" => "azp",
        _ => key.strip_prefix(CLAIMS)?.strip_suffix(']')?,
    };
    path.split("][")
        .map(|name| (!name.is_empty() && !name.contains(['[', ']'])).then(|| name.into()))
        .collect()
}

/// Parses the items of a list. Errors are reported with `reason`.
fn values<T>(
    list: &Field<'_>,
    diagnostics: &mut Diagnostics,
    reason: Reason,
    parse: impl Fn(&str) -> Result<T, &'static str>,
) -> Vec<T> {
    list.list(diagnostics, |item, diagnostics| {
        let text = item.some_text(diagnostics)?;
        match parse(text) {
            Ok(value) => Some(value),
            Err(why) => {
                // The shortened list is never evaluated, because any error refuses the policy.
                diagnostics.error(item, reason, format!("{} {why}", quoted(text)));
                None
            }
        }
    })
}

/// Parses an IP address, or a CIDR block that may have host bits set.
fn network(text: &str) -> Result<IpNet, &'static str> {
    // Istio accepts the zone of an IPv6 address, as in `fe80::1%eth0`, and ignores it.
    if let Some((address, zone)) = text.split_once('%')
        && let Ok(address) = address.parse::<Ipv6Addr>()
        && !zone.is_empty()
        && !zone.contains('/')
    {
        return Ok(IpAddr::V6(address).into());
    }

    if has_leading_zeros(text) {
        return Err("is not an IP address or CIDR block: remove the leading zeros");
    }

    let address = text.parse::<IpAddr>().map(IpNet::from);
    text.parse()
        .or(address)
        .map_err(|_| "is not an IP address or CIDR block")
}

/// Parses decimal digits without a sign. As in Istio, leading zeros are allowed.
fn port(text: &str) -> Result<u16, &'static str> {
    match text.parse() {
        Ok(port) if !text.starts_with('+') => Ok(port),
        _ => Err("is not a port number from 0 to 65535"),
    }
}

/// Parses `NAMESPACE/NAME`, or a `NAME` in the policy's namespace.
fn service_account(text: &str, namespace: &str) -> Result<(String, String), &'static str> {
    let (namespace, name) = text.split_once('/').unwrap_or((namespace, text));
    if name.is_empty()
        || namespace.contains('*')
        || name.contains(['/', '*'])
        || text.starts_with('/')
    {
        Err("is not of the form NAME or NAMESPACE/NAME")
    } else {
        Ok((namespace.into(), name.into()))
    }
}
