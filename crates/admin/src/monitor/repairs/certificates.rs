//! Repairs of certificates, which depend on the issuers that are enabled.

use portcullis_base::diagnostics::ObjectRef;
use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::{is_for_development, is_private};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;

use super::{Mode, Repairs, example_name, quote, reachable};
use crate::monitor::problem::Repair;

impl Repairs<'_> {
    /// How to replace the certificate of `secret`.
    pub fn certificate(self, secret: &ObjectName) -> Repair {
        // A certificate from PEM files is named after its path.
        if secret.is_path() {
            let code = format!("ls -l {}", quote(&secret.name));
            return Repair {
                text: "Replace the certificate and its key in these files".into(),
                code,
            };
        }

        // Certificates of ACME and the local CA have no real Secret.
        if secret.namespace.is_empty() {
            return Repair {
                text: "The gateway renews this certificate itself. For errors of its issuer".into(),
                code: self.command("problems"),
            };
        }

        let object = ObjectRef::new(Kind::Secret, secret);
        if let Some(file) = self.0.inventory.files.path_of(secret) {
            return Repair {
                text: format!("Replace the certificate and key files of {}", secret.name),
                code: format!("ls -l {}", quote(&file)),
            };
        }

        // cert-manager would overwrite a certificate that is put into the Secret by hand.
        let namespace = quote(&secret.namespace);
        if let Some(certificate) = self.0.inventory.certificate_of(secret) {
            let name = quote(certificate);
            let export = if self.is_cluster() {
                ""
            } else {
                " in its cluster. Then copy the Secret to the folder again"
            };
            return Repair {
                text: format!(
                    "Correct Certificate {}/{certificate} or its issuer, and let cert-manager renew it{export}",
                    secret.namespace
                ),
                code: format!(
                    "kubectl -n {namespace} describe certificate {name}\ncmctl -n {namespace} renew {name}"
                ),
            };
        }

        let text = format!("Put a valid certificate and its key into Secret {secret}");
        let name = quote(&secret.name);
        if self.is_cluster() {
            let code = format!(
                "kubectl -n {namespace} create secret tls {name} --cert=tls.crt --key=tls.key \\\n  \
                 --dry-run=client -o yaml | kubectl apply -f -"
            );
            return Repair { text, code };
        }

        if self.file_of(&object).is_some() {
            return self.edit(&object, "Replace the certificate and key");
        }
        let code = format!(
            "# If a file already has this Secret, change it there.\n\
             apiVersion: v1\nkind: Secret\nmetadata: {{ name: {name}, namespace: {namespace} }}\n\
             type: kubernetes.io/tls\ndata:\n  tls.crt: # base64 -w0 tls.crt\n  tls.key: # base64 -w0 tls.key"
        );
        Repair { text, code }
    }

    /// Adds a warning if no state directory keeps the previous certificate.
    pub fn during_hold(self, mut repair: Repair) -> Repair {
        if self.mode() == Mode::Folder && self.settings().state_dir.is_none() {
            let warning = "Without --state-dir, a stop loses the previous certificate. ";
            repair.text.insert_str(0, warning);
        }
        repair
    }

    pub fn renewal(self, secret: &ObjectName) -> Repair {
        let Repair { text, code } = self.certificate(secret);
        if is_issued(secret) || self.0.inventory.certificate_of(secret).is_some() {
            return Repair { text, code };
        }
        Repair {
            text: format!(
                "Force a renewal in the ACME client that issued it, such as cert-manager or \
                 certbot. {text}"
            ),
            code,
        }
    }

    /// An Ingress names a Secret that does not exist.
    pub fn missing_secret(self, secret: &ObjectName, host: &HostPattern) -> Repair {
        let Repair { text, code } = self.certificate(secret);
        let can_be_file = !self.is_cluster() && *secret.namespace == *self.settings().pem_namespace;
        let text = if can_be_file {
            format!(
                "Copy {0}.crt and {0}.key into the folder. Or: {text}",
                secret.name
            )
        } else {
            text
        };
        let text = match self.missing_flag(host) {
            None => format!(
                "Remove secretName, so that the gateway gets a certificate itself. Or: {text}"
            ),
            Some(flag) if self.mode() == Mode::Folder => {
                format!("Remove secretName and start the gateway with {flag}. Or: {text}")
            }
            Some(_) => text,
        };
        if !self.is_cluster() {
            return Repair { text, code };
        }

        // Only the Secret would show whether cert-manager owns it.
        let namespace = quote(&secret.namespace);
        let code = format!(
            "{code}\n# If cert-manager writes it, check its Certificate instead:\n# kubectl -n {namespace} describe certificates"
        );
        Repair { text, code }
    }

    /// No Secret is named for the host, and no certificate covers it.
    pub fn no_certificate(self, host: &HostPattern) -> Repair {
        // Without an Ingress, the host is on a listener, which needs no entry in `spec.tls`.
        let has_tls = self
            .0
            .snapshot
            .hosts
            .find(&host.to_string())
            .is_none_or(|host| host.has_tls);

        // Without a missing flag, an issuer that can serve the host is already enabled.
        match (self.missing_flag(host), self.mode()) {
            (None, _) if has_tls => Repair {
                text: "See whether an order is running, or what prevents it".into(),
                code: format!("{} {}", self.command("certs"), quote(&host.to_string())),
            },
            (None, _) => Repair {
                text: "List the host in its Ingress, so that the gateway gets a certificate for it"
                    .into(),
                code: format!("spec:\n  tls:\n  - hosts: [\"{host}\"]"),
            },
            (Some(flag), Mode::Folder) => {
                let listed = if has_tls {
                    ""
                } else {
                    ", and list the host in spec.tls of its Ingress"
                };
                Repair {
                    text: format!(
                        "Copy a certificate and its key into the folder. Or add {flag} to your \
                         command{listed}"
                    ),
                    code: format!("portcullis serve {} {flag} OTHER_FLAGS", self.folders()),
                }
            }
            (Some(flag), Mode::Proxy) => Repair {
                text: format!("Add {flag} to the command"),
                code: format!(
                    "portcullis proxy {} TARGET {flag} OTHER_FLAGS",
                    quote(&host.to_string())
                ),
            },
            (Some(_), Mode::Cluster | Mode::Demo) => secret_entry(
                "Name a Secret with a certificate for this host in its Ingress",
                host,
            ),
        }
    }

    /// An issuer has reported an error for the host of an Ingress.
    pub fn not_issued(self, host: &HostPattern) -> Repair {
        match self.mode() {
            Mode::Folder | Mode::Proxy if self.missing_flag(host).is_some() => {
                self.no_certificate(host)
            }
            Mode::Proxy => Repair {
                text:
                    "Remove the cause of this error; the gateway tries again. Pass a setting that \
                       has no flag as a variable, such as PORTCULLIS_ACME_DNS. To check"
                        .into(),
                code: self.command("certs"),
            },
            _ => secret_entry(
                "Remove the cause of this error, or name a Secret with a certificate in the \
                 Ingress",
                host,
            ),
        }
    }

    /// What to do when clients abort their handshakes with `host`.
    pub fn handshakes(self, host: &HostPattern) -> Repair {
        let settings = self.settings();
        let name = example_name(host);
        let certificates = self.0.snapshot.certificates.find(&name);
        let secret = certificates.and_then(|all| all.iter().next()?.certificate.secret.as_ref());
        // Certificates of ACME and the local CA have no real Secret, and so no namespace.
        let has_no_secret = secret.is_some_and(is_issued);
        let is_of_local_ca =
            has_no_secret && settings.local_ca && (!self.has_acme() || is_for_development(&name));
        if is_of_local_ca {
            let folder = settings
                .state_dir
                .iter()
                .map(|folder| format!(" --state-dir {}", quote(&folder.to_string_lossy())));
            return Repair {
                text: "Install the root of the local CA, so that clients trust it".into(),
                code: format!("portcullis trust{}", folder.collect::<String>()),
            };
        }

        let address = match settings.bind_address.first() {
            Some(address) if !self.is_cluster() => {
                reachable(*address, settings.https_port).to_string()
            }
            _ => format!("{name}:443"),
        };
        let text = match self.mode() {
            Mode::Demo => "Give clients ca.crt from the folder of the demo. To see the chain",
            _ => "Check that the chain is complete and that clients trust its CA",
        };
        let address = quote(&address);
        let name = quote(&name);
        let code =
            format!("openssl s_client -connect {address} -servername {name} -showcerts </dev/null");
        Repair {
            text: text.into(),
            code,
        }
    }

    /// Clients reject the certificate that replaced the one with `old_serial`.
    pub fn rejected(self, host: &HostPattern, secret: &ObjectName, old_serial: &str) -> Repair {
        let check = self.handshakes(host);
        // A certificate of ACME or the local CA cannot be restored.
        if is_issued(secret) {
            return check;
        }
        if self.0.inventory.certificate_of(secret).is_some() {
            return self.certificate(secret);
        }

        let place = self.0.inventory.source_of(secret);
        let text = format!(
            "Restore the certificate with serial {old_serial}, or put a complete chain from a CA \
             that clients trust into {place}. To see the chain"
        );
        Repair { text, ..check }
    }

    fn has_acme(self) -> bool {
        self.settings().acme_email.is_some() || self.settings().acme_accounts.is_some()
    }

    /// The flag for the issuer that suits the host, unless that is enabled.
    fn missing_flag(self, host: &HostPattern) -> Option<&'static str> {
        let name = host.to_string();
        let has_local_ca = self.settings().local_ca;
        if is_for_development(&name) || !self.has_acme() && is_private(&name) {
            (!has_local_ca).then_some("--local-ca")
        } else {
            (!self.has_acme()).then_some("--acme-email EMAIL")
        }
    }
}

/// Whether the certificate is from ACME or the local CA.
fn is_issued(secret: &ObjectName) -> bool {
    secret.namespace.is_empty() && !secret.name.starts_with('/')
}

fn secret_entry(text: &str, host: &HostPattern) -> Repair {
    Repair {
        text: text.into(),
        code: format!("spec:\n  tls:\n  - hosts: [\"{host}\"]\n    secretName: SECRET"),
    }
}
