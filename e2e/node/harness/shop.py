"""The application behind the gateway, in the namespace `default`."""

import functools

from .certificates import HOST, Certificate, issue
from .commands import run
from .waiting import DEADLINE

URL = f"https://{HOST}/"

_BACKEND = """
apiVersion: apps/v1
kind: Deployment
metadata: { name: shop }
spec:
  replicas: 2
  selector: { matchLabels: { app: shop } }
  template:
    metadata: { labels: { app: shop } }
    spec:
      containers:
      - name: web
        image: registry.example.com/shop:1
        readinessProbe: { tcpSocket: { port: 80 }, periodSeconds: 1, failureThreshold: 60 }
        # Otherwise it could close a connection just as a POST arrives, which no proxy may repeat.
        lifecycle: { preStop: { sleep: { seconds: 4 } } }
---
apiVersion: v1
kind: Service
metadata: { name: shop }
spec:
  selector: { app: shop }
  ports: [{ name: http, port: 80 }]
"""


@functools.cache
def _deploy() -> None:
    run("kubectl apply -f -", _BACKEND)
    run(f"kubectl rollout status deployment/shop --timeout {DEADLINE}s")


def publish() -> None:
    """Re-creates the Ingress and its Secret, so that they have no status and no Events from another test."""
    _deploy()
    run("kubectl delete --ignore-not-found ingress/shop secret/shop-tls")
    first = issue()
    run(f"kubectl create secret tls shop-tls --cert {first.crt} --key {first.key}")
    run(f"kubectl create ingress shop --class portcullis --rule '{HOST}/*=shop:80,tls=shop-tls'")


def rotate(*, expired: bool = False) -> Certificate:
    new = issue(expired=expired)
    create = f"kubectl create secret tls shop-tls --cert {new.crt} --key {new.key}"
    run(f"{create} --dry-run=client -o yaml | kubectl apply -f -")
    return new
