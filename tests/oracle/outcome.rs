//! Everything that a request caused, in a form that can be compared.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;

use portcullis_testing::message::Fields;

use crate::case::{Case, STEP};
use crate::client::Reply;
use crate::services::{self, Services};

/// Fields that describe one connection or one moment.
const NOT_COMPARED: [&str; 5] = [
    "connection",
    "content-length",
    "date",
    "keep-alive",
    "transfer-encoding",
];

/// Values, keyed by receiver (`client` or a service) and part (`:status`, `:request`, `:framing`,
/// `:body` or a header name).
#[derive(Default)]
pub struct Outcome(BTreeMap<(&'static str, String), Vec<String>>);

pub struct Difference<'a> {
    pub receiver: &'a str,
    pub part: &'a str,
    pub nginx: &'a [String],
    pub portcullis: &'a [String],
}

/// Returns the outcomes by step. `replies` has each case's replies.
pub fn collect(
    cases: &[Case],
    replies: Vec<Vec<Reply>>,
    services: &Services,
) -> HashMap<String, Outcome> {
    let mut outcomes = HashMap::<_, Outcome>::new();
    for (request, reply) in cases
        .iter()
        .flat_map(Case::requests)
        .zip(replies.into_iter().flatten())
    {
        let outcome = outcomes.entry(request.step).or_default();
        match reply {
            Ok(it) => outcome.add(
                "client",
                (":status", it.status.to_string()),
                &it.fields,
                &it.body,
            ),
            Err(error) => outcome.add("client", (":status", error), &Fields::default(), b""),
        }
    }
    for service in services::NAMES {
        for it in services.received(service) {
            let outcome = it.field(STEP).and_then(|step| outcomes.get_mut(step));
            let outcome =
                outcome.unwrap_or_else(|| panic!("{service} got a request without {STEP}: {it:?}"));
            outcome.add(
                service,
                (":request", format!("{} {}", it.method, it.target)),
                &it.fields,
                &it.body,
            );
            if service == "backend" {
                let chunked = it.field("transfer-encoding").unwrap_or_default();
                outcome.add(
                    service,
                    (":framing", format!("{} {chunked}", it.version)),
                    &Fields::default(),
                    b"",
                );
            }
        }
    }
    outcomes
}

impl fmt::Display for Difference<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}: nginx {:?}, Portcullis {:?}",
            self.receiver, self.part, self.nginx, self.portcullis
        )
    }
}

impl Outcome {
    fn add(&mut self, receiver: &'static str, start: (&str, String), fields: &Fields, body: &[u8]) {
        let body =
            (!body.is_empty()).then(|| (":body".to_owned(), String::from_utf8_lossy(body).into()));
        let fields = fields
            .0
            .iter()
            .map(|(name, value)| (name.to_lowercase(), value.clone()));
        for (part, mut value) in fields.chain(body).chain([(start.0.to_owned(), start.1)]) {
            if value.len() == 32 && value.bytes().all(|it| it.is_ascii_hexdigit()) {
                value = "(random ID)".into();
            }
            if part == "expires" && !value.contains(" 1970 ") && !value.contains(" 2037 ") {
                value = "(relative to now)".into();
            }
            if !NOT_COMPARED.contains(&part.as_str()) {
                self.0.entry((receiver, part)).or_default().push(value);
            }
        }
    }

    pub fn reached(&self, service: &'static str) -> bool {
        !self.get(service, ":request").is_empty()
    }

    pub fn get(&self, receiver: &'static str, part: &str) -> &[String] {
        self.0
            .get(&(receiver, part.to_owned()))
            .map_or(&[], Vec::as_slice)
    }
}

/// Returns the differences. If a service got a different number of requests, their parts are not
/// compared.
pub fn differences<'a>(nginx: &'a Outcome, portcullis: &'a Outcome) -> Vec<Difference<'a>> {
    let keys: BTreeSet<_> = nginx.0.keys().chain(portcullis.0.keys()).collect();
    let same_count = |it| nginx.get(it, ":request").len() == portcullis.get(it, ":request").len();
    keys.into_iter()
        .filter(|(receiver, part)| part == ":request" || same_count(receiver))
        .map(|(receiver, part)| Difference {
            receiver,
            part,
            nginx: nginx.get(receiver, part),
            portcullis: portcullis.get(receiver, part),
        })
        .filter(|it| it.nginx != it.portcullis)
        .collect()
}
