//! Query parameters of the JSON API, and the errors that they can cause.

use std::str::FromStr;

use http::StatusCode;
use percent_encoding::percent_decode_str;
use portcullis_base::diagnostics::quoted;
use portcullis_base::names::HostPattern;

/// The decoded parameters of a request, in their order.
pub struct Query(Vec<(String, String)>);

/// The error response to a request that the API cannot answer.
#[derive(Debug)]
pub struct ApiRejection {
    pub status: StatusCode,
    pub message: String,
}

/// The `q` parameter: text to search for, ignoring case. Without it, everything matches.
pub struct SearchTerm(String);

impl Query {
    /// Parses a query string. Parameters with an empty value count as missing.
    pub fn new(query: &str) -> Self {
        let decode = |text: &str| {
            percent_decode_str(&text.replace('+', " "))
                .decode_utf8_lossy()
                .into_owned()
        };
        let pairs = query
            .split('&')
            .filter_map(|pair| pair.split_once('='))
            .filter(|(_, value)| !value.is_empty());
        Self(
            pairs
                .map(|(name, value)| (decode(name), decode(value)))
                .collect(),
        )
    }

    pub fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.0
            .iter()
            .filter(move |(known, _)| known == name)
            .map(|(_, value)| value.as_str())
    }

    pub fn get(&self, name: &'static str) -> Option<&str> {
        self.all(name).next()
    }

    pub fn required(&self, name: &'static str) -> Result<&str, ApiRejection> {
        self.get(name)
            .ok_or_else(|| ApiRejection::bad_request(format!("the parameter {name} is missing")))
    }

    pub fn parse<T: FromStr>(
        &self,
        name: &'static str,
        expected: &str,
    ) -> Result<Option<T>, ApiRejection> {
        let parse = |value: &str| {
            value
                .parse()
                .map_err(|_| ApiRejection::invalid(name, value, expected))
        };
        self.get(name).map(parse).transpose()
    }

    /// Returns the maximum number of rows in a list.
    pub fn limit(&self) -> Result<usize, ApiRejection> {
        Ok(self.parse("limit", "a number")?.unwrap_or(usize::MAX))
    }

    /// Returns the number of rows to skip.
    pub fn offset(&self) -> Result<usize, ApiRejection> {
        Ok(self.parse("offset", "a number")?.unwrap_or(0))
    }

    pub fn search(&self) -> SearchTerm {
        SearchTerm(self.get("q").unwrap_or_default().to_lowercase())
    }
}

impl SearchTerm {
    pub fn finds(&self, text: impl ToString) -> bool {
        self.0.is_empty() || text.to_string().to_lowercase().contains(&self.0)
    }

    /// Also finds hexadecimal digits that were copied with colons, as browsers and OpenSSL show them.
    pub fn finds_digits(&self, digits: &str) -> bool {
        digits.contains(&self.0.replace(':', ""))
    }

    /// Also finds a wildcard by a name that it covers.
    pub fn finds_host(&self, host: &HostPattern) -> bool {
        self.finds(host) || matches!(host, HostPattern::Wildcard(_)) && host.matches(&self.0)
    }
}

impl ApiRejection {
    pub fn bad_request(message: String) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            message,
        }
    }

    pub fn invalid(name: &str, value: &str, expected: &str) -> Self {
        Self::bad_request(format!(
            "invalid {name} {}: expected {expected}",
            quoted(value)
        ))
    }
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn an_encoded_value_is_decoded(value in ".+", rest in ".*") {
            let query = Query::new(&format!("q={}&{rest}", utf8_percent_encode(&value, NON_ALPHANUMERIC)));
            prop_assert_eq!(query.get("q"), Some(&*value));
        }
    }
}
