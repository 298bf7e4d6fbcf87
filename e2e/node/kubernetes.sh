#!/usr/bin/env bash
# To be sourced by process 1 of a host. The parts of Kubernetes, for this suite and for e2e/multinode.
set -euo pipefail
[ $$ = 1 ] || { echo "use run.sh" >&2; exit 1; }
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
suite=$PWD state=/run/node
# The address of the API server and of CoreDNS.
ip=10.99.0.1
export PATH=$state/bin:$TOOLS/bin:$PATH HOME=$state TMPDIR=$state/tmp KUBECONFIG=$state/admin.conf

isolate_files() {
  # Kubernetes and containerd have fixed paths in these folders.
  for folder in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 tmpfs $folder; done
  for path in "$here" "$TOOLS" "$ARCHIVE" "$HELM"; do
    [ -e "$path" ] || { echo "the node cannot read $path: move it out of /run, /var/lib and /var/log" >&2; exit 1; }
  done
  mkdir -p $state/{bin,cni,pki,tmp}
  ln -s "$HELM" $state/bin/helm
  cd $state

  replace /etc/hosts "127.0.0.1 localhost"$'\n'"$ip $(hostname)"
  replace_resolver
}

replace_resolver() {
  # A link into /run, as systemd-resolved has, has no target here.
  resolver=$(realpath -m /etc/resolv.conf)
  [[ $resolver != /run/* ]] || install -D /dev/null "$resolver"
  replace /etc/resolv.conf "nameserver $ip"
}

# Mounts the cgroups in $CGROUPS as the roots of their hierarchies, and protects the settings of the machine.
isolate_kernel() {
  staging=$(mktemp -d)
  while read -r name cgroup; do mount --mkdir --bind "$cgroup" "$staging/$name"; done <<<"$CGROUPS"
  umount --recursive --lazy /sys/fs/cgroup
  mount -t sysfs sysfs /sys
  mount -o remount,bind,ro /sys
  mount -t tmpfs tmpfs /sys/fs/cgroup
  for cgroup in "$staging"/*; do mount --mkdir --move "$cgroup" "/sys/fs/cgroup/${cgroup##*/}"; done

  # The kubelet would write these sysctls, which apply to the whole machine. It gets files with the values it expects.
  for folder in /proc/sys/{fs,kernel,vm}; do mount --bind -o ro "$folder" "$folder"; done
  for setting in vm/{overcommit_memory=1,panic_on_oom=0} kernel/{panic=10,panic_on_oops=1} \
    kernel/keys/{root_maxkeys=1000000,root_maxbytes=25000000}; do
    replace "/proc/sys/${setting%=*}" "${setting#*=}"
  done
  # For volumes. The peer groups are new, because unshare has made all mounts private.
  mount --make-rshared /
}

# replace FILE TEXT
replace() {
  file=$(mktemp)
  echo "$2" >"$file"
  chmod 644 "$file"
  mount --bind "$file" "$1"
}

# certificate NAME SUBJECT [OPTION…]
certificate() {
  openssl ecparam -name prime256v1 -genkey -noout -out "pki/$1.key"
  openssl req -x509 -days 7 -key "pki/$1.key" -subj "$2" -out "pki/$1.crt" "${@:3}"
}

# create_credentials NODE…
create_credentials() {
  certificate ca /CN=cluster
  leaf=(-CA pki/ca.crt -CAkey pki/ca.key -addext basicConstraints=CA:FALSE)
  certificate api /CN=api "${leaf[@]}" -addext "subjectAltName=IP:$ip,IP:10.96.0.1,DNS:kubernetes.default.svc"
  certificate admin /O=system:masters/CN=admin "${leaf[@]}"
  for node in "$@"; do certificate "$node" "/O=system:nodes/CN=system:node:$node" "${leaf[@]}"; done
  openssl genrsa -out pki/accounts.key 2048
  for user in admin "$@"; do
    sed "s/USER/$user/g" "$here/config/kubeconfig.yaml" | install -m 600 /dev/stdin "$user.conf"
  done
}

start() { "$@" >"/var/log/$1.log" 2>&1 </dev/null & }

# await WHAT COMMAND…
await() {
  end=$((SECONDS + DEADLINE))
  until "${@:2}" >/var/log/await.log 2>&1; do
    if [ $SECONDS -gt $end ]; then
      tail -n 8 /var/log/*.log >&2
      echo "waited $DEADLINE s for $1" >&2
      exit 1
    fi
    sleep 0.3
  done
}

# start_api_server SERVICE_RANGES
start_api_server() {
  start etcd --data-dir /var/lib/etcd --listen-client-urls http://127.0.0.1:2379 \
    --advertise-client-urls http://127.0.0.1:2379
  start kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $ip --bind-address $ip \
    --service-cluster-ip-range "$1" --tls-cert-file pki/api.crt --tls-private-key-file pki/api.key \
    --client-ca-file pki/ca.crt --authorization-mode Node,RBAC --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file pki/accounts.key --service-account-signing-key-file pki/accounts.key \
    --kubelet-client-certificate pki/admin.crt --kubelet-client-key pki/admin.key \
    --kubelet-preferred-address-types InternalIP --enable-admission-plugins OwnerReferencesPermissionEnforcement
}

await_api_server() {
  await "the API server" curl --fail --silent --show-error --cacert pki/ca.crt https://$ip:6443/readyz
}

# import NAME USER PROGRAM [ARGUMENT…]
import() { "$PYTHON" -B "$here/image.py" "$@" | ctr --namespace k8s.io images import - >/dev/null; }

# Imports the image for the current chart and for the old one.
import_portcullis() {
  version=$(sed -n 's/^appVersion: //p' "$here/../../config/helm/portcullis/Chart.yaml")
  image=registry.example.com/portcullis:$version
  ctr --namespace k8s.io images import --index-name "$image" "$ARCHIVE" >/dev/null
  ctr --namespace k8s.io images tag "$image" registry.example.com/portcullis:0.1.0 >/dev/null
}

# Installs the program of the imported image, also as the plugin of kubectl. Other hosts do not see the mount.
install_portcullis() {
  mkdir image
  ctr --namespace k8s.io images mount "$image" $state/image >/dev/null
  cp image/usr/bin/portcullis bin/portcullis
  ln -s portcullis bin/kubectl-portcullis
}

# start_runtime POD_RANGE…
start_runtime() {
  ln -s "$TOOLS/cni" cni/bin
  ranges=$(printf '[{ "subnet": "%s" }],' "$@")
  sed "s|\"RANGES\"|${ranges%,}|" "$here/config/pods.conflist" >cni/pods.conflist
  start containerd --config "$here/config/containerd.toml"
  await containerd ctr version
  import registry.example.com/pause:1 65535 "$TOOLS/bin/busybox" sleep 2147483647
  import registry.example.com/shop:1 0 "$TOOLS/bin/shop" serve
  import_portcullis
}

start_controllers() {
  start kube-controller-manager --kubeconfig admin.conf --leader-elect=false --secure-port 0 --root-ca-file pki/ca.crt \
    --service-account-private-key-file pki/accounts.key --flex-volume-plugin-dir /var/lib/kubelet/volume-plugins
  start kube-scheduler --kubeconfig admin.conf --leader-elect=false --secure-port 0
  start coredns -conf "$here/config/Corefile"
}

# start_node ADDRESSES POD_RANGES_OF_THE_CLUSTER
start_node() {
  # A higher limit of open files requires CAP_SYS_RESOURCE.
  start kubelet --config "$here/config/kubelet.yaml" --kubeconfig "$(hostname).conf" --node-ip "$1" \
    --max-open-files "$(ulimit -Hn)"
  # Without --conntrack-max-per-core 0, it would set the size of the machine's table.
  start kube-proxy --kubeconfig admin.conf --proxy-mode iptables --cluster-cidr "$2" --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
}

await_node() { await "$1" kubectl wait --for=condition=Ready "node/$1"; }

# run_suite COMMAND…
run_suite() {
  await "the controller manager" kubectl get serviceaccount/default configmap/kube-root-ca.crt
  echo "$(kubelet --version) with Helm $(helm version --short) is ready after $SECONDS s" >&2
  cd "$suite"
  # Not with exec, because process 1 must collect the orphans of containerd.
  PYTHONPATH=$here "$@"
}
