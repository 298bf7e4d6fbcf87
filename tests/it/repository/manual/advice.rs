//! Messages name only annotations and settings that exist.

use std::fs;
use std::path::Path;

use portcullis_settings::schema;
use portcullis_snippets::name_pattern;
use portcullis_store::annotations;

/// Returns the text of all Rust files below `folder`, without tests and comments.
fn code(folder: &Path) -> String {
    let mut all = String::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }

        if path.is_dir() {
            all += &code(&path);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(path).unwrap();
            let lines = text
                .split_inclusive('\n')
                .take_while(|line| !line.starts_with("mod tests {"));
            all.extend(lines.filter(|line| !line.trim_start().starts_with("//")));
        }
    }
    all
}

/// Returns the names before `noun` or its plural, as in "the `a` and b-c settings".
fn names_before<'a>(noun: &str, text: &'a str) -> Vec<&'a str> {
    let mut names = Vec::new();
    let mut expects_name = false;

    for word in text
        .split_whitespace()
        .rev()
        .filter(|word| !matches!(*word, "\\" | "and" | "or"))
    {
        let name = word.trim_matches(|letter| "`\",.:;()".contains(letter));
        let is_name = name.contains('-')
            && name.starts_with(char::is_lowercase)
            && name
                .chars()
                .all(|letter| letter.is_alphanumeric() || "-*".contains(letter));
        let ends_a_clause = word.trim_end_matches(',').ends_with(['"', '.', ':', ';']);

        if expects_name && is_name && !ends_a_clause {
            names.push(name);
        } else {
            expects_name = name.trim_end_matches('s') == noun;
        }
    }
    names
}

#[test]
fn messages_name_only_annotations_and_settings_that_exist() {
    let code = code(Path::new("crates"));
    let annotations: Vec<_> = annotations::rows().map(|row| row.name).collect();
    let settings: Vec<_> = schema::FIELDS.iter().map(|field| field.key).collect();

    // A message that the author of a site can get says "option".
    for (nouns, known) in [
        (&["annotation", "option"][..], annotations),
        (&["setting"], settings),
    ] {
        let mut names = Vec::from_iter(nouns.iter().flat_map(|noun| names_before(noun, &code)));
        assert!(names.len() > 15, "the search finds only {names:?}");

        names.retain(|name| !known.iter().any(|known| name_pattern::matches(name, known)));
        assert!(names.is_empty(), "no such {nouns:?}: {names:?}");
    }
}
