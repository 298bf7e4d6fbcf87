#!/usr/bin/env bash
# Runs a control plane in the foreground: etcd, kube-apiserver with RBAC, and the controllers for Deployments, EndpointSlices,
# namespaces and garbage collection. There is no kubelet, so Pods never start.
#
#   start.sh [DIR]     prints "ready KUBECONFIG" when it is ready. DIR contains logs and data. Default: a temporary
#                      folder
#
# There is no kube-proxy, so ClusterIPs do not work, and EndpointSlices do not allow loopback addresses. To create local
# addresses for endpoints:
#   unshare --net bash -c 'ip link set lo up; ip route add local 10.77.0.0/16 dev lo; exec …/start.sh'
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
if [ $# -gt 0 ]; then dir=$1; else dir=$(mktemp -d) && trap 'rm -rf "$dir"' EXIT; fi
"$here/init.sh" "$dir"

pids=()
stop() { # In order: an API server that loses its etcd first may never end.
    trap - INT TERM
    for ((i = ${#pids[@]} - 1; i >= 0; i--)); do
        kill "${pids[i]}" 2>/dev/null || continue
        for _ in $(seq 100); do kill -0 "${pids[i]}" 2>/dev/null || break; sleep 0.1; done
        kill -KILL "${pids[i]}" 2>/dev/null || true
    done
    exit "${1:-0}"
}
trap 'stop 0' INT TERM
fail() { tail -n 20 "$dir"/{etcd,kube-*}.log >&2 || true; echo "error: $1" >&2; stop 1; }
run() { "$dir/$1.sh" > "$dir/$1.log" 2>&1 & pids+=($!); }

run etcd
run kube-apiserver
# Each start of kubectl would take CPU time from the API server.
server=$(grep -o 'https://[0-9.:]*' "$dir/admin.kubeconfig")
until curl -sf -o /dev/null --max-time 5 --noproxy '*' \
    --cacert "$dir/ca.crt" --cert "$dir/admin.crt" --key "$dir/admin.key" "$server/readyz"; do
    for pid in "${pids[@]}"; do kill -0 "$pid" 2>/dev/null || fail "a part of the control plane exited"; done
    [ "$SECONDS" -lt 120 ] || fail "not ready after two minutes"
    sleep 0.1
done
[ ! -x "$dir/kube-controller-manager.sh" ] || run kube-controller-manager
echo "ready $(realpath "$dir")/admin.kubeconfig"
wait -n "${pids[@]}" || true
fail "a part of the control plane exited"
