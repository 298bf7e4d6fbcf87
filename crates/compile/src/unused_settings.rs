//! Settings that the compiler does not read. A change of them only replaces the settings of the snapshot.

use portcullis_settings::Settings;

/// Starts of keys. All other settings cause all hosts to be compiled again.
const UNUSED: &[&str] = &[
    "access-log",
    "allow-backend-server-header",
    "block-",
    "brotli-",
    "client-",
    "compute-full-forwarded-for",
    "enable-brotli",
    "enable-real-ip",
    "enable-underscores-in-headers",
    "enable-zstd",
    "exclude-socket-metrics",
    "forward",
    "generate-request-id",
    "global-rate-limit-status-code",
    "gzip-",
    "hide-headers",
    "hsts",
    "http2-",
    "keep-alive",
    "limit-conn-status-code",
    "limit-req-status-code",
    "log-",
    "max-",
    "metrics-per-",
    "proxy-next-upstream",
    "proxy-real-ip-cidr",
    "report-status-classes",
    "server-tokens",
    "skip-access-log-urls",
    "upstream-keepalive-",
    "use-forwarded-headers",
    "use-gzip",
    "worker-shutdown-timeout",
    "zstd-",
];

/// Whether both settings result in the same hosts, backends and certificates.
pub(super) fn compile_alike(old: &Settings, new: &Settings) -> bool {
    old.diff(new).iter().all(|change| is_unused(change.key))
}

fn is_unused(key: &str) -> bool {
    UNUSED.iter().any(|start| key.starts_with(start))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use portcullis_settings::schema::FIELDS;

    use super::*;

    fn sources(path: &Path) -> String {
        match fs::read_dir(path) {
            Ok(entries) => entries.map(|entry| sources(&entry.unwrap().path())).collect(),
            Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap()).into_owned(),
        }
    }

    #[test]
    fn no_part_of_the_compiler_reads_them() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let code = [
            "compile/src",
            "snapshot/src/route_policy.rs",
            "store/src/annotations",
            "store/src/routes",
            "tls/src",
        ]
        .map(|part| sources(&root.join(part)))
        .concat();
        let is_read = |key: &str| code.contains(&format!("settings.{}", key.replace('-', "_")));
        assert!(is_read("proxy-body-size"));
        for field in FIELDS.iter().filter(|field| is_unused(field.key)) {
            assert!(!is_read(field.key), "{}", field.key);
        }
    }
}
