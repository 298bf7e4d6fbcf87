- name: sub_filter, once and always
  ingresses:
  - configuration-snippet: |
      sub_filter_types text/x-backend text/x-errors;
      sub_filter ACK "<$host>";
      sub_filter e "";
      sub_filter dx y;
  - path: /once
    service: errors
    configuration-snippet: sub_filter_types *; sub_filter r R; sub_filter $arg_a -;
  - path: /always
    service: errors
    configuration-snippet: sub_filter_types *; sub_filter r R; sub_filter_once off;
  - path: /html
    configuration-snippet: sub_filter back front;
  - path: /modified
    configuration-snippet: sub_filter_types *; sub_filter back front; sub_filter_last_modified on;
  replies:
    backend: ['ETag: "a"', "Last-Modified: Sun, 06 Nov 1994 08:49:37 GMT"]
  requests: |
    GET /
    HEAD /
    GET /status/404
    GET /once
    GET /once?a=S
    GET /always
    GET /html
    GET /modified

- name: sub_filter of a server
  ingresses:
  - server-snippet: |
      sub_filter_types *;
      sub_filter back front;
      location = /own { default_type text/plain; return 200 "back back"; }
  - path: /replaced
    configuration-snippet: sub_filter end start;
  - path: /always
    configuration-snippet: sub_filter_once off;
  requests: |
    GET /
    GET /own
    GET /replaced
    GET /always

- name: gzip for a client that does not accept it, and gzip off
  ingresses:
  - server-snippet: gzip on; gzip_vary on; gzip_types text/x-backend; gzip_min_length 1; gzip_comp_level 5;
  - path: /off
    configuration-snippet: gzip off;
  - path: /short
    configuration-snippet: gzip_min_length 1k;
  requests: |
    GET /
    GET /off | Accept-Encoding: gzip
    GET /short | Accept-Encoding: gzip

- name: expires
  ingresses:
  - server-snippet: expires 1h30m;
  - {path: /max, configuration-snippet: "expires max; add_header Cache-Control public;"}
  - {path: /epoch, configuration-snippet: expires epoch;}
  - {path: /past, configuration-snippet: expires -1;}
  - {path: /zero, configuration-snippet: expires 0;}
  - {path: /off, configuration-snippet: expires off;}
  - {path: /if, configuration-snippet: "if ($uri ~ \\.css$) { expires 1y; }"}
  replies:
    backend: ["Cache-Control: private", "Cache-Control: no-store"]
  requests: |
    GET /
    GET /status/404
    GET /max
    GET /epoch
    GET /past
    GET /zero
    GET /off
    GET /if/a.css
    GET /if/a.html

- name: cookies and redirects of the backend
  ingresses:
  - server-snippet: proxy_cookie_flags ~ secure samesite=lax;
  - path: /own
    configuration-snippet: |
      proxy_cookie_flags A httponly nosecure;
      proxy_cookie_flags ~^[ab]$ nosamesite nohttponly;
  - {path: /off, configuration-snippet: proxy_cookie_flags off;}
  - path: /replaced
    configuration-snippet: |
      proxy_cookie_flags off;
      proxy_cookie_path / /app/;
      proxy_cookie_domain inner.test $host;
      proxy_redirect http://inner.test/ https://$host/app/;
      proxy_hide_header X-Hidden;
  replies:
    backend:
    - "Set-Cookie: a=1; Path=/; secure"
    - "Set-Cookie: b=2; SameSite=None; HttpOnly"
    - "Set-Cookie: c=3; Domain=inner.test"
    - "Location: http://inner.test/next"
    - "X-Hidden: 1"
  requests: |
    GET /
    GET /own
    GET /off
    GET /replaced

- name: directives of a server that change nothing for a small request
  ingresses:
  - server-snippet: |
      server_tokens off;
      client_max_body_size 0;
      client_body_timeout 60s;
      large_client_header_buffers 4 32k;
      keepalive_timeout 75s;
      proxy_buffer_size 8k; proxy_buffers 4 8k;
      proxy_connect_timeout 5s; proxy_read_timeout 1h; proxy_send_timeout 1h;
      grpc_read_timeout 1h; grpc_set_header X-Grpc 1;
      proxy_ssl_name inner.test; proxy_ssl_server_name on; proxy_ssl_verify off; proxy_ssl_verify_depth 2;
      proxy_ssl_protocols TLSv1.2 TLSv1.3; proxy_ssl_ciphers HIGH; proxy_ssl_session_reuse on;
      ssl_verify_client off; ssl_verify_depth 2;
      auth_basic off; auth_request off;
    configuration-snippet: grpc_set_header X-Grpc 2;
  requests: |
    GET /
    POST /
