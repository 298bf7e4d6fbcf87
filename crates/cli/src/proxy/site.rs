//! Parses host and target pairs from the command line.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use portcullis_base::diagnostics::quoted;
use portcullis_sources::sites::{SiteLocation, SiteSpec, SiteTarget, TargetTls};

/// Parses `HOST[/PATH] TARGET…`.
pub fn parse(words: &[String]) -> Result<Vec<SiteSpec>, String> {
    if let Some(advice) = syntax_advice(words) {
        return Err(advice);
    }
    let (pairs, rest) = words.as_chunks::<2>();
    if let [last] = rest {
        return Err(format!(
            "{} is not part of a pair: write HOST TARGET, as in app.localhost 3000",
            quoted(last)
        ));
    }

    let mut sites: Vec<SiteSpec> = Vec::new();
    for [host, target] in pairs {
        let location =
            parse_location(host).map_err(|reason| format!("host {}: {reason}", quoted(host)))?;
        let target =
            parse_target(target).map_err(|reason| format!("target of {location}: {reason}"))?;

        if sites.iter().any(|site| site.location == location) {
            return Err(format!(
                "{location} has two targets: give one another path, as in {}/other",
                location.host
            ));
        }
        sites.push(SiteSpec {
            location,
            targets: vec![target],
            shares_service_of: None,
            target_tls: TargetTls::default(),
            stripped: String::new(),
            annotations: BTreeMap::new(),
        });
    }
    Ok(sites)
}

fn parse_target(text: &str) -> Result<SiteTarget, String> {
    if !SiteTarget::is_folder_name(text) {
        return SiteTarget::parse(text);
    }
    if !Path::new(text).is_dir() {
        return Err(format!(
            "{} is not a folder. For a socket, write unix:/PATH",
            quoted(text)
        ));
    }
    SiteTarget::folder(text, Path::new(""))
}

/// Parses `HOST[/PATH]`. On the command line, `http://` most likely means that a target was written
/// in place of the host.
fn parse_location(text: &str) -> Result<SiteLocation, String> {
    if text.starts_with("http://") {
        return Err(
            "write only the name, without http://: it is served over HTTPS, and HTTP redirects \
             there"
                .into(),
        );
    }
    SiteLocation::parse(text)
}

/// Returns advice if the words look like `HOST TARGET` in the wrong order or with the wrong
/// separator.
fn syntax_advice(words: &[String]) -> Option<String> {
    let is_target = |word: &str| SiteTarget::parse(word).is_ok();
    let is_host = |word: &str| parse_location(word).is_ok();
    let write = |reason: &str, host: &str, target: &str| {
        Some(format!("{reason}: write portcullis proxy {host} {target}"))
    };

    match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        // `3000 app.localhost`
        [target, host, ..]
            if !is_host(target) && is_target(target) && is_host(host) && !is_target(host) =>
        {
            write("expected a name first, then its target", host, target)
        }
        // `app.localhost to 3000`
        [host, "to" | "->" | "=>" | "=", target, ..] if is_host(host) && is_target(target) => {
            write("the target follows its host directly", host, target)
        }
        // `a.localhost b.localhost 3000`
        [first, second, target] if is_host(first) && is_host(second) && is_target(target) => write(
            "each host needs its own target",
            first,
            &format!("{target} {second} {target}"),
        ),
        [word] => match word.rsplit_once([':', '=']) {
            // `app.localhost:3000`. With `localhost` or an address, the word is a target.
            Some((host, port))
                if host != "localhost"
                    && is_host(host)
                    && is_target(port)
                    && host.parse::<IpAddr>().is_err() =>
            {
                write("the host and its target are two words", host, port)
            }
            // `8443:3000`, as Docker publishes ports.
            Some((outer, port)) if outer.parse::<u16>().is_ok() && is_target(port) => write(
                "the host name is missing",
                "app.localhost",
                &format!("{port} --https-port {outer}"),
            ),
            // `3000`
            _ if is_target(word) && !is_host(word) => {
                write("the host name is missing", "app.localhost", word)
            }
            _ => None,
        },
        _ => None,
    }
}
