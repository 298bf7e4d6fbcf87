apiVersion: v1
kind: Config
current-context: node
contexts:
- name: node
  context: { cluster: node, user: USER }
clusters:
- name: node
  cluster: { server: "https://10.99.0.1:6443", certificate-authority: /run/node/pki/ca.crt }
users:
- name: USER
  user: { client-certificate: /run/node/pki/USER.crt, client-key: /run/node/pki/USER.key }
