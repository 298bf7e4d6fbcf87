- name: map and geo
  ingresses:
  - configuration-snippet: |
      proxy_set_header X-Values "<$looked_up> <$site> <$is_local> <$network>";
      if ($is_private) { return 403; }
  requests: |
    GET /
    GET /?key=AB
    GET /?key=ax
    GET /?key=Ax
    GET /?key=bcd
    GET / | X-Name: shop.example
    GET / | X-Name: a.b.EU.shop.example
    GET / | X-Name: www.other.example
    GET / | X-Address: 192.0.2.1
    GET / | X-Address: 192.0.2.200
    GET / | X-Address: 2001:db8::1
    GET /private/a
    GET /%70rivate/a

- name: limit_req
  ingresses:
  - configuration-snippet: |
      limit_req zone=clients burst=1 nodelay;
      limit_req_status 429;
      if ($arg_early) { return 204; }
  requests: |
    GET / | X-Client: a
    GET / | X-Client: a
    GET / | X-Client: a
    GET /?early=1 | X-Client: a
    GET / | X-Client: b
    GET /
    GET /
    GET /

- name: error_page with named locations
  ingresses:
  - server-snippet: |
      error_page 403 = @away;
      error_page 410 @text;
      error_page 451 =200 @text;
      error_page 402 =301 https://pay.example/;
      location @away { return 302 https://help.example$request_uri; }
      location @text { default_type text/plain; return 200 "gone from $host"; }
    configuration-snippet: |
      if ($arg_a) { return 403; }
      if ($arg_b) { return 410; }
      if ($arg_c) { return 451; }
      if ($arg_d) { return 402; }
  requests: |
    GET /?a=1
    GET /?b=1
    GET /?c=1
    GET /?d=1
    GET /status/403

- name: further forms of headers-more
  ingresses:
  - configuration-snippet: |
      more_set_headers 'Referrer-Policy no-referrer' 'X-Link https://a.example/';
      if ($http_destination ~ ^https(.+)) { set $plain http$1; more_set_input_headers "Destination: $plain"; }
  requests: |
    GET / | Destination: https://dav.example/b
    GET / | Destination: /b

- name: groups of the path in a snippet
  ingresses:
  - use-regex: "true"
    path: /api/((?!internal).*)
    configuration-snippet: |
      set $name $1;
      if ($name = secret) { return 403; }
      proxy_set_header X-Name $name;
  requests: |
    GET /api/public
    GET /api/secret
    GET /api/internal

- name: geoip2
  ingresses:
  - configuration-snippet: |
      proxy_set_header X-Values "<$city> <$latitude> <$metro> <$region> <$subregion> <$is_anonymous> <$whole> <$own_city>";
      set $refusal "$arg_check$is_banned";
      if ($refusal = y1) { return 403; }
  requests: |
    GET / | X-Address: 192.0.2.1
    GET / | X-Address: 192.0.2.200
    GET / | X-Address: 2001:db8::1
    GET / | X-Address: nothing
    GET /?check=y | X-Address: 192.0.2.1
    GET /?check=y | X-Address: 192.0.2.200

- name: a dry run of limit_req
  ingresses:
  - configuration-snippet: |
      limit_req zone=clients;
      limit_req_dry_run on;
  requests: |
    GET / | X-Client: dry
    GET / | X-Client: dry

- name: error_page with a location of the other snippet
  ingresses:
  - server-snippet: |
      location @closed { add_header Retry-After 60 always; default_type text/plain; return 503 "closed"; }
      location @moved { rewrite ^/(.*) https://new.example/$1 permanent; }
    configuration-snippet: |
      error_page 418 = @closed;
      error_page 410 = @moved;
      if ($arg_a) { return 418; }
      if ($arg_b) { return 410; }
  requests: |
    GET /
    GET /?a=1
    GET /page?b=1

- name: limit_req of an inner block
  ingresses:
  - server-snippet: limit_req zone=clients;
    configuration-snippet: limit_req_dry_run on;
  requests: |
    GET / | X-Client: inner
    GET / | X-Client: inner

- name: the headers of a named location
  ingresses:
  - server-snippet: |
      add_header X-Level server always;
      location @denied { default_type text/plain; return 403 "denied"; }
      location @old { rewrite ^/old /new redirect; }
    configuration-snippet: |
      add_header X-Level route always;
      more_set_headers "X-Route: 1";
      error_page 418 = @denied;
      error_page 410 = @old;
      if ($arg_a) { return 418; }
      if ($arg_b) { return 410; }
  requests: |
    GET /?a=1
    GET /old?b=1
    GET /other?b=1
