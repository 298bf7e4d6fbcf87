use ahash::HashSet;

use super::*;
use crate::objects::{
    Ingress, IngressBackend, IngressPath, IngressRule, IngressTls, Metadata, PathType,
    SecretOrigin, ServicePortRef, TlsHost, TlsSecretName,
};

fn metadata(namespace: &str, name: &str) -> Metadata {
    Metadata {
        name: ObjectName::new(namespace, name),
        created: None,
        labels: Default::default(),
        annotations: Default::default(),
    }
}

fn ingress(name: &str, host: &str, secret: &str, service: &str) -> Object {
    let backend = IngressBackend::Service {
        name: service.into(),
        port: ServicePortRef::Number(80),
    };
    Object::Ingress(Ingress {
        metadata: metadata("a", name),
        class: None,
        default_backend: None,
        tls: vec![IngressTls {
            index: 0,
            hosts: vec![TlsHost {
                index: 0,
                host: host.into(),
            }],
            secret: TlsSecretName::Named(secret.into()),
        }],
        rules: vec![IngressRule {
            index: 0,
            host: Some(host.into()),
            paths: vec![IngressPath {
                index: 0,
                path: "/".into(),
                kind: PathType::Prefix,
                backend,
            }],
        }],
    })
}

fn secret(name: &str) -> Object {
    Object::Secret(Secret {
        metadata: metadata("a", name),
        kind: "kubernetes.io/tls".into(),
        origin: SecretOrigin::Object,
        pair: None,
        completion: None,
        fields: Default::default(),
        ticket_keys: None,
        account: None,
        file: None,
        authorities: None,
        users: Default::default(),
        client_ca: None,
    })
}

fn host(pattern: &str) -> HostPattern {
    HostPattern::parse(pattern).unwrap()
}

fn cluster(service: &str) -> ClusterKey {
    ClusterKey {
        service: ObjectName::new("a", service),
        port: ServicePortRef::Number(80),
        by_service: false,
    }
}

#[test]
fn a_changed_secret_affects_hosts_that_refer_to_it() {
    let mut store = Store::new();
    store.apply(Event::Apply(secret("tls")));
    store.apply(Event::Apply(ingress("one", "one.test", "tls", "web")));
    store.apply(Event::Apply(ingress("two", "two.test", "other", "web")));
    store.take_changes();

    store.apply(Event::Apply(secret("tls")));
    let changes = store.take_changes();
    assert_eq!(changes.certificates, HashSet::from_iter([host("one.test")]));
    assert!(changes.hosts.is_empty(), "the routes stay as they are");
    store.apply(Event::Apply(secret("other")));
    assert_eq!(
        store.take_changes().certificates,
        HashSet::from_iter([host("two.test")])
    );
    assert!(store.take_changes().is_empty());
}

#[test]
fn a_changed_ingress_affects_old_and_new_hosts_and_backends() {
    let mut store = Store::new();
    store.apply(Event::Apply(ingress("one", "old.test", "tls", "before")));
    store.take_changes();

    store.apply(Event::Apply(ingress("one", "new.test", "tls", "after")));
    let changes = store.take_changes();
    assert_eq!(
        changes.hosts,
        HashSet::from_iter([host("old.test"), host("new.test")])
    );
    assert_eq!(
        changes.clusters,
        HashSet::from_iter([cluster("before"), cluster("after")])
    );
    assert!(store.routes_for(&host("old.test")).is_empty());
    assert_eq!(store.clusters().collect::<Vec<_>>(), [&cluster("after")]);
}

#[test]
fn a_changed_service_affects_only_its_backends() {
    let mut store = Store::new();
    store.apply(Event::Apply(ingress("one", "one.test", "tls", "web")));
    store.apply(Event::Apply(ingress("two", "two.test", "tls", "webmail")));
    store.take_changes();

    store.apply(Event::Delete(Kind::Service, ObjectName::new("a", "web")));
    assert!(
        store.take_changes().is_empty(),
        "nothing was there to delete"
    );
    store.apply(Event::Apply(Object::Service(Service {
        external: Vec::new(),
        is_node_local: false,
        selects_pods: true,
        has_client_affinity: false,
        metadata: metadata("a", "web"),
        kind: crate::objects::ServiceKind::Cluster,
        addresses: Vec::new(),
        ports: Vec::new(),
    })));
    assert_eq!(
        store.take_changes().clusters,
        HashSet::from_iter([cluster("web")])
    );
}

#[test]
fn deleted_objects_affect_the_same_parts_and_leave_the_indexes() {
    let mut store = Store::new();
    store.apply(Event::Apply(secret("tls")));
    store.apply(Event::Apply(ingress("one", "www.one.test", "tls", "web")));
    let came = store.take_changes();
    store.apply(Event::Delete(Kind::Ingress, ObjectName::new("a", "one")));
    let went = store.take_changes();
    assert_eq!((&went.hosts, &went.clusters), (&came.hosts, &came.clusters));
    assert_eq!(went.ingresses, came.ingresses);
    assert!(store.hosts().is_empty() && store.clusters().next().is_none());
    store.apply(Event::Apply(secret("tls")));
    assert!(
        store.take_changes().certificates.is_empty(),
        "no reference is left"
    );

    let slice = |service: &str| {
        Object::EndpointSlice(EndpointSlice {
            metadata: metadata("a", "slice"),
            service: Some(service.into()),
            ports: Vec::new(),
            endpoints: Vec::new(),
        })
    };
    let slices = |store: &Store, service: &str| {
        store
            .endpoint_slices_of(&ObjectName::new("a", service))
            .count()
    };
    store.apply(Event::Apply(slice("web")));
    store.apply(Event::Apply(slice("mail")));
    assert_eq!((slices(&store, "web"), slices(&store, "mail")), (0, 1));
    store.apply(Event::Delete(
        Kind::EndpointSlice,
        ObjectName::new("a", "slice"),
    ));
    assert_eq!(slices(&store, "mail"), 0);
}

#[test]
fn an_equal_object_changes_nothing() {
    let class = || {
        Object::IngressClass(IngressClass {
            metadata: metadata("", "own"),
            controller: "a/b".into(),
            default: false,
        })
    };
    let mut store = Store::new();
    for object in [ingress("one", "one.test", "tls", "web"), class()] {
        store.apply(Event::Apply(object));
    }
    assert!(!store.take_changes().is_empty());
    for object in [ingress("one", "one.test", "tls", "web"), class()] {
        store.apply(Event::Apply(object));
    }
    assert!(store.take_changes().is_empty());
    store.apply(Event::Apply(ingress("one", "one.test", "tls", "other")));
    assert!(!store.take_changes().is_empty());
}
