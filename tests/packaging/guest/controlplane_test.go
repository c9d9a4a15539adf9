package guest

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
)

// controlPlaneSettings completes the guide's ClusterConfiguration for a small machine that can pull no image.
const controlPlaneSettings = `kubernetesVersion: v1.34.0
imageRepository: localhost
encryptionAlgorithm: ECDSA-P256
dns: {disabled: true}
proxy: {disabled: true}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.1}
nodeRegistration: {name: guest, ignorePreflightErrors: [NumCPU]}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
`

// kubeletUnit runs the kubelet with the files that kubeadm writes.
const kubeletUnit = `[Service]
EnvironmentFile=/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/local/bin/kubelet --kubeconfig /etc/kubernetes/kubelet.conf --config /var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS
Restart=always
`

// TestControlPlane runs a whole `kubeadm init` on Hawser, and then the guide's upgrade. Both versions of
// Kubernetes are tags of the same programs.
func TestControlPlane(t *testing.T) {
	s := newStage(t)
	s.installTool(etcdtools.Etcdctl)
	retag := without(s.block("kubernetes", "skopeo"), "skopeo") + `tag() { ctr -n k8s.io images tag "$@"; }
		tag localhost/pause:1 $(kubeadm config images list --config /host/kubeadm.yaml | grep pause)
		tag $(ctr -n k8s.io images ls -q | grep hawser/etcd:) $image`
	programs := filepath.Dir(os.Getenv("KUBE_APISERVER"))
	for _, name := range []string{"kube-apiserver", "kube-controller-manager", "kube-scheduler"} {
		onHost(t, "./image", filepath.Join(s.shared, name+".tar"), "localhost/"+name+":v1.34.0", filepath.Join(programs, name))
		retag += fmt.Sprintf("\ntag localhost/%s:v1.34.{0,1}", name)
	}
	s.write("kubeadm.yaml", s.block("kubernetes", "imageTag")+controlPlaneSettings)
	s.write("kubelet.service", kubeletUnit)
	s.startContainerd("/host/kube-*.tar dist/*-amd64-etcd.oci.tar")
	image := s.run(retag+"; echo $image", `(\S+)\n$`)

	s.run("cp /host/kubelet.service /etc/systemd/system; sysctl net.ipv4.ip_forward=1; kubeadm init --config /host/kubeadm.yaml", "initialized successfully")
	const store = "pgrep -x etcd; readlink /proc/$(pgrep -x etcd)/exe; grep image: /etc/kubernetes/manifests/etcd.yaml"
	before := s.run(store, `^\d+\n/usr/bin/hawser\n +image: `+regexp.QuoteMeta(image)+`\n$`)
	s.await(s.block("kubernetes", "ETCDCTL_CACERT")+"etcdctl get /registry/minions/guest | grep -ao KubeletReady", "KubeletReady")

	// The cluster has no CoreDNS, and its pause image lacks the program of the Job.
	s.run("kubeadm upgrade apply v1.34.1 --yes --force --etcd-upgrade=false --ignore-preflight-errors=CoreDNSUnsupportedPlugins,CoreDNSMigration,CreateJob", "SUCCESS")
	s.run("etcdctl get /registry/configmaps/kube-system/kubeadm-config | grep -aE 'imageTag|kubernetesVersion'", `imageTag: \S+-hawser.*v1.34.1`)

	// Hawser serves the renewed certificate without a restart.
	s.run("kubeadm certs renew all", "Done renewing")
	renewed := s.run("openssl x509 -noout -serial -in $pki/server.crt", `serial=\w+`)
	s.run("openssl s_client -connect 127.0.0.1:2379 -cert $ETCDCTL_CERT -key $ETCDCTL_KEY >served; openssl x509 -noout -serial -in served", renewed)
	s.run(store, "^"+regexp.QuoteMeta(before)+"$")
}
