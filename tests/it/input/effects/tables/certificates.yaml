# Certificates of Ingresses, from Secrets and from files.
settings: |
  state-dir: state
  ocsp-allowed-cidrs: [127.0.0.0/8]
  ocsp-must-staple-deadline: 10m
  secret-grace-period: 10m
groups:

# The first certificate of a host.
- given: {service: {}, tls-ingress: {}, secret: {}}
  over: https
  repair: replace_certificate
  rows:
    no-secret: {mistake: {secret: null}, says: SecretNotFound untrusted_certificate, repair: create}
    expired: {mistake: {secret: {certificate: expired}}, says: CertificateExpired untrusted_certificate}
    early:
      mistake: {secret: {certificate: early}}
      says: CertificateNotYetValid untrusted_certificate
      repair: correct
    expiring: {mistake: {secret: {certificate: expiring}}, says: CertificateExpiring, gets: web, repair: correct}
    other-name: {mistake: {secret: {label: www}}, says: HostMismatch untrusted_certificate}
    staging: {mistake: {secret: {certificate: staging}}, says: StagingCertificate untrusted_certificate}
    temporary: {mistake: {secret: {certificate: temporary}}, says: TemporaryCertificate untrusted_certificate}
    precertificate: {mistake: {secret: {certificate: precertificate}}, says: Precertificate untrusted_certificate}
    for-clients: {mistake: {secret: {certificate: for-clients}}, says: ServerAuthUsageMissing untrusted_certificate}
    revoked: {mistake: {secret: {certificate: revoked}}, says: CertificateRevoked untrusted_certificate}
    no-chain: {mistake: {secret: {certificate: without-chain}}, says: IntermediateMissing untrusted_certificate}

# The first Secret of a host is unusable.
- given: {service: {}, tls-ingress: {}, secret: {}}
  over: https
  about: Ingress
  repair: replace_certificate
  rows:
    other-key: {mistake: {secret: {key: <p256.pkcs8.pem>}}, says: KeyMismatch untrusted_certificate}
    no-key: {mistake: {secret: {key: ""}}, says: KeyMissing untrusted_certificate}
    no-certificate: {mistake: {secret: {crt: ""}}, says: CertificateMissing untrusted_certificate}
    no-pair: {mistake: {secret: {data: {ca.crt: <ca>}}}, says: KeyPairMissing untrusted_certificate}
    encrypted-key: {mistake: {secret: {key: <encrypted.pkcs8.pem>}}, says: KeyEncrypted untrusted_certificate}
    weak-key: {mistake: {secret: {key: <rsa1024.pkcs8.pem>}}, says: WeakKey untrusted_certificate}
    large-key: {mistake: {secret: {key: <rsa8192.pkcs8.pem>}}, says: KeyTooLarge untrusted_certificate}
    ed448-key: {mistake: {secret: {key: <ed448.pkcs8.pem>}}, says: KeyUnsupported untrusted_certificate}
    bad-key: {mistake: {secret: {typo: {"KEY-----\\nMI": "KEY-----\\nAA"}}}, says: KeyInvalid untrusted_certificate}
    bad-certificate:
      mistake: {secret: {crt: '-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n'}}
      says: CertificateInvalid untrusted_certificate
    cut-off: {mistake: {secret: {crt: '-----BEGIN CERTIFICATE-----\nAAAA'}}, says: PemInvalid untrusted_certificate}
    many-names: {mistake: {secret: {certificate: many-names}}, says: TooManyNames untrusted_certificate}
    long-chain: {mistake: {secret: {crt: <51 times chain>}}, says: TooManyCertificates untrusted_certificate}
    huge-chain: {mistake: {secret: {crt: <300 times chain>}}, says: TooLarge untrusted_certificate}

# Flaws in the text of a Secret.
- given: {service: {}, tls-ingress: {}, secret: {}}
  over: https
  about: Secret
  hostless: true
  gets: web
  rows:
    key-in-chain: {mistake: {secret: {crt: <chain><private-key>}}, says: KeyAmongCertificates}
    text-before-block: {mistake: {secret: {crt: "<chain>root: <ca>"}}, says: BeginWithin}
    two-keys: {mistake: {secret: {key: <private-key><p256.pkcs8.pem>}}, says: SecondKey}
    stray-certificate: {mistake: {secret: {crt: <chain><other-ca>}}, says: UnrelatedCertificate}
    not-base64: {mistake: {secret: {typo: {stringData: data}}}, says: InvalidBase64 refused}
    encoded-twice:
      mistake: {secret: {crt: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCg==}}
      says: EncodedTwice
      gets: untrusted

# A renewal.
- given: {service: {}, tls-ingress: {}, secret: {}}
  before: {}
  over: https
  repair: replace_certificate
  rows:
    deleted: {mistake: {secret: null}, says: SecretNotFound kept_previous, repair: create}
    renewal-expired: {mistake: {secret: {certificate: expired}}, says: CandidateExpired kept_previous}
    renewal-must-staple:
      mistake: {secret: {certificate: must-staple}}
      says: AwaitingStaple kept_previous
      repair: correct
    renewal-early: {mistake: {secret: {certificate: early}}, says: CandidateNotYetValid kept_previous}
    renewal-other-name: {mistake: {secret: {label: www}}, says: HostMismatch kept_previous}
    renewal-other-key: {mistake: {secret: {key: <p256.pkcs8.pem>}}, says: KeyMismatch kept_previous, about: Ingress}
    renewal-no-chain: {mistake: {secret: {certificate: without-chain}}, says: IntermediateMissing kept_previous}
    renewal-temporary: {mistake: {secret: {certificate: temporary}}, says: TemporaryCertificate kept_previous}
    renewal-staging:
      mistake: {secret: {certificate: staging}}
      says: StagingCertificate kept_previous
      accept_by: annotation
    renewal-other-root:
      mistake: {secret: {certificate: other-root}}
      says: RootChanged
      gets: untrusted
      accept_by: annotation
    renewal-known-chain:
      alone: true
      mistake: {secret: {certificate: without-known-chain}}
      says: ChainCompleted
      gets: web

# The certificate of a wildcard covers the host.
- given:
    service: {}
    tls-ingress: {}
    secret: {}
    tls-ingress all: {label: "*", secret: all}
    secret all: {label: "*"}
  over: https
  without: {secret: null, tls-ingress: {secret: "''"}}
  gets: web
  repair: replace_certificate
  rows:
    wildcard-for-missing: {mistake: {secret: null}, says: SecretNotFound ignored, repair: create}
    wildcard-for-other-name: {mistake: {secret: {label: www}}, says: HostMismatch ignored}
    wildcard-for-staging: {mistake: {secret: {certificate: staging}}, says: StagingCertificate ignored}
    wildcard-for-expired: {mistake: {secret: {certificate: expired}}, says: CertificateExpired ignored}

# The default certificate covers the host.
- given:
    service: {}
    tls-ingress: {}
    secret: {}
    secret all: {label: "*"}
    setting: {line: "default-ssl-certificate: <row>/all"}
  alone: true
  over: https
  without: {secret: null, tls-ingress: {secret: "''"}}
  rows:
    default-for-missing: {mistake: {secret: null}, says: SecretNotFound ignored, gets: web, repair: create}
    default-for-expired:
      mistake: {secret: {certificate: expired}}
      says: CertificateExpired ignored
      gets: web
      repair: replace_certificate
    default-missing:
      given: {secret: null, tls-ingress: {secret: "''"}}
      mistake: {secret all: null}
      says: SecretNotFound untrusted_certificate
      hostless: true
      repair: create

# Entries of spec.tls.
- given: {service: {}, tls-ingress: {}, secret: {}}
  over: https
  rows:
    second-secret:
      mistake: {tls-ingress new: {year: 2025, path: /api, secret: new}, secret new: {certificate: renewed}}
      says: HostConflict ignored
    second-secret-missing:
      mistake: {tls-ingress new: {year: 2025, path: /api, secret: new}}
      says: SecretNotFound ignored
      repair: create
    tls-host-without-rule:
      given: {secret: {label: "*"}}
      mistake: {tls-ingress: {typo: {"hosts: [": "hosts: [www.<row>.test, "}}}
      label: www
      says: TlsHostWithoutRule ignored
      fixed: {tls-ingress: {label: www}}
    rules-without-host:
      alone: true
      mistake: {tls-ingress: {rule: "{http: {paths: [<entry>]}}"}}
      says: TlsIgnored ignored
      without: {tls-ingress: {rule: "{http: {paths: [<entry>]}}", extra: ""}}
    rejected-handshake:
      alone: true
      given: {setting: {line: "ssl-reject-handshake: true"}}
      mistake: {secret: null}
      says: SecretNotFound untrusted_certificate
      repair: create

# PEM files.
- given: {service: {}, tls-ingress: {secret: "''"}, pem: {}}
  before: {}
  over: https
  rows:
    file-expired:
      before: null
      mistake: {pem: {certificate: expired}}
      says: CertificateExpired untrusted_certificate
      repair: replace_certificate
    file-staging:
      mistake: {pem: {certificate: staging}}
      says: StagingCertificate kept_previous
      repair: replace_certificate
      accept_by: setting
    file-other-name: {mistake: {pem: {label: www}}, says: HostMismatch kept_previous, repair: replace_certificate}
    file-other-key: {mistake: {pem: {text: <chain><p256.pkcs8.pem>}}, says: KeyMismatch kept_previous, hostless: true}
    file-deleted: {mistake: {pem: null}, says: SecretNotFound kept_previous}
