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
