//! The admin page and the login in headless Chromium: runs this folder's `*.test.js` against the
//! program. Screenshots go to `target/tmp/page`.

#[path = "../support/required.rs"]
mod required;

use std::fs;
use std::process::Command;

use parking_lot::Mutex;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/page");
const FAST_FILE: &str = "served.test.js";

#[test]
#[ignore = "requires Node and Chromium: cargo xtask test page"]
fn the_page_works_in_chromium() {
    run(&[FAST_FILE.to_owned()]);
}

#[test]
#[ignore = "requires Node and Chromium: cargo xtask test page"]
fn faults_logins_and_many_hosts_in_chromium() {
    let others: Vec<_> = fs::read_dir(FOLDER)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .filter(|name| name.ends_with(".test.js") && name != FAST_FILE)
        .collect();
    run(&others);
}

fn run(files: &[String]) {
    // `npm ci` replaces the modules that the other test is using.
    static MODULES: Mutex<()> = Mutex::new(());
    let _modules = MODULES.lock();

    required::program("chromium", "chromium");
    let npm = || {
        let mut npm = Command::new(required::program("npm", "npm"));
        npm.current_dir(FOLDER)
            .env("PORTCULLIS", env!("CARGO_BIN_EXE_portcullis"));
        npm
    };

    let installed = npm()
        .args(["ci", "--silent", "--no-audit", "--no-fund"])
        .status();
    assert!(installed.unwrap().success(), "npm ci");
    let tested = npm().args(["test", "--"]).args(files).status();
    assert!(tested.unwrap().success(), "{files:?}");
}
