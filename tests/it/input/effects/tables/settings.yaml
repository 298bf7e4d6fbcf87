# Settings, and the objects that they name.
groups:

# Settings.
- given: {service: {}, ingress: {}}
  alone: true
  hostless: true
  rows:
    rejected-settings:
      before: {}
      mistake: {setting: {line: "force-ssl-redirect: true\nworkers: many"}}
      says: SettingsRejected kept_previous
      fixed: {setting: {line: "workers: 1"}}
    global-firewall:
      before: {}
      mistake: {setting: {line: "modsecurity-snippet: SecRuleEngine On"}}
      says: UnenforcedRestriction kept_previous
      fixed: {setting: {line: "modsecurity-snippet: ''"}}
    bad-global-auth:
      before: {}
      mistake: {setting: {line: "global-auth-url: ftp://127.0.0.1:<web>/"}}
      says: InvalidSetting kept_previous
      fixed: {setting: {line: "global-auth-url: ''"}}
    no-global-headers:
      mistake: {setting: {line: "add-headers: <row>/headers"}}
      says: ConfigMapNotFound
      gets: web
      repair: create
    no-geo-database:
      mistake:
        setting: {line: "use-geoip2: true\ngeoip2-dir: <folder>"}
        ingress: {configuration-snippet: "if ($geoip2_country_code = NZ) { return 403; }"}
      says: GeoDatabaseUnusable closed 503
    global-fallback:
      given: {setting: {line: "default-backend-service: <row>/other"}, service other: {port: <other>}}
      mistake: {service: {slice: ""}}
      says: NoEndpoints closed 503
      repair: add_endpoint
    global-fallback-for-resource:
      given: {setting: {line: "default-backend-service: <row>/other"}, service other: {port: <other>}}
      mistake: {ingress: {backend: {resource: {kind: Bucket, name: files}}}}
      says: ResourceBackend closed 404
    pending-restart:
      given: {setting manual: {line: "restart: manual"}}
      before: {}
      mistake: {setting: {line: "bind-address: 127.0.0.2"}}
      says: RestartPending kept_previous
      fixed: {setting: {line: "bind-address: 127.0.0.1"}}

# The local CA.
- given: {service: {}, tls-ingress: {secret: "''"}, setting: {line: "local-ca: true\nstate-dir: state"}}
  alone: true
  over: https
  gets: untrusted
  fixed: {tls-ingress: {secret: tls}, secret: {}}
  rows:
    tls-not-requested: {mistake: {tls-ingress: {extra: ""}}, says: TlsNotRequested}

# ACME with a CA that cannot be verified.
- given:
    service: {}
    tls-ingress: {}
    secret: {}
    setting: {line: "state-dir: state\nacme-email: ops@example.com\nacme-directory: https://127.0.0.1:<secure>/"}
  alone: true
  over: https
  rows:
    not-issued:
      mistake: {tls-ingress: {secret: "''"}}
      says: CertificateNotIssued untrusted_certificate
      repair: unblock_order
    awaiting-order: {before: {}, mistake: {tls-ingress: {secret: "''"}}, says: AwaitingCertificate kept_previous}

# TCP services.
- given:
    service: {}
    setting: {line: "tcp-services-configmap: <row>/tcp"}
    configmap tcp: {data: {<own-port>: "<row>/web:80"}}
  alone: true
  over: tcp
  hostless: true
  rows:
    stream-no-service: {mistake: {service: null}, says: ServiceNotFound disconnected, repair: create}
    stream-bad-entry:
      mistake: {configmap tcp: {data: {<own-port>: web}}}
      says: InvalidService ignored
      without: {configmap tcp: null}
      gets: nothing
    stream-on-http-port:
      given: {ingress: {service: other}, service other: {port: <other>}, configmap tcp: null}
      mistake: {configmap tcp: {data: {<http-port>: "<row>/web:80"}}}
      over: http
      says: PortConflict ignored
