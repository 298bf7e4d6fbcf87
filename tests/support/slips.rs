//! Restricted set-ups, the mistakes that people make in their manifests, and an API server's
//! verdict on each mistake.
//!
//! A file in `slips/setups` starts with comments, of which these have a meaning:
//!
//! | comment | meaning |
//! |---|---|
//! | `# context: NAME…` | files in `slips/context` with further objects |
//! | `# setting: LINE` | a gateway setting |
//! | `# denied: URL CREDENTIAL…` | a request that the correct manifest refuses |
//! | `# working: URL CREDENTIAL…` | a request that it serves |
//!
//! Only the first document is varied. A comment at the end of a line gives its roles:
//!
//! | role | the line |
//! |---|---|
//! | `guard` | states a guard, or says where a guard applies |
//! | `target` | has a value that is needed to see what the object covers: its kind, host, path or target |
//!
//! Copies of the document differ in these lines. Words such as `$N`, the case number, are replaced
//! after the mistake is applied.

#![allow(dead_code, reason = "each suite uses a part")]

// Suites include this file by its path, which changes the default folder of submodules.
#[path = "slips/edits.rs"]
pub mod edits;
#[path = "slips/verdicts.rs"]
pub mod verdicts;

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/slips");

/// All set-ups, sorted by name.
pub static SETUPS: LazyLock<Vec<Setup>> = LazyLock::new(|| {
    let files = fs::read_dir(format!("{FOLDER}/setups")).unwrap();
    let mut setups: Vec<_> = files
        .map(|file| Setup::read(&file.unwrap().path()))
        .collect();
    setups.sort_by(|left, right| left.name.cmp(&right.name));
    setups
});

#[derive(Default)]
pub struct Setup {
    pub name: String,
    /// The correct manifest of the varied object.
    pub lines: Vec<Line>,
    /// The documents of all other objects.
    pub context: Vec<String>,
    pub settings: Vec<String>,
    pub denied: Vec<String>,
    pub working: Vec<String>,
}

pub struct Line {
    /// The line number in the set-up's file, starting at 1.
    pub number: usize,
    pub text: String,
    pub is_guard: bool,
    pub is_target: bool,
}

impl Setup {
    fn read(file: &Path) -> Self {
        let text = fs::read_to_string(file).unwrap();
        let mut documents = text.split("---\n");
        let varied = documents.next().unwrap();
        let mut setup = Self {
            name: file.file_stem().unwrap().to_str().unwrap().into(),
            context: documents.map(Into::into).collect(),
            ..Self::default()
        };

        for (line, number) in varied.lines().zip(1..) {
            match line.strip_prefix("# ") {
                Some(comment) => setup.read_comment(comment),
                None => setup.lines.push(Line::parse(number, line)),
            }
        }
        setup
    }

    fn read_comment(&mut self, comment: &str) {
        match comment.split_once(": ") {
            Some(("context", names)) => {
                for name in names.split(' ') {
                    let text = fs::read_to_string(format!("{FOLDER}/context/{name}.yaml"));
                    self.context
                        .extend(text.expect(name).split("---\n").map(Into::into));
                }
            }
            Some(("setting", line)) => self.settings.push(line.into()),
            Some(("denied", probe)) => self.denied.push(probe.into()),
            Some(("working", probe)) => self.working.push(probe.into()),
            Some((other, _)) => panic!("{}: unknown comment `{other}:`", self.name),
            None => {}
        }
    }

    pub fn manifest(&self) -> String {
        let lines = self.lines.iter().map(|line| line.text.clone() + "\n");
        lines.collect()
    }
}

impl Line {
    pub fn parse(number: usize, line: &str) -> Self {
        let (text, comment) = line.split_once(" # ").unwrap_or((line, ""));
        let roles: Vec<_> = comment.split_whitespace().collect();
        assert!(
            roles.iter().all(|role| ["guard", "target"].contains(role)),
            "unknown role: {line}"
        );
        Self {
            number,
            text: text.trim_end().into(),
            is_guard: roles.contains(&"guard"),
            is_target: roles.contains(&"target"),
        }
    }
}

/// Replaces each `$NAME`. All lines of a value get the indentation of the line that names it.
pub fn fill(template: &str, value_of: impl Fn(&str) -> String) -> String {
    let mut text = String::new();
    for line in template.split_inclusive('\n') {
        let line_break = format!("\n{}", " ".repeat(indentation(line)));
        let mut parts = line.split('$');
        text.extend(parts.next());
        for part in parts {
            let rest = part.trim_start_matches(|c: char| c.is_ascii_uppercase());
            let name = &part[..part.len() - rest.len()];
            text += &value_of(name).trim_end().replace('\n', &line_break);
            text += rest;
        }
    }
    text
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}
