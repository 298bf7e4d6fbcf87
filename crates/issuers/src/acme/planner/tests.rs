use super::issuer::{MAX_ORDERS, MAX_ORDERS_PER_NAMESPACE, RESERVED_ORDERS};
use super::*;
use crate::acme::failure::{OrderFailureKind, RateLimitScope};
use crate::acme::record::{DAY, HOUR, LEASE};
use crate::acme::testing::{
    CA, DomainLimit, OTHER_CA, certificate, covered, order, subject, wanted,
};

const NOW: Timestamp = Timestamp::from_unix(1_800_000_000);
const SHOP: &str = "shop-0.shops.example";

/// `CA` is the primary CA for all names outside `corp`. `OTHER_CA` is the fallback for `backed`.
fn planner(namespaces: &[(&str, usize)]) -> AcmePlanner {
    let mut planner = AcmePlanner::new(AcmeAccounts::from_yaml(&format!(
        "- {{ domains: [example], email: a@example.com, directory: '{CA}' }}
- {{ domains: [corp.example], email: a@example.com, directory: '{OTHER_CA}' }}
- {{ domains: [backed.example], email: b@example.com, directory: '{OTHER_CA}', fallback: true }}"
    )));
    planner.want(
        &namespaces
            .iter()
            .flat_map(|(namespace, count)| wanted(namespace, *count))
            .collect(),
    );
    planner
}

/// Answers requests for renewal information as a CA without ARI does.
fn orders(planner: &mut AcmePlanner, now: Timestamp) -> Vec<OrderJob> {
    let (mut orders, mut is_done) = (Vec::new(), false);
    while !std::mem::replace(&mut is_done, true) {
        for job in planner.plan(now).jobs {
            match job {
                AcmeJob::Order(order) => orders.push(order),
                AcmeJob::Check(check) => {
                    planner.report(JobReport::Check(check, Ok(Suggestion::Unsupported)), now);
                    is_done = false;
                }
                AcmeJob::Evict(_) => panic!("an eviction"),
            }
        }
    }
    orders
}

#[track_caller]
fn sole(orders: Vec<OrderJob>) -> OrderJob {
    assert_eq!(orders.len(), 1);
    orders.into_iter().next().unwrap()
}

fn store(
    planner: &mut AcmePlanner,
    subject: &AcmeSubject,
    now: Timestamp,
    change: impl FnOnce(&mut AcmeRecord),
) {
    let stored = planner
        .names
        .get(subject)
        .and_then(|name| name.record.as_deref());
    let mut record = stored.cloned().unwrap_or_default();
    change(&mut record);
    planner.observe(
        subject,
        (!record.is_empty()).then(|| record.into()),
        DataArrival::Live,
        now,
    );
}

fn succeed(planner: &mut AcmePlanner, order: OrderJob, now: Timestamp) -> StoredCertificate {
    let issued = certificate(now, now + 90 * DAY);
    store(planner, &order.subject, now, |it| {
        it.succeed("a", &order.account.directory, issued.clone(), now)
    });
    planner.report(JobReport::Order(order, OrderOutcome::Issued), now);
    issued
}

fn fail(
    planner: &mut AcmePlanner,
    order: OrderJob,
    cause: OrderFailureKind,
    retry_after: Option<i64>,
    now: Timestamp,
) {
    let failure = OrderFailure {
        retry_after,
        ..OrderFailure::new(cause, "the words of the CA")
    };
    store(planner, &order.subject, now, |record| {
        record.acquire("a", order.skew, now);
        record.fail("a", &order.account.directory, &failure, now);
    });
    planner.report(JobReport::Order(order, OrderOutcome::Failed(failure)), now);
}

fn with_certificate(namespace: &str) -> (AcmePlanner, StoredCertificate) {
    let mut planner = planner(&[(namespace, 1)]);
    let order = sole(orders(&mut planner, NOW));
    let issued = succeed(&mut planner, order, NOW);
    (planner, issued)
}

#[test]
fn issuers_and_namespaces_do_not_block_each_other() {
    let mut planner = planner(&[("a", 820), ("corp", 99), ("shops", 1)]);
    let started = orders(&mut planner, NOW);
    let count = |namespace| {
        started
            .iter()
            .filter(|it| &*it.request.namespace == namespace)
            .count()
    };
    assert_eq!(
        ["a", "corp", "shops"].map(count),
        [MAX_ORDERS_PER_NAMESPACE, MAX_ORDERS_PER_NAMESPACE, 1]
    );
    assert_eq!(
        orders(&mut self::planner(&[("a", 99), ("b", 99), ("c", 99)]), NOW).len(),
        MAX_ORDERS
    );
}

#[test]
fn slow_orders_leave_a_slot_for_other_namespaces() {
    let mut planner = planner(&[("a", 8), ("b", 8)]);
    assert_eq!(orders(&mut planner, NOW).len(), MAX_ORDERS);
    planner.want(&wanted("c", 5).into_iter().collect());
    assert_eq!(&*sole(orders(&mut planner, NOW)).request.namespace, "c");
    planner.want(
        &(0..99)
            .flat_map(|number| wanted(&format!("n{number}"), 2))
            .collect(),
    );
    assert_eq!(orders(&mut planner, NOW).len(), RESERVED_ORDERS - 1);
}

#[test]
fn retries_leave_slots_for_first_attempts() {
    let mut planner = planner(&[("shops", MAX_ORDERS_PER_NAMESPACE)]);
    for order in orders(&mut planner, NOW) {
        fail(&mut planner, order, OrderFailureKind::Validation, None, NOW);
    }
    assert!(!orders(&mut planner, NOW + 5).is_empty());

    planner.want(&wanted("shops", MAX_ORDERS_PER_NAMESPACE + 1));
    assert!(sole(orders(&mut planner, NOW + 5)).seen.is_none());
}

#[test]
fn a_new_name_does_not_wait_for_all_spares() {
    let mut all = wanted("shops", 150);
    for request in all.values_mut() {
        request.is_spare = true;
    }
    let new = subject("z.shops.example");
    all.insert(new.clone(), AcmeCertificateRequest::new("shops"));

    let mut planner = planner(&[]);
    planner.want(&all);
    assert!(orders(&mut planner, NOW).iter().any(|it| it.subject == new));
}

#[test]
fn only_a_configured_ca_counts_as_having_certified_an_internal_name() {
    let (mut planner, _) = with_certificate("shops");
    store(&mut planner, &subject("old.example"), NOW, |it| {
        it.succeed("a", OTHER_CA, certificate(NOW, NOW + DAY), NOW)
    });
    let names: Vec<_> = planner.internal_names().collect();
    assert_eq!(names, [(subject(SHOP), true)]);
}

#[test]
fn a_ca_is_private_by_its_address_or_its_domains() {
    let has_private_ca = |directory: &str, domains: &str| {
        let settings = portcullis_settings::Settings {
            acme_email: Some("a@example.com".into()),
            acme_directory: directory.into(),
            ..Default::default()
        };
        let accounts = match domains {
            "" => AcmeAccounts::load(&settings).unwrap(),
            _ => AcmeAccounts::from_yaml(&format!(
                "- {{ domains: [{domains}], email: a@example.com, directory: '{directory}' }}"
            )),
        };
        accounts.has_private_ca(&subject("nas.internal"))
    };
    assert!(!has_private_ca("https://ca.invalid/", ""));
    assert!(has_private_ca("https://ca.internal/", ""));
    assert!(has_private_ca("https://ca.invalid/", "internal"));
}

#[test]
fn unusable_certificate_is_reordered_until_throttled() {
    let (mut planner, _) = with_certificate("shops");
    let mut now = NOW + 70 * DAY;
    for delay in [5, 60, 600, 1800] {
        let order = sole(orders(&mut planner, now));
        fail(&mut planner, order, OrderFailureKind::Unusable, None, now);
        assert!(
            planner
                .problems(now)
                .any(|(_, it)| it.starts_with("the words of the CA; next attempt"))
        );
        now += delay;
    }
    assert!(orders(&mut planner, now + DAY).is_empty());
}

#[test]
fn outage_is_probed_once_and_reported_for_all_names() {
    let mut planner = planner(&[("shops", 20)]);
    orders(&mut planner, NOW)
        .into_iter()
        .for_each(|it| fail(&mut planner, it, OrderFailureKind::Outage, None, NOW));
    assert!(orders(&mut planner, NOW + 4).is_empty());
    assert_eq!(
        planner
            .problems(NOW)
            .filter(|(_, it)| it.starts_with("the words of the CA; next"))
            .count(),
        20
    );
    let probe = sole(orders(&mut planner, NOW + 5));
    succeed(&mut planner, probe, NOW + 5);
    assert_eq!(
        orders(&mut planner, NOW + 5).len(),
        MAX_ORDERS_PER_NAMESPACE
    );
    assert_eq!(planner.problems(NOW + 5).count(), 0);
}

#[test]
fn retry_after_delays_only_the_limited_names() {
    let domain = RateLimitScope::Domain("shops.example".into());
    for (scope, started) in [
        (RateLimitScope::Name, 2),
        (domain, 1),
        (RateLimitScope::Account, 0),
    ] {
        let mut planner = planner(&[("shops", 1)]);
        let order = sole(orders(&mut planner, NOW));
        fail(
            &mut planner,
            order,
            OrderFailureKind::Limit(scope),
            Some(HOUR),
            NOW,
        );
        planner.want(
            &wanted("shops", 2)
                .into_iter()
                .chain(wanted("other", 1))
                .collect(),
        );
        let early = orders(&mut planner, NOW + HOUR - 1);
        assert_eq!(early.len(), started);
        early
            .into_iter()
            .for_each(|order| _ = succeed(&mut planner, order, NOW + HOUR - 1));
        assert!(!orders(&mut planner, NOW + HOUR).is_empty());
    }
}

#[test]
fn restart_and_request_shorten_backoff_not_retry_after() {
    for (retry_after, started) in [(None, 1), (Some(DAY), 0)] {
        let mut record = AcmeRecord::default();
        for _ in 0..5 {
            record.acquire("a", 0, NOW);
            record.fail(
                "a",
                CA,
                &OrderFailure {
                    retry_after,
                    ..OrderFailure::new(OrderFailureKind::Refused, "")
                },
                NOW,
            );
        }
        let mut restarted = planner(&[("shops", 1)]);
        restarted.observe(
            &subject(SHOP),
            Some(record.clone().into()),
            DataArrival::Restored,
            NOW,
        );
        assert_eq!(orders(&mut restarted, NOW + 60).len(), started);

        let mut running = planner(&[("shops", 1)]);
        store(&mut running, &subject(SHOP), NOW, |stored| *stored = record);
        assert!(orders(&mut running, NOW + 60).is_empty());
        store(&mut running, &subject(SHOP), NOW + 60, |record| {
            record.request_renewal(NOW + 60)
        });
        assert_eq!(orders(&mut running, NOW + 60).len(), started);
    }
}

#[test]
fn delays_keep_their_duration_under_clock_skew() {
    for (writer, jump) in [(DAY, 0), (-DAY, 0), (0, DAY), (0, -DAY)] {
        let mut planner = planner(&[("shops", 1)]);
        store(&mut planner, &subject(SHOP), NOW, |record| {
            record.acquire("b", 0, NOW + writer)
        });
        assert!(orders(&mut planner, NOW).is_empty());
        planner.shift_clock(jump, NOW + jump);
        assert!(orders(&mut planner, NOW + jump + LEASE - 1).is_empty());
        sole(orders(&mut planner, NOW + jump + LEASE));
    }
}

#[test]
fn a_stored_order_is_resumed_although_no_renewal_is_due() {
    let (mut planner, _) = with_certificate("shops");
    store(&mut planner, &subject(SHOP), NOW, |record| {
        record.begin(CA, order())
    });
    assert!(
        sole(orders(&mut planner, NOW))
            .entry()
            .unwrap()
            .order
            .is_some()
    );
}

#[test]
fn other_cas_certificate_is_served_until_replaced() {
    let (mut planner, staging) = (planner(&[("shops", 1)]), certificate(NOW, NOW + DAY));
    store(&mut planner, &subject(SHOP), NOW, |it| {
        it.succeed("b", OTHER_CA, staging.clone(), NOW)
    });
    assert_eq!(planner.served(NOW).next().unwrap().1, &staging);
    let order = sole(orders(&mut planner, NOW));
    assert_eq!(order.replaces, None);
    let own = succeed(&mut planner, order, NOW);
    store(&mut planner, &subject(SHOP), NOW, |it| {
        it.succeed("b", OTHER_CA, certificate(NOW, NOW + DAY), NOW)
    });
    assert!(orders(&mut planner, NOW).is_empty());
    assert_eq!(planner.served(NOW).next().unwrap().1, &own);
}

#[test]
fn revoked_certificates_are_replaced_until_throttled() {
    let (mut planner, mut current) = with_certificate("shops");
    for _ in 0..3 {
        planner.reject(|fingerprint| *fingerprint == current.fingerprint);
        let order = sole(orders(&mut planner, NOW));
        assert_eq!(order.replaces, Some(current));
        current = succeed(&mut planner, order, NOW);
        assert!(orders(&mut planner, NOW).is_empty());
    }
    planner.reject(|_| true);
    assert!(orders(&mut planner, NOW + 7 * DAY - 1).is_empty());
    assert!(
        planner
            .problems(NOW)
            .next()
            .unwrap()
            .1
            .contains("replaced early 3 times")
    );
    sole(orders(&mut planner, NOW + 7 * DAY));
}

#[test]
fn fallback_ca_issues_only_urgent_certificates() {
    let (mut planner, first) = with_certificate("backed");
    let order = sole(orders(&mut planner, first.start_of_last(3)));
    fail(
        &mut planner,
        order,
        OrderFailureKind::Outage,
        Some(20 * DAY),
        first.start_of_last(3),
    );
    assert!(orders(&mut planner, first.start_of_last(6) - 1).is_empty());
    let order = sole(orders(&mut planner, first.start_of_last(6)));
    assert_eq!(
        (&*order.account.directory, &order.replaces),
        (OTHER_CA, &None)
    );
    let second = succeed(&mut planner, order, first.start_of_last(6));
    assert_eq!(
        planner.served(first.start_of_last(6)).next().unwrap().1,
        &second
    );
    assert!(orders(&mut planner, second.start_of_last(3) - 1).is_empty());
    assert_eq!(
        sole(orders(&mut planner, second.start_of_last(3)))
            .account
            .directory,
        CA
    );
}

#[test]
fn first_order_falls_back_after_two_failures() {
    for cause in [OrderFailureKind::Outage, OrderFailureKind::Validation] {
        let mut planner = planner(&[("backed", 1)]);
        for now in [NOW, NOW + 5] {
            let order = sole(orders(&mut planner, now));
            assert_eq!(order.account.directory, CA);
            fail(&mut planner, order, cause.clone(), None, now);
        }
        assert_eq!(
            sole(orders(&mut planner, NOW + 5)).account.directory,
            OTHER_CA
        );
    }
}

#[test]
fn vanishing_certificate_is_not_reordered_each_time() {
    let (mut planner, _) = with_certificate("shops");
    planner.observe(&subject(SHOP), None, DataArrival::Live, NOW);
    let order = sole(orders(&mut planner, NOW));
    let second = succeed(&mut planner, order, NOW);
    planner.observe(&subject(SHOP), None, DataArrival::Live, NOW);
    assert!(orders(&mut planner, NOW).is_empty());
    assert_eq!(planner.served(NOW).next().unwrap().1, &second);
    sole(orders(&mut planner, second.start_of_last(3)));
}

#[test]
fn deleted_name_is_evicted_once_its_expiry_is_proven() {
    let (mut planner, issued) = with_certificate("shops");
    planner.want(&WantedCertificates::new());
    assert_eq!(planner.plan(NOW).wake_at, Some(issued.not_after));
    let now = issued.not_after;
    assert!(planner.plan(now).jobs.is_empty());

    store(&mut planner, &subject("other.example"), now, |record| {
        record.succeed("b", CA, certificate(now, now + DAY), now);
    });
    assert!(matches!(
        planner.plan(issued.not_after).jobs[..],
        [AcmeJob::Evict(_)]
    ));
}

#[test]
fn deleted_names_order_survives_a_clock_ahead_at_start() {
    let mut record = AcmeRecord {
        written: NOW,
        ..AcmeRecord::default()
    };
    record.begin(CA, order());
    let ahead = NOW + 4000 * DAY;
    let mut planner = planner(&[]);
    planner.observe(
        &subject(SHOP),
        Some(record.into()),
        DataArrival::Restored,
        ahead,
    );
    assert!(planner.plan(ahead + HOUR).jobs.is_empty());

    planner.shift_clock(NOW - ahead, NOW + HOUR);
    assert!(planner.plan(NOW + 6 * DAY).jobs.is_empty());
    assert!(matches!(
        planner.plan(NOW + 7 * DAY).jobs[..],
        [AcmeJob::Evict(_)]
    ));
}

#[test]
fn failure_is_retried_soon_after_a_clock_correction() {
    let ahead = NOW + 4000 * DAY;
    let failed = |retry_after| {
        let failure = OrderFailure {
            retry_after,
            ..OrderFailure::new(OrderFailureKind::Refused, "")
        };
        let mut record = AcmeRecord::default();
        for _ in 0..5 {
            record.acquire("a", 0, ahead);
            record.fail("a", CA, &failure, ahead);
        }
        Some(Rc::new(record))
    };

    for (retry_after, started) in [(None, 1), (Some(DAY), 0)] {
        let mut running = planner(&[("shops", 1)]);
        running.observe(
            &subject(SHOP),
            failed(retry_after),
            DataArrival::Live,
            ahead,
        );
        running.shift_clock(NOW - ahead, NOW);
        assert_eq!(orders(&mut running, NOW + 60).len(), started);
    }

    let mut restarted = planner(&[("shops", 1)]);
    restarted.observe(
        &subject(SHOP),
        failed(Some(DAY)),
        DataArrival::Restored,
        NOW,
    );
    sole(orders(&mut restarted, NOW + 60));
}

#[test]
fn premature_renewal_is_reported_until_rechecked() {
    let (mut planner, _) = with_certificate("shops");
    let now = NOW + 70 * DAY;
    let order = sole(orders(&mut planner, now));
    assert!(order.is_premature(NOW + DAY));
    assert!(!order.is_premature(now) && !order.is_premature(Timestamp::EPOCH));

    planner.report(
        JobReport::Order(order, OrderOutcome::Premature(NOW + DAY)),
        now,
    );
    assert!(
        planner
            .problems(now)
            .any(|(_, text)| text.contains("check the clock"))
    );
    assert!(orders(&mut planner, now + 599).is_empty());
    sole(orders(&mut planner, now + 600));
}

#[test]
fn handover_starts_once_the_ca_confirms_the_time() {
    let mut planner = planner(&[]);
    let mut request = AcmeCertificateRequest::new("shops");
    request.covered.push(NOW - DAY..NOW + DAY);
    planner.want(&[(subject(SHOP), request)].into());

    assert!(orders(&mut planner, NOW + DAY - 1).is_empty());
    let order = sole(orders(&mut planner, NOW + DAY));
    assert!(order.is_premature(NOW) && !order.is_premature(NOW + DAY));
}

/// Runs a handover from `now` under the domain's rate limit, and returns the issuance times. No
/// host may have a problem before `end`, when the cover ends.
fn hand_over(hosts: usize, mut now: Timestamp, end: Timestamp) -> Vec<Timestamp> {
    let mut planner = planner(&[]);
    planner.want(&covered("shops", hosts, end));
    let mut limit = DomainLimit::default();
    let mut issued = Vec::new();

    while issued.len() < hosts {
        let started = orders(&mut planner, now);
        assert!(now >= end || planner.problems(now).next().is_none());
        if started.is_empty() {
            now = planner.plan(now).wake_at.unwrap();
        }
        for order in started {
            assert!(!order.is_premature(now));
            match limit.admit(now) {
                Ok(()) => {
                    succeed(&mut planner, order, now);
                    issued.push(now);
                }
                Err(seconds) => {
                    let cause =
                        OrderFailureKind::Limit(RateLimitScope::Domain("shops.example".into()));
                    fail(&mut planner, order, cause, Some(seconds), now);
                }
            }
        }
    }
    issued
}

#[test]
fn only_a_large_handover_starts_early_to_finish_in_time() {
    let end = NOW + 70 * DAY;
    assert_eq!(hand_over(10, NOW, end), [end; 10]);
    assert_eq!(hand_over(200, NOW, end).last(), Some(&end));
}

#[test]
fn a_handover_that_starts_late_catches_up() {
    let end = NOW + 23 * DAY;
    assert_eq!(hand_over(200, NOW, end).last(), Some(&end));
}

#[test]
fn early_order_reports_failures_and_is_renewed() {
    let mut planner = planner(&[]);
    let end = NOW + 70 * DAY;
    planner.want(&covered("shops", 400, end));
    let (_, start) = planner.early_starts().min_by_key(|(_, at)| *at).unwrap();
    assert!(orders(&mut planner, start - 1).is_empty());

    let order = sole(orders(&mut planner, start));
    assert!(order.is_premature(start - HOUR));
    let name = order.subject.clone();
    fail(
        &mut planner,
        order,
        OrderFailureKind::Validation,
        None,
        start,
    );
    assert_eq!(planner.problems(start).count(), 1);

    let order = sole(orders(&mut planner, start + 5));
    let renewal = succeed(&mut planner, order, start + 5).start_of_last(3);
    assert!(renewal < end && orders(&mut planner, start + 5).is_empty());
    assert!(
        orders(&mut planner, renewal)
            .iter()
            .any(|order| order.subject == name)
    );
}

#[test]
fn a_limit_of_the_ca_is_distinguished_from_a_failure() {
    for (cause, retry_after, is_limited) in [
        (
            OrderFailureKind::Limit(RateLimitScope::Name),
            Some(HOUR),
            true,
        ),
        (
            OrderFailureKind::Limit(RateLimitScope::Account),
            Some(HOUR),
            true,
        ),
        (OrderFailureKind::Outage, Some(HOUR), false),
        (OrderFailureKind::Validation, None, false),
    ] {
        let mut planner = planner(&[("shops", 1)]);
        let order = sole(orders(&mut planner, NOW));
        fail(&mut planner, order, cause, retry_after, NOW);
        assert_eq!(planner.is_limited(&subject(SHOP), NOW), is_limited);
    }
}
