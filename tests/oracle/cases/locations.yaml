- name: a location of the server forwards without the annotations
  ingresses:
  - auth-type: basic
    auth-secret: users
    server-snippet: |
      location /open/ { auth_basic off; auth_request off; proxy_pass http://backend.a.svc.cluster.local; }
      location /cut/ { proxy_pass http://backend.a.svc.cluster.local/v1/; add_header X-Cut 1; }
      location = /exact { proxy_set_header Host $host; proxy_pass http://backend.b.svc.cluster.local/other; }
      location ~ ^/group/(?<first>\w+)/(.*)$ { proxy_pass http://backend.a.svc.cluster.local/$2/$first$is_args$args; }
      location /break { rewrite ^/break/(.*)$ /$1 break; proxy_pass http://backend.a.svc.cluster.local; }
      location /last { rewrite ^/last/(.*)$ /$1 last; }
      location /small { client_max_body_size 2; proxy_pass http://backend.a.svc.cluster.local; }
      location /constant { set $to backend.a.svc.cluster.local; proxy_pass http://$to; }
      location /none { }
  requests: |
    GET /
    GET /open/a?b
    POST /open/a
    GET /cut/a%20b?c
    GET /exact?a
    GET /group/a/b/c?d
    GET /break/a?b
    GET /last/cut/a
    GET /last/a
    POST /small
    GET /constant/a?b
    GET /none

- name: address rules in the locations of a server
  ingresses:
  - server-snippet: |
      deny all;
      location /inherits { proxy_pass http://backend.a.svc.cluster.local; }
      location /own { allow all; proxy_pass http://backend.a.svc.cluster.local; }
      location /none { }
      location /outer {
        allow all;
        add_header X-Outer 1;
        default_type text/plain;
        location /outer/denied { deny all; }
        location ~ \.txt$ { default_type text/plain; return 200 inner; }
        location /outer/added { add_header X-Inner 1; proxy_pass http://backend.a.svc.cluster.local; }
        return 200 outer;
      }
  requests: |
    GET /
    GET /inherits
    GET /own
    GET /none
    GET /outer/a
    GET /outer/denied
    GET /outer/a.txt
    GET /outer/added

- name: a rewrite of a route leads to a location of the server
  ingresses:
  - server-snippet: location /admin { deny all; }
    configuration-snippet: rewrite ^/alias/(.*)$ /$1 last;
  requests: |
    GET /alias/admin
    GET /alias/a

- name: locations in a route inherit its password
  ingresses:
  - auth-type: basic
    auth-secret: users
    whitelist-source-range: 127.0.0.0/8
    configuration-snippet: |
      add_header X-Route 1;
      if ($arg_stop) { return 418; }
      location /metrics { deny all; }
      location /none { }
      location /inherits { proxy_pass http://backend.a.svc.cluster.local; }
      location /open { auth_basic off; proxy_pass http://backend.a.svc.cluster.local; }
      location /any { satisfy any; allow all; proxy_pass http://backend.a.svc.cluster.local; }
      location ~* \.css$ { auth_basic off; expires max; add_header X-Style 1; proxy_pass http://backend.a.svc.cluster.local; }
  requests: |
    GET /
    GET / | Authorization: Basic ann:secret
    GET /metrics | Authorization: Basic ann:secret
    GET /none
    GET /none | Authorization: Basic ann:secret
    GET /inherits
    GET /inherits?stop=1 | Authorization: Basic ann:secret
    GET /open | Authorization: Basic ann:wrong
    GET /any
    GET /a.CSS

- name: a location without auth_request passes on no identity of the client
  ingresses:
  - auth-url: http://login.a.svc.cluster.local/check
    auth-response-headers: X-User
    configuration-snippet: |
      location /open { auth_request off; proxy_pass http://backend.a.svc.cluster.local; }
      location /closed { proxy_pass http://backend.a.svc.cluster.local; }
  requests: |
    GET /open | X-User: root
    GET /closed | X-User: root
    GET /closed | X-User: root | Cookie: session=ann

- name: limit_except
  ingresses:
  - configuration-snippet: limit_except GET post { deny all; }
    server-snippet: location /own { limit_except POST { deny all; } return 204; }
  - path: /local
    configuration-snippet: limit_except POST { allow 192.0.2.0/24; deny all; }
  requests: |
    GET /
    HEAD /
    POST /
    DELETE /
    GET /own
    POST /own
    GET /local

- name: proxy_pass in an if
  ingresses:
  - configuration-snippet: if ($http_x_other) { proxy_pass http://errors.b.svc.cluster.local; }
  requests: |
    GET /a?b
    GET /a?b | X-Other: 1

- name: look-ahead in locations, conditions and rewrites
  ingresses:
  - server-snippet: |
      default_type text/plain;
      rewrite ^/old/(?!kept)(.*) /new/$1 last;
      if ($arg_mode ~ ^(?!read).) { return 403; }
      location ~ /\.(?!well-known) { deny all; }
      location ~* ^/users/(?!me$)(?<who>\w+) { return 200 "user $who"; }
  requests: |
    GET /.git/config
    GET /%2egit
    GET /.well-known/a
    GET /old/a
    GET /old/kept
    GET /?mode=read
    GET /?mode=write
    GET /users/ann
    GET /users/ME
    GET /users/me%0A

- name: try_files finds no file
  ingresses:
  - server-snippet: |
      location /updater { try_files $uri $uri/ =404; index index.php; }
      location /denied { try_files $uri =404; deny all; }
  requests: |
    GET /
    GET /updater/a
    GET /denied

- name: directives that repeat a default
  ingresses:
  - server-snippet: |
      autoindex off; merge_slashes on; satisfy all; mirror off; ssi off; root html; index index.html;
      ssl_early_data off; ssl_reject_handshake off; recursive_error_pages off; disable_symlinks off;
    configuration-snippet: |
      proxy_pass_request_headers on; proxy_pass_request_body on; proxy_force_ranges off; proxy_store off;
      proxy_limit_rate 0; limit_rate 0; if_modified_since exact; auth_delay 0s; gunzip off; aio off; satisfy all;
  requests: |
    GET /a//b | X-Own: 1
    POST /form
