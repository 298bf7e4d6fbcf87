//! Command-line arguments, including those of a container spec for ingress-nginx or Citadel.

use std::ffi::OsString;

use portcullis_settings::flags::INGRESS_NGINX_DEFAULTS;

/// The executable of ingress-nginx. Its flags follow, and its defaults apply.
pub(super) const CONTROLLER: &str = "/nginx-ingress-controller";

/// All arguments, including the program name.
pub fn arguments() -> Vec<OsString> {
    super::ca::citadel::translated(translated(std::env::args_os().collect()), std::env::var("NAMESPACE").ok())
}

fn translated(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.get(1).is_some_and(|first| first == CONTROLLER) {
        arguments.splice(1..2, ["serve".into(), format!("--{INGRESS_NGINX_DEFAULTS}").into()]);
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn translates_the_command_of_ingress_nginx() {
        let arguments = |all: &[&str]| translated(all.iter().map(OsString::from).collect());
        assert_eq!(
            arguments(&["portcullis", CONTROLLER, "--configmap=a/b"]),
            ["portcullis", "serve", "--ingress-nginx-defaults", "--configmap=a/b"]
        );
        assert_eq!(arguments(&["portcullis", "check", CONTROLLER]), ["portcullis", "check", CONTROLLER]);
        assert_eq!(arguments(&["portcullis"]), ["portcullis"]);
    }
}
