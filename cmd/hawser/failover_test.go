package main

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// relayUntil forwards one connection to a server. Once the client has sent or received so many bytes, it calls
// last and closes for good. passed is closed then.
func relayUntil(t *testing.T, server string, sent, received int64, last func()) (address string, passed <-chan struct{}) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })
	done := make(chan struct{})
	go func() {
		client, err := listener.Accept()
		if _ = listener.Close(); err != nil {
			return
		}
		defer client.Close()
		upstream, err := net.Dial("tcp", server)
		if err != nil {
			return
		}
		defer upstream.Close()
		ended := make(chan error, 2)
		forward := func(to, from net.Conn, n int64) {
			_, err := io.CopyN(to, from, n)
			ended <- err
		}
		go forward(upstream, client, sent)
		go forward(client, upstream, received)
		if <-ended == nil {
			last()
			close(done)
		}
	}()
	return listener.Addr().String(), done
}

// execAt runs a command with several endpoints.
func (r *undoRig) execAt(endpoints []string, words ...string) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	words = append(words, "--endpoints", strings.Join(endpoints, ","), "--dial-timeout", "2m", "--command-timeout", "2m", "--user", r.user)
	return (&app{stdout: &out, stderr: &errs}).run(words), out.String(), errs.String()
}

func mustHavePassed(t *testing.T, passed <-chan struct{}) {
	t.Helper()
	select {
	case <-passed:
	default:
		t.Fatal("the command ended before its server did")
	}
}

const unlimited = 1 << 40

func TestUndoOutlivesItsServer(t *testing.T) {
	for name, cut := range map[string]struct{ sent, received int64 }{"planning": {unlimited, 2 << 20}, "writing": {2 << 20, unlimited}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster := testcluster.StartCluster(t, 3, testcluster.Options{Splits: []string{"/app/03000"}})
			leader := cluster.Leader()
			r := undoRigOf(t, cluster.Nodes[(slices.Index(cluster.Nodes, leader)+1)%3])
			r.enableAuth()
			good := r.fill("/app/", 6000, strings.Repeat("v", 1000))
			want := r.values("/")
			r.del("/app/", clientv3.WithPrefix())
			dying, passed := relayUntil(t, leader.Inside().ClientAddr(), cut.sent, cut.received, sync.OnceFunc(leader.Kill))
			code, stdout, stderr := r.as("app").execAt([]string{dying, r.node.Inside().ClientAddr()}, "undo", "--prefix", "/app/", "--to", strconv.FormatInt(good, 10), "--yes")
			if mustHavePassed(t, passed); code != 0 || !strings.Contains(stdout, "created: 6000,") {
				t.Fatalf("code %d:\n%s%s", code, stdout, stderr)
			}
			r.wantValues("/", want)
		})
	}
}

// One stream breaks between two revisions, and one between the fragments of a delete.
func TestChangesGoOnWhereTheirStreamBroke(t *testing.T) {
	r := newUndoRig(t, testcluster.Options{})
	r.enableAuth()
	prefix := "/" + strings.Repeat("k", 1000)
	r.fill(prefix, 6000, "")
	r.del("/", clientv3.WithPrefix())
	want, server := r.changes("changes", "/", "--since", 1), r.node.Inside().ClientAddr()
	first, _ := relayUntil(t, server, unlimited, 4<<20, func() {})
	second, passed := relayUntil(t, server, unlimited, 7<<20, func() {})
	code, stdout, stderr := r.execAt([]string{first, second, server}, "changes", "/", "--since", "1", "-o", "json")
	var got struct{ Changes []changeJSON }
	if mustHavePassed(t, passed); code != 0 || json.Unmarshal([]byte(stdout), &got) != nil {
		t.Fatalf("code %d: %s", code, stderr)
	}
	if !slices.EqualFunc(got.Changes, want, func(a, b changeJSON) bool { return a.Revision == b.Revision && bytes.Equal(a.Key, b.Key) }) || len(want) != 12000 {
		t.Errorf("%d changes are listed, which are not the %d that were made", len(got.Changes), len(want))
	}
}

// leaderless is a member that is up, but has lost its cluster.
type leaderless struct {
	pb.UnimplementedClusterServer
	adminpb.UnimplementedPastServer
	clusterID uint64
}

func (l leaderless) MemberList(context.Context, *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	return &pb.MemberListResponse{Header: &pb.ResponseHeader{ClusterId: l.clusterID}}, nil
}

func (leaderless) DescribePast(context.Context, *adminpb.DescribePastRequest) (*adminpb.DescribePastResponse, error) {
	return nil, rpctypes.ErrGRPCNoLeader
}

func TestCommandLeavesALeaderlessServerForItsOwnCluster(t *testing.T) {
	t.Parallel()
	r := undoRigOf(t, testcluster.Start(t, testcluster.Options{FS: vfs.NewMem()}))
	put, err := r.client.Put(t.Context(), "k", "own")
	r.check(put, err)
	lost := listen(t, func(s *grpc.Server) {
		pb.RegisterClusterServer(s, leaderless{clusterID: put.Header.ClusterId})
		adminpb.RegisterPastServer(s, leaderless{})
	})
	foreign := listen(t, func(s *grpc.Server) { pb.RegisterClusterServer(s, leaderless{clusterID: put.Header.ClusterId + 1}) })
	if code, stdout, stderr := r.execAt([]string{lost, foreign, r.node.Inside().ClientAddr()}, "history", "k", "--values"); code != 0 || !strings.Contains(stdout, "own") {
		t.Errorf("code %d:\n%s%s", code, stdout, stderr)
	}
}
