# Mistakes under stricter settings, and with disabled features.
settings: |
  strict-renewals: true
  allow-shared-hosts: false
  disable-catch-all: true
  allow-external-name: false
groups:

# Renewals that some clients would accept.
- given: {service: {}, tls-ingress: {}, secret: {}}
  before: {}
  over: https
  repair: replace_certificate
  accept_by: annotation
  rows:
    strict-other-root:
      mistake: {secret: {certificate: other-root}}
      says: RootChanged kept_previous
      accept_by: setting
    strict-self-signed: {mistake: {secret: {certificate: self-signed}}, says: SelfSignedCertificate kept_previous}
    strict-key-type: {mistake: {secret: {certificate: ed25519}}, says: KeyTypeLost kept_previous}
    strict-only-subject: {mistake: {secret: {certificate: only-subject}}, says: AlternativeNamesMissing kept_previous}

# Guards that nothing enforces.
- given: {service: {}, ingress: {}}
  rows:
    strict-foreign-annotation:
      mistake: {ingress: {ingress.pomerium.io/policy: deny}}
      says: MisplacedAnnotation closed 503
    strict-invented-annotation:
      mistake: {ingress: {nginx.ingress.kubernetes.io/blacklist-source-range: 127.0.0.0/8}}
      says: UnknownAnnotation closed 503
    strict-guard-without-class:
      mistake:
        ingress admin:
          allowlist-source-range: 10.0.0.0/8
          path: /admin
          spec: "ingressClassName: portculis, rules: [<rules>]"
      path: /admin
      says: UnenforcedGuard closed 503
    strict-backend-tls-for-ingress:
      mistake: {backend-tls: {}}
      says: UnenforcedPolicy closed 503
- given: {service: {}, gateway: {}, route: {}}
  rows:
    strict-foreign-policy:
      mistake:
        object:
          api: gateway.envoyproxy.io/v1alpha1
          kind: SecurityPolicy
          spec: "targetRefs: [{kind: Gateway, name: edge}]"
      says: UnenforcedPolicy closed 503

# Ingresses.
- given: {service: {}, ingress: {year: 2020}}
  rows:
    excluded-guest:
      mistake:
        ingress guest: {namespace: <row>-2, path: /blog, service: other}
        service other: {namespace: <row>-2, port: <other>}
      path: /blog
      says: HostNotOwned ignored
    catch-all:
      mistake: {ingress: {rule: "{http: {paths: [<entry>]}}"}}
      says: ForbiddenByOperator ignored
      hostless: true
      without: {ingress: null}
    external-name:
      mistake:
        service: {spec: "type: ExternalName, externalName: localhost", slice: ""}
        ingress: {typo: {"number: 80": "number: <web>"}}
      says: ExternalNameRefused closed 503
    passthrough-disabled:
      given: {ingress: null, tls-ingress: {backend-protocol: HTTP}, secret: {}}
      mistake: {tls-ingress: {ssl-passthrough: true}}
      over: https
      says: PassthroughDisabled ignored
