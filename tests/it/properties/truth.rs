//! `explain` and `hosts` agree with a client that follows redirects and verifies certificates, in
//! each mode of `gateway-addresses`. The cluster suite covers the `service` mode.

mod judge;
mod sites;
mod visits;

use std::net::SocketAddr;

use portcullis_testing::backend::{After, Backend};
use portcullis_testing::ports;

use self::judge::Judge;
use self::sites::{BACKENDS, Mode, Round};
use self::visits::Network;
use super::objects::{self, yaml};
use super::{Violations, one_in, pick, seeds};
use crate::fixtures::gateway::Setup;

#[test]
fn reports_are_true_on_the_shared_address() {
    let mut violations = Violations::default();
    for seed in seeds(4) {
        let [local] = ports::free_addresses();
        let setting = format!("gateway-ports: 8443:{}", local.port());
        let mode = Mode::Shared;
        play(seed, mode, &setting, &mut violations, |_, _| local);
    }
    violations.assert_none();
}

#[test]
fn reports_are_true_on_addresses_of_the_machine() {
    let mut violations = Violations::default();
    for seed in seeds(2) {
        let mode = Mode::Networks(ports::free());
        let setting = "gateway-addresses: 127.82.0.0/24";
        play(seed, mode, setting, &mut violations, |gateway, port| {
            (sites::own_address(gateway), port).into()
        });
    }
    violations.assert_none();
}

#[test]
fn reports_are_true_if_no_gateway_is_served() {
    let mut violations = Violations::default();
    for seed in seeds(1) {
        let setting = "gateway-addresses: none";
        play(seed, Mode::None, setting, &mut violations, |_, _| {
            unreachable!("no Gateway has a port")
        });
    }
    violations.assert_none();
}

/// Runs the property. `socket_of` returns the socket address for a numbered Gateway's port.
fn play(
    seed: u64,
    mode: Mode,
    setting: &str,
    violations: &mut Violations,
    socket_of: impl Fn(usize, u16) -> SocketAddr,
) {
    let backends = BACKENDS.map(|name| {
        let length = name.len();
        let response = format!("HTTP/1.1 200 OK\r\nContent-Length: {length}\r\n\r\n{name}");
        Backend::answering(response, After::KeepAlive)
    });
    let round = Round::random(seed, mode, backends.each_ref().map(Backend::address));
    let setup = Setup::new().setting(setting).setting("log-level: error");
    let gateway = setup.manifest(yaml(round.objects())).start();

    let network = Network::new(&round, [gateway.http, gateway.https], socket_of);
    Judge::new(&round, network, &|resource| gateway.api(resource)).add_violations(seed, violations);
}
