//! A solver on an Ingress changes nothing else about its host.

use portcullis_testing::certificates::Authority;

use super::*;
use crate::cli::explain::run_against;

#[test]
fn other_paths_stay_with_exact_wildcard_and_hostless_rules() {
    let hosts = [
        ("a.example", "web"),
        ("b.wild.example", "web"),
        ("c.example", "web"),
        ("alias.example", "web"),
        ("www.a.example", "308"),
        ("regex.example", "web"),
    ];
    for class in CLASSES {
        let pods = Pods::new();
        let exact = site("exact", HOST)
            .annotation("server-alias", "alias.example")
            .annotation("from-to-www-redirect", "true");
        let regex = Ingress::new("regex", "regex.example")
            .path("ImplementationSpecific", "/(.*)", "web")
            .annotation("rewrite-target", "/app/$1");
        let gateway = pods
            .setup()
            .setting(class)
            .ingress(&exact)
            .ingress(&regex)
            .ingress(&site("wild", "*.wild.example"))
            .ingress(&Ingress::hostless("any").path("Prefix", "/", "web"))
            .start();
        let before = problems(&gateway);

        // A ClusterIssuer's solvers can be in any namespace.
        let solvers = hosts.map(|(host, _)| of_tenant(&solver(host, host)));
        gateway.write("solvers.yaml", &solvers.concat());
        wait_for_challenge(&gateway, HOST, true);
        for (host, other) in hosts {
            assert_eq!(get(&gateway, host, PATH), KEY, "{host}");
            assert_eq!(get(&gateway, host, "/cart"), other, "{host}");
            assert_eq!(get(&gateway, host, &format!("{PATH}2")), other, "{host}");
        }
        assert_eq!(get(&gateway, "other.wild.example", PATH), "web");
        assert_eq!(problems(&gateway), before);

        std::fs::remove_file(gateway.path("manifests/solvers.yaml")).unwrap();
        wait_for_challenge(&gateway, HOST, false);
        assert_eq!(problems(&gateway), before);
    }
}

#[test]
fn a_rule_that_is_added_in_place_takes_no_host() {
    let sites = [
        site("site", "*.example"),
        Ingress::hostless("site").path("Prefix", "/", "web"),
        Ingress::hostless("site").default_backend("web"),
    ];
    for site in sites.map(with_password) {
        let pods = Pods::new();
        let gateway = pods
            .setup()
            .named("site.yaml", &edited(&site, HOST))
            .start();
        assert_eq!(get(&gateway, HOST, PATH), KEY);
        assert_eq!(get(&gateway, HOST, "/cart"), "401");
        assert_eq!(get(&gateway, "b.example", "/cart"), "401");
        assert_eq!(get(&gateway, "b.example", PATH), "401");

        // The end of a challenge removes no guard.
        gateway.write("site.yaml", &site.yaml());
        wait_for_challenge(&gateway, HOST, false);
        assert_eq!(problems(&gateway), [""; 0]);
    }
}

#[test]
fn a_path_is_a_solver_while_its_service_has_the_label() {
    let pods = Pods::new();
    let site = with_password(site("site", HOST)).path("Exact", PATH, "solver");
    let gateway = pods.setup().ingress(&site).start();
    assert_eq!(get(&gateway, HOST, PATH), KEY);

    let web = service("web", &[pods.web.address()]);
    let unlabelled = service("solver", &[pods.solver.address()]);
    gateway.write("services.yaml", &(web.clone() + &unlabelled));
    wait_for_challenge(&gateway, HOST, false);
    assert_eq!(get(&gateway, HOST, PATH), "401");

    gateway.write("services.yaml", &(web + &pods.solver_service()));
    wait_for_challenge(&gateway, HOST, true);
    assert_eq!(problems(&gateway), [""; 0]);
}

#[test]
fn solver_without_a_service_is_reported_and_takes_no_host() {
    let pods = Pods::new();
    let site = edited(&site("site", "*.example"), HOST)
        .replace("name: solver", "name: cm-acme-http-solver-x7");
    let gateway = pods.setup().manifest(site).start();

    assert_eq!(get(&gateway, HOST, "/cart"), "web");
    assert_eq!(gateway.client().get(HOST, PATH).status, 503);
    let explained = gateway.api(&format!("explain?url=http://{HOST}{PATH}"));
    assert_eq!(explained["status"], 503, "{explained:#}");
    assert_problem(&gateway, "site ServiceNotFound", "cm-acme-http-solver-x7");
}

#[test]
fn a_host_with_one_route_stays_tolerant() {
    let pods = Pods::new();
    let gateway = pods
        .setup()
        .setting("tolerant-http: on")
        .ingress(&site("own", HOST))
        .manifest(solver("solver", HOST))
        .manifest(edited(&site("edited", "b.example"), "b.example"))
        .start();

    for host in [HOST, "b.example"] {
        assert_eq!(get(&gateway, host, PATH), KEY);
        assert_eq!(gateway.client().get(host, "/bucket/./a").status, 200);
        assert_eq!(pods.web.requests().pop().unwrap().target, "/bucket/./a");
    }
}

#[test]
fn a_wildcard_keeps_its_client_certificates_and_its_canary() {
    let pods = Pods::new();
    let canary = Backend::answering(ok("canary"), After::KeepAlive);
    let authority = Authority::new("test");
    let ca = format!(
        "---\n{{apiVersion: v1, kind: Secret, metadata: {{name: ca}}, stringData: {{ca.crt: {:?}}}}}\n",
        authority.pem()
    );
    let mutual = site("mutual", "*.example")
        .tls("tls")
        .annotation("auth-tls-secret", "default/ca");
    let of_canary = Ingress::new("canary", "*.open.test")
        .path("Prefix", "/", "canary")
        .annotation("canary", "true")
        .annotation("canary-weight", "100");
    let gateway = pods
        .setup()
        .service("canary", &[canary.address()])
        .secret("tls", &authority.leaf(&["*.example"]).issue())
        .manifest(ca)
        .ingress(&mutual)
        .ingress(&site("open", "*.open.test"))
        .ingress(&of_canary)
        .manifest(solver("first", HOST) + &solver("second", "b.open.test"))
        .start();

    assert_eq!(get(&gateway, HOST, PATH), KEY);
    assert_eq!(get(&gateway, HOST, "/"), "308");
    assert_eq!(outcome(&gateway.tls_client(HOST).get(HOST, PATH)), KEY);
    assert_eq!(outcome(&gateway.tls_client(HOST).get(HOST, "/")), "400");

    assert_eq!(get(&gateway, "b.open.test", PATH), KEY);
    assert_eq!(get(&gateway, "b.open.test", "/"), "canary");
}

#[test]
fn exclusive_hosts_exclude_the_solvers_of_other_namespaces() {
    let pods = Pods::new();
    let foreign = [HOST, "b.wild.example", "new.test"].map(|host| of_tenant(&solver(host, host)));
    let gateway = pods
        .setup()
        .setting(EXCLUSIVE)
        .named("site.yaml", &with_password(site("exact", HOST)).yaml())
        .ingress(&with_password(site("wild", "*.wild.example")))
        .manifest(foreign.concat())
        .manifest(solver("own", "c.wild.example"))
        .start();

    for host in [HOST, "b.wild.example"] {
        assert_eq!(get(&gateway, host, PATH), "401");
        let start = format!("{host} HostNotOwned: The ACME challenge for {host} is blocked");
        assert_problem(&gateway, &start, "allow-shared-hosts is false");
    }
    assert!(pods.solver.requests().is_empty());
    let (_, printed, _) = run_against(&gateway, &["problems"]);
    assert!(printed.contains("The ACME challenge"), "{printed}");

    assert_eq!(get(&gateway, "c.wild.example", PATH), KEY);
    assert_eq!(get(&gateway, "new.test", PATH), KEY);

    gateway.write("site.yaml", &of_tenant(&site("exact", HOST).yaml()));
    wait_for_challenge(&gateway, HOST, true);
}

/// cert-manager creates such a solver for an IP address.
#[test]
fn a_solver_without_a_host_gets_no_name_that_has_rules() {
    let pods = Pods::new();
    let hostless = Ingress::hostless("solver").path("Exact", PATH, "solver");
    let gateway = pods
        .setup()
        .ingress(&with_password(site("exact", HOST)))
        .ingress(&with_password(site("wild", "*.wild.example")))
        .manifest(of_tenant(&labelled(&hostless)))
        .start();

    assert_eq!(get(&gateway, "192.0.2.1", PATH), KEY);
    assert_eq!(get(&gateway, HOST, PATH), "401");
    assert_eq!(get(&gateway, "b.wild.example", PATH), "401");
}

#[test]
fn a_guest_does_not_take_the_token_of_the_owner() {
    let pods = Pods::new();
    let older = Ingress::new("guest", HOST)
        .path("Exact", PATH, "web")
        .created("2020-01-01T00:00:00Z");
    let gateway = pods
        .setup()
        .ingress(&site("site", HOST))
        .manifest(solver("own", HOST))
        .manifest(of_tenant(&labelled(&older)))
        .start();

    assert_eq!(get(&gateway, HOST, PATH), KEY);
    assert_problem(&gateway, "guest ChallengeBlocked", "Ingress default/own");
}

#[test]
fn a_solver_of_another_class_is_reported_for_a_served_host() {
    let pods = Pods::new();
    let of_other_class =
        |host| solver(host, host).replace("spec:\n", "spec:\n  ingressClassName: internal\n");
    let gateway = pods
        .setup()
        .ingress(&site("site", HOST))
        .manifest(of_other_class(HOST) + &of_other_class("b.example"))
        .start();

    assert_eq!(get(&gateway, HOST, PATH), "web");
    assert_problem(
        &gateway,
        "a.example ChallengeBlocked",
        "set ingressClassName",
    );
    let explained = gateway.api(&format!("explain?url=http://{HOST}{PATH}"));
    assert_eq!(explained["state"], "fails");
    assert!(
        explained.to_string().contains("set ingressClassName"),
        "{explained}"
    );
    assert_eq!(problems(&gateway).len(), 1);
}
