- name: variables of the route and the connection
  ingresses:
  - configuration-snippet: |
      proxy_set_header X-Route "$namespace/$ingress_name/$service_name:$service_port";
      proxy_set_header X-Line "$request, $server_protocol, $pass_port, $realip_remote_addr, <$proxy_protocol_addr>";
      proxy_set_header X-Tls "<$ssl_server_name> <$ssl_client_verify> <$ssl_client_s_dn> <$connection_upgrade>";
      proxy_set_header X-Early "$status <$upstream_addr> <$upstream_status> $body_bytes_sent ${literal_dollar}";
      proxy_set_header X-Id $req_id;
      add_header X-Id $request_id;
  requests: |
    GET /a?b
    GET / | X-Request-ID: abc

- name: variables of the response
  ingresses:
  - configuration-snippet: |
      proxy_hide_header X-Inner;
      add_header X-Late "$status/$upstream_status/$upstream_http_x_inner/$upstream_cookie_a/$host" always;
      more_set_headers "X-Type: <$sent_http_content_type> <$upstream_cache_status>";
  replies:
    backend: ["X-Inner: 1", "Set-Cookie: a=2; Path=/"]
  requests: |
    GET /
    GET /status/404

- name: set $args and named groups
  ingresses:
  - configuration-snippet: |
      if ($arg_drop) { set $args ""; }
      if ($arg_add ~ ^(?<letter>[a-z])) { set $args "$args&letter=$letter"; }
      rewrite ^/old/(?<rest>.*)$ /new/$rest break;
  requests: |
    GET /a?drop=1
    GET /a?add=xyz
    GET /old/a?add=xyz

- name: own variables in annotations
  ingresses:
  - auth-url: http://login.a.svc.cluster.local/check/$team?method=$request_method&id=$http_x_id
    auth-signin: https://login.example/start?team=$team&tries=$tries&rd=a
    auth-proxy-set-headers: "X-Team: $team"
    auth-snippet: auth_request_set $tries $upstream_http_x_tries;
    upstream-vhost: $team.inner.test
    configuration-snippet: |
      set $team "t$http_x_id";
      auth_request_set $token "$upstream_status-$upstream_http_x_user";
      proxy_set_header Authorization "Bearer $token";
  - path: /moved/(.*)
    host: other
    rewrite-target: /$namespace/$1?host=$host
    x-forwarded-prefix: /$service_name
  - {host: third, permanent-redirect: "https://new.example/$namespace?from=$remote_addr"}
  replies:
    login: ["X-Tries: 2"]
  requests: |
    GET / | X-Id: 1
    GET / | X-Id: 1 | Cookie: session=ann
    GET /moved/a | Host: other
    GET / | Host: third

- name: auth-snippet answers in place of the service
  ingresses:
  - auth-url: http://login.a.svc.cluster.local/check
    auth-response-headers: X-User
    auth-snippet: |
      if ($request_uri ~ ^/public) { return 200; }
      if ($uri ~ ^/never) { return 200; }
      if ($arg_never) { return 200; }
      if ($request_method = DELETE) { return 403; }
      set $kind "$request_method!";
      proxy_set_header X-Kind $kind;
  requests: |
    GET /public | X-User: root
    GET /never?never=1
    DELETE / | Cookie: session=ann
    GET / | Cookie: session=ann

- name: each operator of if, and the fields of the client
  ingresses:
  - configuration-snippet: |
      more_clear_input_headers X-Secret;
      if ($arg_a != "") { return 401; }
      if ($uri !~ ^/[a-z]*$) { return 402; }
      if ($uri !~* ^/[A-M]*$) { return 403; }
      if ($http_x_stop) { break; }
      if ($uri ~* ^/B) { return 404; }
  requests: |
    GET /?a=1
    GET /1
    GET /z
    GET /b
    GET /b | X-Stop: 1 | X-Secret: 1

- name: variables of the response in replacements
  ingresses:
  - configuration-snippet: |
      add_header X-Added 2;
      sub_filter_types *;
      sub_filter backend "$status/$upstream_http_x_inner/$sent_http_x_added";
  replies:
    backend: ["X-Inner: 1"]
  requests: |
    GET /

- name: variables after X-Accel-Redirect
  ingresses:
  - configuration-snippet: set $mine kept;
    server-snippet: |
      location /files/ {
        internal;
        set $first "$upstream_http_x_own/$status/$upstream_status/$mine";
        proxy_set_header X-Set $first;
        proxy_set_header X-Direct $upstream_http_x_own;
        add_header X-Late "$upstream_http_x_own/$upstream_status";
        proxy_pass http://mirror.a.svc.cluster.local;
      }
  replies:
    backend: ["X-Own: first"]
    mirror: ["X-Own: second"]
  requests: |
    GET /accel/files/a

- name: variables of services that do not respond
  ingresses:
  - auth-url: http://login.a.svc.cluster.local/check
    auth-snippet: if ($request_uri ~ ^/own) { return 200; }
    configuration-snippet: |
      set $login unset;
      auth_request_set $login "$status/$upstream_status";
      add_header X-Late "<$login> <$upstream_status>" always;
  requests: |
    GET / | X-Silent: login
    GET /own
    GET /own | X-Silent: backend

- name: variables of return
  ingresses:
  - configuration-snippet: |
      default_type text/plain;
      add_header X-Length $sent_http_content_length;
      set $before $status;
      return 201 "$before/$status";
  - { path: /moved, configuration-snippet: "return 307 https://new.example/$status;" }
  - { path: /rewritten, configuration-snippet: "rewrite ^ https://new.example/$status;" }
  requests: |
    GET /
    HEAD /
    GET /moved
    GET /rewritten

- name: return after X-Accel-Redirect
  ingresses:
  - server-snippet: |
      location /text { internal; default_type text/plain; return 200 "$status/$upstream_status"; }
      location /empty { internal; return 200; }
      location /refused { internal; return 403 no; }
  replies:
    backend: ["Cache-Control: private"]
  requests: |
    GET /accel/text
    GET /accel/empty
    GET /accel/refused

- name: fields of the response with underscores
  ingresses:
  - configuration-snippet: add_header X-Late "$upstream_http_x_a/$sent_http_x_a/$upstream_http_x_b";
  replies:
    backend: ["X_A: 1", "X-B: 2", "X_B: 3"]
  requests: |
    GET /

- name: a path in Location
  ingresses:
  - &replaced { proxy-redirect-from: /inner/, proxy-redirect-to: /application/ }
  - { <<: *replaced, path: /relative, relative-redirects: "true" }
  - { <<: *replaced, path: /other, proxy-redirect-from: /other/ }
  - path: /read
    configuration-snippet: |
      proxy_redirect /inner/ /application/;
      add_header X-Late "$upstream_http_location $sent_http_location";
  - { path: /set, custom-headers: "Location: /set" }
  replies:
    backend: ["Location: /inner/a", "Refresh: 1; url=/inner/b"]
  requests: |
    GET /status/302
    GET /relative/status/302
    GET /other/status/302
    GET /read/status/302
    GET /set/status/302

- name: a variable for a field that is replaced
  ingresses:
  - configuration-snippet: |
      proxy_redirect /inner/ /outer/;
      add_header X-Replaced $upstream_http_location;
  replies:
    backend: ["Location: /inner/a"]
  requests: |
    GET /status/302

- name: proxy_hide_header removes only fields of the backend that are not passed
  ingresses:
  - server-snippet: proxy_pass_header X-Accel-Expires;
    enable-cors: "true"
    configuration-snippet: |
      proxy_hide_header X-Accel-Expires;
      proxy_hide_header Access-Control-Allow-Origin;
      proxy_hide_header Strict-Transport-Security;
  replies:
    backend: ["X-Accel-Expires: 1", "Access-Control-Allow-Origin: https://other.example"]
  requests: |
    GET / | Origin: https://shop.example

- name: hidden fields at two levels
  ingresses:
  - { server-snippet: proxy_hide_header X-One;, configuration-snippet: proxy_hide_header X-Two; }
  - { path: /inherited }
  replies:
    backend: ["X-One: 1", "X-Two: 2"]
  requests: |
    GET /
    GET /inherited

- name: a guest with a variable of the owner
  ingresses:
  - server-snippet: set $team shop;
  - { namespace: b, path: /blog, configuration-snippet: 'set $team "<$team>"; add_header X-Team $team;' }
  requests: |
    GET /blog

- name: a redirect of a guest below deny
  ingresses:
  - server-snippet: deny all;
  - { namespace: b, path: /blog, permanent-redirect: "https://blog.example/" }
  requests: |
    GET /blog
