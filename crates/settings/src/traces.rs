//! Value types for the tracing settings.

use portcullis_snippets::request_text::{RequestText, RequestValues, UnknownVariable};
use serde_json::Value as Json;

use super::value::{SettingScalar, SettingUnit};

/// A number from 0 to 1.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Ratio(f64);

impl Ratio {
    pub const ONE_PERCENT: Self = Self(0.01);

    pub fn get(self) -> f64 {
        self.0
    }
}

impl SettingScalar for Ratio {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        text.parse()
            .ok()
            .filter(|number| (0.0..=1.0).contains(number))
            .map(Self)
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(self.0)
    }

    fn expected(_: SettingUnit) -> String {
        "a number from 0 to 1, such as 0.25".into()
    }
}

/// A template for span names, which can use request and route variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpanName {
    written: Box<str>,
    template: RequestText,
}

impl SpanName {
    pub const EXPECTED: &str = "text, with variables such as `$request_method`, `$uri`, \
                                `$service_name` or `$location_path`";

    pub fn new(text: &str) -> Result<Self, UnknownVariable> {
        let template = RequestText::parse_in_snippet(text, &[])?;
        Ok(Self {
            written: text.into(),
            template,
        })
    }

    pub fn fill(&self, request: &RequestValues<'_>) -> String {
        self.template.fill(request)
    }
}

impl SettingScalar for SpanName {
    fn read(text: &str, _: SettingUnit) -> Option<Self> {
        Self::new(text).ok()
    }

    fn write(&self, _: SettingUnit) -> Json {
        Json::from(&*self.written)
    }

    fn expected(_: SettingUnit) -> String {
        Self::EXPECTED.into()
    }
}
