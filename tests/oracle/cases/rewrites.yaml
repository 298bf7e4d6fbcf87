- name: rewrite appends the query
  ingresses:
  - configuration-snippet: |
      rewrite ^/keep/(.*)$ /new/$1 break;
      rewrite ^/drop/(.*)$ /new/$1? break;
      rewrite ^/add/(.*)$ /new?id=$1 break;
      rewrite ^/only/(.*)$ /new?id=$1? break;
      rewrite ^/twice$ /new?$args break;
      rewrite ^/bare/(.*)$ /new?$1 break;
      rewrite ^/login$ /new?next=$request_uri break;
      rewrite ^/moved/(.*)$ /new/$1 permanent;
      rewrite ^/away/(.*)$ https://new.example/?id=$1;
  requests: |
    GET /keep/orders.wsdl?wsdl
    GET /keep/a?a
    GET /keep/a?b=%20%26+
    GET /drop/a?b
    GET /add/1?id=1
    GET /add/1?1
    GET /only/1?b
    GET /twice?a=1
    GET /twice
    GET /bare/
    GET /bare/?a
    GET /login?a=1
    GET /moved/orders.wsdl?wsdl
    GET /away/1?id=1

- name: rewrite matches the decoded path
  ingresses:
  - configuration-snippet: |
      rewrite "^/price list$" /prices break;
      rewrite ^/café$ /cafe break;
      rewrite ^/a%20b$ /literal break;
      rewrite ^/mail/(\w+)@(\w+)$ /users/$2/$1 break;
      rewrite ^/one/([^/]+)$ /segment/$1 break;
      rewrite ^/two/(.)(.)$ /bytes/$2/$1 break;
      rewrite ^/rate/(\d+)%$ /percent/$1 break;
      rewrite ^/why\?$ /question break;
      rewrite ^/first/(.*)$ /second/$1;
      rewrite "^/second/a b(.*)$" /third$1 break;
  requests: |
    GET /price%20list
    GET /caf%C3%A9
    GET /caf%c3%a9?a
    GET /a%20b
    GET /a%2520b
    GET /mail/ann%40shop
    GET /one/a%2Fb
    GET /one/%2Fa
    GET /two/%25%3F
    GET /two/%C3%A9
    GET /rate/5%25
    GET /why%3F
    GET /price%20list%0A
    GET /first/a%20b%2520%3F

- name: rewrite escapes its captures
  ingresses:
  - configuration-snippet: |
      rewrite ^/path/([^!]*)$ /new/$1 break;
      rewrite ^/query/([^!]*)$ /new?q=$1 break;
      rewrite ^/moved/([^!]*)$ /new/$1 permanent;
      rewrite ^/search/([^!]*)$ https://new.example/?q=$1 redirect;
  requests: |
    GET /path/a%20b%C3%A9%FF%22%23%25%26%2B%3B%3D%3F%5C%7C
    GET /path/a%20HTTP/1.1%0D%0AX-Forged:%201%0D%0A%0D%0A
    GET /path/%252e%252e/a
    GET /query/a%20b%C3%A9%FF%22%23%25%26%2B%3B%3D%3F%5C%7C%2F%3A
    GET /query/a%20HTTP/1.1%0D%0AX-Forged:%201%0D%0A%0D%0A
    GET /query/a+b&c;d?e
    GET /query/a&b=c;d
    GET /query/a&b?c=%20+
    GET /moved/a%20b%C3%A9%FF%22%23%25%26%2B%3B%3D%7C%2F%3A
    GET /moved/a%0D%0ASet-Cookie:%20a=1
    GET /moved/a+b?c=%2F
    GET /search/a%20b%C3%A9%26%2B%3B%3D%3F%2F%0D%0A
    GET /search/a+b&c
    GET /search/a&b

- name: rewrite to the target of the client keeps its escapes
  ingresses:
  - server-snippet: |
      location /raw/ {
        rewrite ^ $request_uri;
        rewrite ^/raw(/.*) $1 break;
        proxy_pass http://backend.a.svc.cluster.local$uri;
      }
  requests: |
    GET /raw/a%2Fb%20c
    GET /raw/a%2Fb?c=d

- name: rewrite and other directives capture from the decoded path
  ingresses:
  - configuration-snippet: |
      rewrite ^/rewrite/(.*)$ /new break;
      rewrite ^/whole/ /new$uri break;
      if ($uri ~ "^/if/.(\w+)$") { set $seen $1; }
      proxy_set_header X-Group "<$1>";
    server-snippet: |
      location /outer/ {
        location ~ ^/outer/.(\w+)$ { return 200 "<$1>"; }
        location ~ "^/outer/a b/(.*)$" { rewrite "^/outer/a b/(.*)$" /new/$1 redirect; }
      }
  - path: /rule/(.*)
    host: other
    use-regex: "true"
    configuration-snippet: proxy_set_header X-Group "<$1>";
  requests: |
    GET /rewrite/a%20b%40c
    GET /whole/a%20b%C3%A9%25%3F
    GET /if/%25ab
    GET /outer/%3Fab
    GET /outer/a%20b/c%20d?d
    GET /rule/a%20b%40c | Host: other

- name: rewrite with a colon in a class before a look-ahead
  ingresses:
  - configuration-snippet: rewrite ^/([^:]+):(?!latest)(.*)$ /images/$1/$2 break;
  requests: |
    GET /shop:1.2
    GET /shop:latest

- name: rewrite removes a final slash that is escaped
  ingresses:
  - server-snippet: rewrite ^(/.+)/$ $1 permanent;
  requests: |
    GET /api/queues/%2F
    GET /admin%2F
