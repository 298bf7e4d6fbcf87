- name: challenge paths need no password
  ingresses:
  - &password { auth-type: basic, auth-secret: user-map, auth-secret-type: auth-map }
  - { <<: *password, path: &challenge /.well-known/acme-challenge/token }
  requests: &challenges |
    GET /.well-known/acme-challenge/token
    GET /.well-known/acme-challenge/token | Authorization: Basic ann:secret
    GET /.well-known/acme-challenge/other
    GET / | Authorization: Basic ann:secret

- name: challenge paths need no login
  ingresses:
  - &login { auth-url: "http://login.a.svc.cluster.local/check", enable-global-auth: "false" }
  - { <<: *login, path: *challenge, auth-signin: "https://login.example/start" }
  requests: *challenges

- name: challenge paths keep their address list
  ingresses:
  - { <<: *password, path: *challenge, allowlist-source-range: 192.0.2.0/24, satisfy: any }
  requests: *challenges

- name: a snippet covers paths without a rule
  ingresses:
  - path: /app
    configuration-snippet: |
      rewrite ^/$ /app/ redirect;
      rewrite ^/old/(.*)$ /app/$1 last;
      more_set_headers "X-One: 1";
  requests: &unmatched |
    GET /
    GET /other
    GET /old/page
    GET /app/page
    GET /other | Authorization: Basic ann:secret | Cookie: session=ann

- name: access rules cover paths without a rule
  ingresses:
  - { <<: [*password, *login], path: /app }
  requests: *unmatched

- name: redirects cover paths without a rule
  ingresses:
  - { path: /app, permanent-redirect: "https://new.example$request_uri", permanent-redirect-code: "308" }
  requests: *unmatched

- name: only the oldest Ingress covers paths without a rule
  ingresses:
  - { path: /app, custom-headers: "X-One: 1" }
  - { <<: *password, path: /younger }
  requests: *unmatched

- name: error pages cover paths without a rule
  ingresses:
  - { path: /app, custom-http-errors: "404", default-backend: errors }
  requests: *unmatched

- name: a redirect to a path
  ingresses:
  - { path: /absolute, temporal-redirect: "https://new.example/a", temporal-redirect-code: "307" }
  - { path: /relative, temporal-redirect: /a, relative-redirects: "true" }
  requests: |
    GET /absolute
    GET /relative?b

- name: regular expressions
  ingresses:
  - { path: "/v(1|2)/items", use-regex: "true" }
  - { path: /plain, service: login }
  requests: |
    GET /v1/items/7
    GET /V2/ITEMS
    GET /v3/items
    GET /PLAINER | Cookie: session=ann

- name: the prefix of a rewrite
  ingresses:
  - { path: /app/(.*), rewrite-target: /$1, x-forwarded-prefix: /app }
  requests: |
    GET /app/page?a | X-Forwarded-Prefix: /forged
    GET /other

- name: an alias
  ingresses:
  - { <<: *password, server-alias: "other-{case}.oracle.example" }
  requests: |
    GET / | Host: other
    GET / | Host: other | Authorization: Basic ann:secret

- name: the spelling of a rewritten path
  ingresses:
  - { path: /app(.*), rewrite-target: /$1 }
  - { path: /base(.*), rewrite-target: /v1/$1 }
  - path: /
    configuration-snippet: |
      rewrite ^/old(.*) /new/$1 break;
  requests: |
    GET /app/a
    GET /app/a//b/
    GET /base/a%3Ab%40c%2B%5B1%5D?d=%3A
    GET /base/https%3A%2F%2Fa.example%2F
    GET /base/%20%25%3F%23%c3%bc%7C%252F
    GET /base/a;b=c,d
    GET /old/a%2Fb%3A
