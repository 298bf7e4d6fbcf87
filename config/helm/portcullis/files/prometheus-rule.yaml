# Generated from config/kubernetes/optional/prometheus-rule.yaml by `cargo xtask generate copies`. Do not edit.
# Alerts for the Prometheus Operator. Without it, use the content of spec as a rule file.
# If the target has a label namespace, Prometheus renames that of the object to exported_namespace.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: portcullis
  namespace: portcullis
spec:
  groups:
  - name: portcullis
    rules:
    - alert: PortcullisHostFails
      # Five of the last ten minutes. Unlike `for`, this does not start again with a new reason or a new pod.
      # A scanner can cause two of the reasons, so they do not count while any replica has a working client.
      # A replica whose handshakes fail has sent its 2xx over plain HTTP.
      expr: |
        max by (host, reason) (max_over_time(portcullis_host_failing[3m]))
          and on (host) count_over_time(max by (host) (portcullis_host_failing)[10m:30s]) > 10
        unless on (host, reason) (max_over_time(portcullis_host_failing{reason=~"HandshakesFail|ServerErrors"}[3m])
          and on (host) (rate(nginx_ingress_controller_requests{status=~"2.."}[5m]) > 0
            unless on (host, instance, pod) max_over_time(portcullis_host_failing{reason="HandshakesFail"}[3m])))
      labels: { severity: critical }
      annotations:
        summary: "Host {{ $labels.host }} fails its clients ({{ $labels.reason }})"
        description: "For the cause and the fix, run `portcullis problems`."
    - alert: PortcullisPortFails
      expr: |
        max by (port, transport, reason) (max_over_time(portcullis_port_failing[3m]))
          and on (port, transport) count_over_time(max by (port, transport) (portcullis_port_failing)[10m:30s]) > 10
      labels: { severity: critical }
      annotations:
        summary: "{{ $labels.transport }} port {{ $labels.port }} fails its clients ({{ $labels.reason }})"
        description: "For the cause and the fix, run `portcullis problems`."
    - alert: PortcullisCertificateExpires
      # The last quarter of the lifetime, and at most 10 days. ACME clients renew when a third is left.
      expr: |
        min by (host, namespace, exported_namespace, secret_name) (
          min by (host, namespace, exported_namespace, secret_name, identifier) (nginx_ingress_controller_ssl_expire_time_seconds) - time()
            < max by (host, namespace, exported_namespace, secret_name, identifier) (clamp_max(portcullis_certificate_lifetime_seconds / 4, 10 * 86400))
        ) >= 0
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "The certificate of {{ $labels.host }} expires in {{ $value | humanizeDuration }}"
        description: "Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }} should have been renewed already."
    - alert: PortcullisCertificateExpired
      expr: min by (host, namespace, exported_namespace, secret_name) (nginx_ingress_controller_ssl_expire_time_seconds) - time() < 0
      labels: { severity: critical }
      annotations:
        summary: "The certificate of {{ $labels.host }} has expired"
        description: "Clients reject the certificate in Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }}."
    - alert: PortcullisIntermediateExpires
      expr: |
        min by (namespace, exported_namespace, secret_name) (portcullis_certificate_intermediate_expire_time_seconds - time()
          < clamp_max(portcullis_certificate_lifetime_seconds / 4, 10 * 86400))
      labels: { severity: warning }
      annotations:
        summary: "A CA certificate in Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }} expires before its leaf"
        description: "Clients then reject the chain. Replace it with the current one of the CA."
    - alert: PortcullisCertificateHeld
      expr: max by (namespace, exported_namespace, secret_name, reason) (portcullis_certificate_held)
      for: 5m
      labels: { severity: critical }
      annotations:
        summary: "The renewal of Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }} is held ({{ $labels.reason }})"
        description: "The previous certificate is served until it expires. Run `portcullis problems`."
    - alert: PortcullisCertificateNotKept
      expr: max by (namespace, exported_namespace, secret_name, fallback) (portcullis_certificate_not_kept)
      for: 5m
      labels: { severity: critical }
      annotations:
        summary: "A new pod would not serve the {{ $labels.fallback }} certificate of Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }}"
        description: "Repair the Secret before the next rollout. Run `portcullis problems`."
    - alert: PortcullisRenewalMissed
      expr: min by (host) (nginx_ingress_controller_ssl_expire_time_seconds{secret_name=~"spare:.+"})
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "The certificate of {{ $labels.host }} was not renewed: clients get a spare that is valid until {{ $value | humanizeTimestamp }}"
        description: "Repair the tool that renews it. Run `portcullis problems`."
    - alert: PortcullisCertificateNotIssued
      expr: max(portcullis_issuance_names{state=~"failed|limited|impossible"}) > 0
      for: 30m
      labels: { severity: warning }
      annotations:
        summary: "ACME or the local CA does not issue a certificate that is due"
        description: "Run `portcullis problems`, and `portcullis certs NAME` for one name."
    - alert: PortcullisAcmeAskFails
      expr: sum by (result) (increase(portcullis_acme_asks_total{result=~"failed|limited"}[10m])) > 0
      for: 15m
      labels: { severity: warning }
      annotations:
        summary: "New customer domains get no certificate ({{ $labels.result }})"
        description: "Check the service at acme-ask-url, acme-ask-limit and acme-ask-rate. Run `portcullis problems`."
    - alert: PortcullisCertificateRejected
      # Expired and revoked certificates have their own alerts.
      expr: |
        max by (namespace, exported_namespace, secret_name, reason) (
          portcullis_certificate_rejected{reason!~"CertificateExpired|CertificateRevoked"})
      for: 5m
      labels: { severity: critical }
      annotations:
        summary: "Clients reject what is served for Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }} ({{ $labels.reason }})"
        description: "Their handshakes fail. Run `portcullis problems`."
    - alert: PortcullisTrustExpires
      expr: |
        min by (kind, namespace, exported_namespace, name, subject, issuer) (
          portcullis_expiry_time_seconds - time() and portcullis_expiry_warning_time_seconds <= time())
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "The {{ $labels.kind }} in {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.name }} expires soon or has expired"
        description: "Clients or backends then fail. For the dates, run `portcullis certs --expiry`."
    - alert: PortcullisCertificateRevoked
      expr: max by (namespace, exported_namespace, secret_name) (portcullis_certificate_replacement_needed{verdict="revoked"})
      labels: { severity: critical }
      annotations:
        summary: "The certificate in Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }} is revoked"
        description: "Clients that check revocation reject it. Replace it; for the reason, run `portcullis certs --revocation`."
    - alert: PortcullisRevocationAnnounced
      expr: max by (namespace, exported_namespace, secret_name) (portcullis_certificate_replacement_needed{verdict="revocation_announced"})
      labels: { severity: critical }
      annotations:
        summary: "The CA requests an early renewal of Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }}"
        description: "It has revoked the certificate or is about to. Force a renewal in its ACME client."
    - alert: PortcullisRenewalOverdue
      expr: max by (namespace, exported_namespace, secret_name) (portcullis_certificate_replacement_needed{verdict="renewal_overdue"})
      for: 15m
      labels: { severity: warning }
      annotations:
        summary: "Secret {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.secret_name }} was not renewed in the window that its CA suggests"
        description: "Check its ACME client."
    - alert: PortcullisRevocationUnknown
      expr: min(portcullis_revocation_certificates{verdict="unknown"}) > 0
      for: 6h
      labels: { severity: info }
      annotations:
        summary: "A revocation of {{ $value }} certificates would not be noticed"
        description: "For the errors, run `portcullis certs --revocation` and `portcullis certs --ocsp`."
    - alert: PortcullisWatchDown
      expr: portcullis_watch_up == 0
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} receives no updates of {{ $labels.source }}"
        description: "The last known state is served, without new certificates and endpoints. For the reason, run `portcullis status`."
    - alert: PortcullisManifestsRefused
      expr: portcullis_manifests_refused_since_timestamp_seconds > 0
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} refuses its manifests because of {{ $labels.place }}"
        description: "All edits are waiting since {{ $value | humanizeTimestamp }}. For the repair, run `portcullis problems`."
    - alert: PortcullisSettingsRejected
      expr: nginx_ingress_controller_config_last_reload_successful == 0
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} rejected the settings, or failed to restart with them"
        description: "The last good settings stay in use, but new pods may not start. For the reason, run `portcullis status`."
    - alert: PortcullisRestartPending
      expr: portcullis_restart_pending > 0
      for: 15m
      labels: { severity: info }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} has {{ $value }} changed settings that require a restart"
    - alert: PortcullisNotReady
      expr: portcullis_ready == 0
      for: 10m
      labels: { severity: critical }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} is not ready"
    - alert: PortcullisNoLeader
      expr: sum by (controller_class) (nginx_ingress_controller_leader_election_status) == 0
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "No replica updates the status of Ingresses or creates Events"
    # A guard that is empty or was removed can be intended.
    - alert: PortcullisGuardNotEnforced
      expr: max by (reason) (portcullis_unenforced_guards{reason!~"EmptyAnnotation|GuardRemoved"}) > 0
      for: 10m
      labels: { severity: warning }
      annotations:
        summary: "Requests are served without {{ $value }} guards: {{ $labels.reason }}"
        description: "For the cause and the fix, run `portcullis problems`."
    - alert: PortcullisFindings
      expr: max by (reason) (portcullis_diagnostics{severity="error"}) > 0
      for: 30m
      labels: { severity: warning }
      annotations:
        summary: "{{ $value }} objects have errors: {{ $labels.reason }}"
        description: "See /api/v1/diagnostics on the admin port, or the Events of the objects."
    - alert: PortcullisMustStapleUnstapled
      expr: rate(portcullis_must_staple_unstapled_total[10m]) > 0
      for: 10m
      labels: { severity: critical }
      annotations:
        summary: "Certificates that require OCSP stapling are served without a staple"
    # Abandoned requests count as 504, but have their own alert. Limited ones are the fault of their client.
    - alert: PortcullisServerErrors
      expr: |
        sum by (namespace, exported_namespace, ingress) (rate(nginx_ingress_controller_requests{status=~"5.."}[5m])
          or label_replace(-rate(portcullis_requests_abandoned_total[5m]), "status", "abandoned", "", "")
          or label_replace(-rate(portcullis_requests_limited_total[5m]), "status", "limited", "", ""))
          / sum by (namespace, exported_namespace, ingress) (rate(nginx_ingress_controller_requests[5m])) > 0.05
      for: 10m
      labels: { severity: warning }
      annotations:
        summary: "{{ $value | humanizePercentage }} of the requests to Ingress {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ingress }} fail"
    - alert: PortcullisRequestsAbandoned
      expr: |
        (sum by (namespace, exported_namespace, ingress) (rate(portcullis_requests_abandoned_total[5m])) > 0.03)
          / sum by (namespace, exported_namespace, ingress) (rate(nginx_ingress_controller_requests[5m])) > 0.2
      for: 5m
      labels: { severity: warning }
      annotations:
        summary: "Clients give up on {{ $value | humanizePercentage }} of the requests to Ingress {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ingress }}"
    # A median near 10 s, the last bucket, is taken for long polls if fast responses continue, or such waits are not new.
    - alert: PortcullisResponsesSlow
      expr: |
        histogram_quantile(0.5, sum by (namespace, exported_namespace, ingress, le) (rate(nginx_ingress_controller_header_duration_seconds_bucket[5m]))) > 1
          > 5 * histogram_quantile(0.5, sum by (namespace, exported_namespace, ingress, le) (rate(nginx_ingress_controller_header_duration_seconds_bucket[1h] offset 30m)))
        unless (histogram_quantile(0.5, sum by (namespace, exported_namespace, ingress, le) (rate(nginx_ingress_controller_header_duration_seconds_bucket[5m]))) >= 9.5
          and (histogram_quantile(0.1, sum by (namespace, exported_namespace, ingress, le) (rate(nginx_ingress_controller_header_duration_seconds_bucket[5m]))) < 1
            or histogram_quantile(0.99, sum by (namespace, exported_namespace, ingress, le) (rate(nginx_ingress_controller_header_duration_seconds_bucket[1h] offset 30m))) >= 9.5))
      for: 10m
      labels: { severity: warning }
      annotations:
        summary: "Responses of Ingress {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ingress }} take {{ $value | humanizeDuration }}, over five times as long as before"
    - alert: PortcullisShedsLoad
      expr: increase(portcullis_load_shed_total{action=~"request_refused|connection_closed|backend_limit|request_buffer_full"}[5m]) > 0
      labels: { severity: warning }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} is overloaded and refuses or ends requests: {{ $labels.action }}"
        description: "For the backend or the memory in use, run `portcullis problems`."
    - alert: PortcullisMemoryScarce
      expr: sum without (part) (portcullis_memory_used_bytes) / portcullis_memory_limit_bytes > 0.5
      for: 15m
      labels: { severity: warning }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} uses {{ $value | humanizePercentage }} of its memory limit, and does not compress responses"
        description: "Raise the limit, or add replicas."
    - alert: PortcullisAccessLogDropped
      expr: increase(portcullis_access_log_dropped_lines_total[10m]) > 0
      labels: { severity: warning }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} drops lines of the access log"
        description: "What receives its standard output is too slow, full or closed."
    - alert: PortcullisPanic
      expr: increase(portcullis_panics_total[1h]) > 0
      labels: { severity: warning }
      annotations:
        summary: "{{ or $labels.pod $labels.instance }} panicked: please report this bug"
