apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: { x509: { clientCAFile: /run/node/pki/ca.crt } }
cgroupDriver: cgroupfs
# Fails instead of writing a sysctl.
protectKernelDefaults: true
oomScoreAdj: 0
failSwapOn: false
clusterDNS: [10.99.0.1]
clusterDomain: cluster.local
volumePluginDir: /var/lib/kubelet/volume-plugins
# Images cannot be pulled again.
imageGCHighThresholdPercent: 100
evictionHard: { nodefs.available: 100Mi }
