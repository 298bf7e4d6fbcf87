//! What `http-snippet` defines: zones for rate limits, and variables that are looked up in a table at each use.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use http::StatusCode;
use ipnet::IpNet;
use portcullis_base::regex::{BoundedRegex, Bounds, Options};
use portcullis_base::work;

use super::directives::declarations::named_groups;
use super::geoip::{DatabaseFile, NoData, RecordField};
use super::locations::matches_path;
use super::rate_rules::{self, Zone};
use super::request_text::{
    RequestText, RequestValues, replace_variables, unknown_variables, variable_names,
};
use super::syntax::Directive;
use super::variables::{Defined, is_reserved};

/// Each use of a variable searches the list of all.
const MAX_DEFINITIONS: usize = 128;
/// The longest chain of definitions that read each other.
const MAX_DEPTH: usize = 8;
/// The variables of an Ingress that one definition reads.
const MAX_NEEDS: usize = 8;
/// Work units.
const LOOKUP_COST: usize = 100;

#[derive(Debug, Default)]
pub struct Definitions {
    /// The variables that every snippet can read, in lower case.
    pub names: Vec<Box<str>>,
    /// Each reads only earlier ones.
    all: Vec<Definition>,
    zones: Vec<Zone>,
    /// `limit_req_status`.
    pub rate_status: Option<StatusCode>,
    /// `limit_req_dry_run`.
    pub is_dry_run: bool,
    pub databases: Vec<Arc<DatabaseFile>>,
    /// The variables that the snippets of the settings assign.
    assigned: Vec<Box<str>>,
}

#[derive(Debug)]
struct Definition {
    name: Box<str>,
    /// The variables that it reads, also through other definitions, and that no setting assigns. A typo must not read
    /// as empty, so only an Ingress that assigns them can use it.
    needs: Box<[Box<str>]>,
    table: Table,
}

#[derive(Debug)]
struct Table {
    source: RequestText,
    default: RequestText,
    entries: Entries,
}

#[derive(Debug)]
enum Entries {
    Map(Map),
    /// With the lengths of their prefixes.
    Geo(HashMap<IpNet, RequestText>, BTreeSet<u8>),
    Database(RecordField),
}

#[derive(Debug, Default)]
struct Map {
    /// In lower case. With `has_hostnames`, also `*.example.com` and `www.example.*`.
    texts: HashMap<String, RequestText>,
    has_hostnames: bool,
    patterns: Vec<(BoundedRegex, RequestText)>,
}

impl Definitions {
    /// Also returns the names of the definitions that are not supported, each with the reason.
    pub fn read(
        directives: Vec<Directive>,
        mut assigned: Vec<Box<str>>,
    ) -> (Self, Vec<(String, &'static str)>) {
        let mut waiting: Vec<_> = directives
            .into_iter()
            .flat_map(one_for_each_variable)
            .collect();
        // Through one of these, a definition could read itself, or one that is refused.
        assigned.retain(|name| {
            waiting.iter().all(|it| {
                !variable(it)
                    .trim_start_matches('$')
                    .eq_ignore_ascii_case(name)
            })
        });
        let mut all = Self {
            assigned,
            ..Self::default()
        };
        let mut refused = Vec::new();
        let excess = waiting.split_off(waiting.len().min(MAX_DEFINITIONS));
        refused.extend(
            excess
                .iter()
                .map(|it| (variable(it).into(), "there are more than 128 definitions")),
        );
        let rates: Vec<_> = waiting
            .extract_if(.., |it| it.name.starts_with("limit_req"))
            .collect();
        let mut defined = HashSet::new();
        waiting.reverse();
        let replaced =
            waiting.extract_if(.., |it| !defined.insert(variable(it).to_ascii_lowercase()));
        refused.extend(replaced.map(|it| {
            (
                variable(&it).into(),
                "it is defined twice, and the last one applies",
            )
        }));
        waiting.reverse();
        for _ in 0..MAX_DEPTH {
            let names: Vec<_> = waiting
                .iter()
                .map(|it| variable(it).trim_start_matches('$').to_owned())
                .collect();
            let is_waiting = |read: &str| names.iter().any(|name| name.eq_ignore_ascii_case(read));
            for ready in waiting.extract_if(.., |it| !inputs(it).any(is_waiting)) {
                refused.extend(
                    all.add(&ready)
                        .err()
                        .map(|why| (variable(&ready).into(), why)),
                );
            }
        }
        refused.extend(waiting.iter().map(|it| {
            (
                variable(it).into(),
                "it is in a cycle, or in a chain of more than 8",
            )
        }));
        for directive in rates {
            refused.extend(
                all.add_rate(&directive)
                    .err()
                    .map(|why| (directive.name, why)),
            );
        }
        (all, refused)
    }

    pub fn zone(&self, name: &str) -> Option<&Zone> {
        self.zones.iter().find(|zone| *zone.name == *name)
    }

    /// The definitions that are not in `names`, each with the variables that it needs.
    pub fn dependent(&self) -> impl Iterator<Item = (&str, &[Box<str>])> {
        self.all
            .iter()
            .filter(|it| !it.needs.is_empty())
            .map(|it| (&*it.name, &*it.needs))
    }

    fn find(&self, name: &str) -> Option<&Definition> {
        self.all
            .iter()
            .find(|it| it.name.eq_ignore_ascii_case(name))
    }

    fn needs_of(&self, directive: &Directive) -> BTreeSet<Box<str>> {
        let mut needs = BTreeSet::new();
        for name in inputs(directive) {
            match self.find(name) {
                Some(definition) => needs.extend(definition.needs.iter().cloned()),
                None if unknown_variables(&format!("${{{name}}}"), &self.assigned)
                    .next()
                    .is_none() => {}
                None => _ = needs.insert(name.to_ascii_lowercase().into()),
            }
        }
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
        let option = |name| arguments.iter().find_map(|it| it.strip_prefix(name));
        let name = option("zone=").and_then(|it| it.split(':').next());
        let stated = name.zip(option("rate=").and_then(rate_rules::interval));
        let (name, interval) =
            stated.ok_or("it needs a key, zone=NAME:SIZE and a rate such as rate=10r/s")?;
        if self.zone(name).is_some() {
            return Err("the zone is defined twice, and the first definition applies");
        }
        if !self.needs_of(directive).is_empty() {
            return Err("its key can read only variables of the request and of the settings");
        }
        self.zones.push(Zone {
            name: name.into(),
            key: self.text(first)?,
            interval,
        });
        Ok(())
    }

    fn add(&mut self, directive: &Directive) -> Result<(), &'static str> {
        let name = variable(directive)
            .strip_prefix('$')
            .filter(|name| !is_reserved(name));
        let name: Box<str> = name
            .ok_or("the name is reserved")?
            .to_ascii_lowercase()
            .into();
        let needs = self.needs_of(directive);
        if needs.len() > MAX_NEEDS {
            return Err("it reads more than 8 variables that the settings do not assign");
        }
        let entries = directive.block.as_deref().unwrap_or_default();
        let table = match (&*directive.name, &*directive.arguments) {
            ("map", [source, _]) => self.map(source, entries),
            ("geo", [source, _]) => self.geo(source, entries),
            ("geo", [_]) => self.geo("$remote_addr", entries),
            ("geoip2", [file, words @ .., _]) => self.geoip(file, words),
            _ => Err("it needs a source and a name"),
        }?;
        self.names.extend(needs.is_empty().then(|| name.clone()));
        self.all.push(Definition {
            name,
            needs: needs.into_iter().collect(),
            table,
        });
        Ok(())
    }

    /// Accepts every variable that a snippet could assign; [`Self::needs_of`] finds those that none does.
    fn text(&self, text: &str) -> Result<RequestText, &'static str> {
        let mut own: Vec<_> = unknown_variables(text, &[])
            .take(MAX_DEFINITIONS)
            .map(Box::from)
            .collect();
        // Snippets and definitions can also replace some variables of the gateway.
        let replacing = self
            .assigned
            .iter()
            .chain(self.all.iter().map(|it| &it.name));
        own.extend(replacing.take_while(|_| text.contains('$')).cloned());
        let text = RequestText::parse_in_snippet(text, &own)
            .ok()
            .filter(|text| !text.is_late());
        text.ok_or("it can read only variables of the request, of definitions and of snippets")
    }

    fn geoip(&mut self, file: &str, words: &[String]) -> Result<Table, &'static str> {
        let option = |name| words.iter().find_map(|it| it.strip_prefix(name));
        let source = self.text(option("source=").unwrap_or("$remote_addr"))?;
        let default = RequestText::literal(option("default=").unwrap_or_default());
        let is_option =
            |word: &&String| word.starts_with("source=") || word.starts_with("default=");
        let steps: Vec<_> = words
            .iter()
            .filter(|word| !is_option(word))
            .cloned()
            .collect();
        if steps.iter().any(|step| step.contains('='))
            || steps.first().is_some_and(|it| it == "metadata")
        {
            return Err(
                "its only options are `source=` and `default=`, and `metadata` is not supported",
            );
        }
        if steps.is_empty() || steps.iter().any(|step| step.starts_with('$')) {
            return Err(
                "it needs the path of a value, such as `country iso_code`, and a semicolon",
            );
        }
        let known = self
            .databases
            .iter()
            .find(|it| it.path == Path::new(file))
            .cloned();
        let file = known.unwrap_or_else(|| {
            let file = Arc::new(DatabaseFile {
                path: file.into(),
                contents: None.into(),
            });
            self.databases.push(file.clone());
            file
        });
        Ok(Table {
            source,
            default,
            entries: Entries::Database(RecordField { file, steps }),
        })
    }

    fn map(&self, source: &str, entries: &[Directive]) -> Result<Table, &'static str> {
        let mut map = Map::default();
        let mut default = RequestText::literal("");
        for Directive {
            name: key,
            arguments,
            block,
        } in entries
        {
            match (&**key, &**arguments, block) {
                ("hostnames", [], None) => map.has_hostnames = true,
                ("volatile", [], None) => {}
                ("default", [value], None) => default = self.text(value)?,
                (key, [value], None) if key.starts_with('~') => {
                    let options = Options {
                        ignores_case: key.starts_with("~*"),
                        ..Options::default()
                    };
                    let text = key
                        .strip_prefix("~*")
                        .or(key.strip_prefix('~'))
                        .unwrap_or(key);
                    let pattern = BoundedRegex::with(text, options, Bounds::USUAL).map_err(
                        |_| "a regular expression is invalid or too large, or has look-around or references",
                    )?;
                    let groups = named_groups(text);
                    let number = |name: &str| {
                        groups
                            .iter()
                            .find(|it| it.0 == name)
                            .map(|it| format!("${{{}}}", it.1))
                    };
                    map.patterns
                        .push((pattern, self.text(&replace_variables(value, number))?));
                }
                (key, [value], None) if key != "include" => {
                    let key = key.strip_prefix('\\').unwrap_or(key).to_ascii_lowercase();
                    let value = self.text(value)?;
                    if let Some(domain) = key.strip_prefix('.').filter(|_| map.has_hostnames) {
                        map.texts
                            .extend([(domain.into(), value.clone()), (format!("*{key}"), value)]);
                    } else {
                        map.texts.insert(key, value);
                    }
                }
                _ => {
                    return Err(
                        "each entry needs a key and a value, and `include` is not supported",
                    );
                }
            }
        }
        Ok(Table {
            source: self.text(source)?,
            default,
            entries: Entries::Map(map),
        })
    }

    fn geo(&self, source: &str, entries: &[Directive]) -> Result<Table, &'static str> {
        let mut networks = HashMap::new();
        let mut default = RequestText::literal("");
        for Directive {
            name: key,
            arguments,
            ..
        } in entries
        {
            let network = key
                .parse::<IpNet>()
                .ok()
                .or_else(|| key.parse::<IpAddr>().ok().map(IpNet::from));
            match (network, &**arguments) {
                (Some(network), [value]) => {
                    drop(networks.insert(network.trunc(), RequestText::literal(value)))
                }
                (None, [value]) if key == "default" => default = RequestText::literal(value),
                _ => return Err("each entry needs a network or `default`, and a value"),
            }
        }
        let lengths = networks.keys().map(IpNet::prefix_len).collect();
        Ok(Table {
            source: self.text(source)?,
            default,
            entries: Entries::Geo(networks, lengths),
        })
    }
}

impl Defined for Definitions {
    fn value(&self, name: &str, request: &RequestValues<'_>) -> Option<Vec<u8>> {
        work::spend(8 * self.all.len());
        let table = &self.find(name)?.table;
        let source = table.source.fill(request);
        let found = match &table.entries {
            Entries::Map(map) => map.find(&source, table.source.is_path()),
            Entries::Geo(networks, lengths) => {
                longest(networks, lengths, &source).map(|it| (it, Vec::new()))
            }
            Entries::Database(field) => match field.find(&source) {
                Ok(Some(value)) => return Some(value.into_bytes()),
                Ok(None) => None,
                Err(NoData) => {
                    request.lacks_data.inspect(|it| it.set(true));
                    None
                }
            },
        };
        let (value, groups) = found.unwrap_or((&table.default, Vec::new()));
        Some(
            value
                .with_variables(request)
                .fill_groups(&groups)
                .into_bytes(),
        )
    }
}

/// Turns each entry of a `geoip2` block into a directive with the file, its arguments and its variable.
fn one_for_each_variable(directive: Directive) -> Vec<Directive> {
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
    entries
        .iter()
        .filter(|entry| entry.name != "auto_reload")
        .map(split)
        .collect()
}

/// With its `$`.
fn variable(directive: &Directive) -> &str {
    directive.arguments.last().map_or("", String::as_str)
}

/// The variables that a definition reads.
fn inputs(directive: &Directive) -> impl Iterator<Item = &str> {
    let sources = directive.arguments.iter().rev().skip(1);
    let entries = directive
        .block
        .iter()
        .flatten()
        .filter(|_| directive.name == "map");
    let values = entries.flat_map(|entry| &entry.arguments);
    sources.chain(values).flat_map(|text| variable_names(text))
}

fn longest<'a>(
    networks: &'a HashMap<IpNet, RequestText>,
    lengths: &BTreeSet<u8>,
    address: &str,
) -> Option<&'a RequestText> {
    let address = address
        .parse()
        .unwrap_or(IpAddr::from([255; 4]))
        .to_canonical();
    work::spend(LOOKUP_COST * lengths.len());
    lengths
        .iter()
        .rev()
        .find_map(|length| networks.get(&IpNet::new(address, *length).ok()?.trunc()))
}

impl Map {
    /// A plain key precedes the wildcards, and those precede the regular expressions, whose groups are returned too.
    fn find(&self, source: &str, is_path: bool) -> Option<(&RequestText, Vec<String>)> {
        if let Some(value) = self.by_text(&source.to_ascii_lowercase()) {
            return Some((value, Vec::new()));
        }
        // nginx does not try regular expressions on an empty value.
        let mut patterns = self
            .patterns
            .iter()
            .take_while(|_| !source.is_empty() && !work::is_exhausted());
        let (pattern, value) = patterns.find(|(it, _)| {
            if is_path {
                matches_path(it, source)
            } else {
                it.is_match(source.as_bytes())
            }
        })?;
        Some((value, pattern.groups(source).unwrap_or_default()))
    }

    fn by_text(&self, source: &str) -> Option<&RequestText> {
        let get = |key: &str| {
            work::spend(LOOKUP_COST + key.len())
                .then(|| self.texts.get(key))
                .flatten()
        };
        if !self.has_hostnames {
            return get(source);
        }
        let name = source.strip_suffix('.').unwrap_or(source);
        let parts = name.match_indices('.').map(|(at, _)| name.split_at(at));
        get(name)
            .or_else(|| {
                parts
                    .clone()
                    .take_while(|_| !work::is_exhausted())
                    .find_map(|(_, end)| get(&format!("*{end}")))
            })
            .or_else(|| {
                parts
                    .rev()
                    .take_while(|_| !work::is_exhausted())
                    .find_map(|(start, _)| get(&format!("{start}.*")))
            })
    }
}
