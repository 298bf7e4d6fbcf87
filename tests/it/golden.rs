//! Files that tests compare, and that `cargo xtask generate` rewrites.

use std::path::Path;
use std::{env, fs};

#[track_caller]
pub fn assert_golden(file: impl AsRef<Path>, found: &str) {
    let file = file.as_ref();
    if env::var_os("PORTCULLIS_UPDATE_GOLDEN").is_some() {
        fs::write(file, found).unwrap();
    }
    let expected = fs::read_to_string(file).unwrap_or_default();
    assert!(
        found == expected,
        "--- found\n{found}\n--- expected\n{expected}\n{} differs: if that is intended, run `cargo xtask generate`",
        file.display()
    );
}
