use super::*;
use crate::pod_certificates::request::tests::named;

fn requests(namespace: &str, count: usize) -> Vec<Arc<Request>> {
    (0..count)
        .map(|number| Arc::new(named(namespace, &format!("{namespace}-{number}"))))
        .collect()
}

fn drain(schedule: &mut Schedule, open: &[Arc<Request>], now: Instant) -> Vec<Arc<Request>> {
    std::iter::from_fn(|| schedule.next(|| open.to_vec(), now)).collect()
}

#[test]
fn a_late_namespace_waits_for_one_pass_and_each_request_starts_once() {
    let (mut schedule, now) = (Schedule::default(), Instant::now());
    let mut open = requests("flood", 1000);
    schedule.next(|| open.clone(), now).unwrap();
    open.extend(requests("shop", 1));
    let order = drain(&mut schedule, &open, now);
    assert_eq!(order.len(), 1000);
    assert_eq!(
        order.iter().position(|request| request.uid == "shop-0"),
        Some(SHARE)
    );
    drain(&mut schedule, &[], now);
    assert!(schedule.started.is_empty());
}

#[test]
fn failed_requests_are_retried_after_new_ones_and_reported_when_they_last() {
    let (mut schedule, mut now) = (Schedule::default(), Instant::now());
    let mut open = requests("shop", 2 * SHARE);
    for round in 1..=40 {
        let started = drain(&mut schedule, &open, now);
        assert_eq!(started.len(), open.len());
        started
            .iter()
            .for_each(|request| schedule.failed(request, "forbidden", now));
        assert!(drain(&mut schedule, &open, now).is_empty());
        let error = (round >= LASTING).then_some("PodCertificateRequest shop/shop-0: forbidden");
        assert_eq!(schedule.lasting_error(), error);
        let retry_at = schedule.next_retry().unwrap();
        assert!(retry_at - now <= RETRY.max);
        now = retry_at;
    }
    open.push(Arc::new(named("shop", "new")));
    assert_eq!(drain(&mut schedule, &open, now)[0].uid, "new");
    drain(&mut schedule, &[], now);
    assert_eq!(schedule.lasting_error(), None);
}
