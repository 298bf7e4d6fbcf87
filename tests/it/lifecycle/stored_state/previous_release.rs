//! A rollback destroys nothing that this release has stored.

use std::process::Command;

use super::site::Site;
use super::{spawn, stop};
use crate::fixtures::launcher::Launcher;
use crate::required;

#[test]
#[ignore = "requires the previous release: cargo xtask test upgrade"]
fn each_store_outlasts_a_run_of_the_previous_release() {
    let (site, gateway) = Site::start();
    let launcher = Launcher::new(stop(gateway));

    site.break_downloads();
    let command = launcher.command(Command::new(required::previous_release()));
    let previous = launcher.spawn(command).ready();
    site.assert_whole(&previous);
    assert!(!previous.log().contains("damaged"));

    site.assert_whole(&spawn(stop(previous)).ready());
}
