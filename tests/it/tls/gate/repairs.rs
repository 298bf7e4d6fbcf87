//! The gate never blocks a fix: a host's own certificate after a stand-in, a rollback, or an
//! accepted issuer.

use std::fs;

use portcullis_base::clock::now;
use portcullis_testing::certificates::{Authority, PemPair};
use portcullis_testing::eventually;

use super::consent::key_of;
use super::sites::{Pki, edge, ingress, leaf_of, listener, setup, through_interruptions, verified};
use super::verification::secret;
use super::{DAY, HELD, messages};
use crate::fixtures::gateway::Gateway;

const HOST: &str = "a.shop.example";
const WILDCARD: &str = "*.shop.example";

/// Returns the routes while the host uses the public wildcard, and after it has its own Secret.
fn moves_to_own_secret() -> [[String; 2]; 4] {
    let wide = listener(WILDCARD, Some("wide"));
    let own = listener(HOST, Some("own"));
    let both = listener(WILDCARD, Some("own}, {name: wide"));
    [
        [ingress(HOST, None), ingress(HOST, Some("own"))],
        [
            edge(&[listener(HOST, None)]),
            edge(std::slice::from_ref(&own)),
        ],
        [
            edge(std::slice::from_ref(&wide)),
            edge(&[wide.clone(), own]),
        ],
        [edge(&[wide]), edge(&[both])],
    ]
}

fn start_with_wildcard(public: &Pki, settings: &str, routes: &str) -> (Gateway, PemPair) {
    let wildcard = public.first.leaf(&[WILDCARD]).issue();
    let gateway = setup(settings)
        .setting("default-ssl-certificate: default/default")
        .secret("default", &wildcard)
        .secret("wide", &wildcard)
        .named("site.yaml", routes)
        .trusting(&public.root.pem())
        .start();
    (gateway, wildcard)
}

fn write(gateway: &Gateway, name: &str, text: &str) {
    gateway.until_applied(|| gateway.write(name, text));
}

#[track_caller]
fn expect_served(gateway: &Gateway, pki: &Pki, pair: &PemPair, what: &str) {
    eventually(what, || {
        verified(gateway, &pki.root.pem(), HOST) == Ok(leaf_of(pair))
    });
}

#[test]
fn a_stand_in_gives_way_to_the_hosts_own_certificate() {
    let (public, company) = (Pki::new(), Pki::new());
    let leaf = || company.first.leaf(&[HOST]);
    let expired = leaf().valid(now() - 9 * DAY, now() - DAY).issue();
    let own = leaf().issue();

    for [before, after] in moves_to_own_secret() {
        for first in [String::new(), secret("own", &expired, None)] {
            let (gateway, wildcard) =
                start_with_wildcard(&public, "strict-renewals: true", &before);
            write(&gateway, "site.yaml", &(first + &after));
            let gateway = gateway.stop_and_start();
            expect_served(&gateway, &public, &wildcard, &after);

            write(&gateway, "site.yaml", &(secret("own", &own, None) + &after));
            expect_served(&gateway, &company, &own, &after);
            eventually("no problem", || gateway.reasons().is_empty());
        }
    }
}

#[test]
fn move_from_public_wildcard_is_held_unless_hold_is_legacy() {
    let (public, company) = (Pki::new(), Pki::new());
    let own = company.first.leaf(&[HOST]).issue();

    for [before, after] in moves_to_own_secret() {
        let (gateway, wildcard) = start_with_wildcard(&public, "", &before);
        write(&gateway, "site.yaml", &(secret("own", &own, None) + &after));
        let gateway = gateway.stop_and_start();
        expect_served(&gateway, &public, &wildcard, &after);

        // Earlier releases store a stand-in's hold in the same way as this one.
        let gateway = gateway.stop_and_start_after(|gateway| {
            let stored = fs::read_to_string(gateway.path(HELD)).unwrap();
            let earlier = stored.replace("needs_consent", "replacement");
            fs::write(gateway.path(HELD), earlier).unwrap();
        });
        expect_served(&gateway, &company, &own, &after);
    }
}

#[test]
fn rollback_is_only_held_if_it_loses_public_trust() {
    let (public, company) = (Pki::new(), Pki::new());
    let own = company.first.leaf(&[HOST]).issue();

    for routes in [
        ingress(HOST, Some("own")),
        edge(&[listener(HOST, Some("own"))]),
    ] {
        let gateway = setup("")
            .manifest(routes)
            .named("own.yaml", &secret("own", &own, None))
            .trusting(&public.root.pem())
            .start();

        // A chart generates another CA at each upgrade, and its last `ca.crt` stays behind.
        let charts = [Pki::new(), Pki::new()];
        for chart in &charts {
            let pair = chart.first.leaf(&[HOST]).issue();
            let manifest = secret("own", &pair, Some(&chart.root.pem()));
            write(&gateway, "own.yaml", &manifest);
            expect_served(&gateway, chart, &pair, "the chart's certificate");
        }
        let gateway = through_interruptions(gateway, |_, _| {});
        let stale = charts[1].root.pem();
        write(&gateway, "own.yaml", &secret("own", &own, Some(&stale)));
        expect_served(&gateway, &company, &own, "the return from a chart");
        eventually("no problem", || gateway.reasons().is_empty());

        let mistake = public.first.leaf(&[HOST]).issue();
        write(&gateway, "own.yaml", &secret("own", &mistake, None));
        expect_served(&gateway, &public, &mistake, "the public certificate");
        write(&gateway, "own.yaml", &secret("own", &own, None));
        until_trust_is_kept(&gateway);
        expect_served(&gateway, &public, &mistake, "the hold");
    }
}

#[test]
fn a_placeholder_never_ends_a_stand_in() {
    let (public, company) = (Pki::new(), Pki::new());
    let placeholder = company.first.leaf(&[HOST]).self_signed();
    let own = company.first.leaf(&[HOST]).issue();

    for [before, after] in moves_to_own_secret() {
        let (gateway, wildcard) = start_with_wildcard(&public, "", &before);
        write(&gateway, "site.yaml", &after);
        write(&gateway, "own.yaml", &secret("own", &placeholder, None));
        let gateway = through_interruptions(gateway, |gateway, when| {
            until_trust_is_kept(gateway);
            expect_served(gateway, &public, &wildcard, when);
        });

        write(&gateway, "own.yaml", &secret("own", &own, None));
        expect_served(&gateway, &company, &own, &after);
    }
}

#[test]
fn a_stand_in_keeps_the_public_trust_that_the_hosts_secret_had() {
    let (public, chart) = (Pki::new(), Pki::new());
    let leaf = || public.first.leaf(&[HOST]);
    let made_up = chart.first.leaf(&[HOST]).issue();

    for is_deleted in [false, true] {
        let until = if is_deleted { now() + DAY } else { now() - 60 };
        let first = leaf().valid(now() - DAY, until).issue();
        let routes = ingress(HOST, Some("own"));
        let all = secret("own", &first, None) + &routes;
        let (gateway, wildcard) = start_with_wildcard(&public, "secret-grace-period: 1s", &all);
        if is_deleted {
            write(&gateway, "site.yaml", &routes);
        }
        expect_served(&gateway, &public, &wildcard, "the stand-in");

        let gateway = gateway.stop_and_start();
        write(
            &gateway,
            "site.yaml",
            &(secret("own", &made_up, None) + &routes),
        );
        through_interruptions(gateway, |gateway, when| {
            until_trust_is_kept(gateway);
            expect_served(gateway, &public, &wildcard, when);
        });
    }
}

fn until_trust_is_kept(gateway: &Gateway) {
    eventually("the hold", || {
        let errors = messages(gateway, "error").concat();
        errors.contains("is not publicly trusted")
    });
}

#[test]
fn an_accepted_issuer_ends_the_hold_for_a_stale_ca_crt() {
    let (chart, company) = (Authority::new("chart"), Pki::new());
    let generated = chart.leaf(&[HOST]).issue();
    let gateway = setup("")
        .manifest(ingress(HOST, Some("own")))
        .named("own.yaml", &secret("own", &generated, Some(&chart.pem())))
        .start();

    let own = company.first.leaf(&[HOST]).issue();
    write(
        &gateway,
        "own.yaml",
        &secret("own", &own, Some(&chart.pem())),
    );
    let key = key_of(&company.first);
    eventually("the key in the error", || {
        messages(&gateway, "error").concat().contains(&key)
    });

    gateway.apply(&format!("accept-issuers: [default/{key}]"));
    expect_served(&gateway, &company, &own, "the accepted issuer");
    eventually("no problem", || gateway.reasons().is_empty());
}
