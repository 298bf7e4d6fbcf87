//! Generates example paths that a rule, a regular expression or a snippet matches.

use portcullis_snapshot::routing::paths::patterns::PathPattern;
use portcullis_snippets::Snippet;
use portcullis_snippets::locations::LocationPath;
use portcullis_snippets::script::{IfCondition, ScriptStatement};
use regex_syntax::ParserBuilder;
use regex_syntax::ast::Ast;
use regex_syntax::ast::parse::Parser;
use regex_syntax::hir::{Class, Hir, HirKind};

/// The number of examples for one regular expression. Each takes the next of its alternatives.
const VARIANTS: usize = 8;
/// The variant that has a space wherever the expression requires one.
const WITH_SPACES: usize = 6;
/// The work limit for one example, because nested repetitions multiply.
const MAX_STEPS: usize = 1024;

/// Returns a path below `prefix` that no rule is likely to name.
pub(super) fn below(prefix: &str) -> String {
    format!("{}/any-page", prefix.trim_end_matches('/'))
}

/// Returns whether nginx would match `path` as it is, without decoding or normalizing it first.
pub(super) fn is_normal(path: &str) -> bool {
    path.starts_with('/')
        && !path.contains(['%', '?', '#', '\\'])
        && !path.contains(char::is_control)
        && !path.contains("//")
        && !path.split('/').any(|segment| matches!(segment, "." | ".."))
}

/// Returns paths for a snippet's locations, rewrites and conditions.
pub(super) fn for_snippet(snippet: &Snippet) -> Vec<String> {
    let mut paths = Vec::new();
    for location in &snippet.locations {
        if let LocationPath::Exact(path) | LocationPath::Prefix { path, .. } = &location.path {
            paths.push(path.to_string());
        }
    }
    for statement in &snippet.statements {
        if let ScriptStatement::If(IfCondition::Equals { value, .. }, _) = statement {
            paths.push(value.without_variables());
        }
    }
    snippet.visit_patterns(&mut |pattern| paths.extend(matching(pattern.as_str())));
    paths
}

/// Returns paths that a rule's regular expression may match in ingress-nginx.
pub(super) fn for_rule(pattern: &str) -> Vec<String> {
    let mut paths = matching(pattern);
    if with_floating_alternatives(pattern).is_some() {
        // One parent is not enough, because an alternative such as `/a` may match its start.
        for path in paths.clone() {
            paths.extend(["/any-page", "/other-page"].map(|parent| format!("{parent}{path}")));
        }
    }
    paths
}

/// Returns paths that match `pattern`, which may describe only their end.
fn matching(pattern: &str) -> Vec<String> {
    let complete = |text: String| {
        if text.starts_with('/') {
            text
        } else {
            below("/") + &text
        }
    };
    sample_strings(pattern).into_iter().map(complete).collect()
}

/// Returns paths that match `pattern` below each of `prefixes`, where both compete for requests.
pub(super) fn matching_below(pattern: &str, prefixes: &[&str]) -> Vec<String> {
    let covering = PathPattern::covering(pattern);
    let start = if pattern.starts_with('^') {
        covering.prefix()
    } else {
        "/"
    };

    let mut paths = Vec::new();
    for path in matching(pattern) {
        let rest = path
            .get(start.len()..)
            .unwrap_or_default()
            .trim_start_matches('/');
        for prefix in prefixes.iter().filter(|prefix| prefix.starts_with(start)) {
            paths.push(format!("{}/{rest}", prefix.trim_end_matches('/')));
        }
    }
    paths
}

/// Returns the expression as ingress-nginx matches it, if that differs: only its first alternative
/// must match from the start.
pub(super) fn with_floating_alternatives(pattern: &str) -> Option<String> {
    let parsed = Parser::new().parse(pattern).ok()?;
    let Ast::Alternation(alternation) = &parsed else {
        return None;
    };
    let (first, rest) = pattern.split_at_checked(alternation.asts.get(1)?.span().start.offset)?;
    Some(format!("{first}.*(?:{rest})"))
}

/// Generates strings for `pattern`. Anchors are ignored, so some may not match it.
pub(super) fn sample_strings(pattern: &str) -> Vec<String> {
    let mut parser = ParserBuilder::new().unicode(false).utf8(false).build();
    let Ok(expression) = parser.parse(pattern) else {
        return Vec::new();
    };

    let mut texts = Vec::new();
    for variant in 0..VARIANTS {
        let mut writer = SampleWriter {
            variant,
            steps: 0,
            text: Vec::new(),
        };
        writer.write(&expression);
        texts.extend(String::from_utf8(writer.text).ok());
    }
    texts.sort();
    texts.dedup();
    texts
}

struct SampleWriter {
    variant: usize,
    steps: usize,
    text: Vec<u8>,
}

impl SampleWriter {
    /// Appends this variant's sample for `expression`, up to the work limit.
    fn write(&mut self, expression: &Hir) {
        self.steps += 1;

        // Nested repetitions multiply, so both the work and the length of the sample are limited.
        if self.steps > MAX_STEPS || self.text.len() > MAX_STEPS {
            return;
        }

        match expression.kind() {
            // Anchors and word boundaries match no characters.
            HirKind::Empty | HirKind::Look(_) => {}
            HirKind::Literal(literal) => self.text.extend_from_slice(&literal.0),
            HirKind::Class(class) => self.text.extend(member(class, self.variant)),
            HirKind::Capture(group) => self.write(&group.sub),
            HirKind::Concat(parts) => {
                for part in parts {
                    self.write(part);
                }
            }
            HirKind::Alternation(alternatives) => {
                if let Some(chosen) = alternatives.iter().cycle().nth(self.variant) {
                    self.write(chosen);
                }
            }
            HirKind::Repetition(repetition) => {
                // Every other variant has the optional parts.
                let optional = u32::from(self.variant.is_multiple_of(2));
                for _ in (0..repetition.min.max(optional)).take(MAX_STEPS) {
                    self.write(&repetition.sub);
                }
            }
        }
    }
}

/// Returns a character from `class`, preferably one without a special meaning in URLs.
fn member(class: &Class, variant: usize) -> Option<u8> {
    let class = match class {
        Class::Bytes(class) => class.clone(),
        Class::Unicode(class) => class.to_byte_class()?,
    };
    let has = |byte: &u8| {
        class
            .iter()
            .any(|range| (range.start()..=range.end()).contains(byte))
    };
    // The gateway sees a space as `%20`.
    if variant == WITH_SPACES && has(&b' ') && !has(&b'%') {
        return Some(b' ');
    }

    let preferred = (b'a'..=b'z').rev().chain(b'0'..=b'9').chain(b'!'..=b'~');
    preferred.chain(*b" ").find(has)
}
