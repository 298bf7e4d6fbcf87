//! `explain` and `hosts` agree with a real client if each Gateway has a Service. The properties in
//! `tests/it` cover the other modes of `gateway-addresses`.

#[path = "../it/properties/truth/judge.rs"]
mod judge;
// Only other properties use the rest of this module.
#[allow(dead_code)]
#[path = "../it/properties/objects.rs"]
mod objects;
#[path = "../it/properties/rounds.rs"]
mod rounds;
// Some of its modes exist only in `tests/it`.
#[allow(dead_code)]
#[path = "../it/properties/truth/sites.rs"]
mod sites;
#[path = "../it/properties/truth/visits.rs"]
mod visits;

use std::net::{Ipv4Addr, SocketAddr};

use portcullis_testing::{eventually, ports};

use self::judge::Judge;
use self::rounds::{Violations, one_in, pick, seeds};
use self::sites::{BACKENDS, Mode, Round};
use self::visits::Network;
use super::backend::Backend;
use super::gateway::Gateway;
use super::gateway_api::{HTTP_KINDS, private_plane};
use super::rights::kubeconfig;

/// Target ports are random, so the replica uses an address that no other test has.
const REPLICA: Ipv4Addr = Ipv4Addr::new(127, 81, 1, 1);

#[test]
#[ignore = "requires a control plane and Helm: cargo xtask test cluster"]
fn reports_are_accurate_with_per_gateway_services() {
    let backends = BACKENDS
        .map(Backend::start)
        .map(|backend| SocketAddr::new(backend.address(), backend.port()));
    let mut violations = Violations::default();

    for seed in seeds(1) {
        let kinds = [HTTP_KINDS, &["listenersets"]].concat();
        let plane = private_plane(&kinds, "gateway-addresses: service");
        let round = Round::random(seed, Mode::Service, backends);
        for object in round.objects() {
            if object["kind"] != "GatewayClass" {
                plane.create(object);
            }
        }

        let ports @ [http, https, admin] = ports::free();
        let flags = format!(
            "--source=kubernetes --workers=1 --configmap=portcullis/portcullis \
             --publish-service=portcullis/portcullis --bind-address={REPLICA} \
             --http-port={http} --https-port={https} --admin-port={admin}"
        );
        let flags: Vec<_> = flags.split(' ').collect();
        let gateway =
            Gateway::start_with_exact_arguments(&kubeconfig(&plane, "portcullis"), &flags, ports);
        gateway.wait_until_ready();

        let shared = [http, https].map(|port| (REPLICA, port).into());
        let network = Network::new(&round, shared, |site, port| {
            let service = format!("?labelSelector=of=d{site}-gateway");
            let field = format!("items/0/spec/ports/port={port}/targetPort");
            let target: u16 = eventually("the Service has the port", || {
                let target = plane.fields("portcullis", "service", &service, &field);
                target.parse().ok()
            });
            (REPLICA, target).into()
        });
        let api = |resource: &str| gateway.admin_json(&format!("/api/v1/{resource}"));
        Judge::new(&round, network, &api).add_violations(seed, &mut violations);
    }
    violations.assert_none();
}
