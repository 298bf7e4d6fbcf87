apiVersion: v2
name: ingress-nginx
description: A stand-in that creates objects with the names, labels and flags of an ingress-nginx release
version: 1.0.0
