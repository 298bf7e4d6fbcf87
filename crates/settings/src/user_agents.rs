//! The value of `gzip-disable`.

use portcullis_base::regex::{BoundedRegex, Bounds, Options};
use serde_json::Value as Json;

use super::field::Unit;
use super::value::Scalar;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserAgents {
    written: String,
    pub pattern: BoundedRegex,
}

impl Scalar for UserAgents {
    fn read(text: &str, _: Unit) -> Option<Self> {
        let options = Options { ignores_case: true, ..Options::default() };
        let pattern = if text == "msie6" { r"MSIE [4-6]\." } else { text };
        Some(Self {
            written: text.into(),
            pattern: BoundedRegex::with(pattern, options, Bounds::USUAL).ok()?,
        })
    }

    fn write(&self, _: Unit) -> Json {
        Json::from(self.written.as_str())
    }

    fn expected(_: Unit) -> String {
        "msie6, or a regular expression without lookaround and backreferences".into()
    }
}
