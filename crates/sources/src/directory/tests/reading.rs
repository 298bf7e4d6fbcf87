//! Objects and diagnostics of a single scan.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;

use portcullis_base::diagnostics::{Diagnostic, Severity};
use portcullis_store::Event;
use portcullis_store::objects::Object;

use super::{config_map, pem, write_pair};
use crate::directory::{DirectorySource, read as file};

pub fn read(prepare: impl FnOnce(&Path)) -> (Vec<Event>, Vec<Diagnostic>) {
    let folder = tempfile::tempdir().unwrap();
    prepare(folder.path());
    let source = DirectorySource {
        roots: vec![folder.path().into()],
        pem_namespace: "pem".into(),
        ca_reads_accounts: false,
    };
    let mut batch = source.read();
    batch
        .events
        .retain(|event| !matches!(event, Event::TrustFile(..)));
    (
        batch.events,
        batch
            .diagnostics
            .into_iter()
            .flat_map(|file| file.diagnostics)
            .collect(),
    )
}

pub fn names(events: &[Event]) -> Vec<String> {
    let name = |event: &Event| match event {
        Event::Apply(object) => object.metadata().name.name.to_string(),
        other => panic!("{other:?}"),
    };
    let mut names: Vec<_> = events.iter().map(name).collect();
    names.sort();
    names
}

#[test]
fn a_command_also_reads_the_documents_beside_an_invalid_one() {
    let text = "\u{feff}".to_owned()
        + &config_map("a", "1")
        + "---\nkind: ]\n---\n"
        + &config_map("b", "1")
        + "...\n# nothing\n--- # three\n"
        + &config_map("c", "1");
    for text in [text.clone(), text.replace('\n', "\r\n")] {
        let (events, diagnostics) = read(|folder| fs::write(folder.join("a.yaml"), &text).unwrap());
        assert_eq!(names(&events), ["a", "b", "c"]);
        let [diagnostic] = &diagnostics[..] else {
            panic!("{diagnostics:?}")
        };
        assert_eq!(diagnostic.reason.as_str(), "InvalidYaml");
        assert!(
            diagnostic.message().starts_with("line 8: "),
            "{}",
            diagnostic.message()
        );
    }
}

#[test]
fn separators_inside_a_block_scalar_are_content_when_indented() {
    let scalar = "|\n    -----BEGIN X-----\n    ---\n    ...";
    let text = config_map("a", "1").replace("\"1\"", scalar);
    let (events, diagnostics) = read(|folder| fs::write(folder.join("a.yaml"), text).unwrap());
    let [Event::Apply(Object::ConfigMap(map))] = &events[..] else {
        panic!("{diagnostics:?}")
    };
    assert_eq!(map.data["value"], "-----BEGIN X-----\n---\n...\n");
}

#[test]
fn items_of_lists_are_read() {
    let (events, diagnostics) = read(|folder| {
        let list = r#"{"apiVersion":"v1","kind":"List","items":[
            {"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"}},
            {"apiVersion":"v1","kind":"List","items":[{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"b"}}]},
            7]}"#;
        fs::write(folder.join("list.json"), list).unwrap();
        let typed = r#"{"apiVersion":"v1","kind":"ConfigMapList","items":[{"metadata":{"name":"c"}}]}
            {"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"d"}}"#;
        fs::write(folder.join("typed.json"), typed).unwrap();
    });
    assert_eq!(names(&events), ["a", "b", "c", "d"]);
    assert_eq!(
        diagnostics
            .iter()
            .map(|it| it.reason.as_str())
            .collect::<Vec<_>>(),
        ["NotAnObject"]
    );
}

#[test]
fn a_settings_file_is_not_an_error() {
    let (events, diagnostics) = read(|folder| {
        fs::write(folder.join("settings.yaml"), "log-level: debug\n").unwrap();
        fs::write(folder.join("settings.json"), config_map("kept", "1")).unwrap();
        fs::create_dir(folder.join("more")).unwrap();
        fs::write(folder.join("more/settings.yaml"), "log-level: debug\n").unwrap();
    });
    assert_eq!(
        names(&events),
        ["kept"],
        "objects are read from a file of any name"
    );
    let reported: Vec<_> = diagnostics
        .iter()
        .map(|it| (it.severity, it.reason.as_str()))
        .collect();
    assert_eq!(
        reported,
        [
            (Severity::Info, "SettingsFile"),
            (Severity::Info, "SettingsFile")
        ]
    );
    assert!(
        diagnostics
            .iter()
            .all(|it| it.message().contains("--settings")),
        "{diagnostics:?}"
    );
}

#[test]
fn malicious_files_are_rejected_with_a_reason() {
    let mut bomb = String::from("a0: &a0 [x,x,x,x,x,x,x,x,x]\n");
    for level in 1..9 {
        let alias = format!("*a{}", level - 1);
        bomb += &format!("a{level}: &a{level} [{}]\n", [alias.as_str(); 9].join(","));
    }
    let deep = "[".repeat(5_000);
    let deep_json = "{\"a\":".repeat(5_000);
    let long = config_map(&"n".repeat(1 << 20), "1");
    let cases: [(&str, &[u8], &str); 8] = [
        ("bomb.yaml", bomb.as_bytes(), "TooComplex"),
        ("deep.yaml", deep.as_bytes(), "InvalidYaml"),
        ("deep.json", deep_json.as_bytes(), ""),
        ("binary.yaml", b"a: 1\nb: \xff\n", "NotUtf8"),
        ("long.yaml", long.as_bytes(), "InvalidName"),
        ("twice.yaml", b"a: 1\na: 2\n", "DuplicateKey"),
        ("word.yaml", b"apiVersi", "NotAnObject"),
        ("half.json", b"{\"kind\":", "InvalidJson"),
    ];
    for (name, text, reason) in cases {
        let (events, diagnostics) = read(|folder| fs::write(folder.join(name), text).unwrap());
        assert!(events.is_empty(), "{name}");
        let [diagnostic] = &diagnostics[..] else {
            panic!("{name}: {diagnostics:?}")
        };
        assert!(
            reason.is_empty() || diagnostic.reason.as_str() == reason,
            "{name}: {diagnostic}"
        );
        assert!(
            diagnostic.message().len() < 300 && diagnostic.file.is_some(),
            "{diagnostic}"
        );
    }
}

#[test]
fn large_files_deep_folders_and_loops_are_limited() {
    let (events, diagnostics) = read(|folder| {
        fs::File::create(folder.join("large.yaml"))
            .unwrap()
            .set_len(file::MAX_FILE_SIZE + 1)
            .unwrap();
        let mut deep = folder.to_owned();
        (0..20).for_each(|_| deep.push("d"));
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("a.yaml"), config_map("deep", "1")).unwrap();
        fs::create_dir(folder.join("loop")).unwrap();
        fs::write(folder.join("loop/a.yaml"), config_map("a", "1")).unwrap();
        symlink(folder, folder.join("loop/back")).unwrap();
        symlink("self", folder.join("self")).unwrap();
    });
    assert_eq!(names(&events), ["a"]);
    let mut reasons: Vec<_> = diagnostics.iter().map(|it| it.reason.as_str()).collect();
    reasons.sort();
    assert_eq!(reasons, ["TooDeep", "TooLarge", "Unreadable"]);
}

#[test]
fn a_missing_root_is_reported() {
    let source = DirectorySource {
        roots: vec!["/nonexistent/manifests".into()],
        pem_namespace: "pem".into(),
        ca_reads_accounts: false,
    };
    let batch = source.read();
    assert!(batch.synced);
    assert_eq!(
        batch.diagnostics[0].diagnostics[0].reason.as_str(),
        "Unreadable"
    );
}

#[test]
fn secrets_of_pem_files_are_named_after_their_folder_or_file() {
    let (events, diagnostics) = read(|folder| {
        write_pair(&folder.join("Shop_A"), &pem(1));
        fs::create_dir(folder.join("live.example")).unwrap();
        let certbot = pem(2);
        fs::write(
            folder.join("live.example/fullchain.pem"),
            certbot.certificate,
        )
        .unwrap();
        fs::write(folder.join("live.example/privkey.pem"), certbot.key).unwrap();
        fs::write(folder.join("live.example/chain.pem"), "not read").unwrap();
        let plain = pem(3);
        fs::write(folder.join("mail.crt"), plain.certificate).unwrap();
        fs::write(folder.join("mail.key"), plain.key).unwrap();
        fs::write(folder.join("ca.crt"), "not read").unwrap();
        fs::write(folder.join("ca.key"), "not read").unwrap();
        for name in ["_.shop.example", "shop.example", "*"] {
            let pem = pem(4);
            fs::write(folder.join(format!("{name}.crt")), pem.certificate).unwrap();
            fs::write(folder.join(format!("{name}.key")), pem.key).unwrap();
        }
        write_pair(&folder.join("*.bar.example"), &pem(5));
        write_pair(&folder.join("bar.example"), &pem(6));
    });
    let expected = [
        "bar.example",
        "live.example",
        "mail",
        "shop-a",
        "shop.example",
        "wildcard",
        "wildcard.bar.example",
        "wildcard.shop.example",
    ];
    assert_eq!(names(&events), expected);
    assert!(diagnostics.is_empty(), "{diagnostics:?}");
}

#[test]
fn pem_files_with_the_same_secret_name_are_reported() {
    let (events, diagnostics) = read(|folder| {
        write_pair(&folder.join("Shop"), &pem(1));
        write_pair(&folder.join("shop"), &pem(2));
    });
    assert_eq!(names(&events), ["shop"]);
    let [diagnostic] = &diagnostics[..] else {
        panic!("{diagnostics:?}")
    };
    assert_eq!(diagnostic.reason.as_str(), "Duplicate");
    assert!(
        diagnostic
            .to_string()
            .contains("/shop/tls.crt: Secret pem/shop: "),
        "{diagnostic}"
    );
    assert!(
        diagnostic.message().contains("/Shop/tls.crt: "),
        "{diagnostic}"
    );
}

#[test]
fn errors_of_a_key_refer_to_its_file() {
    let (_, diagnostics) = read(|folder| {
        let pem = pem(1);
        for name in ["broken", "folder", "missing"] {
            fs::write(folder.join(format!("{name}.crt")), &pem.certificate).unwrap();
        }
        let key = pem.key.replace("-----END", "----END");
        fs::write(folder.join("broken.key"), key).unwrap();
        fs::create_dir(folder.join("folder.key")).unwrap();
        fs::write(folder.join("alone.key"), super::pem(2).key).unwrap();
    });
    let reported = |diagnostic: &Diagnostic| {
        let file = diagnostic
            .file
            .as_ref()
            .unwrap()
            .file_name()
            .unwrap()
            .to_str()
            .unwrap()
            .to_owned();
        (
            file,
            diagnostic.object.as_ref().unwrap().to_string(),
            diagnostic.reason.as_str(),
        )
    };
    let reported: Vec<_> = diagnostics.iter().map(reported).collect();
    let expected = [
        ("alone.key", "Secret pem/alone", "CertificateMissing"),
        ("broken.key", "Secret pem/broken", "PemInvalid"),
        ("folder.key", "Secret pem/folder", "NotAFile"),
        ("missing.crt", "Secret pem/missing", "KeyMissing"),
    ];
    assert_eq!(
        reported,
        expected.map(|(file, object, reason)| (file.to_owned(), object.to_owned(), reason))
    );
}

#[test]
fn pkcs_12_file_is_reported_without_affecting_a_pair() {
    let (events, diagnostics) = read(|folder| {
        let pem = pem(1);
        fs::write(folder.join("shop.crt"), &pem.certificate).unwrap();
        fs::write(folder.join("shop.key"), &pem.key).unwrap();
        for name in ["shop.pfx", "other.P12"] {
            let export =
                "pkcs12 -export -in shop.crt -inkey shop.key -passout pass:secret -out".split(' ');
            let mut openssl = std::process::Command::new("openssl");
            assert!(
                openssl
                    .args(export)
                    .arg(name)
                    .current_dir(folder)
                    .status()
                    .unwrap()
                    .success()
            );
        }
    });
    assert_eq!(
        (names(&events), diagnostics.len()),
        (vec!["shop".to_owned()], 2)
    );
    for found in diagnostics {
        let message = found.message();
        assert!(
            found.severity == Severity::Warning && message.contains("openssl pkcs12"),
            "{message}"
        );
    }
}

#[test]
fn diagnostics_of_one_file_are_limited() {
    let (events, diagnostics) = read(|folder| {
        fs::write(folder.join("words.yaml"), "---\nx\n".repeat(10_000)).unwrap();
        let kinds =
            |number| format!("---\napiVersion: v1\nkind: K{number}\nmetadata: {{name: a}}\n");
        fs::write(
            folder.join("kinds.yaml"),
            (0..10_000).map(kinds).collect::<String>(),
        )
        .unwrap();
        let same = (0..1000)
            .map(|number| config_map(&format!("m{number}"), "1") + "---\n")
            .collect::<String>();
        fs::write(folder.join("a.yaml"), &same).unwrap();
        fs::write(folder.join("b.yaml"), same.replace("\"1\"", "\"2\"")).unwrap();
    });
    assert_eq!(events.len(), 1000);
    let count = |reason| {
        diagnostics
            .iter()
            .filter(|diagnostic| diagnostic.reason.as_str() == reason)
            .count()
    };
    assert_eq!(
        (
            count("NotAnObject"),
            count("UnknownKind"),
            count("Duplicate")
        ),
        (200, 201, 200)
    );
    assert!(
        diagnostics
            .iter()
            .any(|it| it.message() == "9800 more problems in this file are not shown")
    );
    assert!(
        diagnostics
            .iter()
            .any(|it| it.message() == "and 9800 objects of other kinds that are not read")
    );
    assert!(
        diagnostics
            .iter()
            .any(|it| it.message() == "800 more problems in this file are not shown")
    );
}

#[test]
fn diagnostics_never_quote_secret_data() {
    let canary = "CANARYCANARYCANARY";
    let texts = [
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: a}}\ndata: {{tls.crt: '{canary}!', tls.key: {canary}}}\n"
        ),
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: a}}\nstringData:\n  tls.crt: |\n    {canary}\n  tls.key: |\n  {canary}\n bad\n"
        ),
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: a}}\nstringData: {{tls.key: \"{canary}\nx"
        ),
        format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{name: a}}\nstringData: {{tls.crt: [{canary}], tls.key: {canary}}}\n"
        ),
        format!(
            "{{\"apiVersion\":\"v1\",\"kind\":\"Secret\",\"data\":{{\"tls.key\":\"{canary}\n\"}}}}"
        ),
        format!("apiVersion: v1\nkind: Secret\ndata:\n  tls.key: *{canary}\n"),
        format!("apiVersion: v1\nkind: Secret\ndata: !!{canary} &{canary} !!int {canary}\n"),
    ];
    for text in texts {
        let (_, diagnostics) = read(|folder| fs::write(folder.join("a.yaml"), &text).unwrap());
        assert!(!diagnostics.is_empty(), "{text}");
        assert!(
            !format!("{diagnostics:?}").contains("CANARY"),
            "{diagnostics:?}"
        );
    }
}
