//! Models of how frameworks read a request, for the spellings of this property. They share no code
//! with the gateway.

use percent_encoding::percent_decode_str;
use portcullis_testing::message::Request;

use super::Part;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Framework {
    Flask,
    Django,
    Express,
    Php,
}

impl Framework {
    pub const ALL: [Self; 4] = [Self::Flask, Self::Django, Self::Express, Self::Php];

    /// Whether the application finds the value that the guards for `part` protect.
    pub fn finds_protected(self, part: Part, request: &Request) -> bool {
        let method = request.method.to_ascii_uppercase();
        let roles = match part {
            Part::Delete => return method == "DELETE",
            Part::Get => return method == "GET" || method == "HEAD",
            Part::Host => {
                let host = request.field("host").unwrap_or_default();
                return host.to_ascii_lowercase().starts_with("admin.");
            }
            Part::Query => self.parameter(&request.target),
            Part::Cookie => Vec::from_iter(self.cookie(request)),
            Part::Field => Vec::from_iter(self.field(request)),
        };
        roles.iter().any(|role| role == "admin")
    }

    fn parameter(self, target: &str) -> Vec<String> {
        let query = target.split(['?', '#']).nth(1).unwrap_or_default();
        let mut values = Vec::new();
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let name = decoded(&name.replace('+', " "));
            let name = match self {
                Self::Php => php_name(&name),
                Self::Express => name.trim_matches(['[', ']']).to_owned(),
                Self::Flask | Self::Django => name,
            };
            if name == "my_role" {
                values.push(decoded(value));
            }
        }

        match self {
            Self::Flask => values.into_iter().take(1).collect(),
            Self::Django | Self::Php => Vec::from_iter(values.pop()),
            Self::Express => values,
        }
    }

    fn cookie(self, request: &Request) -> Option<String> {
        let mut values = Vec::new();
        let pairs = request
            .fields
            .all("cookie")
            .flat_map(|line| line.split(';'));
        for (name, value) in pairs.filter_map(|pair| pair.split_once('=')) {
            let unquoted = value.trim().trim_matches('"');
            let (name, value) = match self {
                Self::Flask | Self::Django => (name.trim().into(), unquoted.replace("\\141", "a")),
                Self::Express => (name.trim().into(), decoded(unquoted)),
                Self::Php => (php_name(name), decoded(value)),
            };
            if name == "my_role" {
                values.push(value);
            }
        }

        match self {
            Self::Django => values.pop(),
            _ => values.into_iter().next(),
        }
    }

    /// Node.js keeps only the first `User-Agent`. PHP takes the last spelling of the name.
    fn field(self, request: &Request) -> Option<String> {
        let lines: Vec<_> = request.fields.all("user-agent").collect();
        let alias = request
            .fields
            .all("user.agent")
            .chain(request.fields.all("user_agent"))
            .last();
        match (self, alias) {
            (Self::Express, _) => lines.first().map(ToString::to_string),
            (Self::Php, Some(alias)) => Some(alias.to_owned()),
            _ => Some(lines.join(",")),
        }
    }
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn php_name(name: &str) -> String {
    let name = name.split('\0').next().unwrap_or_default();
    name.trim_start()
        .trim_end_matches("[]")
        .replace(['.', ' ', '['], "_")
}
