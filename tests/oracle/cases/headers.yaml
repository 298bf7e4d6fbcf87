- name: no annotations
  ingresses: [{}]
  replies:
    backend: ["Server: backend", "X-Twice: 1", "X-Twice: 2", "Cache-Control: no-store"]
  requests: |
    GET /
    HEAD /
    POST /status/404
    GET / | X-Forwarded-For: 192.0.2.1 | X-Forwarded-Host: other.example | X-Forwarded-Proto: ftp | X-Real-IP: 192.0.2.1
    GET / | X-Original-Forwarded-For: 192.0.2.1 | X-Forwarded-Port: 1 | X-Scheme: ftp | Proxy: other.example
    GET / | X-Request-ID: abc | X-Empty: | X-Twice: 1 | X-Twice: 2

- name: upgrades
  ingresses: [{}]
  requests: |
    GET / | Connection: upgrade | Upgrade: websocket
    GET / | Connection: upgrade | Upgrade: TLS/1.0
    GET / | Connection: upgrade | Upgrade: h2c

- name: proxy_set_header
  ingresses:
  - configuration-snippet: |
      proxy_set_header X-Fixed one;
      proxy_set_header X-Removed "";
      proxy_set_header X-Computed $http_x_source;
  requests: |
    GET / | X-Source: 1
    GET / | X-Fixed: a | X-Fixed: b | X-Removed: c | X-Computed: d | X_Computed: e

- name: proxy_set_header for a field that is already set
  ingresses:
  - configuration-snippet: |
      proxy_set_header X-Forwarded-Proto https;
      proxy_set_header X-Twice 1;
      proxy_set_header X-Twice 2;
  requests: GET /

- name: response rules on each kind of response
  ingresses:
  - &rules
    custom-headers: "X-Custom: 1"
    configuration-snippet: |
      add_header X-Added 1;
      add_header X-Always 1 always;
      more_set_headers "X-Set: 1";
      more_clear_headers X-Cleared;
      proxy_hide_header X-Hidden;
      if ($arg_return) { return 410; }
  - { <<: *rules, host: moved, permanent-redirect: "https://new.example$request_uri" }
  - { <<: *rules, host: away, temporal-redirect: "https://new.example/" }
  - { <<: *rules, host: secure, force-ssl-redirect: "true" }
  - { <<: *rules, host: root, app-root: /start }
  - { <<: *rules, host: far, whitelist-source-range: 192.0.2.0/24 }
  - { <<: *rules, host: password, auth-type: basic, auth-secret: users }
  - { <<: *rules, host: login, auth-url: "http://login.a.svc.cluster.local/" }
  - { <<: *rules, host: signin, auth-url: "http://login.a.svc.cluster.local/", auth-signin: "https://login.example/" }
  - { <<: *rules, host: pages, default-backend: errors, custom-http-errors: "404" }
  replies:
    backend: ["X-Added: 0", "X-Set: 0", "X-Custom: 0", "X-Cleared: 0", "X-Hidden: 0"]
  requests: |
    GET /
    GET /status/302
    GET /status/403
    GET /status/500
    GET /?return=1
    GET /a?b | Host: moved
    GET / | Host: away
    GET /a | Host: secure
    GET /a/ | Host: secure
    GET / | Host: root
    GET / | Host: far
    GET / | Host: password
    GET / | Host: login
    GET / | Host: login | Cookie: session=broken
    GET / | Host: signin
    GET /status/404 | Host: pages

- name: response rules of the server and of the route
  ingresses:
  - server-snippet: |
      add_header X-Server 1 always;
      more_set_headers "X-Both: server" "X-Outer: 1";
      location = /closed { deny all; }
      location = /text { add_header X-Inner 1; return 200 "text"; }
      if ($arg_return) { return 302 /elsewhere; }
  - { path: /own, configuration-snippet: 'add_header X-Route 1; more_set_headers "X-Both: route";' }
  - { path: /login, auth-url: "http://login.a.svc.cluster.local/" }
  requests: |
    GET /
    GET /own
    GET /closed
    GET /text
    GET /own?return=1
    GET /login | Cookie: session=ann

- name: response rules in conditions
  ingresses:
  - configuration-snippet: |
      add_header X-Outer 1;
      more_set_headers "X-Set: outer";
      if ($arg_a) { add_header X-A 1; more_set_headers "X-Set-A: 1"; }
      if ($arg_b) { add_header X-B 1; }
      if ($request_method = OPTIONS) { add_header X-Options 1; return 204; }
  requests: |
    GET /
    GET /?a=1
    GET /?a=1&b=1
    GET /?a=0
    OPTIONS /

- name: response rules with empty values
  ingresses:
  - configuration-snippet: |
      add_header X-Added $arg_missing;
      more_set_headers "X-Set: $arg_missing";
      more_set_headers "Set-Cookie: b=2";
  replies: { backend: ["X-Added: 0", "X-Set: 0", "Set-Cookie: a=1"] }
  requests: GET /

- name: add_header comes after the other response rules
  ingresses:
  - custom-headers: "X-Custom: set"
    server-snippet: 'more_set_headers "X-Server: set";'
    configuration-snippet: |
      add_header X-Custom added;
      add_header X-Server added;
      add_header X-Set added;
      add_header X-Cleared added;
      more_set_headers "X-Set: set";
      more_clear_headers X-Cleared;
  requests: GET /

- name: variables in custom-headers
  ingresses:
  - custom-headers: "X-Custom: $host"
  requests: GET /

- name: return comes before access control
  ingresses:
  - { whitelist-source-range: 192.0.2.0/24, configuration-snippet: 'if ($arg_a) { return 302 /a; }' }
  - { host: moved, auth-type: basic, auth-secret: users, permanent-redirect: "https://new.example/" }
  requests: |
    GET /
    GET /?a=1
    GET / | Host: moved

- name: unsupported directive
  ingresses:
  - configuration-snippet: root /srv;
  requests: GET /
  refused: { 1: ClosedWhenUnsupported }

- name: fields for some statuses and types
  ingresses:
  - configuration-snippet: |
      default_type text/css;
      more_set_headers -s '404 500' 'X-Failed: $status' 'X-Second: 1';
      more_set_headers 'X-Found: 1' -s 200;
      more_set_headers -t 'text/css text/xml' -s 200 'Content-Type: text/x-own' 'X-Style: 1';
      more_clear_headers -s 500 'X-Sec*';
      if ($uri = /style) { return 200 a; }
  requests: |
    GET /
    GET /status/404
    GET /status/500
    GET /style
