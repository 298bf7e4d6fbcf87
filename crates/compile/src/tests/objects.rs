//! Builders for test objects. The default namespace is `a`.

use portcullis_base::clock::Timestamp;
use portcullis_store::objects::{
    EndpointPort, EndpointSlice, Ingress, IngressBackend, IngressClass, IngressPath, IngressRule,
    IngressTls, Metadata, Object, ObjectName, PathType, PortProtocol, Service, ServiceKind,
    ServicePort, ServicePortRef, SliceEndpoint, TlsSecretName,
};

pub fn metadata(name: &str) -> Metadata {
    Metadata {
        name: ObjectName::new("a", name),
        created: None,
        labels: Default::default(),
        annotations: Default::default(),
    }
}

pub fn service_backend(service: &str) -> IngressBackend {
    IngressBackend::Service {
        name: service.into(),
        port: ServicePortRef::Number(80),
    }
}

pub fn ingress(name: &str) -> Ingress {
    Ingress {
        metadata: metadata(name),
        class: None,
        default_backend: None,
        tls: Vec::new(),
        rules: Vec::new(),
    }
}

pub trait IngressBuilder {
    /// Adds a prefix path to the rule of `host`.
    fn path(self, host: &str, path: &str, service: &str) -> Self;
    fn path_of(self, kind: PathType, host: &str, path: &str, backend: IngressBackend) -> Self;
    fn default_service(self, service: &str) -> Self;
    fn tls(self) -> Self;
    fn created(self, seconds: i64) -> Self;
    fn class(self, class: &str) -> Self;
    fn annotation(self, key: &str, value: &str) -> Self;
    fn object(self) -> Object;
}

impl IngressBuilder for Ingress {
    fn path(self, host: &str, path: &str, service: &str) -> Self {
        self.path_of(PathType::Prefix, host, path, service_backend(service))
    }

    fn path_of(mut self, kind: PathType, host: &str, path: &str, backend: IngressBackend) -> Self {
        let host = (!host.is_empty()).then(|| host.to_string());
        let index = self
            .rules
            .iter()
            .position(|rule| rule.host == host)
            .unwrap_or(self.rules.len());
        if index == self.rules.len() {
            self.rules.push(IngressRule {
                index,
                host,
                paths: Vec::new(),
            });
        }
        let paths = &mut self.rules[index].paths;
        paths.push(IngressPath {
            index: paths.len(),
            path: path.into(),
            kind,
            backend,
        });
        self
    }

    fn default_service(mut self, service: &str) -> Self {
        self.default_backend = Some(service_backend(service));
        self
    }

    fn tls(mut self) -> Self {
        let index = self.tls.len();
        self.tls.push(IngressTls {
            index,
            hosts: Vec::new(),
            secret: TlsSecretName::Named("tls".into()),
        });
        self
    }

    fn created(mut self, seconds: i64) -> Self {
        self.metadata.created = Some(Timestamp::from_unix(seconds));
        self
    }

    fn class(mut self, class: &str) -> Self {
        self.class = Some(class.into());
        self
    }

    fn annotation(mut self, key: &str, value: &str) -> Self {
        self.metadata.annotations.insert(key.into(), value.into());
        self
    }

    fn object(self) -> Object {
        Object::Ingress(self)
    }
}

pub fn class(name: &str, controller: &str, default: bool) -> Object {
    let name = ObjectName::new("", name);
    Object::IngressClass(IngressClass {
        metadata: Metadata {
            name,
            ..metadata("")
        },
        controller: controller.into(),
        default,
    })
}

/// Returns a Service that maps port 80, named `http`, to 8080.
pub fn service(name: &str) -> Service {
    Service {
        external: Vec::new(),
        is_node_local: false,
        selects_pods: true,
        has_client_affinity: false,
        metadata: metadata(name),
        kind: ServiceKind::Cluster,
        addresses: Vec::new(),
        ports: vec![ServicePort {
            name: Some("http".into()),
            port: 80,
            protocol: PortProtocol::Tcp,
            target: Some(ServicePortRef::Number(8080)),
            app_protocol: None,
        }],
    }
}

pub fn external(name: &str, target: &str) -> Object {
    Object::Service(Service {
        kind: ServiceKind::ExternalName(target.into()),
        ..service(name)
    })
}

/// Returns an EndpointSlice for `service` with ready endpoints on port 8080, named `http`.
pub fn slice(name: &str, service: &str, addresses: &[&str]) -> EndpointSlice {
    EndpointSlice {
        metadata: metadata(name),
        service: Some(service.into()),
        ports: vec![EndpointPort {
            name: Some("http".into()),
            port: Some(8080),
            protocol: PortProtocol::Tcp,
            app_protocol: None,
        }],
        endpoints: addresses
            .iter()
            .map(|address| endpoint(address, true, true, false))
            .collect(),
    }
}

pub fn endpoint(address: &str, ready: bool, serving: bool, terminating: bool) -> SliceEndpoint {
    SliceEndpoint {
        addresses: vec![address.parse().unwrap()],
        ready,
        serving,
        terminating,
        zones: Vec::new(),
        pod: None,
        targets_pod: false,
    }
}
