//! Command-line arguments, including translations for ingress-nginx and Citadel container specs and
//! for the kubectl plugin.

use std::ffi::OsString;
use std::path::Path;

use portcullis_settings::flags::INGRESS_NGINX_DEFAULTS;

/// The ingress-nginx executable. If it is the first argument, ingress-nginx flags follow and its
/// defaults apply.
pub(super) const CONTROLLER: &str = "/nginx-ingress-controller";
/// The name under which kubectl finds this program.
const PLUGIN: &str = "kubectl-portcullis";

/// The commands that the kubectl plugin runs against a cluster.
const CLUSTER_COMMANDS: [&str; 8] = [
    "certs",
    "changes",
    "explain",
    "grants",
    "handshakes",
    "hosts",
    "problems",
    "status",
];

/// Returns all arguments after translation, including the program name.
pub fn arguments() -> Vec<OsString> {
    translated(std::env::args_os().collect())
}

pub(super) fn is_plugin(arguments: &[OsString]) -> bool {
    arguments
        .first()
        .is_some_and(|program| Path::new(program).ends_with(PLUGIN))
}

/// Returns advice if a plugin call would work on local files, which it would name like cluster
/// objects.
pub(super) fn misuse_of_plugin(arguments: &[OsString]) -> Option<&'static str> {
    let has = |start: &str| {
        arguments
            .iter()
            .any(|word| word.as_encoded_bytes().starts_with(start.as_bytes()))
    };
    let is_local_ca = arguments.get(1).is_some_and(|command| command == "ca")
        && !["--source", "--help", "-h"].into_iter().any(has);
    (is_plugin(arguments) && is_local_ca).then_some(
        "ca works on local files by default: add --source kubernetes, or run portcullis ca",
    )
}

pub(super) fn translated(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if is_plugin(&arguments) {
        return translate_plugin_call(arguments);
    }
    if arguments.get(1).is_some_and(|first| first == CONTROLLER) {
        arguments.splice(
            1..2,
            ["serve".into(), format!("--{INGRESS_NGINX_DEFAULTS}").into()],
        );
    }
    super::ca::citadel::translated(arguments, std::env::var("NAMESPACE").ok())
}

/// Translates the arguments of a kubectl plugin call. Adds `--cluster`, and moves the flags after
/// the command, because kubectl accepts them anywhere.
fn translate_plugin_call(arguments: Vec<OsString>) -> Vec<OsString> {
    let mut command = Vec::new();
    let mut rest = Vec::new();
    let mut words = arguments.iter().skip(1).cloned();
    while let Some(word) = words.next() {
        match (word.to_str().unwrap_or_default(), command.as_slice()) {
            // kubectl's flag has a separate value, and ours only takes one after `=`.
            ("--cluster", _) => {
                let name = words.next().unwrap_or_default();
                rest.push(format!("--cluster={}", name.display()).into());
            }
            // These flags take no value.
            ("-A" | "--all-namespaces" | "--insecure-skip-tls-verify", _) => rest.push(word),
            // Before the command, the value of a flag must not be mistaken for the command.
            (flag, []) if flag.starts_with('-') => {
                // The value is attached in `--flag=value` and in `-nvalue`.
                let has_value = flag.contains('=') || !flag.starts_with("--") && flag.len() > 2;
                rest.push(word);
                if !has_value {
                    rest.extend(words.next());
                }
            }
            (name, []) if CLUSTER_COMMANDS.contains(&name) => command.push(word),
            // Any other command gets its arguments unchanged.
            (_, []) => return arguments,
            // These subcommands of `certs` are part of the command, so the flags go after them.
            ("undo" | "accept" | "wait" | "renew" | "export", [certs]) if certs == "certs" => {
                command.push(word)
            }
            _ => rest.push(word),
        }
    }

    // `--cluster` makes a command query all replicas. It is not added if `--admin` selects one
    // gateway, for `certs renew` and `export`, which do not query the replicas, or without a
    // command, as in a bare `--help`.
    let names_a_port = rest
        .iter()
        .any(|word| word.as_encoded_bytes().starts_with(b"--admin"));
    let asks_replicas = command
        .last()
        .is_some_and(|last| last != "renew" && last != "export");
    let is_for_cluster = asks_replicas && !names_a_port;
    let flag = is_for_cluster.then(|| "--cluster".into());
    arguments
        .into_iter()
        .take(1)
        .chain(command)
        .chain(flag)
        .chain(rest)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translates_the_command_of_ingress_nginx() {
        let arguments = |all: &[&str]| translated(all.iter().map(OsString::from).collect());
        assert_eq!(
            arguments(&["portcullis", CONTROLLER, "--configmap=a/b"]),
            [
                "portcullis",
                "serve",
                "--ingress-nginx-defaults",
                "--configmap=a/b"
            ]
        );
        assert_eq!(
            arguments(&["portcullis", "check", CONTROLLER]),
            ["portcullis", "check", CONTROLLER]
        );
        assert_eq!(arguments(&["portcullis"]), ["portcullis"]);
    }

    #[test]
    fn the_plugin_does_not_use_a_local_ca() {
        let is_refused = |line: &str| {
            misuse_of_plugin(&line.split(' ').map(OsString::from).collect::<Vec<_>>()).is_some()
        };
        let lines = [
            "kubectl-portcullis ca init",
            "kubectl-portcullis ca show --source kubernetes",
            "portcullis ca init",
        ];
        assert_eq!(lines.map(is_refused), [true, false, false]);
    }

    #[test]
    fn the_plugin_takes_flags_anywhere() {
        for (line, expected) in [
            ("status", "status --cluster"),
            (
                "-n status --context=a hosts shop",
                "hosts --cluster -n status --context=a shop",
            ),
            ("-A -nedge problems -w", "problems --cluster -A -nedge -w"),
            (
                "certs -n shop wait tls --cluster east",
                "certs wait --cluster -n shop tls --cluster=east",
            ),
            ("certs --admin 9000", "certs --admin 9000"),
            ("certs renew a.example", "certs renew a.example"),
            ("certs export a.example", "certs export a.example"),
            ("check status", "check status"),
            ("--help", "--help"),
        ] {
            let words = |line: &str| {
                format!("/bin/{PLUGIN} {line}")
                    .split(' ')
                    .map(OsString::from)
                    .collect::<Vec<_>>()
            };
            assert_eq!(translated(words(line)), words(expected));
        }
    }
}
