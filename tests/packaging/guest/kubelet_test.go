package guest

import "path/filepath"

// startContainerd gives the guest the address 10.0.0.1, and starts containerd with the given image archives.
func (s *stage) startContainerd(archives string) {
	s.t.Helper()
	onHost(s.t, "./image", s.shared+"/pause.tar", "localhost/pause:1", filepath.Join(s.system, "pause"), "--config.entrypoint=pause", "--config.entrypoint=-P")
	s.run(`
		ip link add br0 up type bridge; ip addr add 10.0.0.1/24 dev br0; ip route add default dev br0
		mkdir -p /etc/cni/net.d /etc/kubernetes/manifests
		printf '%s\n' 'version = 2' '[plugins."io.containerd.grpc.v1.cri"]' 'sandbox_image = "localhost/pause:1"' 'cni.bin_dir = "/usr/lib/cni"' >/etc/containerd/config.toml
		echo '{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "ptp",
			"ipam": {"type": "host-local", "subnet": "10.244.0.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}]}' >/etc/cni/net.d/10-pods.conflist
		systemctl start containerd
		for archive in /host/pause.tar `+archives+`; do ctr -n k8s.io images import $archive; done`, "")
}

// startKubelet starts containerd with the given image archives, and a kubelet without an API server, as node cp1.
func (s *stage) startKubelet(archives string) {
	s.t.Helper()
	s.startContainerd(archives)
	s.write("kubelet.yaml", `
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
staticPodPath: /etc/kubernetes/manifests
address: 127.0.0.1
readOnlyPort: 10255
authentication: {webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
tlsCertFile: /etc/kubernetes/kubelet.crt
tlsPrivateKeyFile: /etc/kubernetes/kubelet.key
clusterDNS: [10.0.0.1]
clusterDomain: cluster.local
`)
	s.run(`openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=cp1 -keyout /etc/kubernetes/kubelet.key -out /etc/kubernetes/kubelet.crt
		systemd-run -u kubelet kubelet --config /host/kubelet.yaml --hostname-override cp1 --node-ip 10.0.0.1`, "")
}

// awaitPod waits until the kubelet has one pod, whose probes pass. The pattern describes its image and the
// number of its restarts, with a space between them. awaitPod returns the pod's address.
func (s *stage) awaitPod(pattern string) string {
	s.t.Helper()
	return s.await(`curl -sS 127.0.0.1:10255/pods | jq -r '.items[] | .spec.containers[0].image as $image | .status |
		"\($image) \(.containerStatuses[0].restartCount) \(.containerStatuses[0].ready) \(.podIP)"'`, `^`+pattern+` true (\S+)\n$`)
}
