//! The definitions in `http-snippet`: rate limit zones, and variables that are looked up in a table
//! each time they are used.

mod table;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use http::StatusCode;
use ipnet::IpNet;
use portcullis_base::regex::{BoundedRegex, Bounds, RegexOptions};
use portcullis_base::work;

use self::table::{LookupEntries, LookupTable, MapEntries};
use super::access_rules::parse_network;
use super::directives::declarations::{group_number, named_groups};
use super::geoip::{DatabaseFile, RecordField};
use super::rate_rules::{self, RateLimitZone};
use super::request_text::{
    RequestText, RequestValues, replace_variables, unknown_variables, variable_names,
};
use super::syntax::Directive;
use super::variables::{DefinedVariables, is_reserved};

/// The limit exists because each use of a variable scans all definitions.
const MAX_DEFINITIONS: usize = 128;
/// The longest chain of definitions that read each other.
const MAX_DEPTH: usize = 8;
/// The maximum number of Ingress variables that one definition can read.
const MAX_NEEDS: usize = 8;

/// The names of unsupported definitions, each with the reason.
type RefusedDefinitions = Vec<(String, &'static str)>;

/// The variables and zones of `http-snippet`, which all snippets share.
#[derive(Debug, Default)]
pub struct SnippetDefinitions {
    /// The variables that every snippet can read, in lower case.
    pub names: Vec<Box<str>>,
    /// The variable definitions, ordered so that each reads only earlier ones.
    all: Vec<VariableDefinition>,
    zones: Vec<RateLimitZone>,
    /// `limit_req_status`.
    pub rate_status: Option<StatusCode>,
    /// `limit_req_dry_run`.
    pub is_dry_run: bool,
    pub databases: Vec<Arc<DatabaseFile>>,
    /// The variables that snippets in the settings assign.
    assigned: Vec<Box<str>>,
}

#[derive(Debug)]
struct VariableDefinition {
    name: Box<str>,
    /// The variables that the definition reads, directly or through other definitions, and that no
    /// setting assigns. A typo must not read as empty, so only an Ingress that assigns them can use
    /// the definition.
    needs: Box<[Box<str>]>,
    table: LookupTable,
}

impl SnippetDefinitions {
    /// Returns the definitions, along with the name of each unsupported one and the reason.
    /// `assigned` lists the variables that snippets in the settings assign.
    pub fn read(
        directives: Vec<Directive>,
        mut assigned: Vec<Box<str>>,
    ) -> (Self, RefusedDefinitions) {
        let mut waiting: Vec<_> = directives.into_iter().flat_map(split_geoip_block).collect();

        // A name that is both assigned and defined counts as defined. Otherwise a definition could
        // use that name to read itself or a refused definition.
        assigned.retain(|name| {
            !waiting
                .iter()
                .any(|directive| bare_variable(directive).eq_ignore_ascii_case(name))
        });
        let mut all = Self {
            assigned,
            ..Self::default()
        };

        let mut refused = Vec::new();

        // The number of definitions is limited. The excess is refused by name, so that the others
        // still work.
        for excess in waiting.split_off(waiting.len().min(MAX_DEFINITIONS)) {
            refused.push((
                variable(&excess).into(),
                "there are more than 128 definitions",
            ));
        }

        // Zones come last, because their keys can read the variables.
        let (rates, mut variables): (Vec<_>, Vec<_>) = waiting
            .into_iter()
            .partition(|directive| directive.name.starts_with("limit_req"));
        remove_replaced(&mut variables, &mut refused);
        all.add_in_dependency_order(variables, &mut refused);
        for directive in rates {
            if let Err(why) = all.add_rate(&directive) {
                refused.push((directive.name, why));
            }
        }
        (all, refused)
    }

    /// Adds definitions in rounds. Each round takes the ones that read no definition that is still
    /// waiting.
    fn add_in_dependency_order(
        &mut self,
        mut waiting: Vec<Directive>,
        refused: &mut RefusedDefinitions,
    ) {
        for _ in 0..MAX_DEPTH {
            let names: Vec<_> = waiting
                .iter()
                .map(|directive| bare_variable(directive).to_owned())
                .collect();
            let is_waiting = |read: &str| names.iter().any(|name| name.eq_ignore_ascii_case(read));
            for ready in waiting.extract_if(.., |directive| !inputs(directive).any(is_waiting)) {
                if let Err(why) = self.add(&ready) {
                    refused.push((variable(&ready).into(), why));
                }
            }
        }

        for directive in &waiting {
            let why = "it is in a cycle, or in a chain of more than 8";
            refused.push((variable(directive).into(), why));
        }
    }

    pub fn zone(&self, name: &str) -> Option<&RateLimitZone> {
        self.zones.iter().find(|zone| *zone.name == *name)
    }

    /// Returns the definitions that are not in `names`, each with the variables that an Ingress
    /// must assign to use it.
    pub fn dependent(&self) -> impl Iterator<Item = (&str, &[Box<str>])> {
        self.all
            .iter()
            .filter(|definition| !definition.needs.is_empty())
            .map(|definition| (&*definition.name, &*definition.needs))
    }

    fn find(&self, name: &str) -> Option<&VariableDefinition> {
        self.all
            .iter()
            .find(|definition| definition.name.eq_ignore_ascii_case(name))
    }

    /// Returns the variables that `directive` reads and that only an Ingress can assign.
    fn needed_variables(&self, directive: &Directive) -> BTreeSet<Box<str>> {
        let mut needs = BTreeSet::new();
        for name in inputs(directive) {
            // A definition inherits the needs of the definitions that it reads.
            if let Some(definition) = self.find(name) {
                needs.extend(definition.needs.iter().cloned());
                continue;
            }

            // Built-in variables and variables that the settings assign are always available.
            let written = format!("${{{name}}}");
            if unknown_variables(&written, &self.assigned).next().is_some() {
                needs.insert(name.to_ascii_lowercase().into());
            }
        }

        // A value in a `map` can read the named groups of its own regular expression.
        let keys = directive
            .block
            .iter()
            .flatten()
            .filter_map(|entry| entry.name.strip_prefix('~'));
        for (group, _) in keys.flat_map(|key| named_groups(key.strip_prefix('*').unwrap_or(key))) {
            needs.remove(&*group.to_ascii_lowercase());
        }
        needs
    }

    /// Applies one of the `limit_req_*` directives in `http-snippet`. The error is the reason for
    /// refusing it.
    fn add_rate(&mut self, directive: &Directive) -> Result<(), &'static str> {
        let Directive {
            name, arguments, ..
        } = directive;
        let first = arguments.first().map_or("", String::as_str);
        if name == "limit_req_dry_run" {
            self.is_dry_run = first.eq_ignore_ascii_case("on");
            return Ok(());
        }
        if name == "limit_req_status" {
            self.rate_status =
                Some(rate_rules::status(first).ok_or("it needs a status from 400 to 599")?);
            return Ok(());
        }

        // The only remaining directive is `limit_req_zone`.
        let option = |name| arguments.iter().find_map(|word| word.strip_prefix(name));
        let name = option("zone=").and_then(|zone| zone.split(':').next());
        let interval = option("rate=").and_then(rate_rules::interval);
        let (Some(name), Some(interval)) = (name, interval) else {
            return Err("it needs a key, zone=NAME:SIZE and a rate such as rate=10r/s");
        };
        if self.zone(name).is_some() {
            return Err("the zone is defined twice, and the first definition applies");
        }

        // All routes share a zone, so its key cannot depend on a variable that only some Ingresses
        // assign.
        if !self.needed_variables(directive).is_empty() {
            return Err("its key can read only variables of the request and of the settings");
        }

        self.zones.push(RateLimitZone {
            name: name.into(),
            key: self.parse_text(first)?,
            interval,
        });
        Ok(())
    }

    /// Adds the variable that a `map`, `geo` or `geoip2` defines. The error is the reason for
    /// refusing it.
    fn add(&mut self, directive: &Directive) -> Result<(), &'static str> {
        let name = variable(directive)
            .strip_prefix('$')
            // The name of a request variable, or of one that controls the gateway, must not be
            // redefined.
            .filter(|name| !is_reserved(name));
        let name: Box<str> = name
            .ok_or("the name is reserved")?
            .to_ascii_lowercase()
            .into();
        // `needs` are the variables that this definition reads, but that neither the request nor
        // the settings provide. An Ingress must assign them.
        let needs = self.needed_variables(directive);
        if needs.len() > MAX_NEEDS {
            return Err("it reads more than 8 variables that the settings do not assign");
        }

        let entries = directive.block.as_deref().unwrap_or_default();
        let table = match (&*directive.name, &*directive.arguments) {
            ("map", [source, _]) => self.read_map(source, entries),
            ("geo", [source, _]) => self.read_geo(source, entries),
            // As in nginx, a `geo` without a source looks up the client address.
            ("geo", [_]) => self.read_geo("$remote_addr", entries),
            ("geoip2", [file, words @ .., _]) => self.read_geoip(file, words),
            _ => Err("it needs a source and a name"),
        }?;

        // A variable with needs only exists for an Ingress whose snippets assign them.
        if needs.is_empty() {
            self.names.push(name.clone());
        }
        self.all.push(VariableDefinition {
            name,
            needs: needs.into_iter().collect(),
            table,
        });
        Ok(())
    }

    /// Parses a text in a definition. Any variable that a snippet could assign is accepted here;
    /// [`Self::needed_variables`] finds the ones that no setting assigns.
    fn parse_text(&self, text: &str) -> Result<RequestText, &'static str> {
        let mut own: Vec<_> = unknown_variables(text, &[])
            .take(MAX_DEFINITIONS)
            .map(Box::from)
            .collect();
        // Snippets and definitions can also override some built-in variables.
        let replacing = self
            .assigned
            .iter()
            .chain(self.all.iter().map(|definition| &definition.name));
        if text.contains('$') {
            own.extend(replacing.cloned());
        }

        let text = RequestText::parse_in_snippet(text, &own)
            .ok()
            .filter(|text| !text.reads_response());
        text.ok_or("it can read only variables of the request, of definitions and of snippets")
    }

    /// Reads one variable in a `geoip2` block. `words` holds its options and the path to its value
    /// in a record.
    fn read_geoip(&mut self, file: &str, words: &[String]) -> Result<LookupTable, &'static str> {
        let option = |name| words.iter().find_map(|word| word.strip_prefix(name));
        let source = self.parse_text(option("source=").unwrap_or("$remote_addr"))?;
        let default = RequestText::literal(option("default=").unwrap_or_default());

        let is_option =
            |word: &&String| word.starts_with("source=") || word.starts_with("default=");
        let steps: Vec<_> = words
            .iter()
            .filter(|word| !is_option(word))
            .cloned()
            .collect();
        // Any other word with `=` is an unknown option. In nginx, `metadata` selects the database's
        // own metadata instead of a record.
        if steps.iter().any(|step| step.contains('='))
            || steps.first().is_some_and(|step| step == "metadata")
        {
            return Err(
                "its only options are `source=` and `default=`, and `metadata` is not supported",
            );
        }
        // Without a semicolon, the variable of the next entry has become part of the path.
        if steps.is_empty() || steps.iter().any(|step| step.starts_with('$')) {
            return Err(
                "it needs the path of a value, such as `country iso_code`, and a semicolon",
            );
        }

        let file = self.database(file);
        Ok(LookupTable {
            source,
            default,
            entries: LookupEntries::Database(RecordField { file, steps }),
        })
    }

    /// Returns the database file at `path`. All variables that read the same file share its
    /// contents.
    fn database(&mut self, path: &str) -> Arc<DatabaseFile> {
        if let Some(known) = self
            .databases
            .iter()
            .find(|file| file.path == Path::new(path))
        {
            return known.clone();
        }

        let file = Arc::new(DatabaseFile {
            path: path.into(),
            contents: None.into(),
        });
        self.databases.push(file.clone());
        file
    }

    /// Reads the entries of `map SOURCE $variable { … }`.
    fn read_map(&self, source: &str, entries: &[Directive]) -> Result<LookupTable, &'static str> {
        let mut map = MapEntries::default();
        let mut default = RequestText::literal("");
        for entry in entries {
            match (&*entry.name, &*entry.arguments, &entry.block) {
                ("hostnames", [], None) => map.has_hostnames = true,
                // `volatile` turns off nginx's cache. The gateway looks up the value on each use
                // anyway.
                ("volatile", [], None) => {}
                ("default", [value], None) => default = self.parse_text(value)?,
                (key, [value], None) if key.starts_with('~') => {
                    map.patterns.push(self.read_pattern_entry(key, value)?);
                }
                (key, [value], None) if key != "include" => {
                    map.insert_text(key, self.parse_text(value)?)
                }
                _ => {
                    return Err(
                        "each entry needs a key and a value, and `include` is not supported",
                    );
                }
            }
        }

        Ok(LookupTable {
            source: self.parse_text(source)?,
            default,
            entries: LookupEntries::Map(map),
        })
    }

    /// Reads an entry of a `map` whose key starts with `~` or `~*`.
    fn read_pattern_entry(
        &self,
        key: &str,
        value: &str,
    ) -> Result<(BoundedRegex, RequestText), &'static str> {
        const UNSUPPORTED: &str =
            "a regular expression is invalid or too large, or has look-around or references";
        let options = RegexOptions {
            ignores_case: key.starts_with("~*"),
            ..RegexOptions::default()
        };
        let text = key
            .strip_prefix("~*")
            .or(key.strip_prefix('~'))
            .unwrap_or(key);
        let pattern = BoundedRegex::with(text, options, Bounds::USUAL).map_err(|_| UNSUPPORTED)?;

        // A match returns its groups by number, so named groups in the value are replaced with
        // their numbers.
        let groups = named_groups(text);
        let value = replace_variables(value, |name| {
            group_number(&groups, name).map(|number| format!("${{{number}}}"))
        });
        Ok((pattern, self.parse_text(&value)?))
    }

    /// Reads the entries of `geo SOURCE $variable { … }`.
    fn read_geo(&self, source: &str, entries: &[Directive]) -> Result<LookupTable, &'static str> {
        let mut networks = HashMap::new();
        let mut default = RequestText::literal("");
        for entry in entries {
            match (parse_network(&entry.name), &*entry.arguments) {
                (Some(network), [value]) => {
                    networks.insert(network.trunc(), RequestText::literal(value));
                }
                (None, [value]) if entry.name == "default" => default = RequestText::literal(value),
                _ => return Err("each entry needs a network or `default`, and a value"),
            }
        }

        let lengths = networks.keys().map(IpNet::prefix_len).collect();
        Ok(LookupTable {
            source: self.parse_text(source)?,
            default,
            entries: LookupEntries::Geo(networks, lengths),
        })
    }
}

impl DefinedVariables for SnippetDefinitions {
    fn value(&self, name: &str, request: &RequestValues<'_>) -> Option<Vec<u8>> {
        work::spend(8 * self.all.len());
        Some(self.find(name)?.table.look_up(request))
    }
}

/// Keeps only the last definition of each variable.
fn remove_replaced(directives: &mut Vec<Directive>, refused: &mut RefusedDefinitions) {
    let mut seen = HashSet::new();
    for directive in std::mem::take(directives).into_iter().rev() {
        if seen.insert(variable(&directive).to_ascii_lowercase()) {
            directives.push(directive);
        } else {
            let why = "it is defined twice, and the last one applies";
            refused.push((variable(&directive).into(), why));
        }
    }
    directives.reverse();
}

/// Splits `geoip2 FILE { $variable WORDS; … }` into one `geoip2 FILE WORDS $variable` per entry.
/// Like `map` and `geo`, each directive then defines one variable, named by its last argument.
/// Other directives are returned unchanged.
fn split_geoip_block(directive: Directive) -> Vec<Directive> {
    let ("geoip2", [file], Some(entries)) =
        (&*directive.name, &*directive.arguments, &directive.block)
    else {
        return vec![directive];
    };

    let split = |entry: &Directive| {
        let arguments = [file]
            .into_iter()
            .chain(&entry.arguments)
            .chain([&entry.name])
            .cloned()
            .collect();
        Directive {
            name: directive.name.clone(),
            arguments,
            block: None,
        }
    };

    // `auto_reload` is an option of the block, and defines no variable.
    entries
        .iter()
        .filter(|entry| entry.name != "auto_reload")
        .map(split)
        .collect()
}

/// Returns the variable that a directive defines, including its `$`.
fn variable(directive: &Directive) -> &str {
    directive.arguments.last().map_or("", String::as_str)
}

fn bare_variable(directive: &Directive) -> &str {
    variable(directive).trim_start_matches('$')
}

/// Returns the variables that a definition reads.
fn inputs(directive: &Directive) -> impl Iterator<Item = &str> {
    let sources = directive.arguments.iter().rev().skip(1);
    // Only the values in a `map` can contain variables; `geo` values are literal.
    let entries = match &directive.block {
        Some(entries) if directive.name == "map" => entries.as_slice(),
        _ => &[],
    };
    let values = entries.iter().flat_map(|entry| &entry.arguments);
    sources.chain(values).flat_map(|text| variable_names(text))
}
