//! Repair instructions for certificates, which depend on the enabled issuers.

use std::path::PathBuf;

use portcullis_base::diagnostics::{CertificateWriter, ObjectRef};
use portcullis_base::names::HostPattern;
use portcullis_base::names::domains::{is_for_development, is_private, is_unofficial};
use portcullis_base::names::kind::Kind;
use portcullis_base::names::object::ObjectName;
use portcullis_store::manifest::has_manifest_extension;

use super::{Mode, Repairs, example_name, quote, reachable};
use crate::monitor::problem::Instructions;

impl Repairs<'_> {
    /// Returns instructions for replacing the certificate in `secret`.
    pub fn certificate(self, secret: &ObjectName) -> Instructions {
        // A file that was never usable is known only from its error.
        let file = self
            .file_of(&ObjectRef::new(Kind::Secret, secret))
            .map(PathBuf::from);
        let writer = match self.0.inventory.writer_of(secret) {
            CertificateWriter::Operator => file
                .filter(|file| !has_manifest_extension(file))
                .map_or(CertificateWriter::Operator, |file| {
                    CertificateWriter::File(file.into())
                }),
            known => known,
        };
        self.replacement(secret, &writer)
    }

    /// Returns instructions for replacing a certificate, depending on what writes it.
    pub(super) fn replacement(
        self,
        secret: &ObjectName,
        writer: &CertificateWriter,
    ) -> Instructions {
        match writer {
            CertificateWriter::Gateway => Instructions {
                text: "The gateway renews this certificate itself. To see its issuer's errors"
                    .into(),
                code: self.command("problems"),
            },
            CertificateWriter::File(file) => Instructions {
                text: "Replace the certificate and key files; no restart is needed. To check the \
                       names, issuer and dates"
                    .into(),
                code: format!(
                    "openssl x509 -in {} -noout -ext subjectAltName -issuer -dates",
                    quote(&file.to_string_lossy())
                ),
            },
            CertificateWriter::CertManager(certificate) => {
                self.by_cert_manager(&secret.namespace, certificate)
            }
            CertificateWriter::Operator => self.write_secret(secret),
        }
    }

    fn by_cert_manager(self, namespace: &str, certificate: &str) -> Instructions {
        let export = if self.is_cluster() {
            ""
        } else {
            " in its cluster. Then copy the Secret to the folder again"
        };
        let text = format!(
            "Correct Certificate {namespace}/{certificate} or its issuer, and let cert-manager \
             renew it{export}"
        );

        let namespace = quote(namespace);
        let name = quote(certificate);
        let code = format!(
            "kubectl -n {namespace} describe certificate {name}\ncmctl -n {namespace} renew {name}"
        );
        Instructions { text, code }
    }

    /// Returns instructions for writing a Secret by hand: a command, an edit to its file, or a new
    /// manifest.
    fn write_secret(self, secret: &ObjectName) -> Instructions {
        let object = ObjectRef::new(Kind::Secret, secret);
        let namespace = quote(&secret.namespace);
        let text = format!("Put a valid certificate and its key into Secret {secret}");
        let name = quote(&secret.name);
        if self.is_cluster() {
            let code = format!(
                "kubectl -n {namespace} create secret tls {name} --cert=tls.crt --key=tls.key \\\n  \
                 --dry-run=client -o yaml | kubectl apply -f -"
            );
            return Instructions { text, code };
        }

        if self.file_of(&object).is_some() {
            return self.edit(&object, "Replace the certificate and key");
        }
        let code = format!(
            "# If a file already has this Secret, change it there.\n\
             apiVersion: v1\nkind: Secret\nmetadata: {{ name: {name}, namespace: {namespace} }}\n\
             type: kubernetes.io/tls\ndata:\n  tls.crt: # base64 -w0 tls.crt\n  tls.key: # base64 -w0 tls.key"
        );
        Instructions { text, code }
    }

    /// Returns instructions for a certificate that the CA wants renewed earlier than its ACME
    /// client would renew it.
    pub fn early_renewal(self, secret: &ObjectName) -> Instructions {
        let writer = self.0.inventory.writer_of(secret);
        let mut repair = self.replacement(secret, &writer);
        if matches!(
            writer,
            CertificateWriter::File(_) | CertificateWriter::Operator
        ) {
            let first = "Force a renewal in the ACME client that issued it, such as certbot. ";
            repair.text.insert_str(0, first);
        }
        repair
    }

    /// Returns instructions for a reference to a certificate that does not exist.
    pub(super) fn missing_certificate(
        self,
        secret: &ObjectName,
        can_be_file: bool,
    ) -> Instructions {
        if can_be_file && self.0.inventory.files.path_of(secret).is_none() {
            return Instructions {
                text: format!("Copy {0}.crt and {0}.key into the folder", secret.name),
                code: format!("ls -l {}", self.folders()),
            };
        }

        let Instructions { text, mut code } = self.certificate(secret);

        // Only the Secret would show whether cert-manager owns it.
        if self.is_cluster() && !secret.is_path() {
            code += &format!(
                "\n# If cert-manager writes it, check its Certificate instead:\n\
                 # kubectl -n {} describe certificates",
                quote(&secret.namespace)
            );
        }
        Instructions { text, code }
    }

    /// Prepends the alternative of letting the gateway obtain the certificate for `host`.
    pub fn or_issued(self, mut repair: Instructions, host: &HostPattern) -> Instructions {
        let first = match self.missing_flag(host) {
            None => "Remove secretName, so that the gateway gets a certificate itself".into(),
            Some(flag) if self.mode() == Mode::Folder => {
                format!("Remove secretName and start the gateway with {flag}")
            }
            // Only in folder mode can the operator both edit the Ingress and add a flag.
            Some(_) => return repair,
        };
        repair.text = format!("{first}. Or: {}", repair.text);
        repair
    }

    /// Returns instructions for a host that has an issuer but no certificate yet.
    pub fn order(self, host: &HostPattern) -> Instructions {
        Instructions {
            text: "See whether an order is running, or what prevents it".into(),
            code: format!("{} {}", self.command("certs"), quote(&host.to_string())),
        }
    }

    /// Returns instructions for a host that names no Secret and that no certificate covers.
    pub fn no_certificate(self, host: &HostPattern) -> Instructions {
        // Without an Ingress, the host is on a listener, which needs no entry in `spec.tls`.
        let has_tls = self
            .0
            .snapshot
            .ingresses
            .hosts
            .find(&host.to_string())
            .is_none_or(|host| host.has_tls);

        // `missing_flag` is the flag that would enable an issuer for this host, the local CA or
        // ACME. If none is missing, the issuer only needs the host to be listed for TLS.
        match (self.missing_flag(host), self.mode()) {
            (None, _) if has_tls => self.order(host),
            (None, _) if self.0.has_only_sites() => Instructions {
                text:
                    "Give the host a site of its own, so that the gateway gets a certificate for it"
                        .into(),
                code: format!("sites:\n  \"{host}\": TARGET"),
            },
            (None, _) => Instructions {
                text: "List the host in its Ingress, so that the gateway gets a certificate for it"
                    .into(),
                code: format!("spec:\n  tls:\n  - hosts: [\"{host}\"]"),
            },
            // The gateway reads a folder of manifests here, so certificate files in that folder
            // work too.
            (Some(flag), Mode::Folder) => {
                let listed = if has_tls {
                    ""
                } else {
                    ", and list the host in spec.tls of its Ingress"
                };
                Instructions {
                    text: format!(
                        "Copy a certificate and its key into the folder. Or add {flag} to your \
                         command{listed}"
                    ),
                    code: format!("portcullis serve {} {flag} OTHER_FLAGS", self.folders()),
                }
            }
            (Some(flag), Mode::Proxy) => Instructions {
                text: format!("Add {flag} to the command"),
                code: format!(
                    "portcullis proxy {} TARGET {flag} OTHER_FLAGS",
                    quote(&host.to_string())
                ),
            },
            // These modes have no command line to add a flag to.
            (Some(_), Mode::Cluster | Mode::Demo) => secret_entry(
                "Point the Ingress to a Secret with a certificate for this host",
                host,
            ),
        }
    }

    /// Returns instructions for an Ingress host for which an issuer has reported an error.
    pub fn not_issued(self, host: &HostPattern) -> Instructions {
        let has_public_port = self.settings().http_port == 80 || self.settings().https_port == 443;
        match self.mode() {
            _ if is_unofficial(&host.to_string()) && !self.settings().has_private_acme() => {
                Instructions {
                    text: "No public CA can certify this name. Provide a certificate, or use a \
                           name that ends in .internal, which the local CA certifies with"
                        .into(),
                    code: "--local-ca".into(),
                }
            }
            Mode::Folder | Mode::Proxy if self.missing_flag(host).is_some() => {
                self.no_certificate(host)
            }
            Mode::Folder if self.has_acme() && !has_public_port => Instructions {
                text: "Fix the cause of this error. A CA connects to port 80 or 443: unless they \
                       are forwarded to the gateway, start it with"
                    .into(),
                code: "--http-port 80 --https-port 443".into(),
            },
            Mode::Proxy => Instructions {
                text: "Fix the cause of this error; the gateway will retry. If a setting has no \
                       flag, use an environment variable such as PORTCULLIS_ACME_DNS. To check"
                    .into(),
                code: self.command("certs"),
            },
            Mode::Folder if self.0.has_only_sites() => Instructions {
                text: "Fix the cause of this error, or copy a certificate and its key into the \
                       folder. To check"
                    .into(),
                code: self.command("certs"),
            },
            _ => secret_entry(
                "Fix the cause of this error, or point the Ingress to a Secret with a certificate",
                host,
            ),
        }
    }

    /// Returns instructions for clients that abort their handshakes with `host`.
    pub fn handshakes(self, host: &HostPattern) -> Instructions {
        let settings = self.settings();
        let name = example_name(host);
        let certificates = self.0.snapshot.certificates.find(&name);
        if certificates.is_some_and(|all| all.first().certificate.pair.local_root.is_some()) {
            let folder = settings
                .state_dir
                .iter()
                .map(|folder| format!(" --state-dir {}", quote(&folder.to_string_lossy())));
            return Instructions {
                text: "Install the local CA's root certificate so that clients trust it".into(),
                code: format!("portcullis trust{}", folder.collect::<String>()),
            };
        }

        // In a cluster, the bind address belongs to a pod, so the command uses the public name.
        let address = match settings.bind_address.first() {
            Some(address) if !self.is_cluster() => {
                reachable(*address, settings.https_port).to_string()
            }
            _ => format!("{name}:443"),
        };
        let text = match self.mode() {
            Mode::Demo => "Give clients the ca.crt from the demo folder. To see the chain",
            _ => "Check that the chain is complete and that clients trust its CA",
        };
        let address = quote(&address);
        let name = quote(&name);
        let code =
            format!("openssl s_client -connect {address} -servername {name} -showcerts </dev/null");
        Instructions {
            text: text.into(),
            code,
        }
    }

    /// Returns instructions for clients of `host` that offer no TLS version or algorithm that the
    /// gateway accepts.
    pub fn refused_offers(self, host: &HostPattern) -> Instructions {
        Instructions {
            text: "If this is a TLS scanner, do nothing. Otherwise update the clients, or allow \
                   what they offer. To see what other clients negotiate"
                .into(),
            code: self.command(&format!("handshakes {}", quote(&host.to_string()))),
        }
    }

    fn has_acme(self) -> bool {
        self.settings().acme_email.is_some() || self.settings().acme_accounts.is_some()
    }

    /// Returns the flag that enables a suitable issuer for the host, or `None` if that issuer is
    /// already enabled.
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

fn secret_entry(text: &str, host: &HostPattern) -> Instructions {
    Instructions {
        text: text.into(),
        code: format!("spec:\n  tls:\n  - hosts: [\"{host}\"]\n    secretName: SECRET"),
    }
}
