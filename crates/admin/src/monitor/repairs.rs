//! Next steps for problems: `kubectl` commands in a cluster, manifests and commands for a folder.
//!
//! Operators paste these texts into a shell, and names come from other users' objects, so each one is quoted.

use std::borrow::Cow;

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_snapshot::clusters::Endpoint;

use super::configuration::Configuration;
use super::problem::Repair;

#[derive(Clone, Copy)]
pub struct Repairs<'a>(pub &'a Configuration);

impl Repairs<'_> {
    pub fn certificate(self, secret: &ObjectName) -> Repair {
        // Certificates of ACME and the local CA have no real Secret.
        if secret.namespace.is_empty() {
            return Repair {
                text: "The gateway renews this certificate itself. For errors of its issuer".into(),
                code: "portcullis problems".into(),
            };
        }
        let text = format!("Put a valid certificate and its key into Secret {secret}");
        let (namespace, name) = (quote(&secret.namespace), quote(&secret.name));
        if self.is_cluster() {
            let code = format!(
                "kubectl -n {namespace} create secret tls {name} --cert=tls.crt --key=tls.key \\\n  \
                 --dry-run=client -o yaml | kubectl apply -f -"
            );
            return Repair { text, code };
        }
        let object = ObjectRef::new(Kind::Secret, secret);
        if self.file_of(&object).is_some() {
            return self.edit(&object, "Replace the certificate and key");
        }
        let code = format!(
            "apiVersion: v1\nkind: Secret\nmetadata: {{ name: {name}, namespace: {namespace} }}\n\
             type: kubernetes.io/tls\ndata:\n  tls.crt: # base64 -w0 tls.crt\n  tls.key: # base64 -w0 tls.key"
        );
        Repair { text, code }
    }

    pub fn renewal(self, secret: &ObjectName) -> Repair {
        let Repair { text, code } = self.certificate(secret);
        Repair {
            text: format!(
                "Force a renewal in the ACME client that issued it, such as cert-manager or certbot. {text}"
            ),
            code,
        }
    }

    pub fn tls_entry(self, host: &HostPattern) -> Repair {
        Repair {
            text: "Name a Secret with a certificate for this host in its Ingress".into(),
            code: format!("spec:\n  tls:\n  - hosts: [\"{host}\"]\n    secretName: SECRET"),
        }
    }

    pub fn endpoints(self, service: &ObjectName) -> Repair {
        let (namespace, name) = (quote(&service.namespace), quote(&service.name));
        if self.is_cluster() {
            return Repair {
                text: format!("Start pods for Service {service}, or find out why they are not ready"),
                code: format!(
                    "kubectl -n {namespace} describe service {name}\nkubectl -n {namespace} get pods -o wide"
                ),
            };
        }
        Repair {
            text: format!("Give Service {service} a ready endpoint, with the port name of the Service"),
            code: format!(
                "apiVersion: v1\nkind: Endpoints\nmetadata: {{ name: {name}, namespace: {namespace} }}\n\
                 subsets: [{{ addresses: [{{ ip: ADDRESS }}], ports: [{{ name: NAME, port: PORT }}] }}]"
            ),
        }
    }

    pub fn backend(self, service: &ObjectName, endpoint: &Endpoint) -> Repair {
        let code = match endpoint {
            Endpoint::Unix(path) => {
                return Repair {
                    text: format!(
                        "Start the backend at {endpoint}, and let the user of the gateway write to that socket. \
                         To check it"
                    ),
                    code: format!("curl --verbose --unix-socket {} http://localhost/", quote(path)),
                };
            }
            Endpoint::Address(address) if self.is_cluster() => {
                let (namespace, ip) = (quote(&service.namespace), address.ip());
                format!("kubectl -n {namespace} get pods -o wide --field-selector status.podIP={ip}")
            }
            _ => format!("curl --verbose {}", quote(&format!("http://{endpoint}/"))),
        };
        Repair { text: format!("Start the backend at {endpoint}, or correct its port. To check it"), code }
    }

    pub fn ejected(self, service: &ObjectName, endpoint: &Endpoint) -> Repair {
        let text = format!("Read the log of the backend at {endpoint}, or restart it. To check it");
        Repair { text, ..self.backend(service, endpoint) }
    }

    /// `action` is the start of a sentence, such as `Correct the backend`.
    pub fn edit(self, object: &ObjectRef, action: &str) -> Repair {
        let (namespace, name) = (quote(&object.namespace), quote(&object.name));
        let code = if self.is_cluster() {
            format!("kubectl -n {namespace} edit {} {name}", object.kind.as_str().to_lowercase())
        } else if let Some(file) = self.file_of(object) {
            format!("${{EDITOR:-vi}} {}", quote(&file))
        } else {
            self.find_in_manifests(&object.name)
        };
        Repair { text: format!("{action} in {object}"), code }
    }

    pub fn policies(self) -> Repair {
        let code = if self.is_cluster() {
            "kubectl get authorizationpolicy,peerauthentication --all-namespaces".into()
        } else {
            self.find_in_manifests("security.istio.io")
        };
        Repair { text: "Allow clients without a mesh identity in the policies of the backend".into(), code }
    }

    pub fn setting(self, key: &str) -> Repair {
        Repair {
            text: format!("Correct or remove the setting {key}. For details"),
            code: "portcullis problems".into(),
        }
    }

    pub fn responses(self, host: &HostPattern, service: Option<&ObjectName>) -> Repair {
        match service.filter(|_| self.is_cluster()) {
            Some(service) => Repair {
                text: "Read the log of the backend".into(),
                code: format!(
                    "kubectl -n {} logs service/{}",
                    quote(&service.namespace),
                    quote(&service.name)
                ),
            },
            None => Repair {
                text: "Read the log of the backend. To see where requests go".into(),
                code: format!("portcullis explain {}", quote(&example_name(host))),
            },
        }
    }

    pub fn handshakes(self, host: &HostPattern) -> Repair {
        Repair {
            text: "Check that the chain is complete and that clients trust its CA".into(),
            code: format!(
                "openssl s_client -connect {}:443 -showcerts </dev/null",
                quote(&example_name(host))
            ),
        }
    }

    fn is_cluster(self) -> bool {
        self.0.snapshot.settings.source.capabilities().api_server
    }

    /// Known for objects with a diagnostic.
    fn file_of(self, object: &ObjectRef) -> Option<String> {
        self.0.about(object).find_map(|diagnostic| Some(diagnostic.file.as_ref()?.display().to_string()))
    }

    fn find_in_manifests(self, text: &str) -> String {
        let folders =
            self.0.snapshot.settings.manifests.iter().filter_map(|folder| std::path::absolute(folder).ok());
        let folders: Vec<_> = folders.map(|folder| quote(&folder.to_string_lossy()).into_owned()).collect();
        format!("grep -RnF -e {} {}", quote(text), folders.join(" "))
    }
}

fn example_name(host: &HostPattern) -> String {
    host.to_string().replace('*', "any")
}

/// One word for a POSIX shell, without control characters.
fn quote(text: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.into();
    }
    format!("'{}'", text.replace(char::is_control, "?").replace('\'', r"'\''")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_one_word_for_the_shell() {
        assert_eq!(quote("shop-tls"), "shop-tls");
        assert_eq!(quote("a b; $(c)\n'd"), r"'a b; $(c)?'\''d'");
        assert_eq!(quote(""), "''");
    }
}
