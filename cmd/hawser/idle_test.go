package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestRemovedMemberWithJoinIdlesAndRejoinsAtItsNextStart(t *testing.T) {
	started := make(chan *node.Node, 1)
	run := func(dir, client, peer string, args ...string) (*node.Node, func()) {
		r := startServer(t, func(ctx context.Context, c config.Config, lg *zap.Logger) (server, error) {
			n, err := node.Start(ctx, node.Config{Config: c, Logger: lg})
			if err != nil {
				return nil, err
			}
			started <- n
			return n, nil
		}, append(args, "--data-dir="+dir, "--listen-client-urls="+client, "--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer,
			"--accept-joins", "--initial-cluster-token=t", "--heartbeat-interval=25", "--election-timeout=400")...)
		stopped := false
		stop := func() {
			if stopped {
				return
			}
			stopped = true
			r.signals <- syscall.SIGTERM
			if code := receive(t, r.code); code != 0 {
				t.Errorf("code %d, %s", code, r.stderr)
			}
		}
		t.Cleanup(stop)
		return receive(t, started), stop
	}
	url := func() string { return "http://" + ports.Loopback(t) }
	seed, dir, client, peer := url(), testcluster.Dir(t), url(), url()
	first, _ := run(testcluster.Dir(t), url(), seed)
	second, stop := run(dir, client, peer, "--name=second", "--join="+seed)
	members, id := first.Core().Members, second.Core().NodeID

	c, err := clientv3.New(clientv3.Config{Endpoints: []string{first.ClientAddr()}, Logger: zap.NewNop()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	testcluster.Wait(t, func() string { return fmt.Sprint("the removal: ", err) }, func() bool {
		_, err = c.MemberRemove(deadline.Context(t), id)
		return members.List().Removed(id)
	})
	web := http.Client{Timeout: deadline.Limit, Transport: &http.Transport{DisableKeepAlives: true}}
	for path, want := range map[string]string{"/readyz": "503 not a member of a cluster: this member was removed", "/livez": "200 ok"} {
		var got string
		testcluster.Wait(t, func() string { return fmt.Sprintf("%q from %s, which says %q", want, path, got) }, func() bool {
			resp, err := web.Get(client + path)
			if err != nil {
				return false
			}
			defer resp.Body.Close()
			body, _ := io.ReadAll(resp.Body)
			got = fmt.Sprintf("%d %s", resp.StatusCode, body)
			return strings.HasPrefix(got, want)
		})
	}
	if known := members.Known(); len(known) != 1 {
		t.Errorf("members while the node idles: %v", known)
	}
	stop()

	if second, _ = run(dir, client, peer, "--name=second", "--join="+seed); second.Core().NodeID == id || second.Core().ClusterID != first.Core().ClusterID {
		t.Errorf("member %x came back as %x of cluster %x", id, second.Core().NodeID, second.Core().ClusterID)
	}
	if _, err := os.Stat(filepath.Join(dir, "before-rejoin", "engine")); err != nil {
		t.Error(err)
	}
}
