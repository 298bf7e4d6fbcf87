use std::future::poll_fn;

use portcullis_certs::testing::certificates::Authority;
use portcullis_snapshot::mesh::policies::{
    AttributeValues, MeshAction, MeshCondition, MeshMatch, MeshPolicy, MeshPolicyScope, MeshRule,
    MeshRuleGroup, PolicySet, STATIC_STRICT, StringMatch, WorkloadPolicies,
};
use portcullis_snapshot::mesh::workloads::DestinationWorkload;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use portcullis_snapshot::mesh::workloads::AddressedService;

use super::*;

const NAMESPACE: &str = "app";
/// The time only matters for client certificates.
const NOW: Timestamp = Timestamp::EPOCH;

/// Returns a snapshot with two workloads: 10.0.0.1, which can be `strict`, and 10.0.0.2.
fn snapshot(change_count: u64, strict: bool) -> Snapshot {
    let mut snapshot = portcullis_snapshot::testing::snapshot();
    snapshot.workloads.change_count = change_count;
    for (address, strict) in [("10.0.0.1", strict), ("10.0.0.2", false)] {
        let policies = WorkloadPolicies::new(strict.then(no_plaintext));
        snapshot
            .workloads
            .by_address
            .insert(address.parse().unwrap(), [workload(policies)].into());
    }
    snapshot
}

/// Denies clients without an identity, like the `STRICT` mode.
fn no_plaintext() -> Arc<MeshPolicy> {
    let values = AttributeValues::Principals([StringMatch::Presence].into());
    let conditions = [MeshCondition {
        negated: true,
        values,
    }]
    .into();
    let rule = MeshRule {
        matches: [MeshMatch { conditions }].into(),
    };
    Arc::new(MeshPolicy {
        name: ObjectName::new("istio-system", STATIC_STRICT),
        scope: MeshPolicyScope::WorkloadSelector,
        action: MeshAction::Deny,
        groups: [MeshRuleGroup {
            rules: [rule].into(),
        }]
        .into(),
        dry_run: false,
    })
}

fn workload(policies: WorkloadPolicies) -> DestinationWorkload {
    let policies = Arc::new(policies);
    DestinationWorkload {
        pod: None,
        principal: None,
        host_network: false,
        hbone: false,
        policies,
    }
}

fn plain() -> ExchangePeer {
    ExchangePeer {
        source: [192, 0, 2, 1].into(),
        origin: ExchangeOrigin::Public,
        client: None,
        connection: None,
    }
}

fn authorize(
    guard: &ExchangeGuard,
    snapshot: &Snapshot,
    address: &str,
) -> Result<PolicyDecision, MeshDenial> {
    guard.authorize(snapshot, address.parse().unwrap(), &NAMESPACE.into(), None)
}

async fn is_denied(guard: &ExchangeGuard) -> bool {
    poll_fn(|cx| Poll::Ready(guard.poll_denied(cx).is_ready())).await
}

#[tokio::test]
async fn policy_changes_close_denied_exchanges_only() {
    let registry = ExchangeRegistry::default();
    let (first, twin, other) = (
        registry.register(plain()),
        registry.register(plain()),
        registry.register(plain()),
    );
    let authenticated = registry.register(ExchangePeer {
        client: Some(Rc::new(MeshClient::new(
            SpiffeId::parse("spiffe://cluster.local/ns/app/sa/web").unwrap(),
            &[],
        ))),
        ..plain()
    });
    let open = snapshot(1, false);
    for guard in [&first, &twin, &authenticated] {
        assert!(authorize(guard, &open, "10.0.0.1:8080").is_ok());
    }
    assert!(authorize(&other, &open, "10.0.0.2:8080").is_ok());
    drop(twin);
    registry.reauthorize(&open, NOW);
    assert!(!is_denied(&first).await);

    registry.reauthorize(
        &Snapshot {
            revision: 2,
            ..snapshot(1, true)
        },
        NOW,
    );
    assert!(
        !is_denied(&first).await,
        "only a new change count causes work"
    );
    registry.reauthorize(&snapshot(2, true), NOW);
    assert!(
        is_denied(&first).await,
        "independent of the dropped exchange"
    );
    assert!(!is_denied(&other).await);
    assert!(!is_denied(&authenticated).await);
    drop((first, other, authenticated));
    assert!(registry.0.exchanges.borrow().is_empty());
}

#[tokio::test]
async fn reauthorization_wakes_denied_exchanges() {
    let registry = ExchangeRegistry::default();
    let guard = registry.register(plain());
    authorize(&guard, &snapshot(1, false), "10.0.0.1:80").unwrap();
    let strict = snapshot(2, true);
    tokio::join!(poll_fn(|cx| guard.poll_denied(cx)), async {
        registry.reauthorize(&strict, NOW)
    });
}

#[test]
fn keeps_exchanges_without_an_endpoint() {
    let registry = ExchangeRegistry::default();
    let guard = registry.register(plain());
    registry.reauthorize(&snapshot(1, true), NOW);
    assert_eq!(
        authorize(&guard, &snapshot(1, true), "10.0.0.1:80")
            .unwrap_err()
            .reason,
        DecisionReason::Denied
    );
}

#[test]
fn counts_decisions_of_policies() {
    let registry = ExchangeRegistry::default();
    let guard = registry.register(plain());
    let strict = snapshot(1, true);
    for address in ["10.0.0.1:80", "10.0.0.1:80", "10.0.0.2:80"] {
        let _ = authorize(&guard, &strict, address);
    }
    let stats = PolicyStats::default();
    registry.flush(&stats);
    let policy = ObjectName::new("istio-system", STATIC_STRICT);
    assert_eq!(stats.read(), [(Some(policy), "denied", 2)]);
    registry.flush(&stats);
    assert_eq!(stats.read()[0].2, 2, "nothing is counted twice");
}

#[test]
fn denies_service_addresses_with_policies() {
    let registry = ExchangeRegistry::default();
    let guard = registry.register(plain());
    let mut open = snapshot(1, false);
    let service = "10.96.0.1".parse().unwrap();
    open.workloads.services.insert(
        service,
        [AddressedService {
            namespace: "shop".into(),
            endpoints: Box::default(),
        }]
        .into(),
    );
    assert!(
        authorize(&guard, &open, "10.96.0.1:80").is_ok(),
        "there are no policies"
    );
    let mut guarded = open.clone();
    guarded
        .workloads
        .by_namespace
        .insert("shop".into(), Arc::default());
    assert_eq!(
        authorize(&guard, &guarded, "10.96.0.1:80")
            .unwrap_err()
            .reason,
        DecisionReason::Undecidable
    );
    assert!(guarded.workloads.may_guard(service));
    assert!(!guarded.workloads.may_guard("10.96.0.2".parse().unwrap()));
    assert!(
        snapshot(1, true)
            .workloads
            .may_guard("10.0.0.1".parse().unwrap())
    );
    assert!(!open.workloads.may_guard("10.0.0.1".parse().unwrap()));
}

#[test]
fn counts_dry_run_results_without_enforcing_them() {
    let registry = ExchangeRegistry::default();
    let guard = registry.register(plain());
    let mut tried = snapshot(1, false);
    let policy = Arc::new(MeshPolicy {
        name: ObjectName::new(NAMESPACE, "tried"),
        scope: MeshPolicyScope::Namespace,
        action: MeshAction::Deny,
        groups: [MeshRuleGroup::default()].into(),
        dry_run: true,
    });
    let workload = workload(WorkloadPolicies::new([policy]));
    tried
        .workloads
        .by_address
        .insert([10, 0, 0, 1].into(), [workload].into());
    for _ in 0..2 {
        assert!(authorize(&guard, &tried, "10.0.0.1:80").is_ok());
    }
    let stats = PolicyStats::default();
    registry.flush(&stats);
    let said = DryRunResult {
        policy: ObjectName::new(NAMESPACE, "tried"),
        action: "DENY",
        matches: true,
    };
    assert_eq!(stats.read_dry_run(), [(said, 2)].into());
}

#[test]
fn a_missing_strict_policy_denies_plaintext() {
    let registry = ExchangeRegistry::default();
    let mut dangling = snapshot(1, false);
    let key = ObjectName::new("istio-system", STATIC_STRICT);
    let policies = PolicySet::default().workload(NAMESPACE, &[key]);
    assert_eq!(policies.dangling().len(), 1);
    let workload = workload(policies);
    dangling
        .workloads
        .by_address
        .insert([10, 0, 0, 1].into(), [workload].into());
    let anonymous = registry.register(plain());
    let denial = authorize(&anonymous, &dangling, "10.0.0.1:80").unwrap_err();
    assert_eq!(denial.reason, DecisionReason::DanglingStrict);
    let id = SpiffeId::parse("spiffe://cluster.local/ns/app/sa/web").unwrap();
    let known = registry.register(ExchangePeer {
        client: Some(Rc::new(MeshClient::new(id, &[]))),
        ..plain()
    });
    assert!(authorize(&known, &dangling, "10.0.0.1:80").is_ok());
}

/// Returns a client whose certificate expires at `end`.
fn client(end: Timestamp) -> ExchangePeer {
    let authority = Authority::new("mesh");
    let pem = authority
        .leaf(&["web.test"])
        .valid(end - 3600, end)
        .issue()
        .leaf_pem;
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes()).unwrap();
    let id = SpiffeId::parse("spiffe://cluster.local/ns/app/sa/web").unwrap();
    ExchangePeer {
        client: Some(Rc::new(MeshClient::new(id, &[certificate]))),
        ..plain()
    }
}

#[tokio::test]
async fn only_new_exchanges_need_a_valid_certificate() {
    let (registry, open, present) = (
        ExchangeRegistry::default(),
        snapshot(1, false),
        clock::now(),
    );
    let lasting = registry.register(client(present + 3600));
    registry.reauthorize(&open, present + 3601);
    assert!(!is_denied(&lasting).await && registry.time_to_next_expiry(present + 3601).is_none());
    let late = registry.register(client(present - 1));
    assert_eq!(
        authorize(&late, &open, "10.0.0.1:80").unwrap_err().reason,
        DecisionReason::Untrusted
    );
}

#[tokio::test]
async fn setting_closes_connections_at_certificate_expiry() {
    let (registry, mut open) = (ExchangeRegistry::default(), snapshot(1, false));
    Arc::make_mut(&mut open.settings).mesh_close_at_expiry = true;
    let present = clock::now();
    assert_eq!(registry.time_to_next_expiry(present), None);
    let end = present + 3600;
    let [first, later] = [end, end + 60].map(|end| registry.register(client(end)));
    assert!(authorize(&first, &open, "10.0.0.1:80").is_ok());
    registry.reauthorize(&open, present);
    assert_eq!(
        registry.time_to_next_expiry(end - 9),
        Some(Duration::from_secs(10))
    );
    registry.reauthorize(&open, end);
    assert!(!is_denied(&first).await, "valid in its last second");
    registry.reauthorize(&open, end + 1);
    assert!(is_denied(&first).await && !is_denied(&later).await);
    assert_eq!(
        registry.time_to_next_expiry(end + 1),
        Some(Duration::from_secs(60))
    );

    let ended = registry.register(client(present - 1));
    assert_eq!(
        ended.check(&open).unwrap_err().reason,
        DecisionReason::Untrusted
    );
    assert_eq!(
        authorize(&ended, &open, "10.0.0.1:80").unwrap_err().reason,
        DecisionReason::Untrusted
    );
}
