apiVersion: apps/v1
kind: Deployment
metadata:
  name: portcullis
  namespace: portcullis
spec:
  replicas: 2
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: portcullis
  strategy:
    # Starts a new pod before it stops an old one.
    rollingUpdate: { maxSurge: 1, maxUnavailable: 0 }
  template:
    metadata:
      labels:
        app.kubernetes.io/name: portcullis
      annotations:
        # A volume on disk would keep the cluster autoscaler from removing the node.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: request-buffers
    spec:
      serviceAccountName: portcullis
      # Must exceed the sum of the preStop delay and the setting worker-shutdown-timeout (240 s).
      terminationGracePeriodSeconds: 270
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      # Without matchLabelKeys, the old pods would count during a rollout, and all new pods could land on one node.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: { matchLabels: { app.kubernetes.io/name: portcullis } }
        matchLabelKeys: [pod-template-hash]
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
        labelSelector: { matchLabels: { app.kubernetes.io/name: portcullis } }
        matchLabelKeys: [pod-template-hash]
      containers:
      - name: portcullis
        image: portcullis
        args:
        - serve
        - --source=kubernetes
        - --configmap=$(POD_NAMESPACE)/portcullis
        - --publish-service=$(POD_NAMESPACE)/portcullis
        # For probes and Prometheus.
        - "--admin-bind-address=::"
        - --admin-local-only
        - --state-dir=/var/lib/portcullis
        env:
        - name: POD_NAME
          valueFrom: { fieldRef: { fieldPath: metadata.name } }
        - name: POD_NAMESPACE
          valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
        - { name: TMPDIR, value: /var/cache/portcullis }
        ports:
        - { name: http, containerPort: 8080 }
        - { name: https, containerPort: 8443 }
        - { name: admin, containerPort: 10254 }
        readinessProbe:
          httpGet: { path: /readyz, port: admin }
          periodSeconds: 5
        livenessProbe:
          httpGet: { path: /healthz, port: admin }
          periodSeconds: 10
          failureThreshold: 5
        lifecycle:
          preStop:
            # Keeps serving until load balancers have removed the pod.
            sleep: { seconds: 15 }
        resources:
          requests: { cpu: 100m, memory: 128Mi }
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          # Ports above 1023 do not require NET_BIND_SERVICE.
          capabilities: { drop: [ALL] }
        volumeMounts:
        - { name: state, mountPath: /var/lib/portcullis }
        - { name: request-buffers, mountPath: /var/cache/portcullis }
      volumes:
      # OCSP staples and cached objects for a restarted container. In memory, because they contain private keys.
      - name: state
        emptyDir: { medium: Memory, sizeLimit: 128Mi }
      # The setting request-buffer-limit bounds its size.
      - name: request-buffers
        emptyDir: {}
