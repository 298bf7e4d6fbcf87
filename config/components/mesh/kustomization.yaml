# The mesh and HBONE ports of the gateway, with a certificate from the workload CA: see docs/mesh.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- service.yaml
patches:
- target: { kind: Deployment, name: portcullis }
  patch: |
    - op: add
      path: /spec/template/spec/containers/0/env/-
      value: { name: PORTCULLIS_MESH_PORT, value: "15443" }
    - op: add
      path: /spec/template/spec/containers/0/env/-
      value: { name: PORTCULLIS_HBONE_PORT, value: "15008" }
    - op: add
      path: /spec/template/spec/containers/0/env/-
      value: { name: PORTCULLIS_HBONE_CERTIFICATE, value: "$(POD_NAMESPACE)/istio.portcullis" }
    - op: add
      path: /spec/template/spec/containers/0/env/-
      value: { name: PORTCULLIS_WAYPOINT_SERVICE, value: "$(POD_NAMESPACE)/portcullis-mesh" }
    - op: add
      path: /spec/template/spec/containers/0/ports/-
      value: { name: mesh, containerPort: 15443 }
    - op: add
      path: /spec/template/spec/containers/0/ports/-
      value: { name: hbone, containerPort: 15008 }
    # Otherwise ztunnel could take over port 15008 of the pod.
    - op: add
      path: /spec/template/metadata/labels/istio.io~1dataplane-mode
      value: none
