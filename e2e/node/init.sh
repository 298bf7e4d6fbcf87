#!/usr/bin/env bash
# Process 1 of the node: starts Kubernetes, runs the command in its arguments, and exits. Started by run.sh.
set -euo pipefail
# shellcheck source=e2e/node/kubernetes.sh
source ./kubernetes.sh

# The node and one outside client, without a default route.
create_network() {
  ip link set lo up
  ip netns add client
  ip link add eth0 type veth peer name eth0 netns client
  ip address add $ip/24 dev eth0
  ip link set eth0 up
  # The API server reaches webhooks through the addresses of Services.
  ip route add 10.96.0.0/16 dev eth0
  echo 1 >/proc/sys/net/ipv4/ip_forward
  ip -n client address add 10.99.0.2/24 dev eth0
  ip -n client link set eth0 up
  ip -n client route add 10.98.0.1 via $ip
}

# The part of a cloud: assigns an address to each Service of type LoadBalancer. kube-proxy then serves that address.
load_balancer() {
  fields='{.metadata.namespace} {.metadata.name} {.spec.type} {.status.loadBalancer.ingress}{"\n"}'
  while true; do
    kubectl get services -A --watch -o "jsonpath=$fields" | while read -r namespace name type address; do
      [ "$type$address" != LoadBalancer ] || kubectl -n "$namespace" patch service "$name" --subresource status \
        --patch '{"status": {"loadBalancer": {"ingress": [{"ip": "10.98.0.1"}]}}}' || true
    done || sleep 1
  done
}

hostname node1
isolate_files
isolate_kernel
create_network
create_credentials node1
start_api_server 10.96.0.0/16
start_runtime 10.244.0.0/22
install_portcullis
await_api_server
start_controllers
start_node $ip 10.244.0.0/22
start load_balancer
await_node node1
run_suite "$@"
