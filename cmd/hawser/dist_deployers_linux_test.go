package main

import (
	"context"
	"crypto/tls"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/support/certificates"
)

// kubeadm's static pod finds etcd on the PATH, and probes it on the metrics port.
func TestDistImageRunsAsKubeadmsEtcd(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	img, volume, pki := unpackImage(t), t.TempDir(), t.TempDir()
	ca := certificates.NewAuthority(t)
	server, peer := ca.Issue(t, "cp", nil), ca.Issue(t, "cp", nil)
	for name, file := range map[string]string{"ca.crt": ca.File, "server.crt": server.Cert, "server.key": server.Key, "peer.crt": peer.Cert, "peer.key": peer.Key} {
		runProgram(t, pki, "cp", file, name)
	}
	command := strings.Fields(`etcd --name=cp --data-dir=/var/lib/etcd --snapshot-count=10000
		--feature-gates=InitialCorruptCheck=true --watch-progress-notify-interval=5s
		--listen-client-urls=https://127.0.0.1:2379,https://127.0.0.2:2379 --advertise-client-urls=https://127.0.0.2:2379
		--listen-peer-urls=https://127.0.0.2:2380 --initial-advertise-peer-urls=https://127.0.0.2:2380
		--initial-cluster=cp=https://127.0.0.2:2380 --listen-metrics-urls=http://127.0.0.1:2381
		--client-cert-auth=true --trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
		--cert-file=/etc/kubernetes/pki/etcd/server.crt --key-file=/etc/kubernetes/pki/etcd/server.key
		--peer-client-cert-auth=true --peer-trusted-ca-file=/etc/kubernetes/pki/etcd/ca.crt
		--peer-cert-file=/etc/kubernetes/pki/etcd/peer.crt --peer-key-file=/etc/kubernetes/pki/etcd/peer.key`)
	img.run(t, command, map[string]string{"/var/lib/etcd": volume, "/etc/kubernetes/pki/etcd": pki}, func(ctx context.Context) {
		expectFirstMember(ctx, t, ca.Client(t, ca.Issue(t, "kube-apiserver-etcd-client", nil)), "cp", "https://127.0.0.2:2380")
		for _, probe := range []string{"/livez", "/readyz"} {
			response, err := http.Get("http://127.0.0.1:2381" + probe)
			if err != nil {
				t.Fatal(err)
			}
			response.Body.Close()
			if response.StatusCode != http.StatusOK {
				t.Errorf("%s: %s", probe, response.Status)
			}
		}
	})
	expectData(t, volume)
}

// etcd's operator gives the full path, and passes the cluster in the environment. A pod's name
// does not resolve before it is ready.
func TestDistImageRunsAsTheOperatorsEtcd(t *testing.T) {
	if !inOwnNetwork(t) {
		return
	}
	const pod = "http://db-0.db.default.svc.cluster.local"
	img := unpackImage(t)
	img.Config.Env = append(img.Config.Env, "ETCD_DATA_DIR=/var/lib/etcd", "ETCD_INITIAL_CLUSTER_STATE=new", "ETCD_INITIAL_CLUSTER=db-0="+pod+":2380")
	command := []string{"/usr/local/bin/etcd", "--name=db-0", "--listen-peer-urls=http://0.0.0.0:2380", "--listen-client-urls=http://0.0.0.0:2379",
		"--initial-advertise-peer-urls=" + pod + ":2380", "--advertise-client-urls=" + pod + ":2379"}
	// Without a storage spec the pod has no volume, and writes to the image's own directory.
	data := filepath.Join(img.root, "var/lib/etcd")
	img.run(t, command, map[string]string{"/var/lib/etcd": data}, func(ctx context.Context) {
		expectFirstMember(ctx, t, nil, "db-0", pod+":2380")
	})
	expectData(t, data)
}

// expectFirstMember makes the calls with which both deployers check a cluster and begin to grow it.
func expectFirstMember(ctx context.Context, t *testing.T, security *tls.Config, name, peerURL string) {
	t.Helper()
	client := expectServing(ctx, t, security)
	defer client.Close()
	list, err := client.MemberList(ctx)
	if err != nil || len(list.Members) != 1 || list.Members[0].Name != name || strings.Join(list.Members[0].PeerURLs, ",") != peerURL {
		t.Fatalf("members %v, error %v", list, err)
	}
	if status, err := client.Status(ctx, client.Endpoints()[0]); err != nil || status.Leader != list.Members[0].ID || len(status.Errors) > 0 {
		t.Errorf("status %v, error %v", status, err)
	}
	scheme, _, _ := strings.Cut(peerURL, ":")
	if added, err := client.MemberAddAsLearner(ctx, []string{scheme + "://127.0.0.3:12380"}); err != nil || len(added.Members) != 2 {
		t.Errorf("adding a learner: %v, error %v", added, err)
	}
}
