#!/usr/bin/env bash
# The arguments of config/kubernetes, with the token of its Service Account and a real API server.
# shellcheck source=e2e/image/scenario.sh
source "$(dirname "$0")/../scenario.sh"

plane=$CARGO_TARGET_DIR/controlplane/bin
[ -x "$plane/kube-apiserver" ] || fail "needs a control plane: cargo xtask build controlplane"

kubectl() {
  "$plane/kubectl" --kubeconfig plane/admin.kubeconfig "$@"
}

# Writes the files that the kubelet mounts in each pod.
write_account() {
  mkdir account
  kubectl --namespace portcullis create token portcullis >account/token
  cp plane/ca.crt account
  printf portcullis >account/namespace
  chown -R 65532:65532 account
  chmod 600 account/token
}

"$root/e2e/tools/controlplane/start.sh" "$work/plane" >plane.log 2>&1 &
eventually "the API server" grep ^ready plane.log
write_certificate
kubectl apply --kustomize "$root/config/kubernetes" >/dev/null
kubectl create secret tls site --cert manifests/site.crt --key manifests/site.key >/dev/null
kubectl create ingress site --class=portcullis --rule="a.example.test/*=none:80,tls=site" >/dev/null
write_account

step "it serves the certificate of a Secret"
mapfile -t arguments < <(kubectl --namespace portcullis get deployment portcullis --output json |
  jq --raw-output '.spec.template.spec.containers[0].args[] | sub("[$][(]POD_NAMESPACE[)]"; "portcullis")')
server=$(kubectl config view --output 'jsonpath={.clusters[0].cluster.server}')
start_like_a_pod --volume "$work/account:/var/run/secrets/kubernetes.io/serviceaccount:ro" \
  --env KUBERNETES_SERVICE_HOST=127.0.0.1 --env "KUBERNETES_SERVICE_PORT=${server##*:}" \
  --env POD_NAME=portcullis-0 --env POD_NAMESPACE=portcullis "$IMAGE" "${arguments[@]}"
wait_until_ready
expect "the status without a backend" 503 "$(status_of --cacert manifests/site.crt https://a.example.test:8443/)"
prints example.test podman exec gateway portcullis certs
stop_gateway
