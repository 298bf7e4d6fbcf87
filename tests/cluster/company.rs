//! A company leaves ingress-nginx. It has a public and an internal installation, and each visitor
//! must get the same responses after every step.
//!
//! The public installation follows the guide as it is printed. The internal one follows the steps
//! that `migrate` prints for a new load balancer.

mod network;
mod node;
mod operator;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::Ipv4Addr;

use portcullis_testing::eventually;
use serde_json::{Value, json};

use self::Class::{Internal, Public};
use self::Visitor::{Accountant, Employee, Guest, Stranger};
use self::network::Network;
use self::node::Node;
use self::operator::{Operator, guide, printed};
use super::backend::Backend;
use super::certificates::Authority;
use super::control_plane::ControlPlane;
use super::control_plane::objects::select;
use super::secrets::create_secret;

/// The namespace of both installations.
const NAMESPACE: &str = "ingress-nginx";

/// What each visitor gets through the load balancers of a class: the status, the backend's
/// namespace and `X-Frame-Options`. In ingress-nginx, `/admin` also covers `/admin.php`.
#[rustfmt::skip]
const TABLE: &[(Visitor, Class, &str, &str)] = &[
    (Stranger, Public, "https://shop.example.com/", "200 shop DENY"),
    (Stranger, Public, "http://shop.example.com/", "308"),
    (Stranger, Public, "https://shop.example.com/stories", "200 stories DENY"),
    (Stranger, Public, "https://shop.example.com/admin.php", "403"),
    (Employee, Public, "https://shop.example.com/admin.php", "200 shop DENY"),
    (Stranger, Public, "https://wiki.example.com/", "401"),
    (Stranger, Public, "https://ann:secret@wiki.example.com/", "200 wiki DENY"),
    (Stranger, Public, "http://payroll.example.com/", "404"),
    (Stranger, Internal, "https://payroll.example.com/", "unreachable"),
    (Guest, Internal, "https://payroll.example.com/", "unreachable"),
    (Employee, Internal, "https://payroll.example.com/", "200 payroll"),
    (Employee, Internal, "https://payroll.example.com/admin.php", "403"),
    (Accountant, Internal, "https://payroll.example.com/admin.php", "200 payroll"),
    (Employee, Internal, "https://wiki.example.com/", "200 wiki"),
    (Employee, Internal, "http://shop.example.com/", "404"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Visitor {
    Stranger,
    /// Inside the company's network, but outside the source ranges.
    Guest,
    Employee,
    Accountant,
}

impl Visitor {
    fn address(self) -> Ipv4Addr {
        match self {
            Stranger => Ipv4Addr::new(127, 9, 9, 9),
            Guest => Ipv4Addr::new(127, 1, 2, 2),
            Employee => Ipv4Addr::new(127, 1, 1, 2),
            Accountant => Ipv4Addr::new(127, 1, 1, 10),
        }
    }

    fn is_inside(self) -> bool {
        self != Stranger
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Class {
    Public,
    Internal,
}

const PUBLIC: &str = "ingress-nginx-controller";
const INTERNAL: &str = "internal-ingress-nginx-controller";
const NEW_INTERNAL: &str = "portcullis-internal";

/// Each load balancer that may exist, with its class and the address that the cloud gives it.
const LOAD_BALANCERS: [(&str, Class, &str); 3] = [
    (PUBLIC, Public, "203.0.113.1"),
    (INTERNAL, Internal, "10.0.0.1"),
    (NEW_INTERNAL, Internal, "10.0.0.2"),
];

struct Company<'a> {
    network: &'a Network<'a>,
    /// The Services that have a load balancer, each with the releases whose pods it selects.
    selected: BTreeMap<&'static str, &'static str>,
    /// The address in the status of the internal Ingresses.
    internal_address: &'static str,
    /// A Service that is re-created gets another address from the cloud.
    uids: BTreeMap<String, String>,
}

impl Company<'_> {
    /// Waits until the load balancers are the expected ones, and then checks the table.
    #[track_caller]
    fn check(&mut self, step: &str) {
        let network = self.network;
        let services = eventually(step, || {
            network.node.sync();
            let services = network.entrances();
            let found: BTreeMap<_, _> = services
                .iter()
                .map(|service| (select(service, "metadata/name"), self.releases(service)))
                .collect();
            if json!(found) == json!(self.selected) {
                Ok(services)
            } else {
                Err(format!("{found:?} instead of {:?}", self.selected))
            }
        });

        for service in &services {
            let name = select(service, "metadata/name");
            let (_, class, address) = LOAD_BALANCERS.iter().find(|it| it.0 == name).unwrap();
            self.assign(service, address);

            for (visitor, _, url, expected) in TABLE.iter().filter(|row| row.1 == *class) {
                let answers = BTreeSet::from_iter(network.visit(*visitor, service, url));
                let expected = BTreeSet::from([(*expected).to_owned()]);
                assert_eq!(
                    answers, expected,
                    "after {step}: {visitor:?} at {url} through {name}"
                );
            }
        }

        let field = "status/loadBalancer/ingress/*/ip";
        let plane = network.plane;
        plane.expect("wiki", "ingress", "outside", field, "203.0.113.1");
        plane.expect("wiki", "ingress", "office", field, self.internal_address);
    }

    /// Checks the table when the release's last pod has stopped, which clears the Ingress status.
    #[track_caller]
    fn check_without(&mut self, release: &str) {
        let query = format!("?labelSelector=app.kubernetes.io/instance={release}");
        eventually("the old pods stop", || {
            self.network.node.sync();
            self.network.list(NAMESPACE, "pod", &query).is_empty()
        });
        self.check(&format!("the last pod of {release}"));
    }

    /// Returns the releases whose pods the Service selects.
    fn releases(&self, service: &Value) -> String {
        let mut releases = Vec::new();
        for (pod, _) in self.network.endpoints(service, 80) {
            let release = &pod["metadata"]["labels"]["app.kubernetes.io/instance"];
            releases.push(release.as_str().unwrap().to_owned());
        }
        releases.sort();
        releases.join(" ")
    }

    /// Gives a new load balancer its address, and checks that an older one is still the same.
    fn assign(&mut self, service: &Value, address: &str) {
        let [name, uid] = ["name", "uid"].map(|field| select(&service["metadata"], field));
        if let Some(first) = self.uids.insert(name.clone(), uid.clone()) {
            assert_eq!(uid, first, "Service {name} was re-created");
            return;
        }
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}});
        let plane = self.network.plane;
        plane.patch_status(NAMESPACE, "service", &name, &status.to_string());
    }
}

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn every_visitor_gets_the_same_after_each_step_of_the_move() {
    let mut plane = ControlPlane::start_private();
    plane.start_controllers();
    create_apps(&plane);

    let node = Node::new(&plane);
    let network = Network {
        plane: &plane,
        node: &node,
    };
    let mut operator = Operator::new(&network);
    operator.run(
        "cd tests/cluster/company
         helm -n ingress-nginx install ingress-nginx ./ingress-nginx
         helm -n ingress-nginx install internal-ingress-nginx ./ingress-nginx -f internal.yaml",
    );

    let mut company = Company {
        network: &network,
        selected: [
            (PUBLIC, "ingress-nginx"),
            (INTERNAL, "internal-ingress-nginx"),
        ]
        .into(),
        internal_address: "10.0.0.1",
        uids: BTreeMap::new(),
    };
    company.check("the installation of ingress-nginx");

    move_public(&mut company, &mut operator);
    move_internal(&mut company, &mut operator);
    assert_eq!(
        operator.run("helm list -A -q"),
        "portcullis\nportcullis-internal\n"
    );
}

fn create_apps(plane: &ControlPlane) {
    let authority = Authority::new();
    fs::write(plane.path().join("root.pem"), authority.pem()).unwrap();

    plane.namespace(NAMESPACE);
    for namespace in ["shop", "stories", "wiki", "payroll"] {
        plane.namespace(namespace);
        plane.apply(&Backend::start(namespace).manifest(namespace, "web"));
        let pair = authority.issue(&format!("{namespace}.example.com"));
        create_secret(plane, namespace, "tls", &pair);
    }
    plane.apply(include_str!("company/objects.yaml"));
}

/// Runs the report, which must name exactly these policies, and then the commands that it prints.
fn fix_policies(operator: &mut Operator<'_>, report_command: &str, expected: &[&str]) {
    let report = operator.try_run(report_command).unwrap_err();
    let fixes = printed(&report, "NETWORK POLICIES");
    assert_eq!(fixes.len(), expected.len(), "{report}");
    for (policy, fix) in expected.iter().zip(&fixes) {
        assert!(report.contains(&format!("- {policy} ")), "{report}");
        operator.run(fix);
    }

    let report = operator.run(report_command);
    assert!(report.contains("Nothing is refused"), "{report}");
}

fn move_public(company: &mut Company<'_>, operator: &mut Operator<'_>) {
    let guide = guide();
    let [
        report,
        write_values,
        install,
        forward,
        compare,
        switch,
        switch_back,
        remove,
    ] = &guide[..]
    else {
        panic!("the guide has other commands: {guide:#?}");
    };

    fix_policies(
        operator,
        report,
        &["ingress-nginx/from-clients", "shop/from-ingress"],
    );
    company.check("the report");

    // The guide has the printed steps, except for the check that `Local` requires.
    let words = |block: &String| {
        block
            .replace('\\', "")
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" ")
    };
    let mut steps = printed(&operator.run(write_values), "STEPS");
    let check_nodes = steps.remove(3);
    assert_eq!(
        Vec::from_iter(steps.iter().map(words)),
        Vec::from_iter(guide[2..].iter().map(words))
    );

    operator.try_run(switch).unwrap_err();
    company.check("a switch before the installation");

    let notes = operator.run(install);
    assert!(!notes.contains("WARNING"), "{notes}");
    company.check(install);

    for block in [forward, compare, &check_nodes] {
        operator.run(block);
        company.check(block);
    }

    // Mistakes in the last step delete nothing.
    let upgrade = remove.lines().nth(1).unwrap().trim_end_matches('&');
    let error = operator.try_run(upgrade).unwrap_err();
    assert!(error.contains("would be deleted"), "{error}");
    let error = operator.try_run(remove).unwrap_err();
    assert!(error.contains("switch it to Portcullis first"), "{error}");
    company.check("a removal before the switch");

    for (block, release) in [
        (switch, "portcullis"),
        (switch_back, "ingress-nginx"),
        (switch, "portcullis"),
    ] {
        operator.run(block);
        company.selected.insert(PUBLIC, release);
        company.check(block);
    }

    // An operator who returns later gets the remaining steps again.
    let later = operator.run(&write_values.replace("values.yaml", "later.yaml"));
    assert_eq!(printed(&later, "STEPS")[1..], steps[3..]);

    // A parent chart can add objects to the release.
    let secret = "kubectl -n ingress-nginx annotate secret wildcard";
    operator.run(&format!(
        "kubectl -n ingress-nginx create secret generic wildcard
         {secret} meta.helm.sh/release-name=ingress-nginx"
    ));
    let error = operator.try_run(remove).unwrap_err();
    assert!(error.contains("Secret wildcard is not part of"), "{error}");
    operator.run(&format!("{secret} helm.sh/resource-policy=keep"));

    operator.run(remove);
    company.check(remove);
    company.check_without("ingress-nginx");

    // A pod that starts now has nothing that its predecessor could have cached.
    operator.run("kubectl -n ingress-nginx delete pods -l app.kubernetes.io/instance=portcullis");
    company.check("a restart without ingress-nginx");

    let plane = company.network.plane;
    let format = plane.fields(
        NAMESPACE,
        "configmap",
        "portcullis",
        "data/log-format-upstream",
    );
    assert_eq!(format, r#"{{"$remote_addr" "$request"}}"#);
}

fn move_internal(company: &mut Company<'_>, operator: &mut Operator<'_>) {
    let report = "portcullis migrate --cluster --ingress-class internal";
    fix_policies(
        operator,
        report,
        &[
            "ingress-nginx/from-clients",
            "payroll/from-ingress",
            "shop/from-ingress",
        ],
    );

    let output = operator.run(&format!(
        "{report} --new-load-balancer --write-values internal.yaml"
    ));
    let steps = printed(&output, "STEPS");
    let [
        install,
        forward,
        compare,
        number_ports,
        both,
        switch,
        switch_back,
        remove,
        publish,
        delete,
    ] = &steps[..]
    else {
        panic!("{output}");
    };

    company.selected.insert(NEW_INTERNAL, "portcullis-internal");
    for (block, releases) in [
        (install, "internal-ingress-nginx"),
        (forward, "internal-ingress-nginx"),
        (compare, "internal-ingress-nginx"),
        (number_ports, "internal-ingress-nginx"),
        (both, "internal-ingress-nginx portcullis-internal"),
        (switch, "portcullis-internal"),
        (switch_back, "internal-ingress-nginx"),
        (switch, "portcullis-internal"),
        (remove, "portcullis-internal"),
    ] {
        operator.run(block);
        company.selected.insert(INTERNAL, releases);
        company.check(block);
    }

    company.check_without("internal-ingress-nginx");

    operator.run(publish);
    company.internal_address = "10.0.0.2";
    company.check(publish);

    operator.run(delete);
    company.selected.remove(INTERNAL);
    company.check(delete);
}
