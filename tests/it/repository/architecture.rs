//! Rules for imports between crates and modules. Each rule is also run with a change that breaks
//! it.

mod imports;
mod workspace;

use std::collections::BTreeSet;

use portcullis_settings::schema::FIELDS;

use self::workspace::{Workspace, is_within};

/// A crate may import the crates in its row, and everything that they may import.
const LAYERS: &[(&str, &[&str])] = &[
    ("base", &[]),
    ("net", &[]),
    ("tokens", &["base"]),
    ("kube", &["base"]),
    ("certs", &["base"]),
    ("snippets", &["base"]),
    ("settings", &["snippets"]),
    ("tls", &["certs", "net", "settings"]),
    ("telemetry", &["settings"]),
    ("snapshot", &["tls", "telemetry", "tokens"]),
    ("http", &["base", "net"]),
    ("proxy", &["http", "snapshot"]),
    ("store", &["snapshot"]),
    ("compile", &["store"]),
    ("sources", &["store", "kube"]),
    ("issuers", &["store", "kube"]),
    ("xds", &["base"]),
    ("ca", &["store", "kube", "xds"]),
    ("ambient", &["ca", "compile", "sources"]),
    ("audit", &["compile", "proxy"]),
    ("controller", &["audit", "kube"]),
    ("admin", &["audit"]),
    (
        "daemon",
        &["admin", "ca", "controller", "issuers", "sources"],
    ),
    ("cli", &["ambient", "daemon"]),
    ("portcullis", &["cli"]),
];

/// Modules of `proxy`, each with the modules that it must not import.
const PROXY_LAYERS: &[(&str, &[&str])] = &[
    ("exchange", &["client", "pipeline", "upstream", "worker"]),
    ("client", &["pipeline", "upstream", "worker"]),
    ("upstream", &["client", "pipeline", "worker"]),
    ("pipeline", &["worker"]),
];

/// Checks that `rule` finds no violation in the workspace, and at least one after each of
/// `changes`.
#[track_caller]
fn check(rule: impl Fn(&Workspace) -> Vec<String>, changes: &[fn(&mut Workspace)]) {
    let workspace = Workspace::read();
    let violations = rule(&workspace);
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    for (number, change) in changes.iter().enumerate() {
        let mut broken = workspace.clone();
        change(&mut broken);
        assert!(!rule(&broken).is_empty(), "the rule misses change {number}");
    }
}

fn may_import(name: &str, other: &str) -> bool {
    let row = LAYERS
        .iter()
        .filter(|(known, _)| *known == name)
        .flat_map(|(_, lower)| *lower);
    row.into_iter()
        .any(|lower| *lower == other || may_import(lower, other))
}

#[test]
fn crates_import_only_those_below_them() {
    let is_upward = |name: &str, dependency: &str| {
        dependency
            .strip_prefix("portcullis-")
            .is_some_and(|other| !may_import(name, other))
    };
    check(
        |workspace| workspace.dependencies_where(is_upward),
        &[
            |it| it.depend("proxy", "portcullis-store"),
            |it| it.depend("admin", "portcullis-ca"),
            |it| it.depend("http", "portcullis-tls"),
            |it| it.depend("cli", "portcullis-testing"),
        ],
    );
}

#[test]
fn third_party_crates_stay_in_their_layer() {
    let is_misplaced = |name: &str, dependency: &str| match dependency {
        "rustls" | "tokio-rustls" => !["certs", "kube", "tls"].contains(&name),
        "h2" | "hyper" | "tonic" => name == "tls",
        "tokio" | "tracing" => name == "compile",
        _ => false,
    };
    check(
        |workspace| workspace.dependencies_where(is_misplaced),
        &[
            |it| it.depend("proxy", "rustls"),
            |it| it.depend("tls", "h2"),
            |it| it.depend("compile", "tokio"),
        ],
    );
}

#[test]
fn the_modules_of_the_proxy_import_only_those_below_them() {
    let rule = |workspace: &Workspace| {
        let mut found = Vec::new();
        for (module, imported) in imports::of(workspace) {
            let within = |module: &str, part: &str| is_within(module, &format!("proxy::{part}"));
            let rows = PROXY_LAYERS
                .iter()
                .filter(|(part, _)| within(&module, part));
            let forbidden: Vec<_> = rows.flat_map(|(_, forbidden)| *forbidden).collect();
            let upward = imported
                .iter()
                .filter(|other| forbidden.iter().any(|part| within(other, part)));
            found.extend(upward.map(|other| format!("{module} imports {other}")));
        }
        found
    };
    check(
        rule,
        &[|it| it.add("proxy::upstream::pool", "use crate::pipeline::Pipeline;")],
    );
}

/// Only a file may use what its parent modules define.
#[test]
fn no_modules_import_each_other() {
    let rule = |workspace: &Workspace| {
        let mut imports = imports::of(workspace);
        for (module, named) in &mut imports {
            named.retain(|other| !is_within(module, other));
        }
        imports::cycles(&imports)
    };
    check(
        rule,
        &[|it| it.add("certs::keys", "use crate::map::CertificateMap;")],
    );
}

#[test]
fn no_parts_of_the_daemon_import_each_other() {
    let rule = |workspace: &Workspace| {
        let part_of = |module: &String| module.split("::").nth(1).unwrap_or_default().to_owned();
        let mut parts = imports::Imports::new();
        for (module, named) in imports::of(workspace)
            .iter()
            .filter(|(it, _)| is_within(it, "daemon"))
        {
            let others = named
                .iter()
                .map(part_of)
                .filter(|part| *part != part_of(module));
            parts.entry(part_of(module)).or_default().extend(others);
        }
        imports::cycles(&parts)
    };
    check(
        rule,
        &[|it| it.add("daemon::supervisor", "use crate::app::NoManifests;")],
    );
}

#[test]
fn ca_shares_only_objects_and_parsers_with_the_store() {
    let is_shared = |path: &str| {
        ["annotations", "manifest", "objects"]
            .iter()
            .any(|it| is_within(path, it))
    };
    let names_more = |code: &str| {
        let paths = imports::paths(code);
        paths
            .iter()
            .filter_map(|path| path.strip_prefix("portcullis_store::"))
            .any(|path| !is_shared(path))
    };
    check(
        |workspace| workspace.modules_where("ca", names_more),
        &[|it| it.add("ca::hosts", "use portcullis_store::Store;")],
    );
}

/// `routes` translates all kinds of objects with routes, so that `compile` needs no code for each
/// of them.
#[test]
fn compile_does_not_import_ingresses() {
    let imports_ingress = |code: &str| {
        imports::paths(code)
            .iter()
            .any(|path| path == "portcullis_store::objects::Ingress")
    };
    check(
        |workspace| workspace.modules_where("compile", imports_ingress),
        &[|it| {
            it.add(
                "compile::routing::hosts",
                "use portcullis_store::objects::{Ingress, Kind};",
            )
        }],
    );
}

#[test]
fn only_net_and_pss_signatures_may_be_unsafe() {
    let rule = |workspace: &Workspace| {
        let mut found = workspace.modules_where("", |code| code.contains("unsafe_code"));
        found.retain(|module| !is_within(module, "net") && module != "tls::path::pss");
        let unlinted = workspace
            .manifests
            .iter()
            .filter(|(_, it)| !it.contains("[lints]\nworkspace = true"));
        found.extend(unlinted.map(|(name, _)| format!("{name} lacks the lints of the workspace")));
        found
    };
    check(
        rule,
        &[
            |it| it.add("proxy", "#![allow(unsafe_code)]"),
            |it| it.manifests.get_mut("ca").unwrap().clear(),
        ],
    );
}

/// Rewording a message must not change any decision.
#[test]
fn no_code_searches_a_message() {
    const ALLOWED: [&str; 4] = [
        // This one only avoids printing a name twice.
        "cli::migrate::verdict",
        // These read the errors of other servers.
        "ca::store::kubernetes",
        "issuers::acme",
        "sources::kubernetes::grants",
    ];
    const TEXTS: [&str; 4] = ["message", "message()", "detail", "detail.to_string()"];
    const SEARCHES: [&str; 6] = [
        "contains",
        "starts_with",
        "ends_with",
        "find",
        "split_once",
        "strip_prefix",
    ];

    let rule = |workspace: &Workspace| {
        let searches = |code: &str| {
            let code: String = code.split_whitespace().collect();
            let code = code.replace(".contains(char::is_control)", "");
            TEXTS.iter().any(|text| {
                SEARCHES
                    .iter()
                    .any(|search| code.contains(&format!("{text}.{search}(")))
            })
        };
        let mut found = workspace.modules_where("", searches);
        found.retain(|module| !ALLOWED.iter().any(|it| is_within(module, it)));
        found
    };
    check(
        rule,
        &[|it| it.add("cli::check", "found.message().contains(\" 503\");")],
    );
}

/// `cli::output` and the logs escape control characters. The demo draws its own status line.
#[test]
fn only_the_modules_for_output_print() {
    const ALLOWED: [&str; 4] = [
        "cli::output",
        "cli::demo::terminal",
        "daemon::app::workers",
        "telemetry",
    ];
    let rule = |workspace: &Workspace| {
        let prints = |code: &str| {
            [
                "print!",
                "println!",
                "io::stdout",
                "io::stderr",
                " stdout()",
                " stderr()",
            ]
            .iter()
            .any(|it| code.contains(it))
        };
        let mut found = workspace.modules_where("", prints);
        found.retain(|module| {
            !module.contains("::simulation") && !ALLOWED.iter().any(|it| is_within(module, it))
        });
        found
    };
    check(rule, &[|it| it.add("cli::check", "eprintln!(\"{name}\");")]);
}

/// Returns the names that `code` reads from one of `receivers`: `workers` for `settings.workers`.
fn fields_read(code: &str, receivers: &[&str]) -> Vec<String> {
    let parts: Vec<_> = code
        .split('.')
        .map(str::trim)
        .filter(|part| *part != "borrow()")
        .collect();

    let mut fields = Vec::new();
    for pair in parts.windows(2) {
        if receivers.iter().any(|receiver| pair[0].ends_with(receiver)) {
            let is_in_name = |c: &char| c.is_alphanumeric() || *c == '_';
            fields.push(pair[1].chars().take_while(is_in_name).collect());
        }
    }
    fields
}

/// Other types have fields with the same names, so only a value called `settings` counts.
#[test]
fn every_setting_is_used() {
    // The rest of that crate only loads and validates the settings.
    const DERIVING_VALUES: [&str; 3] = [
        "settings::class_defaults",
        "settings::http_snippet",
        "settings::replacements",
    ];

    let rule = |workspace: &Workspace| {
        let mut used = BTreeSet::new();
        for (module, code) in &workspace.modules {
            if DERIVING_VALUES.contains(&module.as_str()) {
                used.extend(fields_read(code, &["self"]));
            } else if !is_within(module, "settings") {
                used.extend(fields_read(code, &["settings", "settings()"]));
            }
        }

        let unused = FIELDS
            .iter()
            .filter(|field| !used.contains(&field.key.replace('-', "_")));
        unused
            .map(|field| format!("{} has no effect", field.key))
            .collect()
    };

    check(
        rule,
        &[|workspace| {
            for code in workspace.modules.values_mut() {
                *code = code.replace("settings.workers", "control.workers");
            }
        }],
    );
}
