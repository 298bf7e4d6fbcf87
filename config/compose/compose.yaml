# Two applications behind Portcullis, with certificates from its local CA (docs/containers.md):
#
#   docker compose up --detach
#   docker compose cp gateway:/var/lib/portcullis/local-ca/ca.crt portcullis-ca.crt
#   curl --cacert portcullis-ca.crt https://shop.localhost:8443/
name: portcullis-example

services:
  gateway:
    image: portcullis:0.8.0
    # Compose compiles the image if it does not exist yet.
    pull_policy: never
    build:
      context: ../..
      dockerfile: Containerfile
      args: { PROFILE: release }
    # Each host name is followed by its target, which is a service of this file and its port.
    command: proxy shop.localhost shop:3000 blog.localhost blog:4000
    # Redirects name the gateway's own HTTPS port, so keep the same number on both sides.
    ports:
      - 127.0.0.1:8080:8080
      - 127.0.0.1:8443:8443
    # The volume keeps the local CA, so you import its root certificate only once.
    volumes:
      - state:/var/lib/portcullis
    depends_on: [shop, blog]

  # Replace these two with your applications. They need no published port.
  shop:
    image: docker.io/library/busybox:stable
    command: sh -c "echo 'This is the shop.' >/tmp/index.html && exec httpd -f -p 3000 -h /tmp"
    # As process 1, httpd ignores SIGTERM.
    stop_signal: SIGKILL

  blog:
    image: docker.io/library/busybox:stable
    command: sh -c "echo 'This is the blog.' >/tmp/index.html && exec httpd -f -p 4000 -h /tmp"
    stop_signal: SIGKILL

volumes:
  state:
