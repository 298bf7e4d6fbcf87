//! Workloads with so many policies that they share them in groups.

use super::*;

/// Builds policies that each match one port.
fn documents(
    namespace: &str,
    name: &str,
    selector: &str,
    action: &str,
    ports: std::ops::Range<u16>,
) -> String {
    let document = |port| {
        format!(
            "kind: AuthorizationPolicy\nmetadata: {{name: {name}{port}, namespace: {namespace}}}\nspec: {{action: {action}, \
             selector: {{matchLabels: {{{selector}}}}}, rules: [{{to: [{{operation: {{ports: ['{port}']}}}}]}}]}}\n---\n"
        )
    };
    ports.map(document).collect()
}

#[test]
fn shared_groups_decide_like_one_graph() {
    for count in [2, 90] {
        let yaml = [
            documents("istio-system", "mesh", "", "ALLOW", 100..100 + count),
            documents("foo", "namespace", "", "ALLOW", 200..200 + count),
            documents("foo", "app", "app: a", "ALLOW", 300..300 + count),
            documents(
                "foo",
                "other",
                "app: a, version: b",
                "ALLOW",
                400..400 + count,
            ),
            documents("istio-system", "deny", "app: a", "DENY", 101..102),
            documents("foo", "listed", "app: b", "DENY", 301..302),
        ];
        let policies = compiled(&yaml.concat());
        let listed = ["listed301", "app300"].map(|name| ObjectName::new("foo", name));
        let workload = policies.resolve(
            "foo",
            &policies.references("foo", &app_a(), &listed, Default::default()),
        );
        let allowed = |port: &u16| workload.decide(&connection(None, *port)).allowed;
        let ports: Vec<_> = [100, 101, 200, 201, 300, 301, 400]
            .into_iter()
            .filter(allowed)
            .collect();
        assert_eq!(ports, [100, 200, 201, 300], "{count}");
        assert_eq!(
            (workload.policies().count(), workload.dangling()),
            (3 * usize::from(count) + 2, &[][..])
        );
    }
}

#[test]
fn workloads_do_not_copy_large_groups() {
    let policies = compiled(&documents("foo", "app", "app: a", "ALLOW", 1..200));
    let first = &policies.authorizations()[&ObjectName::new("foo", "app1")];
    let before = Arc::strong_count(first);
    let workload = policies.workload("foo", &app_a());
    assert_eq!(
        (workload.policies().count(), Arc::strong_count(first)),
        (199, before)
    );
}
