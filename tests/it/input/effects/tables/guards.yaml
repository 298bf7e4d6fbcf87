# Access control, and TLS to backends. The client has valid credentials, unless it is `anonymous`.
groups:

# An allowlist that excludes the client.
- given: {service: {}, ingress: {}}
  fixed: {ingress: {allowlist-source-range: 10.0.0.0/8}}
  then: status 403
  rows:
    bad-allowlist: {mistake: {ingress: {allowlist-source-range: office}}, says: InvalidAnnotation closed 503}
    bad-redirect: {mistake: {ingress: {permanent-redirect: "not a URL"}}, says: InvalidAnnotation closed 503}
    misspelled-allowlist: {mistake: {ingress: {alowlist-source-range: 10.0.0.0/8}}, says: InvalidAnnotation closed 503}
    empty-allowlist: {mistake: {ingress: {allowlist-source-range: ""}}, says: EmptyAnnotation closed 503}
    unset-allowlist:
      mistake: {ingress: {nginx.ingress.kubernetes.io/whitelist-source-range: ""}}
      says: EmptyAnnotation unguarded
    allowlist-on-service:
      mistake: {service: {allowlist-source-range: 10.0.0.0/8}}
      says: MisplacedAnnotation closed 503
      hostless: true
    allowlist-as-label:
      mistake: {ingress: {labels: {portcullis.dev/allowlist-source-range: 10.0.0.1}}}
      says: MisplacedAnnotation closed 503
    foreign-allowlist: {mistake: {ingress: {haproxy.org/allow-list: 10.0.0.0/8}}, says: MisplacedAnnotation closed 503}
    invented-allowlist:
      mistake: {ingress: {nginx.ingress.kubernetes.io/ip-whitelist: 10.0.0.0/8}}
      says: UnknownAnnotation closed 503
    allowlist-loses-path:
      given: {ingress: {allowlist-source-range: 10.0.0.0/8}}
      mistake: {ingress old: {year: 2020, allowlist-source-range: 127.0.0.0/8}}
      says: PathConflict unguarded
    open-rule-loses-path:
      given: {ingress: {allowlist-source-range: 10.0.0.0/8}}
      mistake: {ingress old: {year: 2020}}
      says: PathGuardedElsewhere ignored
      without: {ingress old: null}
    removed-allowlist:
      before: {ingress: {allowlist-source-range: 10.0.0.0/8}}
      mistake: {ingress: {allowlist-source-range: null}}
      says: GuardRemoved unguarded
    lua: {mistake: {ingress: {configuration-snippet: "access_by_lua_file a.lua;"}}, says: SnippetRefused closed 503}
    firewall:
      mistake: {ingress: {nginx.ingress.kubernetes.io/modsecurity-snippet: SecRuleEngine On}}
      says: SnippetRefused closed 503

# Passwords.
- given: {service: {}, ingress: {auth-type: basic, auth-secret: users}, secret users: {data: {auth: <users>}}}
  rows:
    no-user-secret:
      mistake: {secret users: null}
      says: SecretNotFound closed 503
      repair: create
      supply: {data: {auth: <users>}}
    no-users: {mistake: {secret users: {data: {auth: ""}}}, says: NoUsers closed 503}
    unusable-user: {mistake: {secret users: {data: {auth: "<users>\nbob:$9$unknown"}}}, says: UnusableUsers, gets: web}
    foreign-users: {mistake: {ingress: {auth-secret: <row>-2/users}}, says: InvalidAnnotation closed 503}
    realm-alone:
      mistake: {ingress: {auth-type: null, auth-secret: null, auth-realm: Staff}}
      anonymous: true
      says: IncompleteAnnotation ignored
      without: {ingress: {auth-type: null, auth-secret: null}}
      then: status 401

# API keys.
- given: {service: {}, ingress: {api-key-secret: keys}, secret keys: {data: {ann: <api-key>}}}
  rows:
    no-key-secret:
      mistake: {secret keys: null}
      says: SecretNotFound closed 503
      repair: create
      supply: {data: {ann: <api-key>}}
    no-keys: {mistake: {secret keys: {data: {ann: short}}}, says: NoApiKeys closed 503}
    unusable-key: {mistake: {secret keys: {data: {bob: short}}}, says: UnusableApiKeys, gets: web}

# Tokens, logins and limits.
- given: {service: {}, ingress: {}}
  rows:
    bad-key-set:
      mistake:
        ingress: {jwt-issuer: "https://localhost:<secure>", jwt-audiences: shop, jwt-jwks-config-map: keys}
        configmap keys: {}
      says: UnusableKeySet closed 503
    bad-login-secret:
      mistake:
        ingress: {oidc-issuer: "https://localhost:<secure>", oidc-secret: login, oidc-allow: "email=ann@example.com"}
        secret login: {data: {client-id: shop}}
      says: InvalidClientCredentials closed 503
    false-solver:
      mistake: {ingress: {labels: {acme.cert-manager.io/http01-solver: "true"}, allowlist-source-range: 10.0.0.0/8}}
      says: ChallengeBlocked
      gets: status 403
    unshared-limit: {mistake: {ingress: {limit-rps: 100, limit-shared: true}}, says: LimitNotShared, gets: web}

# External authentication by a route of the same host.
- given:
    service: {}
    service other: {port: <other>}
    ingress: {path: /app, auth-url: "http://$host/check"}
    ingress login: {path: /check, service: other}
  path: /app
  rows:
    auth-loop: {mistake: {ingress: {path: /}, ingress login: null}, says: SubrequestLoop closed 500}
    auth-without-route: {mistake: {ingress login: null}, says: SubrequestWithoutRoute closed 500}
    auth-by-fixed-response:
      mistake: {ingress login: {fixed-response-status: 200}}
      says: SubrequestToFixedResponse closed 500
    auth-by-application: {mistake: {ingress login: {path: /, service: web}}, says: SubrequestToApplication, gets: web}
    auth-by-guest:
      mistake: {ingress public: {year: 2020}, ingress login: {namespace: <row>-2}, service other: {namespace: <row>-2}}
      says: SubrequestRouteIgnored closed 500
    auth-in-other-namespace:
      mistake:
        ingress: {auth-url: "http://login.$host/check"}
        ingress login: {namespace: <row>-2, label: login.app}
        service other: {namespace: <row>-2}
      says: SubrequestToOtherNamespace closed 500
    auth-without-headers:
      mistake: {ingress: {auth-proxy-set-headers: <row>/headers}}
      says: ConfigMapNotFound closed 503
      repair: create

# Client certificates.
- given: {service: {}, secret: {}, tls-ingress: {auth-tls-secret: <row>/ca}, secret ca: {data: {ca.crt: <ca>}}}
  over: https
  rows:
    no-client-ca:
      mistake: {secret ca: null}
      says: SecretNotFound closed 403
      repair: create
      supply: {data: {ca.crt: <ca>}}
    misnamed-client-ca: {mistake: {secret ca: {typo: {ca.crt: root.crt}}}, says: ClientCaMissing closed 403}
    verify-without-ca:
      mistake: {tls-ingress: {auth-tls-secret: null, auth-tls-verify-client: "on"}}
      says: ClientCaMissing closed 403
    bad-client-ca: {mistake: {secret ca: {data: {ca.crt: none}}}, says: InvalidClientCa closed 403, about: Ingress}
    bad-client-ca-name: {mistake: {tls-ingress: {auth-tls-secret: a/b/c}}, says: InvalidSecretName closed 403}
    bad-subject-pattern: {mistake: {tls-ingress: {auth-tls-match-cn: "("}}, says: InvalidAnnotation closed 403}
    expired-client-ca: {mistake: {secret ca: {data: {ca.crt: <expired-ca>}}}, says: ClientCaExpired, gets: status 400}
    expired-crl: {mistake: {secret ca: {data: {ca.crl: <expired-crl>}}}, says: RevocationListExpired, gets: status 400}
    bad-alternative-name: {mistake: {tls-ingress: {auth-tls-match-san: web}}, says: InvalidAnnotation closed 403}
    pin-without-tls:
      mistake: {tls-ingress: {proxy-ssl-fingerprint: "5f0c6a1d9be2477380c4d1a6e3b95f28c7d04e1b6a9f3c5d82e7b4a0196cd3f8"}}
      says: InvalidAnnotation closed 503
    exemption-without-scope:
      mistake:
        ingress new: {year: 2025, path: /api, auth-tls-verify-client: "off"}
      path: /api
      says: ClientAuthConflict ignored
    unverified-clients:
      mistake: {tls-ingress: {auth-tls-verify-client: optional_no_ca}}
      says: UnverifiedClients
      gets: web
    crl-in-file:
      mistake: {file: {file: manifests/<row>.crl, text: <crl-with-client>}}
      says: MisplacedCrl unguarded
      hostless: true
      fixed: {secret ca: {data: {ca.crl: <crl-with-client>}}}

# TLS to backends.
- given:
    service: {port: <secure>}
    secret ca: {data: {ca.crt: <ca>}}
    ingress: {backend-protocol: HTTPS, proxy-ssl-secret: <row>/ca, proxy-ssl-verify: "on", proxy-ssl-name: <host>}
  rows:
    no-backend-ca:
      mistake: {secret ca: null}
      says: SecretNotFound closed 503
      repair: create
      supply: {data: {ca.crt: <ca>}}
    misnamed-backend-ca: {mistake: {secret ca: {typo: {ca.crt: root.crt}}}, says: BackendCaMissing closed 503}
    bad-backend-ca: {mistake: {secret ca: {data: {ca.crt: none}}}, says: InvalidBackendCa closed 503}
