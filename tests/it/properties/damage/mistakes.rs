//! One random mistake in a site's manifest.

use fastrand::Rng;
use serde_json::Value;

use super::sites::{History, Site};
use crate::properties::pick;
use crate::properties::refusals::{broken_files, is_refused};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Demand {
    /// An API server would accept the manifest, so it can be what its author wants.
    DeniedOrReported,
    Denied,
    /// The host's public paths stay open too.
    DeniedAlone,
    /// The folder is refused, so that every response stays as it was.
    Refused,
}

pub struct Damage {
    pub kind: &'static str,
    /// The damaged line, if there is one.
    pub line: String,
    /// The whole file.
    pub text: String,
    pub demand: Demand,
}

type Edit = fn(&mut Rng, &str) -> String;

impl Damage {
    /// Returns a mistake that refuses the folder, or one that does not.
    pub fn random(rng: &mut Rng, site: &Site, must_refuse: bool) -> Self {
        loop {
            let damage = match rng.u8(..14) {
                0..3 => Self::of_line(rng, site, "a typo", typo),
                3 => Self::of_line(rng, site, "an empty value", empty_value),
                4..9 => Self::of_line(rng, site, "a broken line", broken_line),
                9 => Some(Self::whole(
                    "a deleted Secret",
                    site.text.clone(),
                    Demand::DeniedAlone,
                )),
                10 => Some(Self::unsupported_pattern(rng, site)),
                11 => Some(Self::exceeded_budget(site)),
                _ => {
                    let (kind, text) = pick(rng, &broken_files(&site.text));
                    Some(Self::whole(kind, text, Demand::Refused))
                }
            };
            let Some(mut damage) = damage else { continue };

            if is_refused(std::slice::from_ref(&damage.text)) {
                damage.demand = Demand::Refused;
            } else {
                assert!(
                    damage.demand != Demand::Refused,
                    "accepted: {}",
                    damage.text
                );
            }
            if must_refuse != (damage.demand == Demand::Refused) {
                continue;
            }

            // Only an earlier version shows that a valid manifest lacks something.
            if site.history == History::Guarded || damage.demand != Demand::DeniedOrReported {
                return damage;
            }
        }
    }

    fn whole(kind: &'static str, text: String, demand: Demand) -> Self {
        Self {
            kind,
            line: String::new(),
            text,
            demand,
        }
    }

    /// Applies `edit` to one line. Returns `None` if only an API server can tell whether the result
    /// is valid; the `slips` property covers such mistakes.
    fn of_line(rng: &mut Rng, site: &Site, kind: &'static str, edit: Edit) -> Option<Self> {
        let mut lines: Vec<_> = site.text.lines().map(str::to_owned).collect();
        let at = rng.usize(..lines.len());
        let line = edit(rng, &lines[at]);
        let before = std::mem::replace(&mut lines[at], line.clone());
        let text = lines.join("\n") + "\n";
        let is_frame = ["apiVersion", "kind", "metadata", "annotations", "spec"]
            .iter()
            .any(|key| before.trim().starts_with(key));
        let demand = match serde_saphyr::from_str::<Value>(&text) {
            Err(_) if kind == "a broken line" => Demand::DeniedAlone,
            _ if kind == "a broken line" => return None,
            _ if is_frame => Demand::Denied,
            _ if stays_valid(&before, &line) => Demand::DeniedOrReported,
            _ => return None,
        };
        Some(Self {
            kind,
            line,
            text: text + &site.secret,
            demand,
        })
    }

    fn unsupported_pattern(rng: &mut Rng, site: &Site) -> Self {
        let pattern = pick(rng, &["/(?<!shop).*", "/admin(?<=/).*", "/(admin|staff"]);
        let text = if !site.is_route {
            let annotated = site.text.replace(
                "  annotations:\n",
                "  annotations:\n    portcullis.dev/use-regex: \"true\"\n",
            );
            annotated
                .replace("/admin", pattern)
                .replace("pathType: Prefix", "pathType: ImplementationSpecific")
        } else if site.text.contains("x-team") {
            // Its condition must take precedence over the public route for the same path.
            site.text.replace("value: /admin", "value: /").replace(
                "value: staff",
                "type: RegularExpression\n        value: (?!guest).*",
            )
        } else {
            site.text
                .replace("PathPrefix", "RegularExpression")
                .replace("/admin", pattern)
        };
        Self::whole(
            "an unsupported pattern",
            text + &site.secret,
            Demand::Denied,
        )
    }

    fn exceeded_budget(site: &Site) -> Self {
        let port = |port| match site.is_route {
            true => format!("    - {{name: app, port: {port}}}\n"),
            false => format!(
                "      - {{path: /p{port}, pathType: Exact, backend: {{service: {{name: app, port: {{number: {port}}}}}}}}}\n"
            ),
        };
        let ports: String = (1000..1101).map(port).collect();
        Self::whole(
            "an exceeded budget",
            format!("{}{ports}{}", site.text, site.secret),
            Demand::DeniedAlone,
        )
    }
}

/// Whether an API server accepts this typo or empty value. It accepts any annotation, and other
/// letters in a name, host or path.
fn stays_valid(before: &str, after: &str) -> bool {
    const FREE_TEXT: [&str; 7] = [
        "name",
        "namespace",
        "ingressClassName",
        "host",
        "hostnames",
        "path",
        "value",
    ];

    let Some((key, _)) = before.split_once(": ") else {
        return false;
    };
    let is_annotation = key.contains('/');
    let keeps_key_and_a_value = after
        .split_once(": ")
        .is_some_and(|(new_key, value)| new_key == key && value != "\"\"");
    is_annotation
        || keeps_key_and_a_value && FREE_TEXT.contains(&key.trim_start_matches([' ', '-']))
}

/// Drops, doubles or replaces a letter, or swaps two.
fn typo(rng: &mut Rng, line: &str) -> String {
    let mut bytes = line.as_bytes().to_vec();
    let pairs: Vec<_> = (1..bytes.len())
        .filter(|at| bytes[at - 1..=*at].iter().all(u8::is_ascii_alphabetic))
        .collect();
    let at = pick(rng, &pairs) - rng.usize(..2);
    match rng.u8(..4) {
        0 => _ = bytes.remove(at),
        1 => bytes.insert(at, bytes[at]),
        2 if pairs.contains(&at) => bytes.swap(at - 1, at),
        _ => bytes[at] = b'x',
    }
    String::from_utf8(bytes).unwrap()
}

fn empty_value(rng: &mut Rng, line: &str) -> String {
    line.split_once(": ").map_or_else(
        || line.to_owned(),
        |(key, _)| format!("{key}:{}", pick(rng, &["", " \"\""])),
    )
}

fn broken_line(rng: &mut Rng, line: &str) -> String {
    let content = line.trim_start();
    let indentation = &line[..line.len() - content.len()];
    let without_last = |marks: &[char]| {
        line.rfind(marks).map_or_else(
            || line.to_owned(),
            |at| format!("{}{}", &line[..at], &line[at + 1..]),
        )
    };
    match rng.u8(..9) {
        0 => format!("{}{line}", " ".repeat(rng.usize(1..4))),
        1 => line.strip_prefix(' ').unwrap_or(line).into(),
        2 => format!("\t{content}"),
        3 => line.replacen(':', "", 1),
        4 => line.replacen(": ", ":", 1),
        5 => without_last(&['"']),
        6 => without_last(&[']', '}']),
        7 => format!("{indentation}- {content}"),
        _ => format!(
            "{line}\n{indentation}{}",
            pick(
                rng,
                &["note: owner: billing", "<<<<<<< HEAD", "{{ end }}", content]
            )
        ),
    }
}
