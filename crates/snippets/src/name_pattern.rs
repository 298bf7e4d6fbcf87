//! Names in the tables of nginx directives, variables, keys and annotations.

/// A final `*` in `pattern` stands for any rest of the name.
pub fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => pattern == name,
    }
}
