//! One server name for all hosts, as a CDN sends it.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;

use super::{NGINX, OWN};
use crate::fixtures::gateway::Setup;
use crate::fixtures::manifests::Ingress;
use crate::tls::client_certificates::setup::{Edge, ca, client};

#[test]
fn a_connection_serves_the_hosts_with_the_same_tls_policy() {
    let (web, servers) = (Backend::echo(), Authority::new("servers"));
    let (clients, others) = (Authority::new("clients"), Authority::new("others"));
    let hosts: [(&str, &[(&str, &str)]); 7] = [
        ("origin", &[]),
        ("shop", &[("ssl-protocols", "TLSv1.3")]),
        ("ciphers", &[("ssl-ciphers", "TLS_AES_256_GCM_SHA384")]),
        ("passed", &[("ssl-passthrough", "true")]),
        ("mutual", &[("auth-tls-secret", "clients")]),
        ("same-ca", &[("auth-tls-secret", "clients")]),
        ("other-ca", &[("auth-tls-secret", "others")]),
    ];
    let start = |class| {
        let mut setup = Setup::new()
            .setting(class)
            .setting("enable-ssl-passthrough: true")
            .service("web", &[web.address()])
            .manifest(ca("clients", &clients.pem(), None) + &ca("others", &others.pem(), None));
        for (name, annotations) in hosts {
            let host = format!("{name}.example");
            let ingress = Ingress::new(name, &host)
                .path("Prefix", "/", "web")
                .tls(&host);
            let ingress = annotations
                .iter()
                .fold(ingress, |it, (name, value)| it.annotation(name, value));
            setup = setup
                .secret(&host, &servers.leaf(&[&host]).issue())
                .ingress(&ingress);
        }
        Edge {
            gateway: setup.start(),
        }
    };
    let pair = client(&clients, "cdn");
    let statuses = |edge: &Edge, sni| {
        let mut connection = edge.connect_as(sni, &pair);
        hosts.map(|(name, _)| connection.get(&format!("{name}.example"), "/").status)
    };
    let edge = start(NGINX);
    assert_eq!(
        statuses(&edge, "origin.example"),
        [200, 200, 421, 421, 421, 421, 421]
    );
    assert_eq!(
        statuses(&edge, "unknown.example"),
        [200, 200, 421, 421, 421, 421, 421]
    );
    assert_eq!(
        statuses(&edge, "mutual.example"),
        [421, 421, 421, 421, 200, 200, 421]
    );
    assert_eq!(
        edge.gateway
            .tls_client("mutual.example")
            .get("same-ca.example", "/")
            .status,
        400
    );
    assert_eq!(
        statuses(&start(OWN), "origin.example"),
        [200, 421, 421, 421, 421, 421, 421]
    );
}
