//! The value of `gzip-disable`.

use portcullis_base::regex::{BoundedRegex, Bounds, Options};
use serde_json::Value as Json;

use super::field::Unit;
use super::value::Scalar;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserAgents {
    written: String,
    pattern: BoundedRegex,
    /// The look-ahead that the usual value ends with.
    unless: Option<BoundedRegex>,
}

impl UserAgents {
    pub fn include(&self, agent: &[u8]) -> bool {
        self.pattern.is_match(agent) && !self.unless.as_ref().is_some_and(|it| it.is_match(agent))
    }
}

impl Scalar for UserAgents {
    fn read(text: &str, _: Unit) -> Option<Self> {
        let options = Options {
            ignores_case: true,
            ..Options::default()
        };
        let pattern = if text == "msie6" {
            r"MSIE [4-6]\.(?!.*SV1)"
        } else {
            text
        };
        let split = pattern
            .strip_suffix(')')
            .and_then(|it| it.rsplit_once("(?!.*"));
        let (pattern, unless) =
            split.map_or((pattern, None), |(pattern, unless)| (pattern, Some(unless)));
        let compile = |text: &str| BoundedRegex::with(text, options, Bounds::USUAL);
        Some(Self {
            written: text.into(),
            pattern: compile(pattern).ok()?,
            unless: unless
                .map(|it| compile(&format!("(?:{pattern}).*(?:{it})")))
                .transpose()
                .ok()?,
        })
    }

    fn write(&self, _: Unit) -> Json {
        Json::from(self.written.as_str())
    }

    fn expected(_: Unit) -> String {
        "msie6, or a regular expression without backreferences, and with no lookaround except a final (?!.*TEXT)".into()
    }
}
