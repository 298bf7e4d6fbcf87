//! Rules for imports between modules.

mod imports;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use portcullis::settings::schema::FIELDS;

/// Forbidden imports of the data plane.
const FORBIDDEN: &[(&str, &[&str])] = &[
    ("src/http2", CONTROL_PLANE),
    ("src/http3", CONTROL_PLANE),
    ("src/http_exchange", CONTROL_PLANE),
    ("src/names", CONTROL_PLANE),
    ("src/node", CONTROL_PLANE),
    ("src/pem", CONTROL_PLANE),
    ("src/net", CONTROL_PLANE),
    ("src/proxy", CONTROL_PLANE),
    ("src/snapshot", CONTROL_PLANE),
    ("src/telemetry", CONTROL_PLANE),
    ("src/tls", CONTROL_PLANE),
    ("src/http2", &["proxy", "snapshot", "tls"]),
    ("src/http3", &["proxy", "snapshot", "tls"]),
    ("src/http_exchange", &["proxy"]),
    ("src/names", &["proxy"]),
    ("src/net", &["proxy", "snapshot", "tls"]),
    ("src/proxy/pipeline", &["proxy::worker"]),
    ("src/proxy/client", &["proxy::pipeline", "proxy::upstream", "proxy::worker"]),
    ("src/proxy/upstream", &["proxy::client", "proxy::pipeline", "proxy::worker"]),
    ("src/proxy/exchange", &["proxy::client", "proxy::pipeline", "proxy::upstream", "proxy::worker"]),
    ("src/snapshot", &["proxy"]),
    ("src/telemetry", &["proxy"]),
    ("src/tls", &["proxy"]),
    ("src/annotations", &["app", "admin", "admission", "cli", "compile", "proxy", "sources", "status"]),
    ("src/routes", &["app", "admin", "admission", "cli", "compile", "proxy", "sources", "status"]),
    ("src/compile", &["app", "admin", "admission", "cli", "proxy", "sources", "status", "supervisor"]),
    (
        "src/store",
        &["app", "admin", "admission", "cli", "compile", "proxy", "sources", "status", "supervisor"],
    ),
    (
        "src/api_server",
        &["app", "admin", "admission", "ca", "cli", "compile", "proxy", "sources", "status", "store"],
    ),
    ("src/ca", &["app", "admin", "admission", "cli", "compile", "proxy", "sources", "status", "supervisor"]),
    ("src/sources", &["app", "admin", "admission", "cli", "compile", "proxy", "status", "supervisor"]),
];
const CONTROL_PLANE: &[&str] = &[
    "admin",
    "admission",
    "annotations",
    "api_server",
    "app",
    "ca",
    "cli",
    "compile",
    "demo",
    "sources",
    "status",
    "store",
    "supervisor",
];

#[test]
fn the_data_plane_does_not_import_the_control_plane() {
    let mut found = Vec::new();
    for (part, forbidden) in FORBIDDEN {
        for file in sources(part) {
            let text = fs::read_to_string(&file).unwrap();
            for (number, line) in
                text.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with("//"))
            {
                for module in forbidden.iter().filter(|module| names(line, module)) {
                    found.push(format!("{}:{} names {module}", file.display(), number + 1));
                }
            }
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn the_data_plane_has_no_import_cycles() {
    let imports = imports::read();
    assert!(imports["proxy::worker"].contains("proxy::upstream"), "imports are found");
    let is_large =
        |cycle: &BTreeSet<String>| cycle.len() > 5 && cycle.iter().any(|module| module.starts_with("proxy"));
    let large: Vec<_> = imports::cycles(&imports).into_iter().filter(is_large).collect();
    assert!(large.is_empty(), "{large:#?}");
}

/// Modules that may import the workload CA, which is optional.
const NAMES_CA: &[&str] = &["app", "ca", "cli", "demo"];

#[test]
fn only_modules_that_start_the_workload_ca_name_it() {
    let found: Vec<_> = sources("src")
        .into_iter()
        .filter(|file| {
            let module = file.components().nth(1).unwrap().as_os_str().to_str().unwrap();
            !NAMES_CA.contains(&module.trim_end_matches(".rs"))
        })
        .filter(|file| {
            let text = fs::read_to_string(file).unwrap();
            let code = text.lines().filter(|line| !line.trim_start().starts_with("//"));
            code.into_iter().any(|line| names(line, "ca"))
        })
        .collect();
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn the_workload_ca_shares_only_object_types_with_the_store() {
    for file in sources("src/ca") {
        let text = fs::read_to_string(&file).unwrap().replace("crate::store::objects", "");
        assert!(!text.lines().any(|line| names(line, "store")), "{}", file.display());
    }
}

fn names(line: &str, module: &str) -> bool {
    let path = format!("crate::{module}");
    let rest = line.find(&path).map(|at| &line[at + path.len()..]);
    rest.is_some_and(|rest| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_'))
}

/// Only a file may use what its parent modules define.
#[test]
fn no_modules_import_each_other() {
    // Annotation tables write to one type, which consists of types from their topics.
    let is_annotation = |module: &str| module.starts_with("annotations::");
    let mut imports = imports::read();
    for (module, named) in &mut imports {
        named.retain(|other| {
            let is_parent = module.starts_with(&format!("{other}::"));
            !(is_parent || is_annotation(module) && is_annotation(other))
        });
    }
    let cycles = imports::cycles(&imports);
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn no_parts_of_the_crate_import_each_other() {
    let part_of = |module: &String| module.split("::").next().unwrap_or_default().to_owned();
    let mut parts = imports::Imports::new();
    for (module, named) in imports::read() {
        let others = named.iter().map(part_of).filter(|part| *part != part_of(&module));
        parts.entry(part_of(&module)).or_default().extend(others);
    }
    assert!(parts["proxy"].contains("snapshot"), "imports are found");
    let cycles = imports::cycles(&parts);
    assert!(cycles.is_empty(), "{cycles:#?}");
}

#[test]
fn every_setting_is_used() {
    let read: String = sources("src")
        .iter()
        .filter(|file| !file.starts_with("src/settings") || file.ends_with("replacements.rs"))
        .map(|file| fs::read_to_string(file).unwrap())
        .collect();
    let unread: Vec<_> = FIELDS
        .iter()
        .filter(|field| {
            let name = format!(".{}", field.key.replace('-', "_"));
            let ends = |rest: &str| !rest.starts_with(|c: char| c.is_alphanumeric() || c == '_');
            !read.match_indices(&name).any(|(at, _)| ends(&read[at + name.len()..]))
        })
        .map(|field| field.key)
        .collect();
    assert!(unread.is_empty(), "without effect: {unread:?}");
}

/// `routes` translates all kinds of objects with routes, so that `compile` needs no code for each of them.
#[test]
fn compile_does_not_import_ingresses() {
    let imports_ingress = |text: &str| {
        let imports = text.split("\nuse crate::store::objects::").skip(1);
        let names =
            imports.filter_map(|rest| rest.split(';').next()).flat_map(|list| list.split([',', '{', '}']));
        names.map(str::trim).any(|name| name == "Ingress")
    };
    assert!(imports_ingress("\nuse crate::store::objects::{Ingress, Kind};"), "the check finds an import");
    let found: Vec<_> = sources("src/compile")
        .into_iter()
        .filter(|file| imports_ingress(&fs::read_to_string(file).unwrap()))
        .collect();
    assert!(found.is_empty(), "{found:?}");
}

#[test]
fn only_net_is_unsafe() {
    let unsafe_elsewhere: Vec<_> = sources("src")
        .into_iter()
        .filter(|file| !file.starts_with("src/net"))
        .filter(|file| {
            let text = fs::read_to_string(file).unwrap();
            text.lines().any(|line| {
                line.contains("unsafe {") || line.contains("unsafe fn") || line.contains("unsafe impl")
            })
        })
        .collect();
    assert!(unsafe_elsewhere.is_empty(), "{unsafe_elsewhere:?}");
}

#[test]
fn only_tls_names_rustls() {
    let elsewhere: Vec<_> = sources("src")
        .into_iter()
        .filter(|file| !file.starts_with("src/tls") && !file.starts_with("src/testing"))
        .filter(|file| fs::read_to_string(file).unwrap().contains("rustls::"))
        .collect();
    assert!(elsewhere.is_empty(), "{elsewhere:?}");
}

#[test]
fn tls_serves_no_http() {
    let served: Vec<_> = sources("src/tls")
        .into_iter()
        .filter(|file| {
            ["hyper", "h2::", "tonic"].iter().any(|name| fs::read_to_string(file).unwrap().contains(name))
        })
        .collect();
    assert!(served.is_empty(), "{served:?}");
}

/// Returns the Rust files of `src/PART.rs` and `src/PART/`, without tests.
fn sources(part: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let single = PathBuf::from(format!("{part}.rs"));
    if single.is_file() {
        files.push(single);
    }
    let mut folders = vec![PathBuf::from(part)];
    while let Some(folder) = folders.pop() {
        let Ok(entries) = fs::read_dir(&folder) else { continue };
        for path in entries.map(|entry| entry.unwrap().path()) {
            match path {
                path if is_test(&path) => {}
                path if path.is_dir() => folders.push(path),
                path if path.extension().is_some_and(|extension| extension == "rs") => files.push(path),
                _ => {}
            }
        }
    }
    assert!(!files.is_empty(), "{part} has no sources");
    files
}

fn is_test(path: &Path) -> bool {
    path.file_stem().is_some_and(|stem| stem == "tests" || stem == "testing")
}
