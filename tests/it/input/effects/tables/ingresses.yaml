# Rules, backends and annotations of Ingresses.
settings: |
  enable-ssl-passthrough: true
  annotation-value-word-blocklist: forbidden
groups:

# Backends.
- given: {service: {}, ingress: {}}
  rows:
    no-service: {mistake: {service: null}, says: ServiceNotFound closed 503, repair: create}
    deleted-service: {before: {}, mistake: {service: null}, says: ServiceNotFound closed 503, repair: create}
    no-service-of-wildcard:
      given: {ingress: {label: "*"}}
      mistake: {service: null}
      says: ServiceNotFound closed 503
      repair: create
    no-service-of-default-backend:
      given: {ingress: {rules: "{host: <host>}", extra: "defaultBackend: <backend>"}}
      mistake: {service: null}
      says: ServiceNotFound closed 503
      repair: create
    no-service-of-second-host:
      given: {ingress: {rules: "{host: first.<row>.test, http: {paths: [<entry>]}}, <rule>"}}
      mistake: {service: null}
      says: ServiceNotFound closed 503
      repair: create
    no-service-behind-redirect:
      given: {ingress: {permanent-redirect: "https://www.<row>.test/"}}
      mistake: {service: null}
      says: ServiceNotFound
      gets: status 301
      repair: create
      then: status 301
    no-service-behind-snippet:
      given: {ingress: {configuration-snippet: "return 204;"}}
      mistake: {service: null}
      says: ServiceNotFound
      gets: status 204
      repair: create
      then: status 204
    no-port: {mistake: {ingress: {typo: {"number: 80": "number: 81"}}}, says: ServicePortNotFound closed 503}
    no-endpoints: {mistake: {service: {slice: ""}}, says: NoEndpoints closed 503, repair: add_endpoint}
    resource: {mistake: {ingress: {backend: {resource: {kind: Bucket, name: files}}}}, says: ResourceBackend closed 404}
    numeric-external-name:
      mistake: {service: {spec: "type: ExternalName, externalName: '127.1'", slice: ""}}
      says: ExternalNameRefused closed 503
    tls-to-socket:
      mistake:
        service: {spec: "type: ExternalName, externalName: 'unix:<folder>web.sock'", slice: ""}
        ingress: {backend-protocol: HTTPS}
      says: UnsupportedProtocol closed 502
    too-many-endpoints:
      mistake:
        service: {item: "{name: 'p#', port: 1#}, ", spec: "ports: [<999 times item>{name: http, port: 80}]", slice: ""}
        endpoints web: {item: "{addresses: ['127.0.0.#']}, ", typo: {"endpoints: [": "endpoints: [<250 times item>"}}
      says: TooManyEndpoints closed 503
    missing-fallback: {mistake: {ingress: {default-backend: lost}}, says: ServiceNotFound, gets: web, repair: create}

# EndpointSlices.
- given: {service: {}, ingress: {}}
  without: {service: {slice: ""}}
  hostless: true
  rows:
    slice-without-label: {mistake: {service: {typo: {kubernetes.io/service-name: app}}}, says: NoService ignored}
    slice-without-address: {mistake: {service: {typo: {"[127.0.0.1]": "[]"}}}, says: NoAddress ignored}
    slice-with-name: {mistake: {service: {typo: {127.0.0.1: localhost}}}, says: InvalidAddress refused}
    slice-of-names:
      mistake: {service: {typo: {IPv4: FQDN, 127.0.0.1: localhost}}}
      says: UnsupportedAddressType refused

# The default-backend annotation replaces a backend.
- given: {service: {}, service other: {port: <other>}, ingress: {default-backend: other}}
  then: web
  rows:
    fallback-for-endpoints: {mistake: {service: {slice: ""}}, says: NoEndpoints, gets: other, repair: add_endpoint}
    fallback-for-service: {mistake: {service: null}, says: ServiceNotFound, gets: other, repair: create}

# Fields.
- given: {service: {}, ingress: {}}
  rows:
    bad-path-type: {mistake: {ingress: {type: prefix}}, says: InvalidPathType refused}
    bad-port: {mistake: {ingress: {typo: {"number: 80": "number: 70000"}}}, says: InvalidPort refused}
    quoted-port: {mistake: {ingress: {typo: {"number: 80": "number: '80'"}}}, says: WrongType refused}
    relative-path: {mistake: {ingress: {path: api}}, says: InvalidPath refused}
    no-backend: {mistake: {ingress: {entry: {path: /, pathType: Prefix}}}, says: MissingField closed 503}
    host-with-port: {mistake: {ingress: {typo: {".test'": ".test:80'"}}}, says: InvalidHost refused}
    bad-time: {mistake: {ingress: {year: last}}, says: InvalidTime ignored}
    misspelled-paths: {mistake: {ingress: {typo: {"paths:": "path:"}}}, says: UnknownField refused}
    no-paths: {mistake: {ingress: {rule: "{host: <host>}"}}, says: EmptyRule, gets: status 404}
    split-rule:
      alone: true
      mistake: {ingress: {rules: "{host: <host>}, {http: {paths: [<entry>]}}"}}
      says: SplitRule
      gets: status 404
    path-twice:
      mistake:
        ingress: {paths: "<entry>, {path: /, pathType: Prefix, backend: {service: {name: other, port: {number: 80}}}}"}
        service other: {port: <other>}
      says: DuplicatePath ignored
    glob: {mistake: {ingress: {path: /api/*}}, path: /api/users, says: LiteralPath, gets: status 404}
    escaped-letter: {mistake: {ingress: {path: /%61pi/users}}, path: /api/users, says: PathNormalised, gets: web}
    unknown-class:
      mistake: {ingress: {extra: "ingressClassName: traefik"}}
      says: IngressClassNotFound ignored
      without: {ingress: null}
    other-class:
      given:
        object: {api: networking.k8s.io/v1, kind: IngressClass, name: <row>, spec: "controller: example.com/other"}
      mistake: {ingress: {extra: "ingressClassName: <row>"}}
      says: OtherIngressClass ignored
      without: {ingress: null}

# An older Ingress serves the rest of the host, and could get the request.
- given: {service: {}, service other: {port: <other>}, ingress old: {year: 2020, service: other}, ingress: {path: /api}}
  path: /api
  without: {ingress: null}
  then: web
  rows:
    second-no-service: {mistake: {service: null}, says: ServiceNotFound closed 503, repair: create}
    second-resource:
      mistake: {ingress: {backend: {resource: {kind: Bucket, name: files}}}}
      says: ResourceBackend closed 404
    second-forbidden: {mistake: {ingress: {upstream-vhost: forbidden}}, says: ForbiddenByOperator closed 404}
    second-no-paths: {mistake: {ingress: {rule: "{host: <host>}"}}, says: EmptyRule, gets: other}
    second-bad-pattern:
      mistake: {ingress: {path: "/api(", type: ImplementationSpecific, use-regex: true}}
      says: InvalidPattern ignored
    second-bad-guarded-pattern:
      mistake:
        ingress: {path: "/api(", type: ImplementationSpecific, use-regex: true, denylist-source-range: 10.0.0.0/8}
      says: InvalidPattern closed 503
    second-same-path: {mistake: {ingress: {path: /}}, says: PathConflict ignored}
    second-same-path-no-service: {mistake: {ingress: {path: /, service: lost}}, says: PathConflict ignored}
    second-outranks-guard:
      given: {ingress: {allowlist-source-range: 10.0.0.0/8}}
      mistake: {ingress old: {use-regex: true, path: "/[a-z]+", type: ImplementationSpecific}}
      says: GuardOutranked unguarded
      then: status 403
    second-covered-by-guard:
      given: {ingress: {allowlist-source-range: 10.0.0.0/8, service: other}}
      mistake: {ingress old: {use-regex: true, path: "/[a-z]+", type: ImplementationSpecific}}
      says: GuardExtended
      gets: status 403
      then: status 403
    second-bad-server-snippet:
      mistake: {ingress: {server-snippet: "content_by_lua_file a.lua;"}}
      path: /
      says: SnippetRefused closed 503
      then: other
    second-makes-patterns: {mistake: {ingress old: {use-regex: true}}, says: PathsArePatterns, gets: web}
    second-alias:
      mistake: {ingress www: {label: www, server-alias: app.<row>.test}}
      path: /
      says: AliasConflict ignored
      then: other

# The default backend of the Ingress could get the request.
- given:
    service: {}
    service other: {port: <other>}
    ingress: {path: /api, extra: "defaultBackend: {service: {name: other, port: {number: 80}}}"}
  alone: true
  path: /api
  then: web
  rows:
    default-no-service: {mistake: {service: null}, says: ServiceNotFound closed 503, repair: create}

# A canary for all requests.
- given:
    service: {}
    service other: {port: <other>}
    ingress: {year: 2020}
    ingress canary: {service: other, canary: true, canary-weight: 100}
  without: {ingress canary: null}
  supply: {port: <other>}
  then: other
  rows:
    canary-no-service: {mistake: {service other: null}, says: ServiceNotFound ignored, repair: create}
    canary-no-endpoints: {mistake: {service other: {slice: ""}}, says: NoEndpoints ignored, repair: add_endpoint}
    canary-of-empty-main: {mistake: {service: {slice: ""}}, says: NoEndpoints, gets: other, repair: add_endpoint}
    canary-bad-weight: {mistake: {ingress canary: {canary-weight: all}}, says: InvalidAnnotation ignored}
    canary-bad-switch: {mistake: {ingress canary: {canary: maybe}}, says: InvalidAnnotation, gets: web}
    canary-resource:
      mistake: {ingress canary: {backend: {resource: {kind: Bucket, name: files}}}}
      says: ResourceBackend ignored
    canary-other-path: {mistake: {ingress canary: {path: /api}}, path: /api, says: CanaryWithoutMain ignored}
    canary-other-namespace:
      mistake: {ingress canary: {namespace: <row>-2}, service other: {namespace: <row>-2}}
      says: CanaryOfOtherNamespace ignored
    canary-twice:
      mistake: {service third: {}, ingress newest: {service: third, year: 2025, canary: true, canary-weight: 100}}
      says: CanaryConflict ignored
      without: {ingress canary: {}}
    canary-with-guard:
      mistake: {ingress canary: {allowlist-source-range: 10.0.0.0/8}}
      says: MisplacedAnnotation unguarded
      fixed: {ingress: {allowlist-source-range: 10.0.0.0/8}}
      then: status 403

# TLS passthrough.
- given: {service: {port: <secure>}, ingress: {ssl-passthrough: true}}
  over: https
  supply: {port: <secure>}
  rows:
    passthrough-no-service: {mistake: {service: null}, says: ServiceNotFound disconnected, repair: create}
    passthrough-no-endpoints: {mistake: {service: {slice: ""}}, says: NoEndpoints disconnected, repair: add_endpoint}
    passthrough-with-password:
      mistake: {ingress: {auth-type: basic, auth-secret: users}, secret users: {data: {auth: <users>}}}
      says: PassthroughRefused disconnected
    passthrough-bad-allowlist:
      mistake: {ingress: {allowlist-source-range: office}}
      says: InvalidAnnotation disconnected
    passthrough-without-root:
      given: {ingress: {backend-protocol: HTTPS}}
      mistake: {ingress: {path: /api}}
      path: /api
      says: PassthroughWithoutRoot ignored
      without: {ingress: {path: /api, ssl-passthrough: null}}

# A guest from another namespace.
- given:
    service: {}
    ingress: {year: 2020}
    service other: {namespace: <row>-2, port: <other>}
    ingress guest: {namespace: <row>-2, path: /blog, service: other}
  path: /blog
  then: other
  rows:
    guest-no-service:
      mistake: {service other: null}
      says: ServiceNotFound closed 503
      repair: create
      supply: {port: <other>}
    guest-passthrough: {mistake: {ingress guest: {ssl-passthrough: true}}, says: HostNotOwned closed 503}
    guest-respells-path:
      mistake: {ingress: {path: /blog/}}
      path: /blog/
      says: HostNotOwned ignored
      without: {ingress: {path: /blog/}, ingress guest: null}
    guest-bad-snippet:
      mistake: {ingress guest: {server-snippet: "content_by_lua_file a.lua;"}}
      says: HostNotOwned closed 503
    guest-snippet-with-guard:
      mistake: {ingress guest: {server-snippet: "deny 10.0.0.0/8;"}}
      says: HostNotOwned
      gets: other
    guest-location:
      mistake: {ingress guest: {server-snippet: "location /admin { deny all; }"}}
      says: HostNotOwned
      gets: other
    guest-ciphers:
      mistake: {ingress guest: {ssl-ciphers: ECDHE-ECDSA-AES256-GCM-SHA384}}
      says: HostNotOwned
      gets: other
    guest-no-client-ca:
      mistake: {ingress guest: {auth-tls-secret: <row>-2/ca}}
      says: SecretNotFound closed 503
      repair: create
      supply: {data: {ca.crt: <ca>}}
      given: {ingress: {extra: "tls: [{hosts: [<host>], secretName: tls}]"}, secret: {}}
      over: https
    owner-of-limited-guest:
      mistake: {ingress guest: {server-snippet: "deny all;"}}
      path: /
      says: HostContested
      gets: web
      then: web

# Annotations that restrict nothing.
- given: {service: {}, ingress: {}}
  rows:
    bad-switch: {mistake: {ingress: {enable-cors: sure}}, says: InvalidAnnotation ignored}
    bad-app-root: {mistake: {ingress: {app-root: "not a path"}}, says: InvalidAnnotation ignored}
    unknown-annotation: {mistake: {ingress: {app-rot: /home}}, says: UnknownAnnotation ignored}
    foreign-annotation: {mistake: {ingress: {haproxy.org/path-rewrite: /home}}, says: ForeignAnnotation ignored}
    no-collector: {mistake: {ingress: {enable-opentelemetry: true}}, says: UnsupportedAnnotation ignored}
    stream-snippet:
      mistake: {ingress: {nginx.ingress.kubernetes.io/stream-snippet: "server {}"}}
      says: SnippetRefused ignored
    annotation-as-label:
      mistake: {ingress: {labels: {portcullis.dev/force-ssl-redirect: "true"}}}
      says: MisplacedAnnotation ignored
    no-headers: {mistake: {ingress: {custom-headers: <row>/headers}}, says: ConfigMapNotFound ignored, repair: create}
    bad-headers:
      mistake: {ingress: {custom-headers: <row>/headers}, configmap headers: {data: {"X Team": shop}}}
      says: InvalidConfigMap ignored
    mirror-loop: {mistake: {ingress: {mirror-target: "http://<host>/copy"}}, says: SubrequestLoop ignored}
    missing-group:
      mistake: {ingress: {rewrite-target: /$2, path: "/(.*)", type: ImplementationSpecific}}
      says: MissingGroup
      gets: web
    rewrite-to-root:
      mistake: {ingress: {rewrite-target: /, path: /api}}
      path: /api/users
      says: RewriteDropsPath
      gets: web
    named-port:
      mistake: {ingress: {upstream-vhost: "web:$service_port", typo: {"number: 80": "name: http"}}}
      says: UnknownPort
      gets: web
    too-many-aliases:
      mistake:
        ingress: {item: "a#.<row>.test,", server-alias: <250 times item>www.<row>.test}
        ingress paths: {item: "{path: '/#', pathType: Exact, backend: <backend>}, ", paths: <250 times item>}
      label: a1
      says: TooManyAliasRoutes closed 503
      fixed: {ingress: {server-alias: a1.<row>.test}}
