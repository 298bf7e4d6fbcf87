#!/usr/bin/env bash
# `proxy` with only a published port and a volume, as in docs/containers.md.
# shellcheck source=e2e/image/scenario.sh
source "$(dirname "$0")/../scenario.sh"

# start_proxy PODMAN_ARGUMENT…
start_proxy() {
  podman run --detach --name gateway --publish 127.0.0.1:8443:8443 --volume portcullis:/var/lib/portcullis "$@" \
    "$IMAGE" proxy app.localhost host.containers.internal:9000 >/dev/null
}

wait_for_site() {
  eventually "the site" prints "backend of app.localhost" get --cacert portcullis-ca.crt https://app.localhost:8443/
}

start_backend

step "the printed command copies the root certificate of the site"
start_proxy
eventually "the command" prints "podman cp" podman logs gateway
podman logs gateway 2>&1 | grep "podman cp" | bash -e
wait_for_site
prints app.localhost podman exec gateway portcullis hosts
stop_gateway

step "the next container has the same CA, and can buffer bodies in /tmp"
start_proxy --env PORTCULLIS_PROXY_REQUEST_BUFFERING=on
wait_for_site
prints "received 200000 bytes" upload --cacert portcullis-ca.crt https://app.localhost:8443/
stop_gateway

step "it serves a mounted folder"
mkdir dist
echo "the app" >dist/index.html
podman run --detach --name gateway --publish 127.0.0.1:8443:8443 --volume portcullis:/var/lib/portcullis \
  --volume "$PWD/dist:/srv:ro" "$IMAGE" proxy app.localhost /srv --fallback /index.html >/dev/null
eventually "the file" prints "the app" get --cacert portcullis-ca.crt https://app.localhost:8443/orders/7
stop_gateway

step "it starts without a volume, obeys --bind-address, and explains a local target"
podman run --detach --name gateway --network host "$IMAGE" proxy app.localhost 9000 --bind-address 127.0.0.1 >/dev/null
wait_until_ready
prints 127.0.0.1:8443 ss --listening --tcp --numeric
prints "A local target is inside this container" podman logs gateway
stop_gateway

step "a mounted folder of another user is reported with a repair that works"
mkdir state
podman run --rm --volume "$PWD/state:/var/lib/portcullis" "$IMAGE" proxy app.localhost 9000 2>refusal || true
prints "chown -R 65532" cat refusal
podman run --detach --name gateway --network host --volume "$PWD/state:/var/lib/portcullis:U" \
  "$IMAGE" proxy app.localhost 9000 >/dev/null
wait_until_ready
stop_gateway
