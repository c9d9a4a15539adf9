package transport

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/hawser-kv/hawser/range/peernet"
)

func TestProxyCallsAMemberThroughAnother(t *testing.T) {
	a, b := newHost(t, testCluster, 1, nil), newHost(t, testCluster, 2, nil)
	urls := map[uint64][]string{1: {"http://" + a.addr}, 2: {"http://" + b.addr}}
	setPeers(t, a, urls)
	setPeers(t, b, urls)
	proxy := NewDirect(complete(peernet.Config{ClusterID: testCluster, Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
		if address == b.addr { // the link drops all packets
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}}))
	defer proxy.Stop()
	if err := proxy.SetMembers(urls); err != nil {
		t.Fatal(err)
	}
	conn, err := proxy.Conn(2)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := conn.Invoke(ctx, "/no.Such/Method", &emptypb.Empty{}, &emptypb.Empty{}, grpc.WaitForReady(true)); status.Code(err) != codes.Unimplemented {
		t.Errorf("the member did not answer: %v", err)
	}
}

// The list of members is committed, so an error here would stop every proxy at every start.
func TestProxyOutlivesAMemberThatCannotBeDialled(t *testing.T) {
	a := newHost(t, testCluster, 1, nil)
	proxy := NewDirect(complete(peernet.Config{ClusterID: testCluster}))
	defer proxy.Stop()
	if err := proxy.SetMembers(map[uint64][]string{1: {"http://" + a.addr}, 2: {"unixs://peer:2380"}}); err != nil {
		t.Fatal(err)
	}
	conn, err := proxy.Conn(1)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := conn.Invoke(ctx, "/no.Such/Method", &emptypb.Empty{}, &emptypb.Empty{}, grpc.WaitForReady(true)); status.Code(err) != codes.Unimplemented {
		t.Errorf("the other member did not answer: %v", err)
	}
}

func TestProxyDialsAgainAfterItsCloser(t *testing.T) {
	a := newHost(t, testCluster, 1, nil)
	proxy := NewDirect(complete(peernet.Config{ClusterID: testCluster}))
	defer proxy.Stop()
	if err := proxy.SetMembers(map[uint64][]string{1: {"http://" + a.addr}}); err != nil {
		t.Fatal(err)
	}
	conn := proxy.conns[1]
	answers := func() bool {
		return status.Code(conn.Invoke(t.Context(), "/no.Such/Method", &emptypb.Empty{}, &emptypb.Empty{})) == codes.Unimplemented
	}
	until(t, "an answer", answers)
	first := conn.socket.Load()
	proxy.Closer(2)() // is no member
	proxy.Closer(1)()
	until(t, "an answer on another socket", func() bool { return answers() && conn.socket.Load() != first })
}
