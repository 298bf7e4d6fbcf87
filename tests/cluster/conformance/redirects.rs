//! Rows E15 and R1 to R8: redirects.

use portcullis_testing::eventually;

use super::{Site, plain, secrets};

fn expect_redirect(site: &Site, host: &str, path: &str, location: &str) {
    expect_status(site, 308, host, path, location);
}

fn expect_status(site: &Site, status: u16, host: &str, path: &str, location: &str) {
    eventually("no redirect", || {
        match site.gateway.http_path(host, path)? {
            answer if answer.status == status && answer.location.as_deref() == Some(location) => {
                Ok(())
            }
            answer => Err(format!("{answer:?}")),
        }
    });
}

fn nginx(name: &str, value: &str) -> String {
    format!("nginx.ingress.kubernetes.io/{name}: '{value}'")
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn e15_redirects_http_without_a_secret() {
    let site = Site::start("e15", &[], &[]);
    site.secured("web", "e15.example.com", "nowhere");
    expect_redirect(&site, "e15.example.com", "/", "https://e15.example.com");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r01_redirects_a_host_without_tls() {
    let site = Site::start("r01", &[], &[]);
    site.plain("web", "r01.example.com", "");
    site.gateway.expect_http("r01.example.com", 200);
    site.plain(
        "web",
        "r01.example.com",
        "nginx.ingress.kubernetes.io/force-ssl-redirect: 'true'",
    );
    expect_redirect(&site, "r01.example.com", "/", "https://r01.example.com");
    expect_redirect(
        &site,
        "r01.example.com",
        "/a?b=c",
        "https://r01.example.com/a?b=c",
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r03_excludes_paths_from_redirects() {
    let site = Site::start("r03", &[], &[]);
    site.secured("web", "r03.example.com", "nowhere");
    // The setting contains a rule's path, like a location in nginx.
    let rule = plain("r03", "exempt", "r03.example.com", "web", "")
        .replace("path: /,", "path: /check-no-tls,");
    site.plane.apply(&rule);
    expect_redirect(
        &site,
        "r03.example.com",
        "/check-no-tls",
        "https://r03.example.com/check-no-tls",
    );
    let pid = site.gateway.generation_pid();
    site.set(&[("no-tls-redirect-locations", "/check-no-tls")]);
    eventually("the path is still redirected", || {
        match site
            .gateway
            .http_path("r03.example.com", "/check-no-tls")?
            .status
        {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    });
    expect_redirect(
        &site,
        "r03.example.com",
        "/other",
        "https://r03.example.com/other",
    );
    assert_eq!(site.gateway.generation_pid(), pid);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r02_can_preserve_the_trailing_slash() {
    let site = Site::start("r02", &[], &[]);
    let annotations = [
        nginx("force-ssl-redirect", "true"),
        nginx("preserve-trailing-slash", "true"),
    ];
    site.plain("web", "r02.example.com", &annotations.join(", "));
    expect_redirect(&site, "r02.example.com", "/", "https://r02.example.com/");
    expect_redirect(
        &site,
        "r02.example.com",
        "/a/",
        "https://r02.example.com/a/",
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r04_redirects_www_over_http() {
    let site = Site::start("r04", &[], &[]);
    site.plain(
        "web",
        "r04.example.com",
        &nginx("from-to-www-redirect", "true"),
    );
    // Port 80 is omitted.
    expect_redirect(
        &site,
        "www.r04.example.com",
        "/foo",
        "http://r04.example.com/foo",
    );
    site.gateway.expect_http("r04.example.com", 200);
    site.plain(
        "web",
        "r04.example.com",
        &nginx("from-to-www-redirect", "false"),
    );
    site.gateway.expect_http("www.r04.example.com", 404);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r05_redirects_www_over_https() {
    let site = Site::start("r05", &[], &[]);
    let pair = site
        .authority
        .issue_for(&["r05.example.com", "www.r05.example.com"]);
    secrets::create_secret(site.plane, "r05", "tls", &pair);
    site.secured("web", "r05.example.com", "tls");
    site.kubectl(&[
        "annotate",
        "ingress",
        "web",
        "nginx.ingress.kubernetes.io/from-to-www-redirect=true",
    ]);
    eventually("no redirect", || {
        let answer = site.gateway.https(&site.authority, "www.r05.example.com")?;
        match (answer.status, answer.location.as_deref()) {
            (308, Some("https://r05.example.com/"))
                if answer.certificate.as_ref() == Some(&pair.certificate) =>
            {
                Ok(())
            }
            _ => Err(format!("{answer:?}")),
        }
    });
    site.expect_https("r05.example.com", &pair.certificate);
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r06_redirects_all_requests() {
    let site = Site::start("r06", &[], &[]);
    let to = nginx("permanent-redirect", "https://elsewhere.example.com");
    site.plain("web", "r06.example.com", &to);
    expect_status(
        &site,
        301,
        "r06.example.com",
        "/a",
        "https://elsewhere.example.com",
    );
    site.plain(
        "web",
        "r06.example.com",
        &[to, nginx("permanent-redirect-code", "308")].join(", "),
    );
    expect_status(
        &site,
        308,
        "r06.example.com",
        "/a",
        "https://elsewhere.example.com",
    );
    // The Service does not have to exist.
    site.plane.apply(&plain(
        "r06",
        "web",
        "r06.example.com",
        "nowhere",
        &nginx("temporal-redirect", "/closed"),
    ));
    expect_status(
        &site,
        302,
        "r06.example.com",
        "/a",
        "http://r06.example.com/closed",
    );
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r07_redirects_can_be_relative() {
    let site = Site::start("r07", &[], &[]);
    let to = nginx("permanent-redirect", "/new-location");
    site.plain("web", "r07.example.com", &to);
    expect_status(
        &site,
        301,
        "r07.example.com",
        "/",
        "http://r07.example.com/new-location",
    );
    site.plain(
        "web",
        "r07.example.com",
        &[to, nginx("relative-redirects", "true")].join(", "),
    );
    expect_status(&site, 301, "r07.example.com", "/", "/new-location");
}

#[test]
#[ignore = "requires a control plane: cargo xtask test cluster"]
fn r08_redirects_the_root_to_the_application() {
    let site = Site::start("r08", &[], &[]);
    site.plain("web", "r08.example.com", &nginx("app-root", "/foo"));
    expect_status(
        &site,
        302,
        "r08.example.com",
        "/",
        "http://r08.example.com/foo",
    );
    eventually("the application itself", || {
        match site.gateway.http_path("r08.example.com", "/foo")?.status {
            200 => Ok(()),
            status => Err(status.to_string()),
        }
    });
}
