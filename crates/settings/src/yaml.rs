//! Options of the YAML parser for all files that Portcullis reads.

use serde_saphyr::Options;

/// The defaults, without the limits that reject ordinary files: on consecutive comments, and on the
/// number of aliases for each anchor. The limits on the size of the expanded document stay.
pub fn options() -> Options {
    let mut options = Options::default();
    options.emit_comments = false;
    if let Some(budget) = &mut options.budget {
        budget.enforce_alias_anchor_ratio = false;
    }
    options
}
