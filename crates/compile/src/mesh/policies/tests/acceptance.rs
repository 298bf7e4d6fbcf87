//! AuthorizationPolicy: enforced rules, the status for unsupported rules, and invalid policies.

use super::*;

fn policy(spec: &str) -> String {
    format!("kind: AuthorizationPolicy\nmetadata: {{name: p, namespace: foo}}\nspec: {spec}\n")
}

fn acceptance(spec: &str) -> Option<Acceptance> {
    compiled(&policy(spec)).acceptances.into_values().next()
}

#[test]
fn the_status_describes_which_parts_are_enforced() {
    const HTTP: &str = "ztunnel does not support HTTP attributes (found: methods). In ambient mode you must use \
                        a waypoint proxy to enforce HTTP rules. ";
    const ALLOW: &str = "Within an ALLOW policy, rules matching HTTP attributes are omitted. This will be more \
                         restrictive than requested.";
    const DENY: &str = "In a DENY policy they match every connection, so a rule that has only HTTP attributes \
                        closes the ambient pods to all clients. To deny only those requests, give the policy \
                        targetRefs to a Service with a waypoint, and no selector.";
    let l4 = "{to: [{operation: {ports: ['80']}}]}";
    let l7 = "{to: [{operation: {methods: [GET]}}]}";
    let mixed = "{to: [{operation: {ports: ['80'], methods: [GET]}}]}";
    let from_and_methods =
        "{from: [{source: {namespaces: [a]}}], to: [{operation: {methods: [GET]}}]}";
    for (action, rules, tail) in [
        ("ALLOW", l7.to_owned(), ALLOW),
        ("ALLOW", format!("{l7}, {l4}"), ALLOW),
        ("DENY", l7.to_owned(), DENY),
        ("DENY", mixed.to_owned(), DENY),
        ("DENY", format!("{l7}, {l4}"), DENY),
        ("DENY", format!("{{}}, {l7}"), DENY),
        ("DENY", from_and_methods.to_owned(), DENY),
    ] {
        let acceptance = acceptance(&format!("{{action: {action}, rules: [{rules}]}}")).unwrap();
        assert!(acceptance.accepted, "{action} {rules}");
        assert_eq!(
            acceptance.reason,
            Some(Reason::UnsupportedValue),
            "{action} {rules}"
        );
        assert_eq!(
            acceptance.message,
            format!("{HTTP}{tail}"),
            "{action} {rules}"
        );
    }
    for action in ["ALLOW", "DENY"] {
        let acceptance = acceptance(&format!("{{action: {action}, rules: [{l4}]}}")).unwrap();
        assert_eq!(
            (
                acceptance.accepted,
                acceptance.reason,
                acceptance.message.as_str()
            ),
            (true, None, "")
        );
    }
    for (action, spec) in [
        ("AUDIT", "{action: AUDIT}"),
        ("CUSTOM", "{action: CUSTOM, provider: {name: x}}"),
    ] {
        let acceptance = acceptance(spec).unwrap();
        assert_eq!(
            (acceptance.accepted, acceptance.reason),
            (false, Some(Reason::UnsupportedValue))
        );
        assert_eq!(
            acceptance.message,
            format!("ztunnel does not support the {action} action")
        );
        assert!(compiled(&policy(spec)).authorizations().is_empty());
    }
    let targeted = policy("{targetRef: {kind: Gateway, group: g, name: w}, rules: [{}]}");
    assert!(compiled(&targeted).acceptances.is_empty());
    assert!(compiled(&targeted).authorizations().is_empty());
}

#[test]
fn a_deny_rule_loses_its_http_condition() {
    let spec = "{action: DENY, rules: [{from: [{source: {principals: ['*']}}], when: [{key: connection.sni, values: [a]}]}]}";
    let policies = compiled(&policy(spec));
    assert!(
        policies
            .acceptances
            .values()
            .next()
            .unwrap()
            .message
            .contains("match every connection")
    );
    let peer = id("cluster.local/ns/app/sa/web");
    let workload = policies.workload("foo", &app_a());
    assert!(!workload.decide(&connection(Some(&peer), 80)).allowed);
    assert!(workload.decide(&connection(None, 80)).allowed);
}

#[test]
fn http_attributes_are_listed_once_in_order() {
    let spec = "{rules: [{to: [{operation: {paths: [/a], notMethods: [GET], methods: [PUT]}}, {operation: {paths: [/b]}}],
        when: [{key: 'request.headers[x]', values: [a]}]}]}";
    let message = acceptance(spec).unwrap().message;
    assert!(
        message.contains("(found: methods, notMethods, paths, request.headers[x])"),
        "{message}"
    );
}

#[test]
fn invalid_policies_deny_all_connections() {
    let from = |source: &str| format!("{{rules: [{{from: [{{source: {source}}}]}}]}}");
    let to = |operation: &str| format!("{{rules: [{{to: [{{operation: {operation}}}]}}]}}");
    let when = |when: &str| format!("{{rules: [{{when: [{when}]}}]}}");
    let source = "spec.rules[0].from[0].source";
    let operation = "spec.rules[0].to[0].operation";
    for (spec, field, reason) in [
        (
            to("{ports: [http]}"),
            format!("{operation}.ports[0]"),
            "InvalidPort",
        ),
        (
            to("{ports: ['80', '65536']}"),
            format!("{operation}.ports[1]"),
            "InvalidPort",
        ),
        (
            to("{notPorts: ['-1']}"),
            format!("{operation}.notPorts[0]"),
            "InvalidPort",
        ),
        (
            to("{ports: [80]}"),
            format!("{operation}.ports[0]"),
            "InvalidValue",
        ),
        (
            to("{ports: '80'}"),
            format!("{operation}.ports"),
            "InvalidValue",
        ),
        (to("{}"), operation.to_owned(), "EmptyMatch"),
        (
            to("{port: ['80']}"),
            format!("{operation}.port"),
            "UnknownField",
        ),
        (
            from("{ipBlocks: [10.0.0.0/33]}"),
            format!("{source}.ipBlocks[0]"),
            "InvalidAddress",
        ),
        (
            from("{ipBlocks: [10.0.0]}"),
            format!("{source}.ipBlocks[0]"),
            "InvalidAddress",
        ),
        (
            from("{principals: ['']}"),
            format!("{source}.principals[0]"),
            "InvalidValue",
        ),
        (from("{principals: []}"), source.to_owned(), "EmptyMatch"),
        (
            from("{serviceAccounts: [a], namespaces: [b]}"),
            source.to_owned(),
            "ConflictingFields",
        ),
        (
            from("{serviceAccounts: [a], notPrincipals: [b]}"),
            source.to_owned(),
            "ConflictingFields",
        ),
        (
            from("{serviceAccounts: [a/b/c]}"),
            format!("{source}.serviceAccounts[0]"),
            "InvalidServiceAccount",
        ),
        (
            "{rules: [{from: []}]}".into(),
            "spec.rules[0].from".into(),
            "EmptyList",
        ),
        (
            "{rules: [{from: [{}]}]}".into(),
            source.to_owned(),
            "EmptyMatch",
        ),
        (
            "{rules: [{form: []}]}".into(),
            "spec.rules[0].form".into(),
            "UnknownField",
        ),
        ("{rules: {}}".into(), "spec.rules".into(), "InvalidValue"),
        (
            "{rules: [null]}".into(),
            "spec.rules[0]".into(),
            "InvalidValue",
        ),
        (
            "{rules: [{from: [null]}]}".into(),
            "spec.rules[0].from[0]".into(),
            "InvalidValue",
        ),
        (
            "{rules: [{when: [null]}]}".into(),
            "spec.rules[0].when[0]".into(),
            "InvalidValue",
        ),
        (
            to("{ports: [null]}"),
            format!("{operation}.ports[0]"),
            "InvalidValue",
        ),
        (
            from("{notPrincipals: [a, null]}"),
            format!("{source}.notPrincipals[1]"),
            "InvalidValue",
        ),
        (
            when("{key: source.ip, notValues: [null]}"),
            "spec.rules[0].when[0].notValues[0]".into(),
            "InvalidValue",
        ),
        (
            when("{key: source.name, values: [a]}"),
            "spec.rules[0].when[0].key".into(),
            "UnknownKey",
        ),
        (
            when("{key: source.ip}"),
            "spec.rules[0].when[0].key".into(),
            "EmptyMatch",
        ),
        (
            when("{key: source.ip, values: [a]}"),
            "spec.rules[0].when[0].values[0]".into(),
            "InvalidAddress",
        ),
        (
            when("{values: [a]}"),
            "spec.rules[0].when[0].key".into(),
            "UnknownKey",
        ),
        (
            "{action: REFUSE, rules: [{}]}".into(),
            "spec.action".into(),
            "InvalidAction",
        ),
        (
            "{provider: {name: x}}".into(),
            "spec.provider".into(),
            "InvalidProvider",
        ),
        (
            "{selector: {matchLabels: {app: a}}, targetRefs: [{kind: Gateway}]}".into(),
            "spec".into(),
            "ConflictingTargets",
        ),
    ] {
        for action in ["ALLOW", "DENY"] {
            let spec = if spec.starts_with("{action") {
                spec.clone()
            } else {
                format!("{{action: {action}, {}", &spec[1..])
            };
            let (_, authorization, diagnostics) = decode(&policy(&spec));
            let diagnostic = diagnostics
                .first()
                .unwrap_or_else(|| panic!("{spec}: nothing found"));
            assert_eq!(
                (&diagnostic.field, diagnostic.reason.as_str()),
                (&field, reason),
                "{spec}: {diagnostics:?}"
            );
            assert!(authorization[0].refused, "{spec}");
            let policies = compile_policies(&MeshSettings::default(), &[], &authorization);
            if authorization[0].targets.is_some() {
                continue;
            }
            assert!(policies.is_refused(&authorization[0].metadata.name));
            assert!(!policies.acceptances.values().next().unwrap().accepted);
            let peer = id("td/ns/a/sa/b");
            for principal in [None, Some(&peer)] {
                assert!(
                    !policies
                        .workload("foo", &app_a())
                        .decide(&connection(principal, 80))
                        .allowed,
                    "{spec}"
                );
            }
            assert!(
                policies
                    .workload("bar", &app_a())
                    .decide(&connection(None, 80))
                    .allowed,
                "{spec}"
            );
        }
    }
}

#[test]
fn a_principal_with_a_scheme_warns_and_only_matches_to_deny() {
    let peer = id("td/ns/a/sa/b");
    for (rule, field, is_negated) in [
        (
            "from: [{source: {principals: LIST}}]",
            "from[0].source.principals",
            false,
        ),
        (
            "from: [{source: {notPrincipals: LIST}}]",
            "from[0].source.notPrincipals",
            true,
        ),
        (
            "when: [{key: source.principal, values: LIST}]",
            "when[0].values",
            false,
        ),
        (
            "when: [{key: source.principal, notValues: LIST}]",
            "when[0].notValues",
            true,
        ),
    ] {
        let rule = rule.replace("LIST", "['spiffe://td/ns/a/sa/b']");
        for (action, denies) in [("ALLOW", is_negated), ("DENY", !is_negated)] {
            let yaml = policy(&format!("{{action: {action}, rules: [{{{rule}}}]}}"));
            let (_, _, diagnostics) = decode(&yaml);
            let [warning] = &diagnostics[..] else {
                panic!("{yaml}: {diagnostics:?}");
            };
            assert_eq!(warning.field, format!("spec.rules[0].{field}[0]"));
            let result = if denies {
                "only works here, not in Istio"
            } else {
                "never matches"
            };
            assert_eq!(
                warning.message(),
                format!("a principal with spiffe:// {result}: write \"td/ns/a/sa/b\"")
            );

            let workload = compiled(&yaml).workload("foo", &app_a());
            let decision = workload.decide(&connection(Some(&peer), 80));
            assert!(!decision.allowed, "{yaml}");
        }
    }
}

#[test]
fn many_principals_with_a_scheme_leave_a_policy_valid() {
    let principals = ["'spiffe://td/ns/a/sa/b'"; 250].join(", ");
    let rule = format!("{{from: [{{source: {{principals: [{principals}]}}}}]}}");
    let (_, policies, _) = decode(&policy(&format!("{{action: DENY, rules: [{rule}]}}")));
    assert!(!policies[0].refused);
}

#[test]
fn leading_zeros_and_address_zones_are_read_as_in_istio() {
    let rules = |port: &str, address: &str| {
        let (_, policies, diagnostics) = decode(&policy(&format!(
            "{{rules: [{{to: [{{operation: {{ports: ['{port}']}}}}], \
             from: [{{source: {{ipBlocks: ['{address}']}}}}]}}]}}"
        )));
        diagnostics.is_empty().then(|| policies[0].rules.clone())
    };
    assert_eq!(
        rules("080", "fe80::1%eth0").unwrap(),
        rules("80", "fe80::1").unwrap()
    );
    assert_eq!(rules("+80", "fe80::1"), None);
    for address in ["fe80::1%", "fe80::%eth0/64", "10.0.0.1%eth0"] {
        assert_eq!(rules("80", address), None, "{address}");
    }
}

#[test]
fn policies_apply_by_namespace_and_selector() {
    let deny = |name: &str, namespace: &str, selector: &str| {
        format!(
            "---\nkind: AuthorizationPolicy\nmetadata: {{name: {name}, namespace: {namespace}}}\n\
             spec: {{{selector}action: DENY, rules: [{{}}]}}\n"
        )
    };
    let selector = "selector: {matchLabels: {app: a}}, ";
    let empty = "selector: {matchLabels: {}}, ";
    for (name, yaml, in_foo, unselected, in_bar) in [
        ("namespace", deny("p", "foo", ""), false, false, true),
        (
            "empty selector",
            deny("p", "foo", empty),
            false,
            false,
            true,
        ),
        ("selector", deny("p", "foo", selector), false, true, true),
        ("mesh", deny("p", "istio-system", ""), false, false, false),
        (
            "mesh, empty selector",
            deny("p", "istio-system", empty),
            false,
            false,
            false,
        ),
        (
            "mesh, selector",
            deny("p", "istio-system", selector),
            false,
            true,
            false,
        ),
    ] {
        let policies = compiled(&yaml);
        let allowed = |namespace: &str, labels: &BTreeMap<String, String>| {
            policies
                .workload(namespace, labels)
                .decide(&connection(None, 80))
                .allowed
        };
        assert_eq!(allowed("foo", &app_a()), in_foo, "{name}");
        assert_eq!(
            allowed("foo", &labels(&[("app", "b")])),
            unselected,
            "{name}"
        );
        assert_eq!(allowed("bar", &app_a()), in_bar, "{name}");
    }
}

#[test]
fn aliases_of_the_trust_domain_are_equivalent() {
    let (_, authorization, diagnostics) = decode(&policy(
        "{rules: [{from: [{source: {principals: [cluster.local/ns/a/sa/x, new/ns/b/sa/*, other/ns/c/sa/x, '*/ns/d/sa/x',
            cluster.local/ns/e, cluster.local/ns/g/*], notPrincipals: [old/ns/f/sa/x, 'older/*', 'other/*'], trustDomains: [old, other]}}]}]}",
    ));
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
    let mesh = MeshSettings {
        trust_domain: "new".into(),
        trust_domain_aliases: vec!["old".into(), "new".into(), "older".into()],
        ..MeshSettings::default()
    };
    let policies = compile_policies(&mesh, &[], &authorization);
    let document = policy_document::to_value(policies.authorizations().values().next().unwrap());
    let one = &document["groups"][0]["rules"][0]["matches"][0];
    let texts = |field: &str| -> Vec<String> {
        let values = one[field].as_array().unwrap().iter();
        values
            .map(|value| {
                value
                    .as_object()
                    .unwrap()
                    .values()
                    .next()
                    .unwrap()
                    .as_str()
                    .unwrap()
                    .into()
            })
            .collect()
    };
    assert_eq!(
        texts("principals"),
        [
            "new/ns/a/sa/x",
            "old/ns/a/sa/x",
            "older/ns/a/sa/x",
            "new/ns/b/sa/",
            "old/ns/b/sa/",
            "older/ns/b/sa/",
            "other/ns/c/sa/x",
            "/ns/d/sa/x",
            "cluster.local/ns/e",
            "new/ns/g/",
            "old/ns/g/",
            "older/ns/g/",
        ]
    );
    assert_eq!(
        texts("notPrincipals"),
        [
            "new/ns/f/sa/x",
            "old/ns/f/sa/x",
            "older/ns/f/sa/x",
            "new/",
            "old/",
            "older/",
            "other/"
        ]
    );
    assert_eq!(texts("trustDomains"), ["new", "old", "older", "other"]);
}

#[test]
fn dry_run_policies_are_counted_but_not_enforced() {
    for (value, tried) in [
        ("true", true),
        ("1", true),
        ("false", false),
        ("", false),
        ("maybe", false),
    ] {
        let yaml = format!(
            "kind: AuthorizationPolicy\n\
             metadata: {{name: p, namespace: foo, annotations: {{istio.io/dry-run: '{value}'}}}}\n\
             spec: {{action: DENY, rules: [{{}}]}}\n"
        );
        let (_, _, diagnostics) = decode(&yaml);
        assert_eq!(diagnostics.len(), usize::from(value == "maybe"), "{value}");
        let workload = compiled(&yaml).workload("foo", &app_a());
        assert_eq!(
            workload.decide(&connection(None, 80)).allowed,
            tried,
            "{value}"
        );
        let counted: Vec<_> = workload
            .dry_run(&connection(None, 80))
            .map(|(_, matches)| matches)
            .collect();
        assert_eq!(counted, if tried { vec![true] } else { vec![] }, "{value}");
    }
}

#[test]
fn a_deny_policy_without_rules_is_reported() {
    let (_, authorization, diagnostics) = decode(&policy("{action: DENY}"));
    assert_eq!(diagnostics[0].reason.as_str(), "NoRules");
    assert!(!authorization[0].refused);
    assert!(
        compiled(&policy("{action: DENY}"))
            .workload("foo", &app_a())
            .decide(&connection(None, 80))
            .allowed
    );
}

#[test]
fn a_misspelled_action_key_makes_the_policy_invalid() {
    let (_, authorization, diagnostics) = decode(&policy("{acton: DENY, rules: [{}]}"));
    assert!(authorization[0].refused && authorization[0].rules.is_empty());
    assert!(diagnostics.iter().any(|it| it.field == "spec.acton"));
}

#[test]
fn unknown_action_denies_what_another_policy_allows() {
    for action in ["action: DENI", "action: [DENY]", "action: ''"] {
        let (_, mut authorization, _) = decode(&policy(&format!("{{{action}, rules: [{{}}]}}")));
        let (_, mut allowing, _) = decode(&policy("{rules: [{}]}"));
        allowing[0].metadata.name = portcullis_store::objects::ObjectName::new("foo", "allowing");
        authorization.append(&mut allowing);

        let policies = compile_policies(&MeshSettings::default(), &[], &authorization);
        let workload = policies.workload("foo", &app_a());
        assert!(!workload.decide(&connection(None, 80)).allowed, "{action}");
    }
}
