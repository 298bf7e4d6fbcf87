use super::*;
use crate::acme::format::encode;
use crate::acme::format::tests::version_0_6;
use crate::acme::record::DAY;
use crate::acme::testing::{CA, OTHER_CA, certificate, order, subject, wanted};

const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);
const MAX_SECRET: usize = 1024 * 1024;

fn claim(
    stored: &mut StateDocuments,
    subject: &AcmeSubject,
    wanted: &WantedCertificates,
) -> LeaseOutcome {
    let (seen, place) = (
        stored.get(subject).cloned(),
        stored.document_for_order(subject),
    );
    let expected = stored.at(place).get(subject).cloned();
    let claim = LeaseRequest {
        subject,
        holder: "a",
        seen: seen.as_ref(),
        skew: 0,
        wanted,
    };
    stored
        .at_mut(place)
        .acquire_lease(&claim, expected.as_ref(), NOW)
}

/// Returns whether the order was allowed.
fn attempt(
    stored: &mut StateDocuments,
    subject: &AcmeSubject,
    wanted: &WantedCertificates,
    finish: impl FnOnce(&mut AcmeRecord),
) -> bool {
    claim(stored, subject, wanted) == LeaseOutcome::Granted
        && stored
            .at_mut(stored.home(subject))
            .change(subject, |record| {
                finish(record);
                true
            })
}

fn issue(
    stored: &mut StateDocuments,
    subject: &AcmeSubject,
    wanted: &WantedCertificates,
    directory: &str,
) -> bool {
    attempt(stored, subject, wanted, |it| {
        it.succeed("a", directory, certificate(NOW, NOW + 90 * DAY), NOW)
    })
}

fn fail(
    stored: &mut StateDocuments,
    subject: &AcmeSubject,
    wanted: &WantedCertificates,
    cause: OrderFailureKind,
) -> bool {
    attempt(stored, subject, wanted, |record| {
        record.begin(CA, order());
        record.fail(
            "a",
            CA,
            &OrderFailure::new(cause, &"a \"word\" ".repeat(99)),
            NOW,
        );
    })
}

/// Fills one Secret with as many of `wanted` as fit.
fn full(wanted: &WantedCertificates) -> (StateDocuments, Vec<AcmeSubject>) {
    let mut stored = StateDocuments::new(true);
    let issued = wanted
        .keys()
        .filter(|it| issue(&mut stored, it, wanted, CA))
        .cloned()
        .collect();
    (stored, issued)
}

#[track_caller]
fn assert_fits(document: &StateDocument) {
    let json = encode(document).unwrap();
    let mut actual = json.len();
    if document.place == DocumentId::Main {
        actual = actual.max(version_0_6::rewrite(&json).len());
    }

    let estimate = document.size();
    assert!(
        actual <= estimate && estimate < MAX_SECRET,
        "{actual} bytes, estimated {estimate}"
    );
}

#[test]
fn ten_thousand_certificates_fit_into_secrets() {
    let (mut stored, wanted) = (StateDocuments::new(true), wanted("shops", 10_000));
    for subject in wanted.keys() {
        stored.at_mut(DocumentId::Main).is_sharded |= stored.needs_shards(subject);
        assert!(issue(&mut stored, subject, &wanted, CA));
    }
    let largest = DocumentId::shards()
        .map(|place| stored.at(place))
        .max_by_key(|it| it.size())
        .unwrap();
    assert!(
        largest.size() < MAX_SECRET / 2,
        "room for a second certificate of each name"
    );
    assert_fits(largest);
    assert_fits(stored.at(DocumentId::Main));
}

#[test]
fn the_shard_of_a_name_never_changes() {
    let shard = |name| DocumentId::shard_for(&subject(name)).name("acme");
    assert_eq!(
        ["shop.example.com", "*.example.com", "192.0.2.1"].map(shard),
        ["acme-33", "acme-62", "acme-12"]
    );
}

#[test]
fn full_secret_rejects_new_names_but_keeps_renewing() {
    let wanted = wanted("shops", 200);
    let (mut stored, issued) = full(&wanted);
    assert!((160..200).contains(&issued.len()), "{}", issued.len());
    for subject in &issued {
        assert!(fail(
            &mut stored,
            subject,
            &wanted,
            OrderFailureKind::Validation
        ));
    }
    assert_fits(stored.at(DocumentId::Main));
    for subject in &issued {
        assert!(issue(&mut stored, subject, &wanted, OTHER_CA));
    }
    assert_fits(stored.at(DocumentId::Main));
    assert!(issued.iter().all(|it| {
        stored
            .get(it)
            .unwrap()
            .entry(OTHER_CA)
            .unwrap()
            .certificate
            .is_some()
    }));
}

#[test]
fn seemingly_expired_customer_domains_are_not_evicted() {
    let (mut stored, customers) = full(&wanted("shops", 200));
    let main = stored.at_mut(DocumentId::Main);
    for customer in &customers {
        main.change(customer, |record| record.approved.replace(NOW).is_none());
    }

    let claim = LeaseRequest {
        subject: &subject("new.example"),
        holder: "a",
        seen: None,
        skew: 0,
        wanted: &WantedCertificates::new(),
    };
    assert_eq!(
        main.acquire_lease(&claim, None, NOW + 4000 * DAY),
        LeaseOutcome::Full
    );
    assert_eq!(main.records().len(), customers.len());
    assert_eq!(main.acquire_lease(&claim, None, NOW), LeaseOutcome::Granted);
}

#[test]
fn running_orders_reserve_their_room() {
    let (mut stored, wanted) = (StateDocuments::new(true), wanted("shops", 400));
    let granted: Vec<_> = wanted
        .keys()
        .filter(|it| claim(&mut stored, it, &wanted) == LeaseOutcome::Granted)
        .collect();
    assert!(granted.len() > 100);
    granted
        .iter()
        .for_each(|subject| _ = issue(&mut stored, subject, &wanted, CA));
    assert!(
        granted
            .iter()
            .all(|subject| stored.get(subject).unwrap().newest().is_some())
    );
    assert_fits(stored.at(DocumentId::Main));
}

#[test]
fn deleted_names_make_room_only_when_it_is_needed() {
    let (mut stored, previews) = full(&wanted("previews", 200));
    let wanted = wanted("shops", 1);
    assert!(
        wanted
            .keys()
            .all(|subject| issue(&mut stored, subject, &wanted, CA))
    );
    assert_eq!(
        previews
            .iter()
            .filter(|subject| stored.get(subject).is_none())
            .count(),
        1
    );
}

#[test]
fn failing_names_of_one_namespace_do_not_lock_out_another() {
    let (mut stored, failing, shops) = (
        StateDocuments::new(true),
        wanted("failing", 820),
        wanted("shops", 3),
    );
    let all: WantedCertificates = failing.clone().into_iter().chain(shops.clone()).collect();
    failing
        .keys()
        .for_each(|subject| _ = fail(&mut stored, subject, &all, OrderFailureKind::Validation));
    assert!(
        shops
            .keys()
            .all(|subject| stored.needs_shards(subject) && issue(&mut stored, subject, &all, CA))
    );
    assert_fits(stored.at(DocumentId::Main));
}

#[test]
fn lease_fails_after_record_change_or_sharding() {
    let (mut main, wanted) = (
        StateDocuments::new(true).at(DocumentId::Main).blank(),
        WantedCertificates::new(),
    );
    let (a, b) = (subject("a.example"), subject("b.example"));
    let claim = |subject| LeaseRequest {
        subject,
        holder: "a",
        seen: None,
        skew: 0,
        wanted: &wanted,
    };
    assert_eq!(
        main.acquire_lease(&claim(&a), None, NOW),
        LeaseOutcome::Granted
    );
    assert_eq!(
        main.acquire_lease(&claim(&a), None, NOW),
        LeaseOutcome::NotNow
    );
    main.is_sharded = true;
    assert_eq!(
        main.acquire_lease(&claim(&b), None, NOW),
        LeaseOutcome::NotNow
    );
}

#[test]
fn renewal_moves_to_shard_when_main_is_full() {
    let wanted = wanted("shops", 200);
    let (mut stored, issued) = full(&wanted);
    stored.at_mut(DocumentId::Main).is_sharded = true;
    assert!(
        issued
            .iter()
            .all(|subject| issue(&mut stored, subject, &wanted, OTHER_CA))
    );
    assert!(
        issued
            .iter()
            .all(|subject| stored.get(subject).unwrap().certificates().count() == 2)
    );
    assert!(
        issued
            .iter()
            .any(|subject| stored.home(subject) != DocumentId::Main)
    );
    assert_fits(stored.at(DocumentId::Main));
}

#[test]
fn pauses_are_bounded_and_keep_the_account_pause() {
    let mut main = StateDocuments::new(true).at(DocumentId::Main).blank();
    let pause = |scope, seconds| {
        let failure = OrderFailure {
            retry_after: Some(seconds),
            ..OrderFailure::new(OrderFailureKind::Limit(scope), "")
        };
        Pause::from_failure("account".into(), &failure, NOW).unwrap()
    };
    assert!(
        main.pause(&pause(RateLimitScope::Account, 60))
            && !main.pause(&pause(RateLimitScope::Account, 30))
    );
    assert!((0..99).all(|number| main.pause(&pause(
        RateLimitScope::Domain(format!("{number}.example")),
        DAY
    ))));
    assert_eq!(
        (main.pauses.len(), &main.pauses[0]),
        (MAX_PAUSES, &pause(RateLimitScope::Account, 60))
    );
}
