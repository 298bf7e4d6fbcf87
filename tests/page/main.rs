//! The admin page and the login in headless Chromium: runs `*.test.js` of this folder against the
//! program. Screenshots go to `target/tmp/page`.

#[path = "../support/required.rs"]
mod required;

use std::process::Command;

#[test]
#[ignore = "requires Node and Chromium: cargo xtask test page"]
fn the_page_works_in_chromium() {
    let npm = required::program("npm", "npm");
    required::program("chromium", "chromium");
    for arguments in [
        &["ci", "--silent", "--no-audit", "--no-fund"][..],
        &["test"],
    ] {
        let status = Command::new(&npm)
            .args(arguments)
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/page"))
            .env("PORTCULLIS", env!("CARGO_BIN_EXE_portcullis"))
            .status();
        assert!(status.unwrap().success(), "npm {arguments:?}");
    }
}
