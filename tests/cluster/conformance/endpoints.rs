//! Rows E9 to E12 and L16: endpoints.

use std::collections::BTreeSet;

use portcullis_testing::client::Client;
use portcullis_testing::eventually;

use super::super::backend::{Backend, service_manifest};
use super::{Site, plain};

/// Waits until exactly these endpoints respond.
fn expect_answers(site: &Site, host: &str, names: &[&str]) {
    let names: BTreeSet<_> = names.iter().map(|name| (*name).to_owned()).collect();
    eventually("endpoints", || {
        let answers: BTreeSet<_> = (0..12)
            .map(|_| site.gateway.http(host).map(|answer| answer.body))
            .collect::<Result<_, _>>()?;
        if answers == names {
            Ok(())
        } else {
            Err(format!("{answers:?} instead of {names:?}"))
        }
    });
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn e09_uses_a_new_endpoint() {
    let site = Site::start("e09", &[], &[]);
    site.plain("web", "e09.example.com", "");
    expect_answers(&site, "e09.example.com", &["e09"]);
    let pid = site.gateway.generation_pid();
    site.plane
        .apply(&Backend::start("second").endpoints("e09", "web", 2));
    expect_answers(&site, "e09.example.com", &["e09", "second"]);
    assert_eq!(site.gateway.generation_pid(), pid);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn e10_removed_endpoints_are_not_used() {
    let site = Site::start("e10", &[], &[]);
    site.plain("web", "e10.example.com", "");
    site.plane
        .apply(&Backend::start("second").endpoints("e10", "web", 2));
    expect_answers(&site, "e10.example.com", &["e10", "second"]);
    site.kubectl(&["delete", "endpointslice", "web-1"]);
    expect_answers(&site, "e10.example.com", &["second"]);
    let none = r#"{"endpoints": []}"#;
    site.kubectl(&[
        "patch",
        "endpointslice",
        "web-2",
        "--type=merge",
        "-p",
        none,
    ]);
    site.gateway.expect_http("e10.example.com", 503);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn e11_a_service_can_start_without_endpoints() {
    let site = Site::start("e11", &[], &[]);
    site.plane.apply(&service_manifest("e11", "empty"));
    site.plane
        .apply(&plain("e11", "empty", "e11.example.com", "empty", ""));
    site.gateway.expect_http("e11.example.com", 503);
    let backends = [Backend::start("one"), Backend::start("two")];
    for (number, backend) in backends.iter().enumerate() {
        site.plane.apply(&backend.endpoints("e11", "empty", number));
    }
    expect_answers(&site, "e11.example.com", &["one", "two"]);
    site.kubectl(&["delete", "endpointslice", "empty-0", "empty-1"]);
    site.gateway.expect_http("e11.example.com", 503);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn e12_applies_a_changed_annotation() {
    let site = Site::start("e12", &[], &[]);
    site.plain("web", "e12.example.com", "");
    site.gateway.expect_http("e12.example.com", 200);
    let pid = site.gateway.generation_pid();
    let post = || {
        let request = "POST / HTTP/1.1\r\nhost: e12.example.com\r\ncontent-length: 5\r\n\r\n12345";
        Client::plain(site.gateway.http_address())
            .ask(request)
            .status
    };
    assert_eq!(post(), 200);
    site.plain(
        "web",
        "e12.example.com",
        "nginx.ingress.kubernetes.io/proxy-body-size: '4'",
    );
    eventually("the annotation is not applied", || match post() {
        413 => Ok(()),
        status => Err(status.to_string()),
    });
    assert_eq!(site.gateway.generation_pid(), pid);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn l16_missing_services_and_endpoints_result_in_503() {
    let site = Site::start("l16", &[], &[]);
    site.plane.apply(&plain(
        "l16",
        "missing",
        "missing.l16.example.com",
        "nowhere",
        "",
    ));
    site.plane.apply(&service_manifest("l16", "empty"));
    site.plane
        .apply(&plain("l16", "empty", "empty.l16.example.com", "empty", ""));
    site.gateway.expect_http("missing.l16.example.com", 503);
    site.gateway.expect_http("empty.l16.example.com", 503);
}
