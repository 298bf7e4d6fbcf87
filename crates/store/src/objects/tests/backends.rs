//! Services, EndpointSlices and Pods.

use portcullis_base::diagnostics::Severity;

use super::*;

#[test]
fn services() {
    let service = |spec: Value| {
        decode(
            &json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}),
        )
    };
    let (object, diagnostics) = service(json!({"clusterIP": "None", "ports": [
        {"port": 80}, {"name": "h", "port": 81, "targetPort": "web", "appProtocol": "kubernetes.io/h2c"},
        {"port": 53, "protocol": "UDP"}, {"port": 9, "protocol": "SCTP"}, {"port": 70000}, {"name": "none"}, {"port": 82, "targetPort": 8082},
    ]}));
    let Some(Object::Service(it)) = object else {
        panic!()
    };
    assert_eq!(it.kind, ServiceKind::Cluster);
    let port = |name: Option<&str>, port, target| ServicePort {
        name: name.map(Into::into),
        port,
        protocol: if port == 53 {
            PortProtocol::Udp
        } else {
            PortProtocol::Tcp
        },
        target,
        app_protocol: name.map(|_| "kubernetes.io/h2c".into()),
    };
    let expected = [
        port(None, 80, None),
        port(Some("h"), 81, Some(ServicePortRef::Name("web".into()))),
        port(None, 53, None),
        port(None, 82, Some(ServicePortRef::Number(8082))),
    ];
    assert_eq!(it.ports, expected);
    assert_eq!(
        diagnostics,
        [
            // The last two errors could have a single cause: an extra dash.
            "InvalidValue spec.ports",
            "InvalidPort spec.ports[4].port",
            "MissingField spec.ports[5]"
        ]
    );

    for (name, expected) in [
        ("Example.TEST", "example.test"),
        ("example.test.", "example.test."),
        ("127.0.0.1", "127.0.0.1"),
        ("::1", "::1"),
    ] {
        let (object, diagnostics) = service(json!({"type": "ExternalName", "externalName": name}));
        let Some(Object::Service(it)) = object else {
            panic!("{diagnostics:?}")
        };
        assert_eq!(it.kind, ServiceKind::ExternalName(expected.into()));
    }
    for name in [
        json!("a b"),
        json!("a.test:80"),
        json!(""),
        json!(7),
        json!(null),
    ] {
        let (object, diagnostics) = service(json!({"type": "ExternalName", "externalName": name}));
        assert!(object.is_none() && diagnostics.len() == 1, "{name}");
    }
}

#[test]
fn endpoint_slices() {
    let slice = |kind: &str, endpoints: Value| {
        let (object, diagnostics) = decode(&json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": kind,
            "metadata": {"name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
            "ports": [{"name": "", "port": 8080}, {"name": "open"}, {"port": 53, "protocol": "UDP"}],
            "endpoints": endpoints,
        }));
        match object {
            Some(Object::EndpointSlice(slice)) => (Some(slice), diagnostics),
            _ => (None, diagnostics),
        }
    };
    let (it, diagnostics) = slice(
        "IPv4",
        json!([
            {"addresses": ["127.0.0.1", "x", "169.254.1.1"]},
            {"addresses": ["10.0.0.1"], "conditions": {"ready": false, "terminating": true}},
            {"addresses": ["10.0.0.2"], "conditions": {"ready": null, "serving": false}},
            {"addresses": []},
        ]),
    );
    let it = it.unwrap();
    assert_eq!(it.service.as_deref(), Some("web"));
    assert_eq!(
        it.ports[0],
        EndpointPort {
            name: None,
            port: Some(8080),
            protocol: PortProtocol::Tcp,
            app_protocol: None
        }
    );
    assert_eq!((it.ports.len(), it.ports[1].port), (3, None));
    assert_eq!(it.ports[2].protocol, PortProtocol::Udp);
    let states: Vec<_> = it
        .endpoints
        .iter()
        .map(|e| (e.ready, e.serving, e.terminating))
        .collect();
    assert_eq!(
        states,
        [
            (true, true, false),
            (false, true, true),
            (true, false, false)
        ]
    );
    assert_eq!(it.endpoints[0].addresses.len(), 2);
    assert_eq!(
        diagnostics,
        [
            "InvalidAddress endpoints[0].addresses[1]",
            "NoAddress endpoints[3]"
        ]
    );

    let (it, _) = slice("IPv6", json!([{"addresses": ["::1", "fe80::1"]}]));
    assert_eq!(it.unwrap().endpoints[0].addresses.len(), 2);
    let (it, diagnostics) = slice("FQDN", json!([{"addresses": ["a.test"]}]));
    assert!(it.is_none());
    assert_eq!(diagnostics, ["UnsupportedAddressType addressType"]);
}

#[test]
fn slices_of_other_programs_in_a_cluster_cause_no_warning() {
    for (label, address_type, address) in [
        ("kubernetes.io/service-name", "FQDN", "db.example.com"),
        (
            "multicluster.kubernetes.io/service-name",
            "IPv4",
            "10.2.2.2",
        ),
    ] {
        let value = json!({
            "metadata": {"name": "web-1", "namespace": "shop", "labels": {label: "web"}},
            "addressType": address_type, "endpoints": [{"addresses": [address]}],
        });
        let mut diagnostics = Diagnostics::new();
        let decoded = Object::decode_from(
            Provenance::ApiServer,
            "discovery.k8s.io/v1",
            "EndpointSlice",
            &Element::deserialize(&value).unwrap(),
            &mut diagnostics,
        );

        let DecodedDocument::Valid(Object::EndpointSlice(slice)) = decoded else {
            panic!("{value} is refused")
        };
        assert_eq!(slice.service, None);
        let severities: Vec<_> = diagnostics
            .into_list()
            .iter()
            .map(|found| found.severity)
            .collect();
        assert_eq!(severities, [Severity::Info], "{value}");
    }
}

#[test]
fn pods_have_addresses_and_identities() {
    let pod = |metadata: Value, spec: Value| {
        let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec,
            "status": {"podIPs": [{"ip": "10.0.0.1"}]}});
        match fine(&object) {
            Object::Pod(pod) => (pod.host_network, pod.hbone),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(pod(json!({"name": "a"}), json!({})), (false, false));
    assert_eq!(
        pod(json!({"name": "a"}), json!({"hostNetwork": true})),
        (true, false)
    );
    let redirected =
        json!({"name": "a", "annotations": {"ambient.istio.io/redirection": "enabled"}});
    assert_eq!(
        pod(redirected, json!({"hostNetwork": false})),
        (false, true)
    );
    let by_itself = json!({"name": "a", "labels": {"networking.istio.io/tunnel": "http"}});
    assert_eq!(pod(by_itself, json!({})), (false, true));
    let off = json!({"name": "a", "annotations": {"ambient.istio.io/redirection": "disabled"}});
    assert_eq!(pod(off, json!({})), (false, false));
}

#[test]
fn services_have_cluster_ips() {
    let addresses = |mut spec: Value| {
        spec["ports"] = json!([{"port": 80}]);
        let object = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec});
        match fine(&object) {
            Object::Service(service) => service
                .addresses
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    let both = json!({"clusterIP": "10.96.0.1", "clusterIPs": ["10.96.0.1", "fd00::1"]});
    assert_eq!(addresses(both), ["10.96.0.1", "fd00::1"]);
    assert_eq!(addresses(json!({"clusterIP": "10.96.0.1"})), ["10.96.0.1"]);
    assert!(addresses(json!({"clusterIP": "None", "clusterIPs": ["None"]})).is_empty());
    assert!(addresses(json!({})).is_empty());
}
