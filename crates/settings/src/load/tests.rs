use std::path::Path;

use proptest::prelude::*;

use super::*;
use crate::choices::LogLevel;

fn text(value: &str) -> Raw {
    Raw::Text(value.into())
}

fn environment(variables: &[(&str, &str)]) -> SettingsInputs {
    let environment = variables
        .iter()
        .map(|(name, value)| ((*name).into(), (*value).into()))
        .collect();
    SettingsInputs {
        environment,
        ..SettingsInputs::default()
    }
}

fn config_map(data: &[(&str, &str)]) -> ConfigMapSettings {
    ConfigMapSettings {
        name: ObjectName::new("ingress", "settings"),
        data: data
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect(),
    }
}

/// Loads a file with this content.
fn load_file(name: &str, content: impl AsRef<[u8]>) -> Result<LoadedSettings, String> {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(name);
    std::fs::write(&file, content).unwrap();
    let loaded = SettingsInputs {
        file: Some(file),
        ..SettingsInputs::default()
    }
    .load();
    loaded.map_err(|error| {
        error
            .to_string()
            .replace(&format!("{}/", folder.path().display()), "")
    })
}

#[test]
fn uses_defaults() {
    let loaded = SettingsInputs::default().load().unwrap();
    assert_eq!(loaded, LoadedSettings::default());
    assert_eq!(load_file("settings.yaml", "").unwrap(), loaded);
    assert_eq!(load_file("settings.yaml", "# nothing\n").unwrap(), loaded);
    assert_eq!(load_file("settings.yaml", "{}").unwrap(), loaded);
}

#[test]
fn applies_the_order_of_precedence() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("settings.yaml");
    std::fs::write(&file, "http-port: 2\nhttps-port: 2\nadmin-port: 2").unwrap();
    let everywhere = [
        ("http-port", "1"),
        ("https-port", "1"),
        ("admin-port", "1"),
        ("workers", "1"),
    ];
    let mut inputs = environment(&[
        ("PORTCULLIS_HTTP_PORT", "3"),
        ("PORTCULLIS_HTTPS_PORT", "33"),
    ]);
    inputs.file = Some(file);
    inputs.config_map = Some(config_map(&everywhere));
    inputs.flags = vec![("http-port", text("4"))];
    let settings = inputs.load().unwrap().settings;
    assert_eq!(
        (
            settings.http_port,
            settings.https_port,
            settings.admin_port,
            settings.workers
        ),
        (4, 33, 2, 1)
    );
}

#[test]
fn reads_all_types_from_yaml() {
    let yaml = r#"
http-port: 80
enable-ocsp: "false"
hsts: false
secret-grace-period: "500ms"
proxy-read-timeout: 90
proxy-body-size: 8m
client-max-header-bytes: 32k
ssl-protocols: [TLSv1.3]
ocsp-allowed-cidrs:
  - 10.0.0.0/8
  - fd00::/8
proxy-real-ip-cidr: "10.0.0.0/8, 192.0.2.7"
ocsp-responder-overrides:
  http://ocsp.example.com: http://127.0.0.1:9000
default-ssl-certificate: ingress/default
state-dir:
log-level: debug
"#;
    let settings = load_file("settings.yaml", yaml).unwrap().settings;
    assert_eq!(settings.http_port, 80);
    assert!(!settings.enable_ocsp && !settings.hsts);
    assert_eq!(settings.secret_grace_period.as_millis(), 500);
    assert_eq!(settings.proxy_read_timeout.as_secs(), 90);
    assert_eq!(settings.proxy_body_size, Some(8 << 20));
    assert_eq!(settings.client_max_header_bytes, 32 << 10);
    assert_eq!(settings.ssl_protocols.len(), 1);
    assert_eq!(settings.ocsp_allowed_cidrs.len(), 2);
    assert_eq!(settings.proxy_real_ip_cidr.len(), 2);
    assert_eq!(
        settings.ocsp_responder_overrides["http://ocsp.example.com"].authority(),
        "127.0.0.1:9000"
    );
    assert_eq!(
        settings.default_ssl_certificate,
        Some(ObjectName::new("ingress", "default"))
    );
    assert_eq!(settings.state_dir, None);
    assert_eq!(settings.log_level, LogLevel::Debug);
}

#[test]
fn reads_json() {
    let json = "{\n\t\"http-port\": 80,\n\t\"enable-ocsp\": false,\n\t\"bind-address\": [\"127.0.0.1\"]\n}";
    let settings = load_file("settings.json", json).unwrap().settings;
    assert_eq!(
        (
            settings.http_port,
            settings.enable_ocsp,
            settings.bind_address.len()
        ),
        (80, false, 1)
    );
}

#[test]
fn reads_config_map_manifests() {
    let yaml = "\
apiVersion: v1
data:
  http-port: \"80\"
  ssl-protocols: TLSv1.2 TLSv1.3
  use-http2: \"false\"
  watch-namespace: shop
kind: ConfigMap
metadata:
  name: settings
  labels: { app: gateway }
  managedFields: [{ manager: kubectl }]
";
    let settings = load_file("settings.yaml", yaml).unwrap().settings;
    assert_eq!(
        (
            settings.http_port,
            settings.ssl_protocols.len(),
            settings.use_http2
        ),
        (80, 2, false)
    );
    assert_eq!(settings.watch_namespace.as_deref(), Some("shop"));
    let json = r#"{"kind": "ConfigMap", "apiVersion": "v1", "data": {"http-port": "80"}}"#;
    assert_eq!(
        load_file("settings.json", json).unwrap().settings.http_port,
        80
    );
    let empty = load_file(
        "settings.yaml",
        "kind: ConfigMap\nmetadata: { name: settings }\n",
    );
    assert_eq!(empty.unwrap().settings, Settings::default());
}

#[test]
fn reports_invalid_manifests() {
    let errors = [
        "kind: ConfigMap\ndata:\n  - http-port\n",
        "metadata:\n  name: settings\nkind: Secret\ndata:\n  http-port: ODA=\n",
    ]
    .map(|content| load_file("settings.yaml", content).unwrap_err());
    insta::assert_snapshot!(errors.join("\n"), @"
    settings.yaml:3: expected mapping start
    settings.yaml:3: expected a map of settings or a ConfigMap, but found a different kind
    ");
}

#[test]
fn supports_byte_order_marks() {
    let text = "\u{feff}http-port: 80\r\nhsts: false\r\n";
    let utf16 =
        |to_bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(to_bytes).collect::<Vec<_>>();
    for content in [
        text.as_bytes().to_vec(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        let settings = load_file("settings.yaml", content).unwrap().settings;
        assert_eq!((settings.http_port, settings.hsts), (80, false));
    }
    let error = load_file("settings.yaml", b"http-port: 80 # gr\xf6\xdfer").unwrap_err();
    assert!(
        error.starts_with("cannot read settings file settings.yaml: line 1: the text is not UTF-8"),
        "{error}"
    );
}

#[test]
fn loads_serialized_settings() {
    let settings = Settings {
        http_port: 80,
        proxy_body_size: None,
        ..Settings::default()
    };
    let json = serde_json::to_string_pretty(&settings).unwrap();
    assert_eq!(
        load_file("settings.json", &json).unwrap().settings,
        settings
    );
}

#[test]
fn reports_all_errors_with_line_numbers() {
    let yaml = "\
http-prot: 80
https-port: 70000
secret-grace-period: soon
enable-ocsp: yes
ocsp-allowed-cidrs:
  - 10.0.0.0/8
  - everywhere
something-else: 1
";
    insta::assert_snapshot!(load_file("settings.yaml", yaml).unwrap_err(), @r#"
    settings.yaml:1: http-prot: unknown setting, did you mean http-port?
    settings.yaml:2: https-port: "70000" is not a whole number from 0 to 65535
    settings.yaml:3: secret-grace-period: "soon" is not a duration such as 500ms, 6s, 1m or 2h, up to a year
    settings.yaml:4: enable-ocsp: "yes" is not true or false
    settings.yaml:5: ocsp-allowed-cidrs: "everywhere" is not a network such as 10.0.0.0/8 or 2001:db8::/32
    settings.yaml:8: something-else: unknown setting
    "#);
}

#[test]
fn reports_syntax_errors() {
    let files = [
        "http-port: 80\nhttp-port: 81\n",
        "http-port: [80\n",
        "- http-port\n",
        "just text\n",
        "manifests:\n  - [a]\n",
        "hsts: true\n---\nhsts: false\n",
        "hsts: true\n\thttp-port: 80\n",
    ];
    let errors = files.map(|content| load_file("settings.yaml", content).unwrap_err());
    insta::assert_snapshot!(errors.join("\n"), @"
    settings.yaml:2: duplicate mapping key `http-port` is not allowed here
    settings.yaml:1: unclosed bracket '['
    settings.yaml:1: expected mapping start
    settings.yaml:1: expected mapping start
    settings.yaml:2: expected a scalar, found a list or map
    settings.yaml:3: only single YAML document expected but multiple found
    settings.yaml:1: while scanning a plain scalar, found a tab
    ");
}

/// YAML would interpret some names as numbers.
#[test]
fn reads_numbers_as_names() {
    let settings = load_file(
        "settings.yaml",
        "watch-namespace: 007\ningress-class: \"1.10\"",
    )
    .unwrap()
    .settings;
    assert_eq!(
        (
            settings.watch_namespace.as_deref(),
            &*settings.ingress_class
        ),
        (Some("007"), "1.10")
    );
    let error = load_file("settings.yaml", "\ningress-class: 1.10").unwrap_err();
    assert!(error.starts_with("settings.yaml:2: "), "{error}");
    assert!(error.contains("put it in quotes"), "{error}");
}

#[test]
fn reports_missing_files() {
    let error = SettingsInputs {
        file: Some("/nowhere/settings.yaml".into()),
        ..SettingsInputs::default()
    }
    .load()
    .unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("cannot read settings file /nowhere/settings.yaml: "),
        "{error}"
    );
}

#[test]
fn reports_the_name_of_flags_and_variables() {
    let mut inputs = environment(&[("PORTCULLIS_LOG_LEVEL", "loud")]);
    inputs.flags = vec![("workers", text("many"))];
    let error = inputs.load().unwrap_err().to_string();
    assert!(
        error.contains("PORTCULLIS_LOG_LEVEL: \"loud\" is not one of error, warn"),
        "{error}"
    );
    assert!(
        error.contains("--workers: \"many\" is not a whole number"),
        "{error}"
    );
}

#[test]
fn reports_the_source_of_conflicting_values() {
    let inputs = environment(&[
        ("PORTCULLIS_HTTP_REDIRECT_CODE", "200"),
        ("PORTCULLIS_HTTP_PORT", "8443"),
    ]);
    insta::assert_snapshot!(inputs.load().unwrap_err(), @r#"
    PORTCULLIS_HTTP_REDIRECT_CODE: "200" must be 301, 302, 303, 307 or 308
    https-port: "8443" must differ from the ports in other settings
    "#);
}

#[test]
fn ignores_service_variables_of_kubernetes() {
    let inputs = environment(&[
        ("PORTCULLIS_HTTP_PORT", "tcp://10.0.0.1:80"),
        ("PORTCULLIS_HTTP_PORT_80_TCP_ADDR", "10.0.0.1"),
        ("PORTCULLIS_SERVICE_HOST", "10.0.0.1"),
        ("PORTCULLIS_SERVICE_PORT_HTTPS", "443"),
        ("PORTCULLIS_PORT", "tcp://10.0.0.1:443"),
        ("PORTCULLIS_WORKERS", ""),
        ("PORTCULLIS_SETTINGS", "/read/elsewhere"),
        ("HTTP_PORT", "nobody's"),
    ]);
    assert_eq!(
        inputs.load().unwrap(),
        SettingsInputs::default().load().unwrap()
    );
}

#[test]
fn reports_unknown_variables() {
    let loaded = environment(&[("PORTCULLIS_HTTP_PROT", "80")])
        .load()
        .unwrap();
    let notices: Vec<_> = loaded.notices.iter().map(Notice::to_string).collect();
    assert_eq!(
        notices,
        ["PORTCULLIS_HTTP_PROT: unknown setting, did you mean http-port?"]
    );
}

#[test]
fn a_misspelled_restriction_is_an_unenforced_guard() {
    let typo = ("whitelist-source-ranges", "10.0.0.0/8");
    let lenient = ("strict-guards", "false");
    let correct = ("whitelist-source-range", "10.0.0.0/8");
    for (data, effect, prevents_start) in [
        (&[typo][..], Effect::Unstated, true),
        (&[typo, lenient], Effect::Unguarded, false),
        (&[typo, correct], Effect::Unstated, false),
        (&[("http-prot", "80")], Effect::Unstated, false),
    ] {
        let loaded = load_config_map(data);
        assert_eq!(loaded.notices[0].effect, effect, "{data:?}");
        assert_eq!(loaded.prevents_start(), prevents_start, "{data:?}");
    }
}

#[test]
fn a_list_in_a_config_map_can_be_json() {
    let agents = |text| {
        load_config_map(&[("block-user-agents", text)])
            .settings
            .block_user_agents
    };
    assert_eq!(agents(r#"["Bot (KHTML, like Gecko)", "~a{1,3}"]"#).len(), 2);
    assert_eq!(agents(r#"["a", "b"]"#), agents("a, b"));
}

#[test]
fn a_mistyped_switch_takes_its_restrictive_value() {
    let loaded = load_config_map(&[
        ("allow-snippet-annotations", "flase"),
        ("disable-catch-all", "ture"),
    ]);
    assert!(!loaded.settings.allow_snippet_annotations);
    assert!(loaded.settings.disable_catch_all);

    for (key, value) in RESTRICTIVE_VALUES {
        let field = crate::schema::field(key).unwrap();
        assert!(
            (field.set)(&mut Settings::default(), &Raw::Text((*value).into())).is_ok(),
            "{key}"
        );
    }
}

fn load_config_map(data: &[(&str, &str)]) -> LoadedSettings {
    SettingsInputs {
        config_map: Some(config_map(data)),
        ..SettingsInputs::default()
    }
    .load()
    .unwrap()
}

/// Formats the notices without the name of the ConfigMap.
fn notices(loaded: &LoadedSettings) -> String {
    let line =
        |notice: &Notice| format!("{:?} {}: {}", notice.severity, notice.key, notice.message);
    loaded
        .notices
        .iter()
        .map(line)
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn reads_config_maps_of_ingress_nginx() {
    let loaded = load_config_map(&[
        ("ssl-protocols", "TLSv1 TLSv1.2"),
        ("ssl-ecdh-curve", "auto"),
        ("use-http2", "false"),
        ("proxy-body-size", "0"),
        ("keep-alive", "30"),
        ("worker-processes", "auto"),
        ("disable-access-log", "true"),
        ("error-log-level", "notice"),
        ("allow-snippet-annotations", "true"),
        ("ssl-early-data", "true"),
    ]);
    let settings = &loaded.settings;
    assert!(!settings.use_http2 && !settings.access_log);
    assert_eq!(
        (settings.proxy_body_size, settings.keep_alive.as_secs()),
        (None, 30)
    );
    insta::assert_snapshot!(notices(&loaded), @r"
    Warning ssl-early-data: is not supported: early data is never accepted, because it can be replayed
    Info ssl-protocols: TLSv1 not supported and ignored; supported are TLSv1.2, TLSv1.3
    ");
}

#[test]
fn invalid_keys_of_a_config_map_do_not_affect_others() {
    let loaded = load_config_map(&[
        ("client-max-body-size", "8m"),
        ("hsts", "maybe"),
        ("http-port", "8443"),
        ("http-redirect-code", "200"),
        ("proxy-read-timeout", "90"),
        ("source", "directory"),
        ("use-proxy-protocol", "true"),
    ]);
    let settings = &loaded.settings;
    assert!(settings.use_proxy_protocol && settings.hsts);
    assert_eq!(
        (
            settings.proxy_read_timeout.as_secs(),
            settings.http_redirect_code
        ),
        (90, 308)
    );
    assert_eq!(
        (settings.http_port, &settings.unenforced_restrictions),
        (8080, &Vec::new())
    );
    insta::assert_snapshot!(notices(&loaded), @r#"
    Warning hsts: "maybe" is not true or false. The default is used.
    Warning source: cannot be set in the ConfigMap, because it is needed to read it: use a flag or an environment variable
    Warning client-max-body-size: unknown setting
    Warning http-redirect-code: "200" must be 301, 302, 303, 307 or 308. The default is used.
    Warning http-port: "8443" must differ from the ports in other settings. The default is used.
    "#);
}

#[test]
fn reports_each_unusable_restriction() {
    let loaded = load_config_map(&[
        ("block-cidrs", "192.0.2.0/24, everywhere"),
        ("hsts-max-age", "77"),
        ("http-snippet", "deny all;"),
        ("server-snippet", "auth_basic x;"),
    ]);
    assert_eq!(loaded.settings.hsts_max_age, 77);
    assert_eq!(
        loaded.settings.unenforced_restrictions,
        ["block-cidrs", "http-snippet", "server-snippet"]
    );
    insta::assert_snapshot!(notices(&loaded), @r#"
    Error block-cidrs: "everywhere" is not a network such as 10.0.0.0/8 or 2001:db8::/32. A new gateway or pod does not start until this is corrected.
    Error http-snippet: restricts access and is not supported: nginx configuration is never executed, and `deny` may restrict access. A new gateway or pod does not start until this is corrected.
    Error server-snippet: "auth_basic x;" is not a snippet that can be applied: the directive "auth_basic" is not supported: use the options `auth-type` and `auth-secret`. A new gateway or pod does not start until this is corrected.
    "#);
}

#[test]
fn a_valid_value_with_higher_precedence_replaces_an_unusable_one() {
    let mut inputs = environment(&[("PORTCULLIS_BLOCK_CIDRS", "192.0.2.0/24")]);
    inputs.config_map = Some(config_map(&[("block-cidrs", "everywhere")]));
    let settings = inputs.load().unwrap().settings;
    assert_eq!(
        (settings.block_cidrs.len(), settings.unenforced_restrictions),
        (1, Vec::new())
    );
}

#[test]
fn keeps_the_current_value_if_the_new_one_is_invalid() {
    let in_force = load_config_map(&[
        ("use-proxy-protocol", "true"),
        ("block-cidrs", "192.0.2.0/24"),
    ])
    .settings;
    let edit = config_map(&[
        ("use-proxy-protocol", "ture"),
        ("block-cidrs", "192.0.2.0/33"),
        ("hsts", "false"),
    ]);
    let inputs = SettingsInputs {
        config_map: Some(edit),
        in_force: Some(in_force.into()),
        ..SettingsInputs::default()
    };
    let settings = inputs.load().unwrap().settings;
    assert!(settings.use_proxy_protocol && !settings.hsts);
    assert_eq!(
        (settings.block_cidrs.len(), settings.unenforced_restrictions),
        (1, Vec::new())
    );
}

#[test]
fn invalid_gateway_addresses_never_become_the_shared_one() {
    for (before, expected) in [("shared", "none"), ("none", "none"), ("service", "service")] {
        let in_force = load_config_map(&[("gateway-addresses", before)]);
        let inputs = SettingsInputs {
            config_map: Some(config_map(&[("gateway-addresses", "services")])),
            in_force: Some(in_force.settings.into()),
            ..SettingsInputs::default()
        };
        let settings = inputs.load().unwrap().settings;
        let value = (field("gateway-addresses").unwrap().get)(&settings);
        assert_eq!(value, expected, "{before:?}");
        assert!(settings.unenforced_restrictions.is_empty());
    }
}

#[test]
fn manifests_are_handled_like_config_maps() {
    let yaml = "kind: ConfigMap\ndata:\n  http-port: \"80\"\n  http-prot: \"80\"\n";
    let loaded = load_file("settings.yaml", yaml).unwrap();
    assert_eq!(loaded.settings.http_port, 80);
    let diagnostic = loaded.notices[0].diagnostic();
    assert_eq!(
        (&*diagnostic.field, diagnostic.reason.as_str()),
        ("http-prot", "UnknownSetting")
    );
    assert_eq!(
        diagnostic.message(),
        "line 4: unknown setting, did you mean http-port?"
    );
}

#[test]
fn rejects_passwords_in_urls_without_repeating_them() {
    for setting in [
        "ocsp-proxy: http://user:hunter2@proxy:3128",
        "ocsp-proxy: user:hunter2@proxy",
        "ocsp-responder-overrides: { \"http://a/\": \"http://user:hunter2@b/\" }",
        "ocsp-responder-overrides: [\"http://a/=http://user:hunter2@b/\"]",
        "ocsp-responder-overrides: [\"http://user:hunter2@b/\"]",
        "ocsp-responder-overrides: { \"http://user:hunter2@a/\": \"http://b/\" }",
    ] {
        let error = load_file("settings.yaml", setting).unwrap_err();
        assert!(
            error.starts_with("settings.yaml:1: ocsp-") && error.contains('…'),
            "{error}"
        );
        assert!(!error.contains("hunter2"), "{error}");
    }
}

#[test]
fn reports_unsupported_urls() {
    for (setting, expected) in [
        (
            "ocsp-proxy: proxy:3128",
            "ocsp-proxy: \"proxy:3128\" is not an HTTP or HTTPS URL such as http://",
        ),
        (
            "ocsp-proxy: https://proxy/",
            "ocsp-proxy: \"https://proxy/\" must start with http://",
        ),
        (
            "ocsp-proxy: http://proxy:0",
            "ocsp-proxy: \"http://proxy:0\" is not an HTTP or HTTPS URL such as http://",
        ),
        (
            "ocsp-responder-overrides: { \"http://a/\": \"ftp://b/\" }",
            "ocsp-responder-overrides: \"ftp://b/\" is not an HTTP or HTTPS URL such as http://",
        ),
        (
            "ocsp-responder-overrides: { a: \"http://b/\" }",
            "ocsp-responder-overrides: \"a=http://b/\" must be pairs of URLs",
        ),
    ] {
        let error = load_file("settings.yaml", setting).unwrap_err();
        assert!(
            error.starts_with(&format!("settings.yaml:1: {expected}")),
            "{error}"
        );
    }
}

proptest! {
    #[test]
    fn never_panics(content in "[a-z0-9:\\-\\[\\]{}&*!|>'\"#%@ \n\t,?~.]{0,120}") {
        let _ = document::parse(Path::new("settings.yaml"), &content);
    }
}

#[test]
fn the_workload_ca_is_refused_with_secrets_by_grant() {
    let error = load_file("settings.yaml", "secret-access: granted\nca: true").unwrap_err();
    assert!(error.contains("with its own ServiceAccount"), "{error}");
    load_file("settings.yaml", "secret-access: granted").unwrap();
}

#[test]
fn a_bad_certificate_folder_does_not_affect_the_others() {
    let load = |value, in_force| {
        let inputs = SettingsInputs {
            config_map: Some(config_map(&[("certificate-folders", value)])),
            in_force,
            ..SettingsInputs::default()
        };
        inputs.load().unwrap()
    };

    for (before, value, used, bad) in [
        ("", "/a=x,/b=y,z", "/a=x,/b=y", "z"),
        ("", "/a=x,/a=*", "/a=x", "/a=*"),
        ("", "/a=x,/b=*,/b/c=y", "/a=x,/b/c=y", "/b=*"),
        ("", "/a=x,/b=*,/b/c=Y", "/a=x", "/b/c=Y"),
        ("/a=*,/b=y", "/a=x,/b=y z", "/a=x,/b=y", "/b=y z"),
        ("/b=x", "/b=*,/b/c=y", "/b=x", "/b=*"),
    ] {
        let in_force = (!before.is_empty()).then(|| Box::new(load(before, None).settings));
        let LoadedSettings {
            settings, notices, ..
        } = load(value, in_force);
        assert_eq!(
            settings.certificate_folders,
            load(used, None).settings.certificate_folders,
            "{value}"
        );

        let mut errors = notices
            .iter()
            .filter(|notice| notice.severity == Severity::Error);
        assert!(
            errors.any(|error| error.message.starts_with(&format!("{bad:?}"))),
            "{notices:?}"
        );
    }
}

#[test]
fn a_typo_in_one_rejected_serial_number_keeps_the_others() {
    let loaded = load_config_map(&[("reject-certificates", "0b, 1g")]);
    assert_eq!(
        loaded.settings.reject_certificates,
        [Serial::parse("0b").unwrap()]
    );
    assert!(notices(&loaded).contains("The valid ones apply"));
}
