apiVersion: v2
name: portcullis
description: Portcullis, a TLS ingress gateway with dynamic certificates
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.30.0-0"
keywords: [ingress, tls, gateway]
