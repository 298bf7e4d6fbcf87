//! No valid edit fails a request in progress.
//!
//! Each edit picks all Services, ports and weights at random again. Meanwhile, one request of each
//! kind waits for a guard, its body or its backend, and others keep arriving.

mod manifests;
mod requests;

use std::sync::Arc;
use std::thread;

use fastrand::Rng;
use portcullis_testing::eventually;

use self::requests::{KINDS, Kind, Pause, Site};
use super::{Violations, seeds};

const EDITS: usize = 12;

#[test]
fn no_request_fails_during_valid_edits() {
    for seed in seeds(2) {
        let mut violations = Violations::default();
        let mut rng = Rng::with_seed(seed);
        let pause = Arc::new(Pause::default());
        let mut before = manifests::routes(&mut rng, 0);
        let site = Site::start(&before, &pause);

        for edit in 1..=EDITS {
            let after = manifests::routes(&mut rng, edit);
            for (kind, failure) in failures_during(&site, &pause, edit, &after) {
                let case = format!("{failure}\n# before\n{before}\n# after\n{after}");
                violations.add(format!("{kind:?}"), seed, case);
            }
            before = after;
        }

        violations.assert_none();
        for edit in 1..=EDITS {
            site.wait_for_mirrors(edit);
        }
    }
}

fn failures_during(site: &Site, pause: &Pause, edit: usize, routes: &str) -> Vec<(Kind, String)> {
    pause.start();
    let mut outcomes = Vec::new();

    thread::scope(|scope| {
        let waiting = KINDS.map(|kind| scope.spawn(move || site.send_slowly(kind, edit)));
        let load = scope.spawn(|| {
            let mut outcomes = Vec::new();
            eventually("the end of the edit", || {
                outcomes.extend(KINDS.map(|kind| (kind, site.send(kind))));
                pause.is_over()
            });
            outcomes
        });

        eventually("all requests to wait", || {
            let ended = waiting.iter().filter(|thread| thread.is_finished());
            pause.waiting() + ended.count() == KINDS.len()
        });
        site.apply(routes, edit);
        pause.end();

        outcomes = load.join().unwrap();
        for (kind, thread) in KINDS.into_iter().zip(waiting) {
            outcomes.push((kind, thread.join().unwrap()));
        }
    });

    outcomes
        .into_iter()
        .filter_map(|(kind, outcome)| Some((kind, outcome.err()?)))
        .collect()
}
