//! After a rollback, version 0.6 opens what this release has stored.

use std::path::Path;
use std::process::Command;

use serde_json::Value;

use super::faults::{contents, files};
use super::site::{HOLDS, Site};
use super::{spawn, stop};
use crate::fixtures::launcher::Launcher;
use crate::required;

/// The JSON files that version 0.6 reads, and the texts that it requires in them.
const REQUIRED_TEXTS: [(&str, &str); 3] = [
    (
        HOLDS,
        "/held/0/host /held/0/secret/1 /held/0/pem /held/0/hold /author",
    ),
    (
        "revocation-lists",
        "/kind /namespace /name /url /der /author",
    ),
    ("acme/state", "/accounts/state-2"),
];

/// The ends of the paths at which it looks for the other stores.
const REQUIRED_FILES: [&str; 4] = [
    "/local-ca/ca.pem",
    "/local-ca/ca.crt",
    "_GeoLite2-Country.mmdb",
    ".withdrawn",
];

fn assert_layout_of_0_6(state: &Path) {
    for (store, pointers) in REQUIRED_TEXTS {
        let (_, content) = contents(&state.join(store)).pop_first().expect(store);
        let json: Value = serde_json::from_slice(&content).unwrap();
        for pointer in pointers.split(' ') {
            let text = json.pointer(pointer).and_then(Value::as_str);
            assert!(text.is_some(), "{store} lacks {pointer}");
        }
    }

    let all = files(state);
    for end in REQUIRED_FILES {
        let is_stored = all.iter().any(|file| file.to_string_lossy().ends_with(end));
        assert!(is_stored, "no {end} among {all:?}");
    }
}

#[test]
fn the_earlier_release_opens_each_store() {
    let (site, gateway) = Site::start();
    let launcher = Launcher::new(stop(gateway));
    assert_layout_of_0_6(&launcher.folder.path("state"));

    site.break_downloads();
    let command = launcher.command(Command::new(required::earlier_program()));
    let earlier = launcher.spawn(command).ready();
    site.assert_whole(&earlier);
    assert!(!earlier.log().contains("damaged"));

    site.assert_whole(&spawn(stop(earlier)).ready());
}
