//! `portcullis policy explain`: describes policies in plain English.

use portcullis_compile::mesh::policies::{CompiledPolicies, EffectiveMtls};
use portcullis_snapshot::mesh::policies::{
    AttributeValues, CONVERTED_PREFIX, MeshAction, MeshCondition, MeshMatch, MeshPolicy,
    MeshPolicyScope, MeshRule, MeshRuleGroup, STATIC_STRICT, StringMatch, WorkloadPolicies,
};
use portcullis_store::objects::{MtlsMode, PeerAuthentication, policy_document};
use serde_json::{Value, json};

use super::workload::SelectedWorkload;
use crate::output::EscapedText;

/// Describes which ports of `workload` require mTLS, and then which connections its policies allow.
pub(super) fn explain(
    policies: &CompiledPolicies,
    workload: &SelectedWorkload,
    applicable: &WorkloadPolicies,
) -> EscapedText {
    let mut out = EscapedText::from_iter([&*capitalised(&workload.to_string()), "", "Transport"]);
    let transport = policies.transport(&workload.namespace, &workload.labels);
    out.append(&describe_transport(&transport));

    out.line("");
    out.line("Authorization");
    let mut has_allow = false;
    for policy in applicable
        .policies()
        .filter(|policy| !is_in_transport_section(policies, policy))
    {
        // One enforced ALLOW policy turns the default from allow to deny.
        has_allow |= policy.action == MeshAction::Allow && !policy.dry_run;
        out.append(&describe_policy(policies, policy));
    }
    out.line(if has_allow {
        "  All other connections are denied."
    } else {
        "  There is no ALLOW policy: all other connections are accepted."
    });
    out
}

/// Returns the same information as [`explain`], for `--output json`.
pub(super) fn to_json(
    policies: &CompiledPolicies,
    workload: &SelectedWorkload,
    applicable: &WorkloadPolicies,
) -> Value {
    let transport = policies.transport(&workload.namespace, &workload.labels);
    let entry = |port: Option<u16>, strict: bool, source: Option<&PeerAuthentication>| {
        let source = source.map(|policy| policy.metadata.name.to_string());
        json!({ "port": port, "plaintext": !strict, "peer_authentication": source })
    };
    let ports = transport
        .ports()
        .map(|(policy, port, mode)| entry(Some(port), mode == MtlsMode::Strict, Some(policy)));
    // The last entry has no port, and applies to all others.
    let ports: Value = ports
        .chain([entry(None, transport.strict(), transport.base)])
        .collect();

    // Policies that were derived from PeerAuthentications are already covered by `transport`.
    let listed = applicable
        .policies()
        .filter(|policy| !is_in_transport_section(policies, policy));
    // As in Istio, any enforced ALLOW policy denies the connections that no ALLOW policy matches.
    let has_allow = applicable
        .policies()
        .any(|policy| policy.action == MeshAction::Allow && !policy.dry_run);
    let name = workload.name.as_ref().map(|name| &name.name);
    json!({
        "workload": { "namespace": workload.namespace, "name": name, "labels": workload.labels },
        "transport": ports,
        "policies": listed.map(|policy| policy_document::to_value(policy)).collect::<Value>(),
        "allowed_by_default": !has_allow,
    })
}

/// Returns one line for each port that has its own mode, and one for all other ports.
fn describe_transport(transport: &EffectiveMtls<'_>) -> EscapedText {
    let line = |ports: &str, is_strict: bool, reason: &str| {
        let accepts = if is_strict {
            "mTLS only"
        } else {
            "mTLS and plaintext"
        };
        format!("  {ports:<16} {accepts:<19} {reason}")
    };

    let mut out = EscapedText::default();
    for (policy, port, port_mode) in transport.ports() {
        let field = format!("spec.portLevelMtls.{port} {}", mode(port_mode));
        let is_strict = port_mode == MtlsMode::Strict;
        out.line(line(
            &format!("port {port}"),
            is_strict,
            &mode_origin(policy, &field),
        ));
    }

    let reason = match transport.base {
        Some(policy) => mode_origin(policy, &format!("spec.mtls.mode {}", mode(policy.mode))),
        None => "no PeerAuthentication sets a mode; PERMISSIVE is the default".into(),
    };
    let ports = if out.is_empty() {
        "every port"
    } else {
        "any other port"
    };
    out.line(line(ports, transport.strict(), &reason));
    out
}

fn mode_origin(policy: &PeerAuthentication, field: &str) -> String {
    let refused = if policy.refused {
        " (invalid, applied as STRICT)"
    } else {
        ""
    };
    format!(
        "PeerAuthentication {}, {field}{refused}",
        policy.metadata.name
    )
}

fn mode(mode: MtlsMode) -> &'static str {
    match mode {
        MtlsMode::Unset => "UNSET",
        MtlsMode::Disable => "DISABLE",
        MtlsMode::Permissive => "PERMISSIVE",
        MtlsMode::Strict => "STRICT",
    }
}

/// Whether `policy` was converted from PeerAuthentications, which the "Transport" section already
/// covers.
fn is_in_transport_section(policies: &CompiledPolicies, policy: &MeshPolicy) -> bool {
    let converted =
        *policy.name.name == *STATIC_STRICT || policy.name.name.starts_with(CONVERTED_PREFIX);
    converted && policies.authorizations().contains_key(&policy.name)
}

/// Returns a heading for one policy, and a line for each kind of connection that it matches.
fn describe_policy(policies: &CompiledPolicies, policy: &MeshPolicy) -> EscapedText {
    // A policy that wasn't compiled here was given as an already compiled document.
    let kind = if policies.authorizations().contains_key(&policy.name) {
        "AuthorizationPolicy"
    } else {
        "Authorization document"
    };
    let scope = match policy.scope {
        MeshPolicyScope::Global => "the whole mesh",
        MeshPolicyScope::Namespace => "its namespace",
        MeshPolicyScope::WorkloadSelector => "selected workloads",
    };
    let note = match (policies.is_refused(&policy.name), policy.dry_run) {
        (true, _) => "; invalid, denies all connections",
        (false, true) => "; dry run, not enforced",
        (false, false) => "",
    };

    let mut out = EscapedText::from_line(format!(
        "  {} by {kind} {}, for {scope}{note}",
        policy.action, policy.name
    ));

    // A policy matches if any of its groups does, so one without groups never matches.
    if policy.groups.is_empty() {
        out.line("    no connection");
    }
    for group in &policy.groups {
        out.line(format!("    {}", describe_group(policy.action, group)));
    }
    out
}

fn describe_group(action: MeshAction, group: &MeshRuleGroup) -> String {
    // A match without conditions stands for HTTP attributes, which count against the client.
    let is_for_http = |one: &MeshMatch| one.conditions.is_empty();
    let never = |rule: &MeshRule| !rule.matches.is_empty() && rule.matches.iter().all(is_for_http);
    if action == MeshAction::Allow && group.rules.iter().any(never) {
        return "no connection: a rule requires HTTP attributes, which transport policies do not \
                support"
            .into();
    }

    let restricts =
        |rule: &&MeshRule| action == MeshAction::Allow || !rule.matches.iter().any(is_for_http);
    let rules: Vec<String> = group
        .rules
        .iter()
        .filter(restricts)
        .map(describe_rule)
        .collect();
    if rules.is_empty() {
        "any connection".into()
    } else {
        format!("connections where {}", rules.join(", and "))
    }
}

fn describe_rule(rule: &MeshRule) -> String {
    let possible = rule.matches.iter().filter(|one| !one.conditions.is_empty());
    let matches: Vec<String> = possible.map(describe_match).collect();
    match &*matches {
        [] => "anything holds".into(),
        [only] => only.clone(),
        _ => format!("({})", matches.join(", or ")),
    }
}

fn describe_match(one: &MeshMatch) -> String {
    let conditions: Vec<String> = one.conditions.iter().map(describe_condition).collect();
    conditions.join(" and ")
}

/// Formats a condition as a clause, such as "the port is neither 80 nor 443".
fn describe_condition(condition: &MeshCondition) -> String {
    let (attribute, values) = match &condition.values {
        AttributeValues::SourceIps(networks) => ("the source address", words(networks)),
        AttributeValues::DestinationIps(networks) => ("the destination address", words(networks)),
        AttributeValues::DestinationPorts(ports) => ("the port", words(ports)),
        AttributeValues::Namespaces(texts) => (
            "the peer's namespace",
            texts.iter().map(describe_text).collect(),
        ),
        AttributeValues::Principals(texts) => (
            "the peer's principal",
            texts.iter().map(describe_text).collect(),
        ),
        AttributeValues::TrustDomains(texts) => (
            "the peer's trust domain",
            texts.iter().map(describe_text).collect(),
        ),
        AttributeValues::Request(matches) => ("the request", words(matches)),
        AttributeValues::ServiceAccounts(accounts) => (
            "the peer's service account",
            accounts
                .iter()
                .map(|account| format!("{}/{}", account.namespace, account.name))
                .collect(),
        ),
    };

    match (condition.negated, &*values) {
        (false, _) => format!("{attribute} is {}", values.join(" or ")),
        (true, [only]) => format!("{attribute} is not {only}"),
        (true, _) => format!("{attribute} is neither {}", values.join(" nor ")),
    }
}

fn words<T: ToString>(values: &[T]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

fn describe_text(text: &StringMatch) -> String {
    match text {
        StringMatch::Exact(text) => text.to_string(),
        StringMatch::Prefix(text) => format!("{text}…"),
        StringMatch::Suffix(text) => format!("…{text}"),
        StringMatch::Presence => "known".into(),
    }
}

fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .map(|first| first.to_ascii_uppercase())
        .into_iter()
        .chain(letters)
        .collect()
}
