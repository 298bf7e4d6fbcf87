# `helm uninstall` ignores a `helm.sh/resource-policy: keep` that was added with kubectl, but `helm upgrade` honors it.
# So an upgrade to this chart, which has no objects, removes ingress-nginx and leaves its load balancer in place.
# See docs/migrating-from-ingress-nginx.md.
apiVersion: v2
name: remove-ingress-nginx
description: Removes the objects of an ingress-nginx release, except for those marked as kept
type: application
version: 1.0.0
