- name: auth-url on the same host
  ingresses:
  - &app { auth-url: "https://$host/oauth2/auth", auth-response-headers: X-User }
  - &login { path: /oauth2, service: login }
  requests: &users |
    GET /page
    POST /page?a | Cookie: a=1; session=ann
    GET /page | Cookie: session=banned

- name: auth-url on another host of the namespace
  ingresses:
  - { <<: *app, auth-url: "http://login-{case}.oracle.example/oauth2/auth" }
  - { <<: *login, host: login }
  requests: *users

- name: auth-url at a route with a rewrite
  ingresses:
  - { <<: *login, path: /oauth2/(.*), rewrite-target: /internal/$1 }
  - *app
  requests: *users

- name: auth-url at a route with header rules
  ingresses:
  - *app
  - <<: *login
    upstream-vhost: login.internal
    configuration-snippet: |
      proxy_set_header X-Key fixed;
      more_set_headers "X-User: changed";
  requests: *users

- name: auth-url at a route with a password
  ingresses:
  - *app
  - { <<: *login, auth-type: basic, auth-secret: users }
  requests: |
    GET / | Cookie: session=ann
    GET / | Cookie: session=ann | Authorization: Basic ann:secret

- name: auth-url at a route with an address list
  ingresses:
  - *app
  - { <<: *login, whitelist-source-range: 192.0.2.0/24 }
  requests: *users

- name: auth-url at a route with its own auth-url
  ingresses:
  - *app
  - { path: /oauth2, auth-url: "http://login.a.svc.cluster.local/check" }
  requests: *users

- name: auth-url at a route that responds itself
  ingresses:
  - *app
  - <<: *login
    configuration-snippet: |
      if ($cookie_session = ann) { return 204; }
      return 401;
  requests: *users

- name: auth-url at a route that redirects
  ingresses:
  - *app
  - { <<: *login, permanent-redirect: "https://new.example/" }
  requests: *users

- name: auth-url at a location of the server-snippet
  ingresses:
  - { <<: *app, server-snippet: "location = /oauth2/auth { return 204; }" }
  requests: GET /page

- name: mirror
  ingresses:
  - &mirror { mirror-target: "http://mirror.a.svc.cluster.local$request_uri" }
  requests: &copies |
    GET /a?b | Cookie: a=1; b=2
    POST /a | Content-Type: text/plain
    GET / | X-Forwarded-For: 192.0.2.1

- name: mirror with a host and a path
  ingresses:
  - { mirror-target: "http://mirror.a.svc.cluster.local/copy", mirror-host: copy.example }
  requests: *copies

- name: mirror without the body
  ingresses:
  - { <<: *mirror, mirror-request-body: "off" }
  requests: "GET /a"

- name: mirror after access control, without the fields for the backend
  ingresses:
  - <<: *mirror
    path: /(.*)
    rewrite-target: /new/$1
    auth-url: http://login.a.svc.cluster.local/check
    auth-response-headers: X-User
    configuration-snippet: |
      proxy_set_header X-Key secret;
      more_set_input_headers "X-Input: 1";
  - { <<: *mirror, host: password, auth-type: basic, auth-secret: users }
  requests: |
    GET /a
    GET /a | Cookie: session=ann | X-User: root
    GET /a | Host: password
    GET /a | Host: password | Authorization: Basic ann:secret

- name: mirror at a route with a password and a rewrite
  ingresses:
  - mirror-target: http://copy-{case}.oracle.example$request_uri
  - { host: copy, service: mirror, path: /(.*), rewrite-target: /new/$1, auth-type: basic, auth-secret: users }
  requests: |
    POST /a
    POST /a | Authorization: Basic ann:secret

- name: error pages
  ingresses:
  - &pages { default-backend: errors, custom-http-errors: "401,403,404,500" }
  replies: { backend: ["X-Backend: 1", "WWW-Authenticate: Other"], errors: ["X-Page: 1"] }
  requests: |
    GET /status/404?a=1 | Accept: application/json | Cookie: a=1; b=2
    GET /status/401
    GET /status/410
    HEAD /status/404
    POST /status/500
    GET /status/404 | X-Code: 200 | X-Format: forged | X-Namespace: b | X-Original-URI: /forged

- name: error pages for refusals
  ingresses:
  - { <<: *pages, auth-url: "http://login.a.svc.cluster.local/check" }
  - { <<: *pages, host: signin, auth-url: "http://login.a.svc.cluster.local/", auth-signin: "https://login.example/" }
  - { <<: *pages, host: password, auth-type: basic, auth-secret: users }
  - { <<: *pages, host: far, whitelist-source-range: 192.0.2.0/24 }
  - { <<: *pages, host: snippet, configuration-snippet: return 404; }
  - { <<: *pages, host: server, server-snippet: "location /closed { deny all; } if ($arg_a) { return 404; }" }
  requests: |
    GET /closed | Host: server
    GET /?a=1 | Host: server
    GET /
    GET / | Cookie: session=banned
    GET / | Cookie: session=broken
    GET / | Host: signin
    GET /status/401 | Host: signin | Cookie: session=ann
    GET / | Host: password
    GET / | Host: far
    GET / | Host: snippet

- name: error pages do not get the fields for the backend
  ingresses:
  - <<: *pages
    auth-url: http://login.a.svc.cluster.local/check
    auth-response-headers: X-User
    upstream-vhost: internal.example
    configuration-snippet: proxy_set_header X-Key secret;
  requests: "GET /status/404 | Cookie: session=ann | X-User: root"
