use std::net::IpAddr;

use super::*;

#[test]
fn strings_are_compared_byte_by_byte() {
    let exact = StringMatch::Exact("foo".into());
    let prefix = StringMatch::Prefix("foo".into());
    let suffix = StringMatch::Suffix("foo".into());
    for (matcher, text, expected) in [
        (&exact, "foo", true),
        (&exact, "not", false),
        (&exact, "Foo", false),
        (&exact, "", false),
        (&prefix, "foobar", true),
        (&prefix, "foo", true),
        (&prefix, "notfoo", false),
        (&prefix, "", false),
        (&suffix, "barfoo", true),
        (&suffix, "foonot", false),
        (&suffix, "", false),
        (&StringMatch::Presence, "foo", true),
        (&StringMatch::Presence, "", false),
    ] {
        assert_eq!(matcher.matches(text), expected, "{matcher:?} {text:?}");
    }
}

#[test]
fn ipv4_mapped_networks_become_ipv4() {
    for (network, canonical) in [
        ("::ffff:10.0.0.1/128", "10.0.0.1/32"),
        ("::ffff:10.0.0.1/104", "10.0.0.1/8"),
        ("::ffff:0:0/96", "0.0.0.0/0"),
        ("::ffff:0:0/95", "::ffff:0:0/95"),
        ("2001:db8::/32", "2001:db8::/32"),
        ("10.0.0.1/8", "10.0.0.1/8"),
    ] {
        let canonical: IpNet = canonical.parse().unwrap();
        assert_eq!(
            canonical_network(network.parse().unwrap()),
            canonical,
            "{network}"
        );
    }
}

#[test]
fn a_policy_with_a_new_scope_is_removed_from_the_old_one() {
    let policy = |scope| {
        std::sync::Arc::new(MeshPolicy {
            name: ObjectName::new("foo", "p"),
            scope,
            action: MeshAction::Deny,
            groups: [MeshRuleGroup::default()].into(),
            dry_run: false,
        })
    };
    let any: IpAddr = [10, 0, 0, 1].into();
    let connection = ConnectionAttributes {
        principal: None,
        source: any,
        destination: any,
        port: 80,
    };
    let allowed = |scope, namespace: &str, keys: &[ObjectName]| {
        PolicySet::new([policy(scope)])
            .workload(namespace, keys)
            .decide(&connection)
            .allowed
    };
    assert!(!allowed(MeshPolicyScope::Global, "bar", &[]));
    assert!(!allowed(MeshPolicyScope::Namespace, "foo", &[]));
    assert!(allowed(MeshPolicyScope::Namespace, "bar", &[]));
    assert!(allowed(MeshPolicyScope::WorkloadSelector, "foo", &[]));
    assert!(!allowed(
        MeshPolicyScope::WorkloadSelector,
        "bar",
        &[ObjectName::new("foo", "p")]
    ));
}

#[test]
fn workloads_share_the_graph_of_a_large_policy() {
    let denying = |name, ports: std::ops::Range<u16>| {
        let values = AttributeValues::DestinationPorts(ports.collect());
        let matches = [MeshMatch {
            conditions: [MeshCondition {
                negated: false,
                values,
            }]
            .into(),
        }]
        .into();
        std::sync::Arc::new(MeshPolicy {
            name: ObjectName::new("foo", name),
            scope: MeshPolicyScope::Namespace,
            action: MeshAction::Deny,
            groups: [MeshRuleGroup {
                rules: [MeshRule { matches }].into(),
            }]
            .into(),
            dry_run: false,
        })
    };
    let large = denying("large", 1..1000);
    let set = PolicySet::new([large.clone(), denying("small", 999..1001)]);
    let workload = set.workload("foo", &[]);
    let any: IpAddr = [10, 0, 0, 1].into();
    let denied_by = |port| {
        let connection = ConnectionAttributes {
            principal: None,
            source: any,
            destination: any,
            port,
        };
        workload
            .decide(&connection)
            .policy
            .map(|policy| &*policy.name)
    };
    assert_eq!(
        [1, 999, 1000, 1001].map(denied_by),
        [Some("large"), Some("large"), Some("small"), None]
    );
    assert_eq!(workload.branches(), 3);
}

#[test]
fn a_request_that_takes_too_much_work_is_denied() {
    let name = http::HeaderName::from_static("a");
    let value = |number: usize| StringMatch::Exact(number.to_string().into());
    let matches = (0..20_000).map(|it| RequestMatch::Header {
        name: name.clone(),
        value: value(it),
        effect: MatchEffect::Denies,
    });
    let condition = MeshCondition {
        negated: false,
        values: AttributeValues::Request(matches.collect()),
    };
    let rule = MeshRule {
        matches: [MeshMatch {
            conditions: [condition].into(),
        }]
        .into(),
    };
    let deny = MeshPolicy::closed(ObjectName::new("a", "deny"), MeshPolicyScope::Global);
    let deny = MeshPolicy {
        groups: [MeshRuleGroup {
            rules: [rule].into(),
        }]
        .into(),
        ..deny
    };
    let policies = WorkloadPolicies::new([deny.into()]);
    let address = IpAddr::from([10, 0, 0, 1]);
    let connection = ConnectionAttributes {
        principal: None,
        source: address,
        destination: address,
        port: 80,
    };
    for (lines, expected) in [
        (1, (true, DecisionReason::NoAllowPolicy)),
        (30, (false, DecisionReason::Undecidable)),
    ] {
        let headers = (0..lines)
            .map(|_| {
                (
                    name.clone(),
                    "b".repeat(2000).parse::<http::HeaderValue>().unwrap(),
                )
            })
            .collect();
        let request = RequestAttributes {
            clients: [[10, 0, 0, 5].into()].into(),
            method: http::Method::GET,
            authority: "a".into(),
            path: RequestPath::new("/"),
            headers,
            claims: None,
        };
        let decision = policies.decide_request(&connection, Some(&request));
        assert_eq!((decision.allowed, decision.reason), expected);
    }
}
