pub mod version_0_6;

use portcullis_base::clock::Timestamp;
use portcullis_certs::testing::certificates::Authority;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::acme::accounts::AcmeAccounts;
use crate::acme::document::StateDocuments;
use crate::acme::failure::{OrderFailure, OrderFailureKind};
use crate::acme::planner::{AcmeJob, AcmePlanner, DataArrival};
use crate::acme::record::DAY;
use crate::acme::subject::AcmeCertificateRequest;
use crate::acme::testing::{CA, OTHER_CA, certificate, order, subject, wanted};

const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);

fn real(name: &str) -> StoredCertificate {
    let pair = Authority::new("ca")
        .intermediate("issuer")
        .leaf(&[name])
        .valid(NOW - DAY, NOW + 89 * DAY)
        .issue()
        .parse();
    StoredCertificate::new(&pair, Pem::split(&pair.to_pem()))
}

fn read(place: DocumentId, json: &[u8]) -> Option<StateDocument> {
    decode(json, StateDocuments::new(true).at(place))
}

fn legacy_state() -> Value {
    let certificate = json!({ "pem": *real("a.example").pem.join(), "directory": CA, "not_after": NOW + 89 * DAY });
    let lease = json!({ "holder": "old", "until": NOW + 200, "key_authorization": "token.key" });
    let failure = json!({ "count": 3, "at": NOW - 10, "message": "refused" });
    json!({ "accounts": { "id": "credentials" }, "hosts": {
        "a.example": { "revision": 2, "certificate": certificate, "lease": null, "failure": null, "challenge_turn": 1 },
        "b.example": { "revision": 1, "certificate": null, "lease": lease, "failure": null, "challenge_turn": 0 },
        "c.example": { "revision": 6, "certificate": null, "lease": null, "failure": failure, "challenge_turn": 3 },
    }})
}

fn planner_with(document: &StateDocument) -> AcmePlanner {
    let account = format!("[{{ domains: [example], email: a@example.com, directory: '{CA}' }}]");
    let mut planner = AcmePlanner::new(AcmeAccounts::from_yaml(&account));
    for (subject, record) in document.records() {
        planner.observe(subject, Some(record.clone()), DataArrival::Restored, NOW);
    }
    planner.want(
        &document
            .records()
            .keys()
            .map(|it| (it.clone(), AcmeCertificateRequest::new("a")))
            .collect(),
    );
    planner
}

#[test]
fn empty_object_is_damaged_but_no_records_is_valid() {
    for place in [DocumentId::Main, DocumentId::Shard(0)] {
        assert!(read(place, b"{}").is_none());

        let blank = read(place, b"").unwrap();
        assert!(read(place, &encode(&blank).unwrap()).is_some());
    }
}

#[test]
fn legacy_state_loads_without_new_orders() {
    let state = legacy_state();
    let document = read(DocumentId::Main, state.to_string().as_bytes()).unwrap();
    let mut planner = planner_with(&document);
    assert!(matches!(planner.plan(NOW).jobs[..], [AcmeJob::Check(_)]));
    assert_eq!(
        planner
            .served(NOW)
            .map(|(it, _)| it.to_string())
            .collect::<Vec<_>>(),
        ["a.example"]
    );
    assert_eq!(
        planner.key_authorizations().collect::<Vec<_>>(),
        [(&subject("b.example"), "token.key")]
    );

    let converted = read(DocumentId::Main, &encode(&document).unwrap()).unwrap();
    assert_eq!(converted.records(), document.records());
    assert_eq!(&*converted.accounts["id"], "credentials");
}

#[test]
fn version_0_6_reads_and_preserves_the_state() {
    let mut document = read(DocumentId::Main, b"").unwrap();
    document.is_sharded = true;
    let credentials = "credentials".to_owned().into();
    document.accounts.insert("id".into(), credentials);

    let mut renewing = AcmeRecord::default();
    renewing.succeed("new", CA, real("renewing.example"), NOW);
    renewing.acquire("new", 0, NOW);
    renewing.begin(CA, order());
    renewing.key_authorization = Some("token.key".into());
    document.put(&subject("renewing.example"), renewing);

    let mut moved = AcmeRecord::default();
    moved.succeed("new", OTHER_CA, real("moved.example"), NOW);
    moved.succeed("new", CA, real("moved.example"), NOW);
    document.put(&subject("moved.example"), moved);

    let mut failing = AcmeRecord::default();
    let failure = OrderFailure::new(OrderFailureKind::Validation, "refused");
    failing.acquire("new", 0, NOW);
    failing.fail("new", CA, &failure, NOW);
    document.put(&subject("failing.example"), failing);

    let rewritten = version_0_6::rewrite(&encode(&document).unwrap());
    let after = read(DocumentId::Main, &rewritten).unwrap();
    assert_eq!(after.records(), document.records());
    assert!(after.is_sharded && after.accounts == document.accounts);
}

#[test]
fn a_shard_has_each_chain_once() {
    let mut shard = read(DocumentId::Shard(0), b"").unwrap();
    for subject in wanted("shops", 3).keys() {
        let mut record = AcmeRecord::default();
        record.succeed("a", CA, certificate(NOW, NOW + DAY), NOW);
        shard.put(subject, record);
    }
    let json = encode(&shard).unwrap();
    assert_eq!(
        memchr::memmem::find_iter(&json, b"BEGIN CERTIFICATE").count(),
        3 + 1
    );
    assert_eq!(
        read(DocumentId::Shard(0), &json).unwrap().records(),
        shard.records()
    );
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(1), ..Default::default() })]

    #[test]
    fn no_numbers_in_a_document_cause_a_panic(
        numbers in prop::array::uniform10(prop::sample::select(vec![i64::MIN, -1, 0, NOW.unix(), i64::MAX])),
        chain in 0..2,
    ) {
        let [a, b, c, d, e, f, g, h, i, j] = numbers;
        let fingerprint = "00".repeat(32);
        let failure = json!({
            "count": u64::MAX, "interruptions": u64::MAX, "retry": { "from": a, "seconds": b },
            "is_retry_after": true, "message": "",
        });
        let entry = json!({
            "directory": CA, "failure": failure, "brake": { "last": c, "gap": d, "early": [e, e, e] },
            "certificate": { "fingerprint": fingerprint, "not_before": f, "not_after": g },
        });
        let lease = json!({ "holder": "a", "term": { "from": h, "seconds": i } });
        let json = json!({
            "records": { "a.example": { "written": j, "lease": lease, "entries": [entry] } },
            "pairs": { &fingerprint: { "leaf": "", "chain": chain, "key": "" } }, "intermediates": [""],
        });
        let mut planner = planner_with(&read(DocumentId::Shard(0), json.to_string().as_bytes()).unwrap());
        planner.plan(NOW);
        planner.problems(NOW).count();
    }
}
