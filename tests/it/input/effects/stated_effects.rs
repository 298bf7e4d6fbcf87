//! Compares what the admin API states with what a client gets.

use serde::Deserialize;
use serde_json::Value;

use super::client::Answer;
use super::table::{Action, Effect, Row};

/// A diagnostic from the admin API, without its message.
#[derive(Debug, PartialEq, Deserialize)]
pub struct Diagnostic {
    reason: String,
    effect: Option<Effect>,
    status: Option<u16>,
    #[serde(default)]
    hosts: Vec<String>,
    object: Option<Object>,
    field: String,
    file: Option<String>,
    #[serde(default)]
    pub repair: Repair,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
pub struct Repair {
    pub action: Action,
    pub object: Option<Object>,
    pub or_accept_serial: Option<String>,
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Object {
    pub kind: String,
    pub namespace: String,
    pub name: String,
}

#[derive(Debug, Deserialize)]
struct Problem {
    state: String,
    reason: String,
    symptom: String,
    hosts: Vec<String>,
    ports: Vec<String>,
    object: Option<Object>,
}

/// The responses to a row's request.
#[derive(Debug)]
pub struct Evidence<'a> {
    pub now: Answer,
    pub before: Option<&'a Answer>,
    pub without: Option<&'a Answer>,
}

impl Evidence<'_> {
    fn confirms(&self, effect: Effect, status: Option<u16>) -> bool {
        let now = &self.now;
        let is_as_before = self.before == Some(now) && now.works();
        match effect {
            Effect::Closed => status.is_some() && now.status == status && now.backend.is_none(),
            Effect::Disconnected => now.status.is_none(),
            Effect::UntrustedCertificate => now.is_untrusted,
            Effect::Ignored => self.without == Some(now),
            // The fix shows that the guard stops this client.
            Effect::Unguarded => now.works(),
            Effect::KeptPrevious | Effect::Refused => is_as_before,
        }
    }
}

impl Diagnostic {
    fn predicts_failure(&self) -> bool {
        matches!(
            self.effect,
            Some(Effect::Closed | Effect::Disconnected | Effect::UntrustedCertificate)
        )
    }
}

pub fn is_folder_refused(all: &[Diagnostic]) -> bool {
    all.iter().any(|found| found.reason == "FolderRefused")
}

impl Row {
    /// Returns the diagnostic that the row provokes.
    pub fn stated<'a>(&self, all: &'a [Diagnostic]) -> Result<&'a Diagnostic, String> {
        let found = all.iter().find(|found| self.expects(found));
        found.ok_or_else(|| format!("{} is not reported", self.says.reason))
    }

    pub fn failure(&self, error: &str, all: &[Diagnostic]) -> String {
        let mut lines = vec![format!("=== {}: {error}", self.name)];
        lines.extend(
            all.iter()
                .filter(|found| self.caused(found))
                .map(|found| format!("    {found:?}")),
        );
        lines.join("\n")
    }

    fn expects(&self, found: &Diagnostic) -> bool {
        let kind = found.object.as_ref().map(|object| &object.kind);
        found.reason == self.says.reason
            && self.caused(found)
            && (self.about.is_none() || self.about.as_ref() == kind)
    }

    fn caused(&self, found: &Diagnostic) -> bool {
        let is_own = |file: &String| file.contains(&format!("/{}.", self.name));
        self.owns(found.object.as_ref()) || found.file.as_ref().is_some_and(is_own)
    }

    fn owns(&self, object: Option<&Object>) -> bool {
        self.alone
            || object.is_some_and(|object| {
                object.namespace.trim_end_matches("-2") == self.name || object.name == self.name
            })
    }

    fn is_among(&self, hosts: &[String]) -> bool {
        let names = [self.host(), format!("*.{}.test", self.name)];
        hosts
            .iter()
            .any(|host| names.contains(host) || self.alone && host == "*")
    }
}

pub fn check(
    row: &Row,
    all: &[Diagnostic],
    problems: &Value,
    evidence: &Evidence<'_>,
) -> Result<(), String> {
    match &row.gets {
        Some(summary) if *summary != evidence.now.summary() => {
            return Err(format!("the client does not get {summary}"));
        }
        None if row.says.effect.is_none() => {
            return Err("the row needs `gets`".into());
        }
        _ => {}
    }

    for found in all.iter().filter(|found| row.caused(found)) {
        // One mistake can have several diagnostics, and none may predict a failure that doesn't
        // happen.
        let applies = row.expects(found) || found.predicts_failure() && row.is_among(&found.hosts);
        if applies
            && let Some(effect) = found.effect
            && !evidence.confirms(effect, found.status)
        {
            return Err(format!("the effect of {} is not confirmed", found.reason));
        }
    }

    let stated = row.stated(all)?;
    if (stated.effect, stated.status) != (row.says.effect, row.says.status) {
        return Err(format!("expected {:?}", row.says));
    }
    if !(row.is_among(&stated.hosts) || row.hostless && stated.hosts.is_empty()) {
        return Err("the diagnostic does not name the host".into());
    }
    check_problems(row, stated, problems, &evidence.now)
}

/// `/api/v1/problems` must neither hide a stated failure nor report another one.
fn check_problems(
    row: &Row,
    stated: &Diagnostic,
    response: &Value,
    answer: &Answer,
) -> Result<(), String> {
    let mut problems = Vec::<Problem>::deserialize(&response["problems"]).unwrap();
    problems.retain(|problem| {
        row.is_among(&problem.hosts)
            || !problem.ports.is_empty() && row.owns(problem.object.as_ref())
    });
    problems.retain(|problem| problem.state == "fails");

    for problem in &problems {
        let status = problem
            .symptom
            .split(' ')
            .find_map(|word| word.parse::<u16>().ok());
        if answer.works() || status.is_some() && status != answer.status {
            return Err(format!(
                "problems has {}: {}",
                problem.reason, problem.symptom
            ));
        }
    }

    if stated.predicts_failure() && problems.is_empty() {
        let others = Vec::<Diagnostic>::deserialize(&response["diagnostics"]).unwrap();
        if !others.contains(stated) {
            return Err("problems has no failure".into());
        }
    }
    Ok(())
}
