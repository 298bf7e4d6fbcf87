use portcullis_base::clock;

use super::*;
use crate::keys::{CaCertificate, KeyPairAlgorithm};
use crate::testing::certificates::{Authority, Leaf, PemPair};

const NAMES: &[&str] = &["a.test"];

fn whole(leaf: Leaf<'_>) -> KeyPair {
    leaf.issue().parse()
}

fn bare(leaf: Leaf<'_>) -> KeyPair {
    leaf.issue().without_chain().parse()
}

/// Returns the flaw, and whether the gate holds `pair` in lenient and in strict mode.
fn gate_result(serving: &KeyPair, pair: &KeyPair) -> (Option<Flaw>, [bool; 2]) {
    let [default, strict] = [Strictness::Lenient, Strictness::Strict].map(|it| {
        choose(
            &[serving],
            GateCandidate {
                pair,
                is_revoked: false,
            },
            it,
            clock::now(),
        )
    });
    let flaw = match default {
        GateDecision::Serve(flaw) => flaw,
        GateDecision::Hold { flaw, .. } => Some(flaw),
    };
    (
        flaw,
        [default, strict].map(
            |it| matches!(it, GateDecision::Hold { until, .. } if until == serving.accepted_until),
        ),
    )
}

#[test]
fn each_replacement_is_served_reported_or_held() {
    const HELD: [bool; 2] = [true, true];
    const IF_STRICT: [bool; 2] = [false, true];
    let (root, now) = (Authority::new("root"), clock::now());
    let (first, second) = (root.intermediate("first"), root.intermediate("second"));
    let staging = Authority::new("(STAGING) root").intermediate("issuing");
    let serving = first.pair(NAMES);
    let self_signed = KeyPair::generate_default().unwrap();
    for (candidate, flaw, held) in [
        (first.pair(NAMES), None, [false; 2]),
        (second.pair(NAMES), None, [false; 2]),
        (root.pair(NAMES), None, [false; 2]),
        (
            whole(first.leaf(NAMES).algorithm(KeyPairAlgorithm::EcdsaP384)),
            None,
            [false; 2],
        ),
        (
            whole(
                Authority::new("public")
                    .intermediate("issuing")
                    .leaf(NAMES)
                    .logged(),
            ),
            None,
            [false; 2],
        ),
        (
            whole(first.leaf(NAMES).valid(now - 99, now - 9)),
            Some(Flaw::Expired),
            HELD,
        ),
        (
            whole(first.leaf(NAMES).valid(now - 9_999_999, now + 999)),
            Some(Flaw::Outdated),
            HELD,
        ),
        (
            whole(first.leaf(NAMES).valid(now - 9, now + 999)),
            None,
            [false; 2],
        ),
        (
            whole(first.leaf(NAMES).valid(now - 9_999_999, now + 999_999)),
            None,
            [false; 2],
        ),
        (
            whole(first.leaf(NAMES).valid(now + 999, now + 9999)),
            Some(Flaw::NotYetValid),
            HELD,
        ),
        (
            whole(first.leaf(NAMES).only_for_clients()),
            Some(Flaw::NotForServers),
            HELD,
        ),
        (
            whole(first.leaf(NAMES).precertificate()),
            Some(Flaw::Precertificate),
            HELD,
        ),
        (
            whole(first.leaf(&[]).common_name(NAMES[0])),
            Some(Flaw::OnlyCommonName),
            IF_STRICT,
        ),
        (staging.pair(NAMES), Some(Flaw::Staging), HELD),
        (
            Authority::new("cert-manager.local").pair(NAMES),
            Some(Flaw::Temporary),
            HELD,
        ),
        (
            bare(first.leaf(NAMES)),
            Some(Flaw::IntermediateMissing),
            HELD,
        ),
        (
            bare(second.leaf(NAMES).logged()),
            Some(Flaw::IntermediateMissing),
            HELD,
        ),
        (bare(second.leaf(NAMES)), Some(Flaw::UnknownIssuer), HELD),
        (
            Authority::new("root").intermediate("first").pair(NAMES),
            Some(Flaw::OtherRoot),
            IF_STRICT,
        ),
        (
            KeyPair::generate_default().unwrap(),
            Some(Flaw::SelfSigned),
            HELD,
        ),
        (
            whole(first.leaf(NAMES).algorithm(KeyPairAlgorithm::Ed25519)),
            Some(Flaw::KeyTypeLost),
            IF_STRICT,
        ),
    ] {
        assert_eq!(gate_result(&serving, &candidate), (flaw, held));
        let first_one = choose(
            &[],
            GateCandidate {
                pair: &candidate,
                is_revoked: true,
            },
            Strictness::Strict,
            now,
        );
        assert_eq!(first_one, GateDecision::Serve(None));
    }
    for placeholder in [
        self_signed,
        staging.pair(NAMES),
        Authority::new("cert-manager.local").pair(NAMES),
    ] {
        assert_eq!(gate_result(&placeholder, &serving), (None, [false; 2]));
        assert_eq!(
            gate_result(&placeholder, &staging.pair(NAMES)),
            (None, [false; 2])
        );
    }
}

#[test]
fn completion_uses_only_actual_signers() {
    let root = Authority::new("root");
    let middle = root.intermediate("middle");
    let issuing = middle.intermediate("issuing");
    let known = |all: &[&Authority]| {
        Vec::from_iter(all.iter().filter_map(|it| CaCertificate::new(it.der())))
    };
    let issued = issuing.leaf(NAMES).issue();
    let leaf = issued.clone().without_chain().parse();

    let completed = leaf
        .completed(&known(&[
            &root,
            &middle,
            &root.intermediate("issuing"),
            &issuing,
        ]))
        .unwrap();
    assert_eq!(completed.digest, issued.parse().digest);
    assert!(
        completed
            .completed(&known(&[&root, &middle, &issuing]))
            .is_none(),
        "the root is not sent"
    );
    assert!(
        leaf.completed(&known(&[&root, &middle.intermediate("issuing")]))
            .is_none()
    );
    let expired = root.intermediate_valid("old", Timestamp::EPOCH, Timestamp::from_unix(1000));
    assert!(
        bare(expired.leaf(NAMES))
            .completed(&known(&[&expired]))
            .is_none()
    );
}

#[test]
fn a_public_chain_is_judged_by_where_it_ends() {
    let root = Authority::with_public_name();
    let serving = whole(root.intermediate("R13").leaf(NAMES).logged());
    let issuing = root.intermediate("Root YR").intermediate("YR1");
    let with_chain = |issuer: &Authority, chain_pem: String| {
        let pair = issuer.leaf(NAMES).logged().issue();
        PemPair { chain_pem, ..pair }.parse()
    };
    const HELD: (Option<Flaw>, [bool; 2]) = (Some(Flaw::UnknownPublicRoot), [true; 2]);
    const SERVED: (Option<Flaw>, [bool; 2]) = (None, [false; 2]);

    assert_eq!(
        gate_result(&serving, &whole(issuing.leaf(NAMES).logged())),
        SERVED
    );
    assert_eq!(
        gate_result(&serving, &with_chain(&issuing, issuing.pem())),
        HELD
    );

    // Including a root in the chain does not make clients trust it.
    let new_root = Authority::new("Root Z");
    let under_new_root = new_root.intermediate("Z1");
    let with_root = with_chain(&under_new_root, under_new_root.pem() + &new_root.pem());
    assert_eq!(gate_result(&serving, &with_root), HELD);

    // Once such a chain is served, it blocks no further renewal.
    assert_eq!(
        gate_result(&with_root, &whole(under_new_root.leaf(NAMES).logged())),
        SERVED
    );
    assert_eq!(gate_result(&with_root, &serving), SERVED);
}
