# Kubeconfigs, and what a server receives from a client that uses them. No error may contain "hunter2".
#
#   presents   the server's chain, from certificates.rs; default: server
#   server     the URL of the cluster
#   cluster    its other fields; default: certificate-authority: ca.crt
#   user       the fields of the user; default: token: hunter2
#   files      further files; `config` replaces the kubeconfig
#   list       KUBECONFIG; default: config
#   flags      flags of kubectl
#   kubectl    the credentials that kubectl sends, or "rejected" if it sends no request
#   ours       the same for this client, if it differs; docs/rules/operations.md lists the differences
#   error      a part of this client's error
#
# `expand` in tests.rs defines the words that start with $.

# Servers

a CA file:
  kubectl: hunter2
an inline CA:
  cluster: "certificate-authority-data: $BASE64(ca.crt)"
  kubectl: hunter2
base64 with line breaks:
  cluster: "certificate-authority-data: $WRAPPED(ca.crt)"
  kubectl: hunter2
a bundle with invalid blocks:
  files:
    ca.crt: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n-----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n$PEM(ca.crt)"
  kubectl: hunter2
a bundle with an expired CA:
  files:
    ca.crt: "$PEM(expired-ca.crt)$PEM(ca.crt)"
  kubectl: hunter2
an intermediate:
  presents: by-intermediate intermediate
  kubectl: hunter2
an intermediate as the root:
  presents: by-intermediate
  cluster: "certificate-authority: intermediate.crt"
  kubectl: hunter2
a root of version 1:
  presents: by-v1-ca
  cluster: "certificate-authority: v1-ca.crt"
  kubectl: hunter2
a root with a path length of 0:
  presents: by-last-ca
  cluster: "certificate-authority: last-ca.crt"
  kubectl: hunter2
tls-server-name:
  cluster: "certificate-authority: ca.crt, tls-server-name: api.test"
  kubectl: hunter2
a wrong name:
  cluster: "certificate-authority: ca.crt, tls-server-name: other.test"
  kubectl: rejected
  error: not valid for name
only a common name:
  presents: localhost
  cluster: "certificate-authority: ca.crt, tls-server-name: localhost"
  kubectl: rejected
  error: not valid for name
another CA:
  presents: by-other-ca other-ca
  kubectl: rejected
  error: UnknownIssuer
the system roots:
  cluster: ""
  kubectl: rejected
  error: UnknownIssuer
an empty CA file:
  files:
    ca.crt: ""
  kubectl: rejected
  error: has no certificate
a missing intermediate:
  presents: by-intermediate
  kubectl: rejected
  error: UnknownIssuer
an expired server:
  presents: expired
  kubectl: rejected
  error: Expired
an expired root:
  presents: by-expired-ca
  cluster: "certificate-authority: expired-ca.crt"
  kubectl: rejected
  error: UnknownIssuer
a root that is no CA:
  presents: by-leaf
  cluster: "certificate-authority: leaf.crt"
  kubectl: rejected
  error: UnknownIssuer
a root for clients:
  presents: by-client-ca
  cluster: "certificate-authority: client-ca.crt"
  kubectl: rejected
  error: UnknownIssuer
a root with an unknown critical extension:
  presents: by-critical-ca
  cluster: "certificate-authority: critical-ca.crt"
  kubectl: rejected
  error: UnknownIssuer
an intermediate without keyCertSign:
  presents: by-non-signer non-signer
  kubectl: rejected
  error: UnknownIssuer
a path that is too long for its root:
  presents: by-too-deep too-deep
  cluster: "certificate-authority: last-ca.crt"
  kubectl: rejected
  error: UnknownIssuer
a root without keyCertSign:
  presents: by-non-signer
  cluster: "certificate-authority: non-signer.crt"
  kubectl: rejected
  error: UnknownIssuer
a root for other names:
  presents: by-constrained-ca
  cluster: "certificate-authority: constrained-ca.crt"
  kubectl: rejected
  error: NameConstraint
no verification:
  presents: expired
  cluster: "insecure-skip-tls-verify: true"
  kubectl: hunter2
no verification of version 1:
  presents: v1
  cluster: "insecure-skip-tls-verify: true"
  kubectl: hunter2
no verification of a server without its key:
  presents: wrong-key
  cluster: "insecure-skip-tls-verify: true"
  kubectl: rejected
  error: BadSignature
no verification, but a CA:
  presents: self-signed
  cluster: "certificate-authority: ca.crt, insecure-skip-tls-verify: true"
  kubectl: rejected
  error: conflicts
a URL with a path:
  server: "https://$ADDRESS/k8s/clusters/a/"
  kubectl: hunter2
a URL with a password:
  server: "https://me:hunter2@$ADDRESS"
  cluster: ""
  kubectl: rejected
  error: UnknownIssuer
an invalid URL:
  server: "https://me:hunter2 @$ADDRESS"
  kubectl: rejected
  error: "`server`"

# Pinned server certificates

a pin:
  presents: server
  cluster: "certificate-authority: server.crt"
  kubectl: hunter2
a self-signed pin:
  presents: self-signed
  cluster: "certificate-authority: self-signed.crt"
  kubectl: hunter2
a pin that is a CA:
  presents: ca
  cluster: "certificate-authority: ca.crt"
  kubectl: hunter2
an expired pin:
  presents: expired
  cluster: "certificate-authority: expired.crt"
  kubectl: rejected
  error: Expired
a pin that is not valid yet:
  presents: future
  cluster: "certificate-authority: future.crt"
  kubectl: rejected
  error: NotValidYet
a pin for clients:
  presents: client
  cluster: "certificate-authority: client.crt"
  kubectl: rejected
  error: InvalidPurpose
a pin with an unknown critical extension:
  presents: critical
  cluster: "certificate-authority: critical.crt"
  kubectl: rejected
  error: CriticalExtension
a pin whose key the server lacks:
  presents: wrong-key
  cluster: "certificate-authority: wrong-key.crt"
  kubectl: rejected
  error: BadSignature
a pin for another name:
  cluster: "certificate-authority: server.crt, tls-server-name: other.test"
  kubectl: rejected
  error: not valid for name
a pin behind another leaf:
  presents: rsa server ca
  cluster: "certificate-authority: server.crt"
  kubectl: rejected
  error: UnknownIssuer

# Client certificates

version 1:
  user: "client-certificate: v1.crt, client-key: v1.key"
  kubectl: CN=v1
an expired client:
  user: "client-certificate: expired.crt, client-key: expired.key"
  kubectl: CN=expired
RSA in PKCS 8:
  user: "client-certificate: rsa.crt, client-key: rsa.key"
  kubectl: CN=rsa
RSA in PKCS 1:
  user: "client-certificate: rsa.crt, client-key: pkcs1.key"
  kubectl: CN=rsa
P-256 in SEC 1:
  user: "client-certificate: client.crt, client-key: sec1.key"
  kubectl: CN=client
P-384:
  user: "client-certificate: p384.crt, client-key: p384.key"
  kubectl: CN=p384
P-521:
  user: "client-certificate: p521.crt, client-key: p521.key"
  kubectl: CN=p521
Ed25519:
  user: "client-certificate: ed25519.crt, client-key: ed25519.key"
  kubectl: CN=ed25519
a key with the wrong label:
  user: "client-certificate: client.crt, client-key: mislabeled.key"
  kubectl: CN=client
inline version 1:
  user: "client-certificate-data: $BASE64(v1.crt), client-key-data: $WRAPPED(v1.key)"
  kubectl: CN=v1
a key after EC parameters:
  user: "client-certificate: client.crt, client-key: client.key"
  files:
    client.key: "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n$PEM(sec1.key)"
  kubectl: CN=client
one file with a chain and several keys:
  user: "client-certificate: all, client-key: all"
  files:
    all: "Bag Attributes\n$PEM(public.key)$PEM(client.key)$PEM(rsa.key)$PEM(client.crt)$PEM(ca.crt)"
  kubectl: CN=client CN=ca
a key without a certificate:
  user: "client-key: client.key, token: hunter2"
  kubectl: hunter2
a certificate without a key:
  user: "client-certificate: client.crt"
  kubectl: rejected
  error: no usable key
the key of another certificate:
  user: "client-certificate: v1.crt, client-key: client.key"
  kubectl: rejected
  error: does not match
an encrypted key:
  user: "client-certificate: client.crt, client-key: encrypted.key"
  kubectl: rejected
  error: no usable key
a malformed key:
  user: "client-certificate: client.crt, client-key: client.key"
  files:
    client.key: "-----BEGIN PRIVATE KEY----- hunter2\n"
  kubectl: rejected
  error: no usable key
a key in place of its path:
  user: "client-certificate: client.crt, client-key: hunter2.key"
  kubectl: rejected
  error: "`client-key` file"
a key that is not base64:
  user: "client-certificate: client.crt, client-key-data: hunter2!"
  kubectl: rejected
  error: "`client-key-data`"

# Tokens and passwords

a token file:
  user: "token: other, tokenFile: token"
  files:
    token: "hunter2\n"
  kubectl: hunter2
a token in place of its path:
  user: "tokenFile: hunter2"
  kubectl: rejected
  error: token file
a token with a line break:
  user: 'token: "hunter2\nx"'
  kubectl: rejected
  error: control character
a token of the wrong type:
  user: "token: [hunter2]"
  kubectl: rejected
  error: "invalid `users[0].user.token`"
a password:
  user: "username: me, password: hunter2"
  kubectl: "me:hunter2"
impersonation:
  user: "client-certificate: client.crt, client-key: client.key, as: other"
  kubectl: CN=client as other
the oidc provider:
  user: "auth-provider: {name: oidc, config: {idp-issuer-url: 'https://$ADDRESS', client-id: a, id-token: e30.eyJleHAiOjQxMDI0NDQ4MDB9.hunter2}}"
  kubectl: e30.eyJleHAiOjQxMDI0NDQ4MDB9.hunter2
a provider without a token:
  user: "auth-provider: {name: oidc, config: {client-secret: hunter2}}"
  kubectl: rejected
  error: "`auth-provider`"
a provider whose command fails:
  user: "auth-provider: {name: gcp, config: {cmd-path: grep, cmd-args: hunter2 /dev/null}}"
  kubectl: rejected
  error: "exit status: 1"

# Plugins

a token from a plugin:
  user: "$PLUGIN"
  files:
    output: '{$CREDENTIAL, "status": {"token": "hunter2"}}'
  kubectl: hunter2
version 1 from a plugin:
  user: "$PLUGIN"
  files:
    output: '{$CREDENTIAL, "status": {"clientCertificateData": $JSON(v1.crt), "clientKeyData": $JSON(v1.key)}}'
  kubectl: CN=v1
a certificate and a token from a plugin:
  user: "$PLUGIN"
  files:
    output: '{$CREDENTIAL, "status": {"clientCertificateData": $JSON(v1.crt), "clientKeyData": $JSON(v1.key), "token": "hunter2"}}'
  kubectl: CN=v1 hunter2
empty fields from a plugin:
  user: "$PLUGIN"
  files:
    output: '{$CREDENTIAL, "status": {"token": "hunter2", "clientCertificateData": "", "clientKeyData": ""}}'
  kubectl: hunter2
a plugin and a token:
  user: "$PLUGIN, token: hunter2"
  files:
    output: '{$CREDENTIAL, "status": {"token": "other"}}'
  kubectl: hunter2
a plugin and a certificate:
  user: "$PLUGIN, client-certificate: client.crt, client-key: client.key"
  files:
    output: '{$CREDENTIAL, "status": {"token": "hunter2"}}'
  kubectl: CN=client
a plugin with a relative path and null fields:
  user: "exec: {$VERSION, command: sub/sh, args: [-c, 'cat $FOLDER/output'], env: null, provideClusterInfo: null}"
  files:
    output: '{$CREDENTIAL, "status": {"token": "hunter2"}}'
  kubectl: hunter2
the input of a plugin:
  user: "exec: {$VERSION, command: sh, args: ['$FOLDER/login', ''], env: [{name: A, value: ''}], provideClusterInfo: true}"
  files:
    output: '{$CREDENTIAL, "status": {"token": "hunter2"}}'
    login: "[ $#${A-unset} = 1 ] && echo $KUBERNETES_EXEC_INFO | grep -F $BASE64(ca.crt) | grep -q interactive.:false && cat $FOLDER/output"
  kubectl: hunter2
a plugin that fails:
  user: "exec: {$VERSION, command: sh, args: [-c, 'echo hunter2; exit 3'], env: [{name: A, value: hunter2}]}"
  kubectl: rejected
  error: "the credential plugin sh failed (exit status: 3)"
a command line as the command:
  user: "exec: {$VERSION, command: cloud-login --secret hunter2}"
  kubectl: rejected
  error: cannot start the credential plugin cloud-login
arguments of the wrong type:
  user: "exec: {$VERSION, command: cat, args: hunter2}"
  kubectl: rejected
  error: "invalid `users[0].user.exec.args`"
truncated output:
  user: "$PLUGIN"
  files:
    output: '{"status": {"token": "hunter2"'
  kubectl: rejected
  error: cat returned invalid JSON
a bare token as output:
  user: "$PLUGIN"
  files:
    output: hunter2
  kubectl: rejected
  error: no ExecCredential
an invalid expiry:
  user: "$PLUGIN"
  files:
    output: '{$CREDENTIAL, "status": {"token": "hunter2", "expirationTimestamp": "hunter2"}}'
  kubectl: rejected
  error: "`expirationTimestamp`"

# Proxies

a pin and version 1 through an HTTP proxy:
  cluster: "certificate-authority: server.crt, proxy-url: 'http://me:hunter2%21@$ADDRESS'"
  user: "client-certificate: v1.crt, client-key: v1.key"
  kubectl: "me:hunter2! CN=v1"
an HTTPS proxy:
  cluster: "certificate-authority: ca.crt, proxy-url: 'https://me:hunter2%21@$ADDRESS'"
  kubectl: "me:hunter2! hunter2"
a SOCKS proxy:
  cluster: "certificate-authority: ca.crt, proxy-url: 'socks5://me:hunter2%21@$ADDRESS'"
  kubectl: "me:hunter2! hunter2"
an untrusted proxy:
  cluster: "certificate-authority: other-ca.crt, proxy-url: 'https://me:hunter2%21@$ADDRESS'"
  kubectl: rejected
  error: UnknownIssuer
an untrusted server behind a proxy:
  cluster: "certificate-authority: other-ca.crt, proxy-url: 'http://me:hunter2%21@$ADDRESS'"
  kubectl: rejected
  error: UnknownIssuer
an unknown proxy scheme:
  cluster: "certificate-authority: ca.crt, proxy-url: 'ftp://me:hunter2%21@$ADDRESS'"
  kubectl: rejected
  error: "`proxy-url`"

# Files

empty fields:
  cluster: "certificate-authority: ca.crt, certificate-authority-data: '', tls-server-name: '', proxy-url: ''"
  user: "client-certificate: client.crt, client-key: client.key, client-key-data: '', token: '', tokenFile: '', as: '', exec: null"
  kubectl: CN=client
unknown fields and extensions:
  cluster: "certificate-authority: ca.crt, other: 1, extensions: [{name: a, extension: null}]"
  kubectl: hunter2
a duplicate key:
  user: "token: other, token: hunter2"
  kubectl: hunter2
a boolean of YAML 1.1:
  cluster: "insecure-skip-tls-verify: yes"
  kubectl: hunter2
a merge key:
  user: "other: &base {token: hunter2}, <<: *base"
  kubectl: hunter2
a byte-order mark:
  files:
    config: "\ufeff$CLUSTERS\n$USERS\n$CONTEXTS"
  kubectl: hunter2
JSON with tabs:
  list: "first:config"
  files:
    first: "{\n\t\"kind\":\t\"Config\",\n\t\"apiVersion\":\"v1\"\n}"
  kubectl: hunter2
incomplete entries that are not used:
  files:
    config: "$CLUSTERS\n- {name: a}\n$USERS\n- {name: '', user: {auth-provider: {name: gcp, config: null}}}\n$CONTEXTS\n- {name: a, context: {cluster: '', user: ''}}"
  kubectl: hunter2
no users:
  server: "http://$ADDRESS"
  files:
    config: "$CLUSTERS\n$CONTEXTS"
  kubectl: anonymous
a list with missing and empty files:
  list: "missing:empty:comment:config:config"
  files:
    empty: ""
    comment: "# nothing"
  kubectl: hunter2
a list that starts with null sections:
  list: "first:config"
  files:
    first: "{clusters: null, users: null, contexts: null, preferences: {}, current-context: ''}"
  kubectl: hunter2
the first entry of a list, with its own folder:
  list: "sub/first:config"
  files:
    sub/first: "users: [{name: u, user: {client-certificate: ../v1.crt, client-key: ../v1.key}}]"
  kubectl: CN=v1
a later entry that skips verification:
  cluster: "insecure-skip-tls-verify: true"
  list: "first:config"
  files:
    first: "clusters: [{name: c, cluster: {server: 'https://$ADDRESS'}}]"
  kubectl: rejected
  error: UnknownIssuer
invalid YAML:
  user: "token: hunter2 ]"
  kubectl: rejected
  error: "config is not valid YAML (line 4)"
a token that reads as an alias:
  user: "token: *hunter2"
  kubectl: rejected
  error: not valid YAML
no context:
  files:
    config: "$CLUSTERS\n$USERS"
  kubectl: rejected
  error: names a server

# Kubeconfigs as distributions and clouds write them. A script plays each plugin.

EKS:
  files:
    config: |
      apiVersion: v1
      clusters:
      - cluster:
          certificate-authority-data: $BASE64(ca.crt)
          server: https://$ADDRESS
        name: arn:aws:eks:eu-west-1:111122223333:cluster/shop
      contexts:
      - context:
          cluster: arn:aws:eks:eu-west-1:111122223333:cluster/shop
          user: arn:aws:eks:eu-west-1:111122223333:cluster/shop
        name: arn:aws:eks:eu-west-1:111122223333:cluster/shop
      current-context: arn:aws:eks:eu-west-1:111122223333:cluster/shop
      kind: Config
      preferences: {}
      users:
      - name: arn:aws:eks:eu-west-1:111122223333:cluster/shop
        user:
          exec:
            apiVersion: client.authentication.k8s.io/v1beta1
            args: [$FOLDER/aws, --region, eu-west-1, eks, get-token, --cluster-name, shop, --output, json]
            command: sh
            env:
            - name: AWS_PROFILE
              value: production
            interactiveMode: IfAvailable
            provideClusterInfo: false
    aws: |
      [ "$AWS_PROFILE $4" = "production get-token" ] &&
      echo '{$CREDENTIAL, "spec": {}, "status": {"expirationTimestamp": "2999-01-01T00:14:00Z", "token": "k8s-aws-v1.hunter2"}}'
  kubectl: k8s-aws-v1.hunter2
GKE:
  files:
    config: |
      apiVersion: v1
      clusters:
      - cluster:
          certificate-authority-data: $BASE64(ca.crt)
          server: https://$ADDRESS
        name: gke_shop_europe-west1_main
      contexts:
      - context:
          cluster: gke_shop_europe-west1_main
          user: gke_shop_europe-west1_main
        name: gke_shop_europe-west1_main
      current-context: gke_shop_europe-west1_main
      kind: Config
      preferences: {}
      users:
      - name: gke_shop_europe-west1_main
        user:
          exec:
            apiVersion: client.authentication.k8s.io/v1beta1
            args: [$FOLDER/gke-gcloud-auth-plugin]
            command: sh
            env: null
            installHint: Install gke-gcloud-auth-plugin for use with kubectl by following
              the documentation
            provideClusterInfo: true
      - name: gke_shop_europe-west1_old
        user:
          auth-provider:
            config: null
            name: gcp
    gke-gcloud-auth-plugin: |
      echo '{$CREDENTIAL, "spec": {"interactive": false}, "status": {"expirationTimestamp": "2999-01-01T01:00:00Z", "token": "ya29.hunter2"}}'
  kubectl: ya29.hunter2
AKS with a local account:
  cluster: "certificate-authority-data: $BASE64(ca.crt)"
  user: "client-certificate-data: $BASE64(rsa.crt), client-key-data: $BASE64(pkcs1.key), token: hunter2"
  kubectl: CN=rsa hunter2
AKS with Entra ID:
  files:
    config: |
      $CLUSTERS
      $CONTEXTS
      users:
      - name: u
        user:
          exec:
            apiVersion: client.authentication.k8s.io/v1beta1
            args:
            - $FOLDER/kubelogin
            - get-token
            - --server-id
            - 6dae42f8-4368-4678-94ff-3960e28e3630
            - --login
            - devicecode
            command: sh
            env: null
            installHint: |2

              kubelogin is not installed which is required to connect to AAD enabled cluster.
            provideClusterInfo: false
    kubelogin: |
      [ $3 = 6dae42f8-4368-4678-94ff-3960e28e3630 ] &&
      echo '{$CREDENTIAL, "spec": {"interactive": false}, "status": {"expirationTimestamp": "2999-01-01T01:00:00Z", "token": "hunter2"}}'
  kubectl: hunter2
k3s:
  cluster: "certificate-authority-data: $BASE64(ca.crt)"
  user: "client-certificate-data: $BASE64(k3s.crt), client-key-data: $BASE64(sec1.key)"
  kubectl: CN=client CN=ca
kind:
  cluster: "certificate-authority-data: $BASE64(ca.crt)"
  user: "client-certificate-data: $BASE64(rsa.crt), client-key-data: $BASE64(pkcs1.key)"
  kubectl: CN=rsa
Rancher:
  files:
    config: |
      apiVersion: v1
      kind: Config
      clusters:
      - name: "shop"
        cluster:
          server: "https://$ADDRESS/k8s/clusters/c-m-4x7k2p9q"
          certificate-authority-data: $FOLDED(ca.crt)

      users:
      - name: "shop"
        user:
          token: "kubeconfig-user-8f2lq:hunter2"


      contexts:
      - name: "shop"
        context:
          user: "shop"
          cluster: "shop"

      current-context: "shop"
  kubectl: kubeconfig-user-8f2lq:hunter2
OpenShift:
  files:
    config: |
      apiVersion: v1
      clusters:
      - cluster:
          certificate-authority-data: $BASE64(ca.crt)
          server: https://$ADDRESS
        name: api-shop-example-com:6443
      contexts:
      - context:
          cluster: api-shop-example-com:6443
          namespace: default
          user: kube:admin/api-shop-example-com:6443
        name: default/api-shop-example-com:6443/kube:admin
      current-context: default/api-shop-example-com:6443/kube:admin
      kind: Config
      preferences: {}
      users:
      - name: developer/api-shop-example-com:6443
        user: {}
      - name: kube:admin/api-shop-example-com:6443
        user:
          token: sha256~hunter2
  kubectl: sha256~hunter2

# Flags

flags in place of a context:
  files:
    config: "$CLUSTERS\n$USERS"
  flags:
    cluster: c
    user: u
  kubectl: hunter2
flags in place of a file:
  list: missing
  flags:
    server: "https://$ADDRESS"
    token: hunter2
    certificate-authority: "$FOLDER/server.crt"
  kubectl: hunter2
an unknown context:
  flags:
    context: other
  kubectl: rejected
  error: 'no context "other"'
a flag that skips verification:
  presents: self-signed
  flags:
    insecure-skip-tls-verify: "true"
  kubectl: hunter2
a flag that restores verification:
  cluster: "insecure-skip-tls-verify: true"
  flags:
    certificate-authority: "$FOLDER/other-ca.crt"
  kubectl: rejected
  error: UnknownIssuer
a flag that resets tls-server-name:
  cluster: "certificate-authority: ca.crt, tls-server-name: other.test"
  flags:
    server: "https://$ADDRESS"
  kubectl: hunter2

# Differences

a server that is a CA and not pinned:
  presents: intermediate
  kubectl: hunter2
  ours: rejected
a token over plain HTTP:
  server: "http://$ADDRESS"
  kubectl: anonymous
  ours: hunter2
a user without credentials:
  user: ""
  kubectl: rejected
  ours: anonymous
both a file and inline data:
  cluster: "certificate-authority: other-ca.crt, certificate-authority-data: $BASE64(ca.crt)"
  kubectl: rejected
  ours: hunter2
a token flag and a certificate:
  user: "client-certificate: client.crt, client-key: client.key"
  flags:
    token: hunter2
  kubectl: CN=client hunter2
  ours: hunter2
a URL without a scheme:
  server: "$ADDRESS"
  kubectl: anonymous
  ours: rejected
  error: "`server`"
a malformed entry that is not used:
  files:
    config: "$CLUSTERS\n$USERS\n$CONTEXTS\n- {name: a, context: {}}"
  kubectl: hunter2
  ours: rejected
  error: "invalid `contexts[1].context`"
