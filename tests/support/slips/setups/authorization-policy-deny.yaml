# All workloads of a namespace deny the clients of another one.
# context: app pod
# denied: hbone://app-$N.shop-$N.svc:80/ batch
# working: hbone://app-$N.shop-$N.svc:80/ frontend
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy                           # target
metadata:
  name: no-jobs-$N
  namespace: shop-$N                                # guard target
spec:                                               # guard
  action: DENY                                      # guard
  rules:                                            # guard
  - from:                                           # guard
    - source:                                       # guard
        namespaces: [jobs]                          # guard
