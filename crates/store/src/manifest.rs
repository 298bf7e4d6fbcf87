//! The parser for the documents in a manifest.
//!
//! The YAML parser's messages can quote Secrets, so errors use their own texts.

mod expansion;
pub mod files;
mod mistakes;
mod plain;
mod written;

use std::path::Path;

use portcullis_base::diagnostics::{FilePosition, Reason};
use portcullis_base::document::Element;
use portcullis_settings::yaml;
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::options::DuplicateKeyPolicy;
use serde_saphyr::{Error, NonFiniteFloatPolicy, Options};
use zeroize::Zeroizing;

pub use expansion::Expansion;
use mistakes::{has_misplaced_key, missing_separator, mistake_near};
pub use written::with_written_scalars;

/// A document and the number of its first line, starting at 1.
pub struct ManifestDocument<'a> {
    pub line: u64,
    /// A slice of the manifest's text.
    pub text: &'a str,
    pub content: Result<Element<'a>, ManifestError>,
}

/// A syntax error. It never quotes the text.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct ManifestError {
    pub line: u64,
    /// The column in characters, starting at 1. `None` if the problem concerns the whole line.
    pub column: Option<u64>,
    pub reason: Reason,
    pub problem: &'static str,
}

impl ManifestError {
    pub fn position(&self) -> FilePosition {
        FilePosition::Text {
            line: self.line,
            column: self.column,
        }
    }
}

pub fn has_manifest_extension(file: &Path) -> bool {
    file.extension().is_some_and(|end| {
        ["yaml", "yml", "json"]
            .iter()
            .any(|known| end.eq_ignore_ascii_case(known))
    })
}

/// Returns the non-empty documents in a YAML or JSON text. Each is parsed lazily.
pub fn documents(text: &str) -> impl Iterator<Item = ManifestDocument<'_>> {
    documents_if(text, |_, _| Some(()))
}

/// Like `documents`, but parses a chunk only if `guard` returns a value for its first line number
/// and text. That value is kept alive while the chunk is parsed.
pub fn documents_if<'a, G>(
    text: &'a str,
    mut guard: impl FnMut(u64, &'a str) -> Option<G>,
) -> impl Iterator<Item = ManifestDocument<'a>> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let expansion = Expansion::default();

    chunks(text)
        .into_iter()
        .map(without_byte_order_mark)
        .filter(|(_, chunk)| !is_blank(chunk))
        .flat_map(move |(line, chunk)| match guard(line, chunk) {
            Some(_guard) => parse_chunk(line, chunk, &expansion),
            None => Vec::new(),
        })
}

/// Returns parser options for commands that parse manifests into other types. They accept the same
/// repeated keys as [`documents`].
pub fn parser_options(text: &str) -> Options {
    let mut options = Expansion::default().options(text.as_bytes());
    if documents(text).all(|document| document.content.is_ok()) {
        options.duplicate_keys = DuplicateKeyPolicy::LastWins;
    }
    options
}

/// Tries the parsers from the fastest to the most complete.
fn parse_chunk<'a>(line: u64, chunk: &'a str, expansion: &Expansion) -> Vec<ManifestDocument<'a>> {
    if starts_like_json(chunk)
        && let Some(documents) = parse_json(line, chunk)
    {
        return documents;
    }

    let content = match plain::parse(chunk) {
        Some(element) => Ok(element),
        None => parse_yaml(line, chunk, expansion)
            .and_then(|element| check_indentation(line, chunk, element)),
    };
    match content {
        Ok(Element::Null) => Vec::new(),
        content => vec![ManifestDocument {
            line,
            text: chunk,
            content,
        }],
    }
}

/// Rejects a document that is indented with no-break spaces. It starts at line `first` of its file.
fn check_indentation<'a>(
    first: u64,
    chunk: &str,
    mut element: Element<'a>,
) -> Result<Element<'a>, ManifestError> {
    if has_misplaced_key(&element)
        && let Some(line) = yaml::no_break_space_line(chunk)
    {
        element.wipe();
        return Err(ManifestError {
            line: first + line - 1,
            column: None,
            reason: Reason::InvalidYaml,
            problem: yaml::NO_BREAK_SPACE,
        });
    }
    Ok(element)
}

/// Splits the text at `---` and `...` lines, which YAML does not allow inside a document, not even
/// in a quoted or block scalar. A `---` line belongs to the next document, because it can contain
/// that document's start.
fn chunks(text: &str) -> Vec<(u64, &str)> {
    let mut chunks = Vec::new();
    let mut start = 0;
    let mut start_line = 1;
    let mut offset = 0;
    let line_end = if text.contains('\n') { '\n' } else { '\r' };

    for (line, content) in (1..).zip(text.split_inclusive(line_end)) {
        let end = offset + content.len();
        if is_marker(content, "---") {
            chunks.push((start_line, text.get(start..offset).unwrap_or_default()));
            start = offset;
            start_line = line;
        } else if is_marker(content, "...") {
            chunks.push((start_line, text.get(start..offset).unwrap_or_default()));
            start = end;
            start_line = line + 1;
        }
        offset = end;
    }

    chunks.push((start_line, text.get(start..).unwrap_or_default()));
    chunks
}

/// Strips a byte order mark after `---`. It appears there when files from Windows are concatenated.
fn without_byte_order_mark((line, chunk): (u64, &str)) -> (u64, &str) {
    let rest = chunk
        .strip_prefix("---")
        .and_then(|rest| rest.strip_prefix("\r\n").or(rest.strip_prefix('\n')));
    rest.and_then(|rest| rest.strip_prefix('\u{feff}'))
        .map_or((line, chunk), |rest| (line + 1, rest))
}

fn is_marker(line: &str, marker: &str) -> bool {
    line.strip_prefix(marker)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '\t', '\r', '\n']))
}

/// Returns whether the chunk has only comments, directives and whitespace.
fn is_blank(chunk: &str) -> bool {
    let mut rest = chunk.strip_prefix("---").unwrap_or(chunk).trim_start();
    while rest.starts_with(['#', '%']) {
        let line_end = rest.find(['\n', '\r']).unwrap_or(rest.len());
        rest = rest[line_end..].trim_start();
    }
    rest.is_empty()
}

fn starts_like_json(chunk: &str) -> bool {
    chunk
        .strip_prefix("---")
        .unwrap_or(chunk)
        .trim_start()
        .starts_with('{')
}

/// Parses one or more JSON values. Returns `None` if the text is not JSON but may be YAML.
fn parse_json(line: u64, chunk: &str) -> Option<Vec<ManifestDocument<'_>>> {
    // The chunk can start with the YAML document separator, which is not JSON.
    let body = chunk.strip_prefix("---").unwrap_or(chunk);
    let mut documents = Vec::new();
    let mut values = serde_json::Deserializer::from_str(body).into_iter::<Element>();
    let mut value_line = line;
    let mut counted = 0;

    loop {
        // The parser reports offsets, but a document needs its line.
        let rest = body
            .get(values.byte_offset()..)
            .unwrap_or_default()
            .trim_ascii_start();
        let start = body.len() - rest.len();
        let consumed = body.get(counted..start).unwrap_or_default();
        value_line += consumed.matches('\n').count() as u64;
        counted = start;

        match values.next() {
            Some(Ok(element)) => documents.push(ManifestDocument {
                line: value_line,
                text: body.get(start..values.byte_offset()).unwrap_or_default(),
                content: Ok(element),
            }),
            None => break,
            // A YAML flow mapping starts with a brace too, so let the YAML parser try. That is
            // pointless after a complete JSON value, which shows that the text is JSON, and for
            // truncated text. It is unsafe for a missing value, which YAML would read as null.
            Some(Err(error))
                if documents.is_empty() && !error.is_eof() && !lacks_value(body, &error) =>
            {
                return None;
            }
            Some(Err(error)) => {
                let line = line + (error.line() as u64).saturating_sub(1);
                let problem = if error.is_eof() {
                    "unexpected end of the JSON text"
                } else {
                    "invalid JSON"
                };
                documents.push(ManifestDocument {
                    line,
                    text: rest,
                    content: Err(ManifestError {
                        line,
                        column: json_column(chunk, &error),
                        reason: Reason::InvalidJson,
                        problem,
                    }),
                });
                break;
            }
        }
    }
    Some(documents)
}

/// Returns whether the JSON parser stopped at a comma or brace directly after a colon.
fn lacks_value(text: &str, error: &serde_json::Error) -> bool {
    let lines_before = text
        .split_inclusive('\n')
        .take(error.line().saturating_sub(1));
    let offset = lines_before.map(str::len).sum::<usize>() + error.column().saturating_sub(1);
    text.split_at_checked(offset).is_some_and(|(before, rest)| {
        before.trim_end().ends_with(':') && rest.starts_with([',', '}'])
    })
}

/// Returns the error's column in characters. The JSON parser counts bytes, and does not see a
/// leading `---`.
fn json_column(chunk: &str, error: &serde_json::Error) -> Option<u64> {
    let line = chunk.lines().nth(error.line().checked_sub(1)?)?;
    let marker = if is_marker(line, "---") { 3 } else { 0 };
    let read = line
        .char_indices()
        .take_while(|(offset, _)| *offset < marker + error.column());
    Some(read.count().max(1) as u64)
}

/// Parses one document, which starts at `line` of its file, with the full YAML parser.
fn parse_yaml<'a>(
    line: u64,
    chunk: &'a str,
    expansion: &Expansion,
) -> Result<Element<'a>, ManifestError> {
    let mut error = match parse_element(chunk, expansion) {
        Ok(element) => return Ok(element),
        Err(error) => error,
    };

    // Unlike YAML, kubectl accepts a comment directly after a quote or a bracket, and stored
    // manifests can have one. Each such comment gets a space, and the document is parsed again. A
    // large one gets fewer attempts.
    let attempts = (MAX_REPARSED / chunk.len().max(1)).min(MAX_JOINED_COMMENTS);
    // The copy can contain private keys.
    let mut text = Zeroizing::new(String::new());
    for _ in 0..attempts {
        // The copy is empty until the first repair.
        let current = if text.is_empty() { chunk } else { &text };
        let Some(spaced) = with_spaced_comment(current, &error) else {
            break;
        };
        text = spaced.into();
        match parse_element(&text, expansion) {
            Ok(element) => return Ok(element.into_owned()),
            Err(next) => error = next,
        }
    }

    Err(explain_error(line, chunk, &error))
}

/// The maximum number of comments without a leading space that are repaired per document.
const MAX_JOINED_COMMENTS: usize = 32;
/// The maximum number of bytes that are parsed again for those repairs.
const MAX_REPARSED: usize = 1 << 20;

fn parse_element<'a>(text: &'a str, expansion: &Expansion) -> Result<Element<'a>, Error> {
    // The strict parser runs first, because only its error has the line of a repeated key.
    match serde_saphyr::from_str_with_options(text, element_options(text, expansion)) {
        Err(error) if matches!(root_cause(&error), Error::DuplicateMappingKey { .. }) => {
            yaml::parse_with_repeats(text, element_options(text, expansion))?.ok_or(error)
        }
        result => result,
    }
}

fn root_cause(mut error: &Error) -> &Error {
    while let Error::AliasError { error: inner, .. } = error {
        error = inner;
    }
    error
}

fn element_options(text: &str, expansion: &Expansion) -> Options {
    let mut options = expansion.options(text.as_bytes());
    // A snippet would quote the text.
    options.with_snippet = false;
    // A commit hash such as `12e4567` parses as an infinite float. Passing it through limits the
    // error to its own field.
    options.non_finite_float_policy = NonFiniteFloatPolicy::PassThrough;
    options
}

/// Inserts a space at the error position, if that is a `#` directly after a quote or bracket.
fn with_spaced_comment(text: &str, error: &Error) -> Option<String> {
    let offset = error.location()?.span().byte_offset()?;
    let (before, after) = text.split_at_checked(usize::try_from(offset).ok()?)?;
    (before.ends_with(['"', '\'', ']', '}']) && after.starts_with('#'))
        .then(|| [before, " ", after].concat())
}

/// Panics if the fast parser accepts a document for which the full parser has a different result.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn compare_parsers(text: &str) {
    for (line, chunk) in chunks(text) {
        if let Some(fast) = plain::parse(chunk) {
            assert!(
                parse_yaml(line, chunk, &Expansion::default()) == Ok(fast),
                "{chunk:?}"
            );
        }
    }
}

/// Replaces the parser's message with one that quotes nothing, because the text can be a Secret.
/// `first` is the line where `chunk` starts in its file.
fn explain_error(first: u64, chunk: &str, error: &Error) -> ManifestError {
    let mut line_in_chunk = error
        .location()
        .map_or(1, |location| location.line())
        .max(1);

    let (reason, problem) = match root_cause(error) {
        Error::Eof { .. } => (Reason::InvalidYaml, "unexpected end of the YAML text"),
        // A duplicate key is often a symptom of a missing `---`, or of no-break spaces that moved a
        // key to another mapping.
        Error::DuplicateMappingKey { .. } => match missing_separator(chunk)
            .or_else(|| Some((yaml::no_break_space_line(chunk)?, yaml::NO_BREAK_SPACE)))
        {
            Some((line, problem)) => {
                line_in_chunk = line;
                (Reason::DuplicateKey, problem)
            }
            None => (
                Reason::DuplicateKey,
                "duplicate key in a mapping: remove one, or start a list item with a dash",
            ),
        },
        Error::UnknownAnchor { .. } => (
            Reason::InvalidYaml,
            "an alias refers to an unknown anchor: check that &NAME is defined above it, or put a \
             text that starts with * in quotes",
        ),
        Error::Budget {
            breach: BudgetBreach::Depth { .. },
            ..
        }
        | Error::AliasReplayStackDepthExceeded { .. } => (Reason::TooComplex, expansion::TOO_DEEP),
        Error::Budget {
            breach: BudgetBreach::RecordedAnchorEvents { .. },
            ..
        } => (Reason::TooComplex, expansion::LARGE_ANCHORS),
        Error::Budget { .. }
        | Error::AliasReplayLimitExceeded { .. }
        | Error::AliasExpansionLimitExceeded { .. }
        | Error::AliasReplayCounterOverflow { .. } => (Reason::TooComplex, expansion::TOO_LARGE),
        // The parser often notices a mistake only on a later line, so the lines near its position
        // are checked for common ones.
        _ => match mistake_near(chunk, line_in_chunk) {
            Some((line, problem)) => {
                line_in_chunk = line;
                (Reason::InvalidYaml, problem)
            }
            None => (
                Reason::InvalidYaml,
                "invalid YAML: check indentation, quotes and tabs",
            ),
        },
    };

    // The parser's column is meaningless if the cause is on another line.
    let column = error
        .location()
        .filter(|location| location.line() == line_in_chunk)
        .map(|location| location.column());
    ManifestError {
        line: first + line_in_chunk - 1,
        column,
        reason,
        problem,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_comments_is_skipped() {
        // The fast parser declines the second value.
        for value in ["x", "x y"] {
            let text = format!("a:\n{}- {value}\n", "# note\n".repeat(5000));
            let document = documents(&text).next().unwrap().content.ok().unwrap();
            assert_eq!(document.items_at(["a"])[0].text_at([]), Some(value));
        }
    }

    #[test]
    fn accepts_what_kubectl_accepts() {
        let read = |text: &str| -> Vec<_> {
            documents(text)
                .map(|it| {
                    it.content
                        .ok()
                        .and_then(|it| it.get_str("a").map(str::to_owned))
                })
                .collect()
        };
        let joined = |count| {
            (0..count)
                .map(|at| format!("k{at}: [é]# note\n"))
                .collect::<String>()
        };
        for text in [
            "a: 'x'# note\n",
            "---\r\n\u{feff}a: x\r\n",
            "a: x\na: 'x'# note\n",
            "a: x\nb: [{c: [1], c: [1]}]\n",
            "b: &b {a: z, a: z}\n<<: *b\na: x\n",
            "a: x\nb: |\n  \u{a0}Note:\u{a0}text\n",
            "a: x\ncommit: 12e4567\n",
            &(joined(32) + "a: x"),
        ] {
            assert_eq!(read(text), [Some("x".into())], "{text}");
        }
        assert_eq!(read(&(joined(33) + "a: x")), [None]);
    }

    #[test]
    fn explains_invisible_and_copy_paste_mistakes() {
        for (text, start) in [
            (
                "a:\n\u{a0}\u{a0}b: 1\n",
                "line 2: the line has a no-break space",
            ),
            ("a:\n-\u{a0}b: 1\n", "line 2: the line has a no-break space"),
            ("a: 1\na: 1\na: 2\n", "line 2: duplicate key"),
            ("- a: {b: 1}\n  a: {c: 1}\n", "line 2: duplicate key"),
            ("a:\n\tb: 1\n", "line 2: the line is indented with a tab"),
            ("a:\u{a0}1\nb: 2\n", "line 1: the line has a no-break space"),
            (
                "```yaml\na: 1\n```\n",
                "line 1: the line is a Markdown code fence",
            ),
        ] {
            let error = documents(text)
                .find_map(|document| document.content.err())
                .unwrap()
                .to_string();
            assert!(error.starts_with(start), "{error}");
        }
    }
}
