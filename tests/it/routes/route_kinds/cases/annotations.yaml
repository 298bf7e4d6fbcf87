# Annotations, in the order of docs/annotations.md. table.rs describes the fields.
settings: |
  log-level: info
  log-format-upstream: $host logged=$request_uri
  enable-ssl-passthrough: true
  otlp-collector-host: 127.0.0.1
  otlp-collector-port: <third>

cases:
  # Redirects and fixed responses
  ssl-redirect:
    with: {ssl-redirect: "true"}
    steps: [{has: [status 308]}, {tls: anonymous, has: [body web]}]
  force-ssl-redirect:
    with: {force-ssl-redirect: "true", preserve-trailing-slash: "true", use-port-in-redirects: "true"}
    steps: [{has: ["< location: https://<host>:<https-port>/"]}]
  permanent-redirect:
    with: {permanent-redirect: "https://new.example$request_uri", permanent-redirect-code: "308"}
    steps: [{ask: GET /a, has: [status 308, "< location: https://new.example/a"]}]
  temporal-redirect:
    with: {temporal-redirect: /new, temporal-redirect-code: "307", relative-redirects: "true"}
    path: /old
    steps: [{ask: GET /old, has: [status 307, "< location: /new"]}]
  app-root:
    with: {app-root: /shop}
    steps: [{has: [status 302, /shop]}, {ask: GET /shop, has: [body web]}]
  www:
    reports: HostMismatch
    with: {from-to-www-redirect: "true"}
    instead: RequestRedirect
    steps: [{host: www.<host>, has: [status 308]}]
  fixed-response:
    with: {fixed-response-status: "418", fixed-response-body: tea, fixed-response-content-type: 'text/tea; name="grün"'}
    steps: [{has: [status 418, body tea, '< content-type: text/tea; name="grün"']}]

  # Paths, hosts and rewriting
  use-regex:
    with: {use-regex: "true"}
    instead: RegularExpression
    path: /b
    steps: [{ask: GET /Bc, has: [body web]}]
  rewrite-target:
    with: {rewrite-target: /new/$2, x-forwarded-prefix: /$1}
    path: /(old)/(.*)
    steps: [{ask: "GET /old/a?b", has: ["web> GET /new/a?b", "web> x-forwarded-prefix: /old"]}]
  rewrite-prefix:
    with: {rewrite-target: /new}
    path: /old
    steps: [{ask: GET /old/a, has: [web> GET /new HTTP]}]
  strip-prefix:
    with: {strip-prefix: /old}
    path: /old
    steps: [{ask: "GET /old/a%20b?c", has: ["web> GET /a%20b?c HTTP"]}]
  headers:
    with: {custom-headers: fields, upstream-vhost: "$service_name.$namespace:$service_port"}
    steps: [{has: ["< x-listed: <host>", "web> host: web.shop:80"]}]
  server-alias:
    with: {server-alias: alias-<host>}
    instead: spec.hostnames
    steps: [{host: alias-<host>, has: [body web]}]
  prefer-gateway-api:
    with: {prefer-gateway-api: "true"}
    instead: set it on an Ingress
    unobserved: It needs both kinds on one host.
    steps: [{has: [body web]}]
  replacements:
    with:
      proxy-redirect-from: http://inner/
      proxy-redirect-to: https://$host/
      proxy-cookie-domain: inner $host
      proxy-cookie-path: / /shop/
    steps:
    - send: ["Web-Reply: Location: http://inner/a", "Web-Reply: Set-Cookie: a=1; Domain=inner; Path=/"]
      has: ["< location: https://<host>/a", Domain=<host>, Path=/shop/]

  # Access control
  whitelist: {with: {whitelist-source-range: 192.0.2.0/24}, steps: [{has: [status 403]}]}
  allowlist: {with: {allowlist-source-range: 192.0.2.0/24}, steps: [{has: [status 403]}]}
  denylist: {with: {denylist-source-range: 127.0.0.1}, steps: [{has: [status 403]}]}
  password:
    with: {auth-type: basic, auth-secret: user-map, auth-secret-type: auth-map, auth-realm: Staff}
    steps: [{has: [status 401, 'realm="Staff"']}, {send: [<password>], has: [body web]}]
  satisfy:
    base: {auth-secret: users, allowlist-source-range: 127.0.0.1}
    with: {satisfy: any}
    steps: [{has: [body web]}]
  path-variants:
    base: {auth-secret: users}
    with: {guard-path-variants: "false"}
    path: /admin
    peers: {/: {}}
    steps: [{ask: GET /admin, has: [servers 0]}, {ask: GET /ADMIN, has: [body web]}]

  # Tokens, login and API keys
  token:
    with: {jwt-issuer: <issuer>, jwt-audiences: shop, jwt-claim-headers: "X-User: sub", jwt-source: header X-Token}
    steps: [{has: [status 401]}, {send: ["X-Token: <token>"], has: ["web> x-user: ann"]}]
  issuers:
    with: {jwt-issuers: "[{issuer: '<issuer>', audiences: shop}]"}
    steps: [{has: [status 401]}, {send: ["Authorization: Bearer <token>"], has: [body web]}]
  claims:
    base: {jwt-issuer: <issuer>, jwt-audiences: shop}
    with: {jwt-required-claims: sub = bob}
    steps: [{send: ["Authorization: Bearer <token>"], has: [status 403]}]
  keys-by-url:
    base: &without-discovery {jwt-issuer: <issuer>/elsewhere, jwt-audiences: shop}
    with: {jwt-jwks-url: <issuer>/keys}
    steps: &verified [{send: ["Authorization: Bearer <token-from-elsewhere>"], has: [body web]}]
  keys-in-secret: {base: *without-discovery, with: {jwt-jwks-secret: keys}, steps: *verified}
  keys-in-map: {base: *without-discovery, with: {jwt-jwks-config-map: keys}, steps: *verified}
  private-issuer:
    base: {jwt-issuer: <private-issuer>, jwt-audiences: shop}
    with: {jwt-ca-secret: ca}
    steps: [{send: ["Authorization: Bearer <private-token>"], has: [body web]}]
  login:
    with:
      oidc-issuer: <provider>
      oidc-secret: login
      oidc-allow: groups = staff
      oidc-scopes: orders
      oidc-parameters: audience=shop
      oidc-session-lifetime: 1h
      oidc-access-token-header: X-Access
      oidc-pass-groups: groups
      oidc-logout-redirect: https://bye.example/
    steps:
    - {tls: anonymous, send: &page ["Sec-Fetch-Mode: navigate"], has: [status 302, orders, audience=shop]}
    - {tls: anonymous, send: *page, login: true, has: [Max-Age=3]}
    - {tls: anonymous, has: ["web> x-access: ", chess]}
    - {tls: anonymous, ask: POST /.portcullis/logout, send: ["Sec-Fetch-Site: same-origin"], has: [bye.example]}
  login-renewal:
    base: &login {oidc-issuer: <provider>, oidc-secret: login, oidc-allow: groups = staff}
    with: {oidc-renew-interval: 5m}
    unobserved: It needs time to pass.
    steps: [{tls: anonymous, send: *page, has: [status 302]}]
  login-ca:
    base: *login
    with: {oidc-ca-secret: missing}
    reports: SecretNotFound
    steps: [{tls: anonymous, send: *page, has: [status 503]}]
  api-key:
    with: {api-key-secret: api-keys, api-key-header: X-Key, api-key-name-header: X-Client}
    steps: [{has: [status 401]}, {send: ["X-Key: key-of-ann-0123456789abcdef"], has: ["web> x-client: ann"]}]

  # External authentication
  auth-url:
    with:
      auth-url: http://auth.shop.svc/check
      auth-signin: https://login.example/
      auth-signin-redirect-param: back
      auth-method: POST
      auth-response-headers: X-User
      auth-proxy-set-headers: fields
      auth-request-redirect: /again
      auth-always-set-cookie: "true"
    steps:
    - {send: ["Auth-Status: 401"], has: ["< location: https://login.example/?back="], lacks: [web>]}
    - has: [auth> POST /check, "auth> x-listed: <host>", "auth> x-auth-request-redirect: /again"]
    - send: ["Auth-Reply: X-User: ann", "Auth-Reply: Set-Cookie: a=1", "Web-Status: 404"]
      has: ["web> x-user: ann", "< set-cookie: a=1"]
  auth-ca:
    base: {auth-url: "https://secure.shop.svc:80/check"}
    with: {auth-ca-secret: ca}
    steps: [{has: [status 500]}]
  auth-cache:
    base: {auth-url: http://auth.shop.svc/check}
    with: {auth-cache-key: $http_authorization, auth-cache-duration: 403 5m}
    steps: [{send: [<password>, "Auth-Status: 403"]}, {send: [<password>], has: [status 403, servers 0]}]

  # Rate limits
  limit-rps:
    with: {limit-rps: "1", limit-burst-multiplier: "1"}
    steps: [{times: 20, has: [status 200, status 503]}]
  limit-rpm:
    with: {limit-rpm: "1", limit-burst-multiplier: "1", limit-key: $arg_user}
    steps: [{ask: "GET /?user=a", times: 4, has: [status 503]}, {ask: "GET /?user=b", has: [status 200]}]
  limit-connections:
    with: {limit-connections: "1"}
    steps: [{send: ["Web-Status: none"], hold: true, awaits: web>}, {has: [status 503]}]
  limit-shared:
    reports: LimitNotShared
    base: &one-a-minute {limit-rpm: "1", limit-burst-multiplier: "1"}
    with: {limit-shared: "true"}
    unobserved: It needs several replicas.
    steps: [{times: 4, has: [status 200, status 503]}]
  limit-rate:
    with: {limit-rate: "1", limit-rate-after: "1"}
    unobserved: It changes only the timing.
    steps: [{has: [body web]}]
  limit-whitelist: {base: *one-a-minute, with: {limit-whitelist: 127.0.0.1}, steps: [{times: 4, lacks: [status 503]}]}
  limit-allowlist: {base: *one-a-minute, with: {limit-allowlist: 127.0.0.1}, steps: [{times: 4, lacks: [status 503]}]}
  global-limit:
    reports: LimitNotShared
    with: {global-rate-limit: "1", global-rate-limit-window: 1h, global-rate-limit-key: $arg_user}
    steps: [{ask: "GET /?user=a", times: 3, has: [status 429]}, {ask: "GET /?user=b", has: [status 200]}]
  global-limit-exemption:
    reports: LimitNotShared
    base: {global-rate-limit: "1", global-rate-limit-window: 1h}
    with: {global-rate-limit-ignored-cidrs: 127.0.0.1}
    steps: [{times: 3, has: [status 200], lacks: [status 429]}]

  # Cross-origin requests
  cors:
    with:
      enable-cors: "true"
      cors-allow-origin: https://app.example
      cors-allow-methods: PUT
      cors-allow-headers: X-In
      cors-expose-headers: X-Out
      cors-allow-credentials: "false"
      cors-max-age: "600"
    steps:
    - ask: OPTIONS /
      send: ["Origin: https://app.example", "Access-Control-Request-Method: PUT"]
      has: ["allow-origin: https://app.example", "allow-methods: PUT", "allow-headers: X-In", "max-age: 600"]
      lacks: ["allow-credentials: true"]
    - {send: ["Origin: https://app.example"], has: ["expose-headers: X-Out"]}

  # TLS to clients
  ciphers:
    base: {configuration-snippet: return 200 $ssl_cipher;}
    with: {ssl-ciphers: ECDHE-ECDSA-AES256-GCM-SHA384}
    steps: [{tls: version12, has: [SHA384]}]
  versions:
    base: {configuration-snippet: return 200 $ssl_protocol;}
    with: {ssl-protocols: TLSv1.2}
    steps: [{tls: anonymous, has: [TLSv1.2]}]
  cipher-order:
    base:
      configuration-snippet: return 200 $ssl_cipher;
      ssl-ciphers: ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-ECDSA-AES128-GCM-SHA256
    with: {ssl-prefer-server-ciphers: "false"}
    steps: [{tls: version12, has: [SHA256]}]
  client-certificate:
    with:
      auth-tls-secret: ca
      auth-tls-verify-depth: "2"
      auth-tls-pass-certificate-to-upstream: "true"
      auth-tls-error-page: https://help.example/
    peers: {/peer: {}}
    steps:
    - {tls: anonymous, has: ["< location: https://help.example/"]}
    - {tls: anonymous, ask: GET /peer, has: [servers 0]}
    - {has: [servers 0]}
    - {tls: long-chain, has: ["web> ssl-client-cert: "]}
  optional-certificate:
    base: {auth-tls-secret: ca}
    with: {auth-tls-verify-client: optional}
    steps: [{tls: anonymous, has: ["web> ssl-client-verify: NONE"]}]
  subject:
    base: {auth-tls-secret: ca}
    with: {auth-tls-match-cn: "^CN=bob(,|$)"}
    steps: [{tls: certificate, has: [status 403]}]
  alternative-name:
    base: {auth-tls-secret: ca}
    with: {auth-tls-match-san: "DNS:bob.example"}
    steps: [{tls: certificate, has: [status 403]}]
  certificate-for-own-paths:
    base: {auth-tls-secret: ca}
    with: {auth-tls-scope: paths}
    peers: {/peer: {}}
    steps: [{tls: anonymous, ask: GET /peer, has: [status 200]}, {tls: anonymous, has: [status 400]}]
  standard-certificate-fields:
    base: {auth-tls-secret: ca}
    with: {auth-tls-client-cert-headers: chain}
    steps: [{tls: certificate, has: ["web> client-cert: :", "web> client-cert-chain: :"]}]

  # Backends
  https: {with: {backend-protocol: HTTPS}, service: secure, steps: [{has: ["secure> sni [<host>]"]}]}
  auto-http:
    with: {backend-protocol: AUTO_HTTP}
    service: secure
    steps: [{tls: anonymous, has: [body secure]}, {has: [status 502]}]
  connection: {with: {connection-proxy-header: close}, steps: [{has: ["web> connection: close"]}]}
  http-version: {with: {proxy-http-version: "1.0"}, steps: [{has: [web> GET / HTTP/1.0]}]}
  mtls-without-identity: {with: {backend-mtls: "true"}, steps: [{has: [status 50, servers 0]}]}
  service-upstream:
    with: {service-upstream: "true"}
    unobserved: It needs a cluster IP.
    steps: [{has: [body web]}]
  passthrough:
    with: {ssl-passthrough: "true"}
    instead: TLSRoute
    service: secure
    steps: [{tls: anonymous, has: [body secure], lacks: [x-forwarded-for]}]
  proxy-protocol:
    with: {proxy-protocol: v1}
    unobserved: It is only for relayed connections.
    steps: [{has: [body web]}]
  fallback-file:
    with: {fallback-file: /index.html}
    unobserved: It needs a folder.
    steps: [{has: [body web]}]
  acme-spare:
    with: {acme-spare: "false"}
    unobserved: It needs ACME.
    steps: [{has: [body web]}]
  issue-certificate:
    with: {issue-certificate: "true"}
    instead: set it on an Ingress
    unobserved: It needs the workload CA.
    steps: [{has: [body web]}]
  body-size:
    with: {proxy-body-size: "3"}
    steps:
    - {ask: PUT /, send: ["Content-Length: 3"], body: abc, has: [status 200]}
    - {ask: PUT /, send: ["Content-Length: 4"], body: abcd, has: [status 413]}
  request-buffering:
    with: {proxy-request-buffering: "on"}
    steps: [{ask: PUT /, send: ["Transfer-Encoding: chunked"], body: "1\r\na\r\n0\r\n\r\n", has: ["web> content-length: 1"]}]
  slow-peers:
    with:
      proxy-buffering: "on"
      proxy-max-temp-file-size: 1m
      proxy-connect-timeout: "30"
      proxy-send-timeout: "30"
      send-timeout: "30"
      proxy-next-upstream-timeout: "30"
    unobserved: They need a slow client or network.
    steps: [{has: [body web]}]
  read-timeout:
    with: {proxy-read-timeout: "1", custom-headers: fields}
    # The control fails the first step, and so does not wait in the second.
    steps: [{has: [x-listed]}, {send: ["Web-Status: none"], has: [status 504]}]
  retries:
    with: {proxy-next-upstream: http_404, proxy-next-upstream-tries: "2"}
    service: three
    steps: [{send: ["Web-Status: 404", "Other-Status: 404", "Third-Status: 404"], has: [servers 2]}]
  wait-for-endpoint: &waits
    base: {limit-connections: "1"}
    with: {wait-for-backend: "600"}
    service: empty
    peers: {/peer: {}}
    # Only a request that still waits after the second step counts for the limit in the third.
    steps: [{hold: true}, {ask: GET /peer, has: [body web]}, {has: [too many]}]
  wait-for-connection: {<<: *waits, service: refusing}

  # TLS to backends
  verified-backend:
    base: &https {backend-protocol: HTTPS}
    with: {proxy-ssl-secret: ca, proxy-ssl-verify: "on", proxy-ssl-verify-depth: "2", proxy-ssl-name: backend.example}
    service: deep
    steps: [{has: ["deep> sni [backend.example]"]}]
  wrong-backend:
    base: *https
    with: {proxy-ssl-secret: ca, proxy-ssl-verify: "on"}
    service: secure
    steps: [{has: [status 502]}]
  backend-not-pinned:
    base: *https
    with: {proxy-ssl-fingerprint: 5f0c6a1d9be2477380c4d1a6e3b95f28c7d04e1b6a9f3c5d82e7b4a0196cd3f8}
    service: secure
    steps: [{has: [status 502]}]
  backend-handshake:
    base: *https
    with: {proxy-ssl-server-name: "off", proxy-ssl-protocols: TLSv1.2, proxy-ssl-ciphers: ECDHE-ECDSA-CHACHA20-POLY1305}
    service: secure
    steps: [{has: ["sni [] TLS_ECDHE_ECDSA_WITH_CHACHA20"]}]

  # Errors
  default-backend: {with: {default-backend: other}, service: empty, steps: [{has: [body other]}]}
  standby-host:
    base: {default-backend: other}
    with: {default-backend-vhost: standby.example}
    service: empty
    steps: [{has: ["other> host: standby.example"]}]
  standby-name:
    base: {backend-protocol: HTTPS, default-backend: deep, proxy-ssl-secret: ca, proxy-ssl-verify-depth: "2"}
    with: {default-backend-ssl-name: backend.example}
    service: empty
    steps: [{has: ["deep> sni [backend.example]"]}]
  custom-errors:
    with: &pages {default-backend: other, custom-http-errors: "404,502"}
    steps: [{send: ["Web-Status: 404"], has: ["other> x-code: 404", "x-ingress-name: <name>", "x-service-name: web"]}]
  own-errors: {with: *pages, service: refusing, steps: [{has: ["other> x-code: 502"]}]}
  no-interception:
    base: *pages
    with: {disable-proxy-intercept-errors: "true"}
    steps: [{send: ["Web-Status: 404"], has: [body web]}]

  # Load balancing and session affinity
  hash: {with: {upstream-hash-by: $uri}, service: three, steps: [{times: 30, has: [servers 1]}]}
  subset:
    base: {upstream-hash-by: $uri}
    with: {upstream-hash-by-subset: "true", upstream-hash-by-subset-size: "2"}
    service: three
    steps: [{times: 40, has: [servers 2]}]
  load-balance:
    with: {load-balance: ewma}
    service: three
    unobserved: Its choice depends on the timing.
    steps: [{has: [status 200]}]
  affinity:
    with:
      affinity: cookie
      session-cookie-name: route
      session-cookie-max-age: "60"
      session-cookie-expires: "60"
      session-cookie-path: /shop
      session-cookie-domain: kinds.example
      session-cookie-samesite: Lax
      session-cookie-secure: "true"
    service: three
    steps:
    - has: ["< set-cookie: route=", Max-Age=60, Expires=, Path=/shop, Domain=kinds.example, SameSite=Lax, Secure]
    - {times: 6, has: [servers 1]}
  old-browser:
    base: {affinity: cookie, session-cookie-samesite: None, session-cookie-secure: "true"}
    with: {session-cookie-conditional-samesite-none: "true"}
    steps: [{send: ["User-Agent: Mozilla/5.0 Chrome/60.0"], has: [set-cookie], lacks: [SameSite]}]
  moving-sessions:
    base: {affinity: cookie}
    with: {affinity-mode: persistent, session-cookie-change-on-failure: "true"}
    service: three
    unobserved: They need endpoints that change.
    steps: [{times: 6, has: [servers 1]}]

  # Canaries
  canary:
    with: {canary: "true", canary-by-header: X-Beta, canary-by-header-value: one, canary-by-cookie: beta}
    instead: use weights
    service: other
    peers: {/: {}}
    steps: [{has: [body web]}, {send: ["X-Beta: one"], has: [body other]}, {send: ["Cookie: beta=always"], has: [body other]}]
  canary-pattern:
    with: {canary: "true", canary-by-header: X-Beta, canary-by-header-pattern: ^o}
    instead: use weights
    service: other
    peers: {/: {}}
    steps: [{send: ["X-Beta: one"], has: [body other]}]
  canary-weight:
    with: {canary: "true", canary-weight: "100", canary-weight-total: "200", affinity-canary-behavior: legacy}
    instead: use weights
    service: other
    peers: {/: {affinity: cookie}}
    steps: [{times: 40, has: [servers 2]}]

  # Mirroring, the access log and traces
  mirror:
    with: {mirror-target: "http://other.shop.svc/copy$request_uri", mirror-request-body: "off", mirror-host: copy.example}
    steps:
    - ask: PUT /a
      send: ["Content-Length: 3"]
      body: abc
      awaits: other>
      has: [other> PUT /copy/a, "other> body []", "other> host: copy.example", "web> body [abc]"]
  access-log:
    with: {enable-access-log: "false"}
    peers: {/logged: {}}
    steps: [{ask: GET /unlisted}, {ask: GET /logged, awaits: logged=/logged, has: [logged=/logged], lacks: [/unlisted]}]
  traces:
    with: {enable-opentelemetry: "true", opentelemetry-trust-incoming-span: "false"}
    instead: use the settings
    steps:
    - send: ["traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-00"]
      has: ["web> traceparent: "]
      lacks: [0af7651916cd43dd8448eb211c80319c]
  span-name:
    base: {enable-opentelemetry: "true"}
    with: {opentelemetry-operation-name: $request_method}
    instead: use the settings
    unobserved: It needs a collector.
    steps: [{has: ["web> traceparent: "]}]
