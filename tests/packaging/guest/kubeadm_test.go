package guest

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/etcdtools"
	"github.com/hawser-kv/hawser/tests/support/runbook"
)

// etcdImage holds real etcd.
const etcdImage = "localhost/etcd:3.7.0"

// kubeadmSettings completes a ClusterConfiguration whose last lines are those of etcd.local. It names nothing
// that kubeadm would have to download, and all three members share their certificates.
const kubeadmSettings = `    peerCertSANs: [10.0.0.2, 10.0.0.3]
    serverCertSANs: [10.0.0.2, 10.0.0.3]
kubernetesVersion: VERSION
encryptionAlgorithm: ECDSA-P256
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.1}
nodeRegistration: {name: cp1}
`

// registry serves registry.example on the guest's loopback, with a certificate that the guest trusts.
const registry = `
echo 127.0.0.1 registry.example >>/etc/hosts
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=registry -addext subjectAltName=DNS:registry.example \
	-keyout /srv/registry.key -out /etc/ssl/certs/registry.pem
echo '{version: 0.1, storage: {filesystem: {rootdirectory: /srv/registry}},
  http: {addr: "127.0.0.1:443", tls: {certificate: /etc/ssl/certs/registry.pem, key: /srv/registry.key}}}' >/srv/registry.yaml
systemd-run -u registry docker-registry serve /srv/registry.yaml`

// TestKubeadm follows the guide with kubeadm's own certificates and static pod. Each start of kube-apiserver
// would take minutes, so its manifest is an empty file.
func TestKubeadm(t *testing.T) {
	const (
		contents = "etcdctl get --prefix /registry/ -w json | jq -c .kvs"
		writePod = "kubeadm init phase etcd local --config kubeadm.yaml"
	)
	s := newStage(t)
	guide := runbook.Blocks{"kubernetes": runbook.Section(t, "kubernetes", "kubeadm")}
	block := func(text string) string { return guide.Take(t, "kubernetes", text) }
	s.installTool(etcdtools.Etcdctl)
	s.installTool(etcdtools.Etcdutl)
	onHost(t, "sh", "-c", `tar -C "$0" --strip-components=1 --wildcards --no-wildcards-match-slash -xzf "$0"/dist/*-linux-amd64.tar.gz '*/hawser'`, s.shared)
	onHost(t, "./image", s.shared+"/etcd.tar", etcdImage, etcdtools.Server.Path(t))
	s.run(registry, "")
	s.await("curl -sSf --cacert /etc/ssl/certs/registry.pem https://registry.example/v2/", "{}")
	image := s.run(block("skopeo")+block("ETCDCTL_CACERT")+"cp /host/hawser /usr/local/bin; echo $image", `(\S+)\n$`)
	s.startKubelet("/host/etcd.tar")

	withHawser := block("imageTag") + kubeadmSettings
	withEtcd := regexp.MustCompile(`imageRepository: .*\n.*`).ReplaceAllString(withHawser, "imageRepository: localhost\n    imageTag: 3.7.0")
	configure := func(config string) {
		s.write("kubeadm.yaml", config)
		s.run(`: ${version:=$(kubeadm version -o short | grep -o '^v[0-9.]*')}; sed "s/VERSION/$version/" /host/kubeadm.yaml >kubeadm.yaml`, "")
	}

	configure(withEtcd)
	s.run("kubeadm init phase certs all --config kubeadm.yaml; touch /etc/kubernetes/manifests/kube-apiserver.yaml; "+writePod, "")
	s.awaitPod(etcdImage + " 0")
	want := s.run(`etcdctl put /registry/a 1; etcdctl put /registry/b 2 --lease $(etcdctl lease grant 100000 | cut -d' ' -f2); `+contents, `\[.*lease.*\]`)
	// A manifest that returns is the same pod to the kubelet, which counts its earlier start as a restart
	// until it has removed that one's logs.
	const firstStart, secondStart = "0", "[01]"
	expect := func(image, restarts string) {
		t.Helper()
		s.awaitPod(regexp.QuoteMeta(image) + " " + restarts)
		s.run(contents, regexp.QuoteMeta(want))
	}

	// Under three nodes. The other two are processes, with the flags that `kubeadm join` gives them.
	stop := block("kube-apiserver.yaml /etc/kubernetes/\n") + block("save etcd.db") + block("pgrep -x etcd")
	restore, compare, startAPI := block("hawser snapshot restore"), block("hashkv"), block("kube-apiserver.yaml")
	s.run(stop, "Snapshot saved")
	restoreOnly := strings.Replace(regexp.MustCompile(`hawser snapshot restore[^&]*`).FindString(restore), "$old/", "", 1)
	flags := s.run("echo $(sed -n 's/^    - --/--/p' /etc/kubernetes/etcd.yaml)", `[^\n]+`)
	for _, i := range []int{2, 3} {
		name, address := fmt.Sprint("cp", i), fmt.Sprint("10.0.0.", i)
		rename := strings.NewReplacer("cp1=https://10.0.0.1", "cp1=https://10.0.0.1", "cp1", name, "10.0.0.1", address,
			"/var/lib/etcd", "/var/lib/"+name, "https://127.0.0.1:2379,", "", "127.0.0.1", address)
		s.run(rename.Replace(restoreOnly), "Restored")
		s.run(fmt.Sprintf("ip addr add %s/24 dev br0; systemd-run -u %s hawser %s --initial-cluster-state=existing "+
			"--initial-cluster=cp1=https://10.0.0.1:2380,%[2]s=https://%[1]s:2380", address, name, rename.Replace(flags)), "")
	}
	s.run(restore, "Restored")
	expect(image, firstStart)
	hash := s.await(compare, `^https://10.0.0.\d:2379, (\d+)`)
	s.run(compare+startAPI, `^(https://10.0.0.\d:2379, `+hash+`\b[^\n]*\n){3}$`)
	want = s.run("etcdctl put /registry/c 3; "+contents, `\[.*\]`)

	// Back to etcd, as one member.
	s.run(stop+"systemctl stop cp2 cp3", "Snapshot saved")
	back := strings.NewReplacer("hawser snapshot", "etcdutl snapshot", "${image:?}", etcdImage).Replace(restore)
	s.run(regexp.MustCompile(`,cp2=\S+`).ReplaceAllString(back, ""), "restored snapshot")
	expect(etcdImage, secondStart)
	s.run(startAPI, "")

	// Under one node, with a watch open.
	s.run("etcdctl watch --prefix --rev 1 / >watched 2>&1 & watcher=$!", "")
	s.await("cat watched", "/registry/b")
	s.run(block("save before.db"), "Snapshot saved")
	expect(image, secondStart)
	s.run("test -f /var/lib/etcd/member/snap; etcdctl put /after swap", "OK")
	s.await("cat watched", "/after\nswap")

	// A new cluster.
	s.run("kill $watcher; rm /etc/kubernetes/manifests/etcd.yaml; while pgrep -x etcd; do sleep 1; done; rm -r /var/lib/etcd", "")
	configure(withHawser)
	s.run(writePod, "")
	s.awaitPod(regexp.QuoteMeta(image) + ` \d`)
	s.await("etcdctl put /registry/new 1; etcdctl get --prefix / --keys-only", "OK\n/registry/new\n\n$")
	guide.ExpectNone(t)
}
