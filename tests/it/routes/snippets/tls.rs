//! `proxy_ssl_*` and `ssl_verify_client` in `server-snippet`.

use portcullis_testing::backend::Backend;
use portcullis_testing::certificates::Authority;
use portcullis_testing::client::Client;
use portcullis_testing::wire::Wire;

use super::{answer, ingress, serve};
use crate::fixtures::manifests::Ingress;

#[test]
fn options_for_backends_cover_all_routes_of_the_host() {
    let backend = Backend::describing_tls(
        &Authority::new("backends").leaf(&["inner.example"]).issue(),
        None,
    );
    let secure = |ingress: Ingress| ingress.annotation("backend-protocol", "HTTPS");
    let more = |name, host| secure(Ingress::new(name, host).path("Prefix", "/more", "web"));
    let named =
        "proxy_ssl_name inner.example; proxy_ssl_server_name on; proxy_ssl_protocols TLSv1.3;";
    let verified =
        "proxy_ssl_verify on; proxy_ssl_trusted_certificate /etc/ssl/certs/ca-certificates.crt;";
    let gateway = serve(&backend, secure(ingress("a", "server-snippet", named)))
        .ingress(&more("more-a", "a.example"))
        .ingress(&secure(ingress("b", "server-snippet", verified)))
        .ingress(&more("more-b", "b.example").annotation("proxy-ssl-name", "inner.example"))
        .start();
    for path in ["/", "/more"] {
        let (_, text) = answer(&gateway, "a.example", path, "");
        assert!(text.starts_with("inner.example TLS13_"), "{path}: {text}");
        assert_eq!(answer(&gateway, "b.example", path, "").0, 502, "{path}");
    }
}

#[test]
fn certificates_can_be_requested_without_a_ca() {
    let (backend, authority) = (Backend::echo(), Authority::new("root"));
    let snippet = "ssl_verify_client optional_no_ca; if ($ssl_client_verify = NONE) { return 401; } \
                   proxy_set_header X-Client '$ssl_client_i_dn $ssl_client_verify';";
    let gateway = serve(&backend, ingress("a", "server-snippet", snippet))
        .ingress(&ingress("b", "server-snippet", "ssl_verify_client on;"))
        .start();
    assert_eq!(
        gateway.tls_client("a.example").get("a.example", "/").status,
        401
    );
    assert_eq!(
        gateway.tls_client("b.example").get("b.example", "/").status,
        403
    );
    let pair = authority.leaf(&["web.example"]).for_clients().issue();
    let tcp = std::net::TcpStream::connect(gateway.https).unwrap();
    let wire = Wire::mutual(tcp, "a.example", &pair.certificates_pem(), &pair.key_pem).unwrap();
    assert_eq!(Client { wire }.get("a.example", "/").status, 200);
    let expected = "CN=root FAILED:unable to get local issuer certificate";
    assert_eq!(backend.only_request().field("x-client"), Some(expected));
}
