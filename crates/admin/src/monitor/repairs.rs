//! Next steps for problems, which depend on how the gateway was started: `kubectl` commands in a
//! cluster, manifests and commands for a folder, arguments for `portcullis proxy`.
//!
//! Operators paste these texts into a shell, and names come from other users' objects, so each one
//! is quoted.

mod certificates;
mod mode;
#[cfg(test)]
mod tests;
pub mod undo;

use std::borrow::Cow;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use portcullis_base::diagnostics::{Diagnostic, ObjectRef, Repair};
use portcullis_base::names::HostPattern;
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_proxy::exchange::providers::OutageCause;
use portcullis_settings::{Settings, schema};
use portcullis_snapshot::backends::clusters::Endpoint;
use portcullis_snapshot::backends::connect_history::ConnectFault;
use portcullis_snapshot::backends::endpoint_health::{FailedCheck, HealthCheck};
use portcullis_store::batch::SitePlace;

pub use self::mode::Mode;
use super::configuration::Configuration;
use super::problem::Instructions;
use super::relays::PortTransport;

const DEFAULT_ADMIN_PORT: u16 = 10254;

/// How many diagnostics, most severe first, are searched for the file that defines a setting.
const MAX_SEARCHED: usize = 200;

/// Writes the [`Instructions`] for each kind of problem, to suit the given configuration.
#[derive(Clone, Copy)]
pub struct Repairs<'a>(pub &'a Configuration);

impl<'a> Repairs<'a> {
    /// Returns the instructions for the repair that `found` names. `object` contains the mistake or
    /// the reference.
    pub fn of(self, found: &Diagnostic, object: &ObjectRef) -> Instructions {
        match &found.repair {
            // A site names a file where an Ingress names a Secret.
            Repair::Create(missing) if object.site().is_some() => self.edit(
                object,
                &format!("Provide {}, or correct the name", missing.name),
            ),
            Repair::Create(missing) => self.edit(
                object,
                &format!("Provide {missing}, or correct the reference"),
            ),
            Repair::CorrectOther(other, field) => self.edit(other, &format!("Correct {field}")),
            Repair::AddEndpoint(service) => self.endpoints(service),
            Repair::Grant(grant) => Instructions {
                text: "Let the gateway read the Secret".into(),
                code: grant.commands().join("\n"),
            },
            Repair::AddCertificate {
                secret,
                can_be_file,
            } => self.missing_certificate(secret, *can_be_file),
            Repair::ReplaceCertificate(replacement) => {
                self.replacement(&replacement.secret, &replacement.writer)
            }
            Repair::UnblockOrder => match (object.kind, found.hosts.first()) {
                // Only an Ingress has issuer-specific advice. A Gateway can name its own
                // certificate instead.
                (Kind::Ingress, Some(host)) => self.not_issued(host),
                _ => self.edit(
                    object,
                    "Fix the cause of this error, or add certificateRefs",
                ),
            },
            Repair::RestoreWatch(_) => Self::api_server(),
            Repair::Correct | Repair::Remove(_) | Repair::Deduplicate(_) => {
                let action = match found.annotation() {
                    // A site file has its own key names, so the annotation name would mislead.
                    Some(_) if object.site().is_some() => format!("Correct {}", found.field),
                    Some(name) => format!("Correct or remove {name}"),
                    // A diagnostic about the whole object has no field to name.
                    None if found.field.is_empty() => "Correct the error".into(),
                    None => format!("Correct {}", found.field),
                };
                self.edit(object, &action)
            }
        }
    }

    /// Returns instructions for a Service that has no ready endpoint.
    pub fn endpoints(self, service: &ObjectName) -> Instructions {
        let namespace = quote(&service.namespace);
        let name = quote(&service.name);
        if self.is_cluster() {
            return Instructions {
                text: format!(
                    "Start pods for Service {service}, or find out why they are not ready"
                ),
                code: format!(
                    "kubectl -n {namespace} describe service {name}\nkubectl -n {namespace} get pods -o wide"
                ),
            };
        }

        Instructions {
            text: format!(
                "Give Service {service} a ready endpoint whose port name matches the Service's"
            ),
            code: format!(
                "apiVersion: v1\nkind: Endpoints\nmetadata: {{ name: {name}, namespace: {namespace} }}\n\
                 subsets: [{{ addresses: [{{ ip: ADDRESS }}], ports: [{{ name: NAME, port: PORT }}] }}]\n\
                 # For UDP, add protocol: UDP to the port."
            ),
        }
    }

    /// Returns instructions for checking a failing endpoint. `relayed` is the transport of a TCP or
    /// UDP relay, and `None` for HTTP.
    pub fn backend(
        self,
        service: &ObjectName,
        endpoint: &Endpoint,
        relayed: Option<PortTransport>,
    ) -> Instructions {
        let address = endpoint.to_string();
        let code = match (endpoint, relayed, address.rsplit_once(':')) {
            (Endpoint::Unix(path), ..) => {
                return Instructions {
                    text: format!(
                        "Start the backend at {endpoint}, and let the gateway's user write to \
                         that socket. To check it"
                    ),
                    code: format!(
                        "curl --verbose --unix-socket {} http://localhost/",
                        quote(path)
                    ),
                };
            }
            // A pod address is rarely reachable from the operator's machine, so the command finds
            // the pod instead.
            (Endpoint::Address(address), ..) if self.is_cluster() => {
                let namespace = quote(&service.namespace);
                let ip = address.ip();
                // A field selector only knows the first address of a dual-stack pod.
                let columns = "NAME:.metadata.name,NODE:.spec.nodeName,IPS:.status.podIPs[*].ip";
                format!(
                    "kubectl -n {namespace} get pods -o 'custom-columns={columns}' | grep -wF {ip}"
                )
            }
            // A relayed backend need not speak HTTP, so only the connection is tested.
            (_, Some(transport), Some((host, port))) => {
                let flags = if transport == PortTransport::Udp {
                    "-vzu"
                } else {
                    "-vz"
                };
                format!(
                    "nc {flags} -- {} {}",
                    quote(host.trim_matches(['[', ']'])),
                    quote(port)
                )
            }
            _ => format!("curl --verbose {}", quote(&format!("http://{endpoint}/"))),
        };

        // In `portcullis proxy`, the user names the backend on the command line, not in a Service.
        let to_correct = if self.mode() == Mode::Proxy {
            "the target of portcullis proxy"
        } else {
            "its port"
        };
        Instructions {
            text: format!("Start the backend at {endpoint}, or correct {to_correct}. To check it"),
            code,
        }
    }

    /// Like [`Self::backend`], but omits the advice that `fault` rules out.
    pub fn connection(
        self,
        service: &ObjectName,
        endpoint: &Endpoint,
        relayed: Option<PortTransport>,
        fault: Option<ConnectFault>,
    ) -> Instructions {
        let general = self.backend(service, endpoint, relayed);
        let text = match fault {
            // The general advice (start the backend or correct its port) fits if the port never
            // accepted a connection.
            None | Some(ConnectFault::NeverListened) => return general,
            Some(ConnectFault::StoppedListening) => {
                format!("Restart the backend at {endpoint}. To check it")
            }
            Some(ConnectFault::NoHandshake) => format!(
                "Correct the protocol of the backend at {endpoint}, or restart it. To check it"
            ),
            Some(ConnectFault::Unreachable) => {
                format!(
                    "Check that the machine at {endpoint} is up, and that no firewall blocks it"
                )
            }
        };
        Instructions { text, ..general }
    }

    /// Returns instructions for an endpoint that fails `check`. The command leaves out the check's
    /// query, which may hold a token.
    pub fn health_check(
        endpoint: &Endpoint,
        check: &HealthCheck,
        failed: Option<&FailedCheck>,
    ) -> Instructions {
        let (mut flags, authority) = match endpoint {
            Endpoint::Unix(path) => (
                format!(" --unix-socket {}", quote(path)),
                "localhost".into(),
            ),
            _ => (String::new(), endpoint.to_string()),
        };
        if let Some(FailedCheck { host, .. }) = failed {
            flags += &format!(" --header {}", quote(&format!("Host: {host}")));
        }
        let tls = failed.map_or(check.tls, |failed| failed.tls);
        if tls {
            flags += " --insecure";
        }
        let scheme = if tls { "https" } else { "http" };
        let url = format!("{scheme}://{authority}{}", check.path.path());

        let text = match failed.and_then(|failed| failed.status) {
            Some(_) => {
                format!("Check the log of the backend at {endpoint}, or correct health-check-path")
            }
            None => format!("Start or restart the backend at {endpoint}, or correct its port"),
        };
        Instructions {
            text: text + ". To check it",
            code: format!("curl --verbose{flags} {}", quote(&url)),
        }
    }

    pub fn api_server() -> Instructions {
        Instructions {
            text: "Restore this replica's access to the API server. To compare the replicas".into(),
            code: "portcullis status --cluster".into(),
        }
    }

    pub fn unreadable(path: &str) -> Instructions {
        Instructions {
            text: "Correct the path or its permissions. To check them".into(),
            code: format!("namei -l -- {}", quote(path)),
        }
    }

    /// Returns instructions for a backend name that DNS does not resolve.
    pub fn name(self, name: &str) -> Instructions {
        if self.is_cluster() {
            return Instructions {
                text: "Correct the name, or fix the cluster's DNS server. To read its log".into(),
                code: "kubectl -n kube-system logs -l k8s-app=kube-dns".into(),
            };
        }

        // A name without a dot may be a Compose service, which resolves only while its container
        // runs.
        if !name.contains('.') {
            let to_correct = if self.mode() == Mode::Proxy {
                "the target of portcullis proxy"
            } else {
                "the name"
            };
            return Instructions {
                text: format!(
                    "Correct {to_correct}, or if {name} is a container, start it on the gateway's \
                     network. With Compose"
                ),
                code: format!("docker compose up -d -- {}", quote(name)),
            };
        }
        Instructions {
            text: "Correct the name, add it to /etc/hosts, or fix the servers in \
                   /etc/resolv.conf. To check them"
                .into(),
            code: format!("getent -s dns ahosts -- {}", quote(name)),
        }
    }

    pub fn ejected(self, service: &ObjectName, endpoint: &Endpoint) -> Instructions {
        let text =
            format!("Check the log of the backend at {endpoint}, or restart it. To check it");
        Instructions {
            text,
            ..self.backend(service, endpoint, None)
        }
    }

    /// Returns instructions for an endpoint that accepts relayed connections and then closes them.
    pub fn dropping(self, service: &ObjectName, endpoint: &Endpoint) -> Instructions {
        let text = format!(
            "Check the logs of the server at {endpoint} and any server that it forwards to. To \
             find it"
        );
        if self.is_cluster() {
            return Instructions {
                text,
                ..self.backend(service, endpoint, Some(PortTransport::Tcp))
            };
        }

        // A test connection would succeed and reveal nothing, so the command finds the listening
        // process.
        let address = endpoint.to_string();
        let code = match endpoint {
            Endpoint::Unix(path) => format!("sudo ss -lxp src {}", quote(path)),
            _ => {
                let port = address.rsplit(':').next().unwrap_or_default();
                format!("sudo ss -ltnp sport = :{port}")
            }
        };
        Instructions {
            text: text + " on its machine",
            code,
        }
    }

    /// Returns instructions for editing `object`, wherever it is defined. `action` is the start of
    /// a sentence, such as `Correct the backend`.
    pub fn edit(self, object: &ObjectRef, action: &str) -> Instructions {
        // `portcullis proxy` generates its manifests, so an edit to them would be lost.
        if self.mode() == Mode::Proxy {
            return Instructions {
                text: format!(
                    "{action} in the arguments of portcullis proxy. For more options, save its \
                     manifests and edit them"
                ),
                code: "portcullis proxy HOST TARGET --save site.yaml".into(),
            };
        }

        if let Some(SitePlace { file, line }) = object.site().and_then(|key| self.0.sites.get(key))
        {
            return Instructions {
                text: format!("{action} in {object}, at line {line} of its file"),
                code: format!("${{EDITOR:-vi}} +{line} {}", quote(&file.to_string_lossy())),
            };
        }

        let namespace = quote(&object.namespace);
        let name = quote(&object.name);
        let code = if self.is_cluster() {
            format!(
                "kubectl -n {namespace} edit {} {name}",
                object.kind.as_str().to_lowercase()
            )
        } else if let Some(file) = self.file_of(object) {
            format!("${{EDITOR:-vi}} {}", quote(&file))
        } else {
            self.find_in_manifests(object.site().unwrap_or(&object.name))
        };
        Instructions {
            text: format!("{action} in {object}"),
            code,
        }
    }

    /// Returns instructions for a failing identity provider. `prefix` is the common prefix of its
    /// annotation names.
    pub fn provider(self, owner: &ObjectRef, prefix: &str, cause: OutageCause) -> Instructions {
        if matches!(cause, OutageCause::UnknownCa) {
            let action = format!(
                "Add the provider's CA to the system trust store and restart, or specify it with \
                 {prefix}-ca-secret"
            );
            let mut repair = self.edit(owner, &action);

            // `portcullis proxy` has no flag for the provider's CA.
            if self.mode() == Mode::Proxy {
                repair.text = format!("{action} in saved manifests");
            }
            return repair;
        }

        let options = if self.mode() == Mode::Proxy {
            "--oidc-issuer".into()
        } else {
            format!("{prefix}-issuer and {prefix}-ca-secret")
        };
        let check = "Check that the provider is running and the gateway can reach it";
        self.edit(owner, &format!("{check}, or correct {options}"))
    }

    pub fn memory(self) -> Instructions {
        let action = if self.is_cluster() {
            "Add replicas, or raise memory-limit"
        } else {
            "Add memory, or raise memory-limit"
        };
        self.in_settings(action, "memory-limit")
    }

    pub fn policies(self) -> Instructions {
        let code = if self.is_cluster() {
            "kubectl get authorizationpolicy,peerauthentication --all-namespaces".into()
        } else {
            self.find_in_manifests("security.istio.io")
        };
        Instructions {
            text: "Allow clients without a mesh identity in the backend's policies".into(),
            code,
        }
    }

    pub fn setting(self, key: &str) -> Instructions {
        self.in_settings(&format!("Correct or remove the {key} setting"), key)
    }

    /// Returns instructions for changing the `key` setting, wherever it is set. `action` is a
    /// sentence without its full stop.
    pub fn in_settings(self, action: &str, key: &str) -> Instructions {
        // `portcullis proxy` has no settings file, but it reads environment variables. The schema
        // has each setting's variable name.
        if self.mode() == Mode::Proxy
            && let Some(field) = schema::field(key)
        {
            return Instructions {
                text: format!("{action}, in the command's environment"),
                code: format!("{}=VALUE portcullis proxy HOST TARGET", field.env()),
            };
        }

        // The path of the settings file is only known here if a diagnostic names it.
        let about_key = self
            .0
            .diagnostics
            .iter()
            .take(MAX_SEARCHED)
            .filter(|diagnostic| diagnostic.field == key);
        let file = about_key
            .filter_map(|diagnostic| diagnostic.file.as_ref())
            .next();

        let code = match (&self.settings().configmap, file) {
            // The settings ConfigMap can only be edited with kubectl if it is in a cluster, not in
            // a folder of manifests.
            (Some(name), _) if self.is_cluster() => {
                format!(
                    "kubectl -n {} edit configmap {}",
                    quote(&name.namespace),
                    quote(&name.name)
                )
            }
            (_, Some(file)) => format!("${{EDITOR:-vi}} {}", quote(&file.to_string_lossy())),
            (_, None) => {
                let text = format!(
                    "{action}, in the settings file, the flags or the environment. For details"
                );
                return Instructions {
                    text,
                    code: self.command("problems"),
                };
            }
        };
        Instructions {
            text: action.into(),
            code,
        }
    }

    /// Returns instructions for a backend whose responses are the problem.
    pub fn responses(self, host: &HostPattern, service: Option<&ObjectName>) -> Instructions {
        match service {
            Some(service) if self.is_cluster() => Instructions {
                text: "Check the backend's log".into(),
                code: format!(
                    "kubectl -n {} logs service/{}",
                    quote(&service.namespace),
                    quote(&service.name)
                ),
            },
            _ => Instructions {
                text: "Check the backend's log. To see where requests go".into(),
                code: self.command(&format!("explain {}", quote(&example_name(host)))),
            },
        }
    }

    /// Returns instructions for errors that the gateway generates itself, for example because a
    /// login server is down.
    pub fn refusals(self, owner: &ObjectRef, advice: &str) -> Instructions {
        self.edit(owner, &format!("{advice} The options are"))
    }

    /// Describes the Service in the user's terms. The Service of a site is generated, so its name
    /// would mean nothing to the user.
    pub fn name_of(self, service: &ObjectName) -> String {
        match self.mode() {
            Mode::Proxy => "the target".into(),
            _ if service.site().is_some() => format!("the target of {service}"),
            _ => format!("Service {service}"),
        }
    }

    fn settings(self) -> &'a Settings {
        &self.0.snapshot.settings
    }

    fn mode(self) -> Mode {
        Mode::of(self.settings())
    }

    fn is_cluster(self) -> bool {
        self.mode() == Mode::Cluster
    }

    /// Returns the `portcullis` command line that queries this gateway's admin port.
    fn command(self, words: &str) -> String {
        if !self.is_cluster() {
            return self.local_command(words);
        }
        let port = self.settings().admin_port;
        format!("kubectl -n NAMESPACE port-forward POD 10254:{port} &\nportcullis {words}")
    }

    /// Like [`Self::command`], for the machine on which the gateway runs.
    fn local_command(self, words: &str) -> String {
        let admin = reachable(
            self.settings().admin_bind_address,
            self.settings().admin_port,
        );
        if admin == SocketAddr::from((Ipv4Addr::LOCALHOST, DEFAULT_ADMIN_PORT)) {
            format!("portcullis {words}")
        } else {
            format!("portcullis {words} --admin {}", quote(&admin.to_string()))
        }
    }

    /// Returns the file that defines an object, which is only known if the object has a diagnostic.
    fn file_of(self, object: &ObjectRef) -> Option<String> {
        self.0
            .about(object)
            .find_map(|diagnostic| Some(diagnostic.file.as_ref()?.display().to_string()))
    }

    fn find_in_manifests(self, text: &str) -> String {
        format!("grep -RnF -e {} {}", quote(text), self.folders())
    }

    fn folders(self) -> String {
        let folders = self
            .settings()
            .manifests
            .iter()
            .filter_map(|folder| std::path::absolute(folder).ok());
        let folders: Vec<_> = folders
            .map(|folder| quote(&folder.to_string_lossy()).into_owned())
            .collect();
        folders.join(" ")
    }
}

/// Returns the address at which a local client reaches a port that is bound to `address`.
fn reachable(address: IpAddr, port: u16) -> SocketAddr {
    SocketAddr::new(
        if address.is_unspecified() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            address
        },
        port,
    )
}

fn example_name(host: &HostPattern) -> String {
    host.to_string().replace('*', "any")
}

/// Quotes `text` as one word for a POSIX shell, and replaces control characters.
fn quote(text: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./:".contains(&byte);
    if !text.is_empty() && text.bytes().all(is_plain) {
        return text.into();
    }
    format!(
        "'{}'",
        text.replace(char::is_control, "?").replace('\'', r"'\''")
    )
    .into()
}
