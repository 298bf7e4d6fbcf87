# Shared session ticket keys, so that clients can resume sessions at any replica. The gateway creates the Secret with a
# first key. This CronJob adds a key every six hours and keeps three.
#
# Add this file to `resources` of the overlay that sets your image (docs/install.md), and set in the ConfigMap:
#
#   ssl-session-ticket-secret: portcullis/portcullis-session-tickets
#   create-session-ticket-secret: "true"
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portcullis-session-tickets
  namespace: portcullis
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portcullis-session-tickets
  namespace: portcullis
rules:
# RBAC cannot restrict `create` by name.
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [portcullis-session-tickets]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portcullis-session-tickets
  namespace: portcullis
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: portcullis-session-tickets }
subjects:
- { kind: ServiceAccount, name: portcullis-session-tickets, namespace: portcullis }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: portcullis-session-tickets
  namespace: portcullis
spec:
  schedule: "17 */6 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A Job that never ends, for example with a wrong image, would block all later rotations.
      activeDeadlineSeconds: 1800
      template:
        metadata:
          labels:
            app.kubernetes.io/name: portcullis-session-tickets
            # A sidecar would keep the Job from ending.
            sidecar.istio.io/inject: "false"
        spec:
          serviceAccountName: portcullis-session-tickets
          restartPolicy: Never
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            seccompProfile: { type: RuntimeDefault }
          containers:
          - name: rotate
            image: portcullis:0.8.0
            args: [tickets, rotate, --secret=$(POD_NAMESPACE)/portcullis-session-tickets, --keep=3]
            env:
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            resources:
              requests: { cpu: 10m, memory: 32Mi }
            securityContext:
              allowPrivilegeEscalation: false
              readOnlyRootFilesystem: true
              capabilities: { drop: [ALL] }
