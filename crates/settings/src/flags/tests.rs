use clap::Parser;

use super::*;

#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    serve: ServeArgs,
}

fn parse(args: &[&str]) -> Result<ServeArgs, clap::Error> {
    Cli::try_parse_from([&["portcullis"], args].concat()).map(|cli| cli.serve)
}

#[test]
fn defines_all_flags() {
    let command = ServeArgs::augment_args(Command::new("serve"));
    command.clone().debug_assert();
    let redacted = command.get_arguments().filter(|arg| !arg.is_hide_set());
    let names: Vec<_> = redacted.filter_map(Arg::get_long).collect();
    let mut expected = vec!["settings"];
    expected.extend(GROUPS.iter().flat_map(|(_, keys)| keys.iter().copied()));
    assert_eq!(names, expected);
}

#[test]
fn returns_only_flags_that_are_set() {
    let args = parse(&["--http-port", "80"]).unwrap();
    assert_eq!(args.flags, [("http-port", Raw::Text("80".into()))]);
}

#[test]
fn converts_flags_to_settings() {
    let args = parse(&[
        "--settings",
        "/etc/p.yaml",
        "--manifests",
        "/a",
        "--manifests=/b",
        "--bind-address",
        "127.0.0.1,::1",
        "--log-format",
        "json",
    ])
    .unwrap();
    assert_eq!(args.settings, Some("/etc/p.yaml".into()));
    let settings = SettingsInputs {
        flags: args.flags,
        ..SettingsInputs::default()
    }
    .load()
    .unwrap()
    .settings;
    assert_eq!(
        settings.manifests,
        [PathBuf::from("/a"), PathBuf::from("/b")]
    );
    assert_eq!(settings.bind_address.len(), 2);
    assert_eq!(settings.log_format.as_str(), "json");
}

#[test]
fn a_switch_without_a_value_is_true() {
    let flags = |args| parse(args).unwrap().flags;
    let is = |value: &str| vec![("watch-ingress-without-class", Raw::Text(value.into()))];
    assert_eq!(flags(&["--watch-ingress-without-class"]), is("true"));
    assert_eq!(flags(&["--watch-ingress-without-class=false"]), is("false"));
    assert!(
        parse(&["--watch-ingress-without-class", "false"]).is_err(),
        "not the value of the flag"
    );
}

#[test]
fn reports_invalid_values() {
    let error = parse(&["--http-port", "http"]).unwrap_err();
    assert_eq!(error.exit_code(), 2);
    let error = error.to_string();
    assert!(error.contains("'http' for '--http-port <PORT>'"), "{error}");
    assert!(
        error.contains("expected a whole number from 0 to 65535"),
        "{error}"
    );
}

#[test]
fn reports_unknown_flags() {
    let error = parse(&["--http-prot", "80"]).unwrap_err();
    assert_eq!(error.exit_code(), 2);
    assert!(error.to_string().contains("--http-prot"), "{error}");
    assert!(error.to_string().contains("--http-port"), "{error}");
}

#[test]
fn reads_the_settings_file_from_the_environment() {
    let file = |args: &[&str], value: &str| {
        parse(args)
            .unwrap()
            .inputs([("PORTCULLIS_SETTINGS".into(), value.into())])
            .file
    };
    assert_eq!(file(&[], "/a.yaml"), Some("/a.yaml".into()));
    assert_eq!(
        file(&["--settings", "/b.yaml"], "/a.yaml"),
        Some("/b.yaml".into())
    );
    assert_eq!(file(&[], ""), None);
}

#[test]
fn accepts_flags_of_ingress_nginx() {
    let args = parse(&[
        "--healthz-port=9000",
        "--enable-metrics",
        "--disable-leader-election=false",
        "-v=5",
    ]);
    let loaded = SettingsInputs {
        flags: args.unwrap().flags,
        ..SettingsInputs::default()
    }
    .load()
    .unwrap();
    assert_eq!(loaded.settings.admin_port, 9000);
    assert_eq!(loaded.settings.log_level.as_str(), "debug");
    let notices: Vec<_> = loaded.notices.iter().map(ToString::to_string).collect();
    insta::assert_snapshot!(notices.join("\n"), @r"
    --disable-leader-election: has no effect: it is always off
    --enable-metrics: has no effect: the admin port always serves metrics
    ");
}

#[test]
fn the_last_flag_applies() {
    let flags = parse(&["--http-port=80", "--ca", "--http-port", "81", "--ca=false"])
        .unwrap()
        .flags;
    assert_eq!(
        flags,
        [
            ("http-port", Raw::Text("81".into())),
            ("ca", Raw::Text("false".into()))
        ]
    );
}

#[test]
fn flags_override_the_defaults_of_ingress_nginx() {
    let args = parse(&[
        "--ingress-nginx-defaults",
        "--https-port=8443",
        "--healthz-host=127.0.0.1",
    ])
    .unwrap();
    let settings = SettingsInputs {
        flags: args.flags,
        ..SettingsInputs::default()
    }
    .load()
    .unwrap()
    .settings;
    assert_eq!((settings.http_port, settings.https_port), (80, 8443));
    assert_eq!(
        (
            &*settings.ingress_class,
            settings.admin_bind_address.to_string()
        ),
        ("nginx", "127.0.0.1".into())
    );
}

#[test]
fn one_setting_selects_the_behavior_of_ingress_nginx() {
    const KEY: &str = "ingress-nginx-behavior";
    const DROP_IN: &str = "--ingress-nginx-defaults";
    const FIRST: &str = "--controller-class=k8s.io/ingress-nginx";
    const SECOND: &str = "--controller-class=k8s.io/internal-ingress-nginx";

    for (flags, in_config_map, is_nginx, warns) in [
        (&[][..], None, false, false),
        (&[], Some("true"), true, false),
        (&[FIRST], None, true, false),
        (&[FIRST], Some("false"), false, false),
        (&[SECOND], None, false, true),
        (&[SECOND], Some("true"), true, false),
        (&[SECOND], Some("false"), false, false),
        (&[DROP_IN, SECOND], None, true, false),
        (&[DROP_IN, SECOND], Some("false"), false, false),
        (
            &[DROP_IN, "--ingress-nginx-behavior=false"],
            None,
            false,
            false,
        ),
    ] {
        let mut inputs = parse(flags).unwrap().inputs([]);
        inputs.config_map = in_config_map.map(|value| crate::load::ConfigMapSettings {
            name: portcullis_base::names::object::ObjectName::new("ingress", "settings"),
            data: [(KEY.into(), value.into())].into(),
        });
        let loaded = inputs.load().unwrap();

        let has_warning = loaded.notices.iter().any(|notice| notice.key == KEY);
        assert_eq!(
            (loaded.settings.is_nginx(), has_warning),
            (is_nginx, warns),
            "{flags:?} {in_config_map:?}"
        );
    }
}
