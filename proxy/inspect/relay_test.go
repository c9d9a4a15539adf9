package inspect

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// Servers 1 and 2 are members, 3 is a dead member, and 4 and 5 are standalone proxies.
func TestTopCountsEachServerOnce(t *testing.T) {
	members := []*placementpb.Node{{NodeId: 1}, {NodeId: 2}, {NodeId: 3}}
	servers := map[uint64]*Inspector{}
	call := func(ctx context.Context, node uint64, _ string, in, out proto.Message) (err error) {
		peer, resp := peerServer{x: servers[node]}, proto.Message(nil)
		if peer.x == nil {
			return errors.New("connection refused")
		}
		switch r := in.(type) {
		case *adminpb.SampleRequest:
			resp, err = peer.Sample(ctx, r)
		case *adminpb.PollRequest:
			resp, err = peer.Poll(ctx, r)
		}
		if err == nil {
			proto.Merge(out, resp)
		}
		return err
	}
	start := func(node uint64, method string, in, out proto.Message, timeout time.Duration, done func(error)) func() {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		go func() { done(call(ctx, node, method, in, out)) }()
		return cancel
	}
	for _, id := range []uint64{1, 2, 4, 5} {
		meters := &usage.Cluster{Survey: usage.Survey{ClusterID: 7, NodeID: id, Call: start}}
		servers[id] = New(knowing(Config{Meters: meters, Standalone: id >= 4, Members: func() []*placementpb.Node { return members }}, 4, 5))
		ticket, _ := servers[id].Sampler.DrawCost(Write, Cost{})
		servers[id].Sampler.Record(ticket, Operation{Key: fmt.Append(nil, id)})
	}
	stops := map[uint64]func(){}
	for _, id := range []uint64{4, 5} { // 5 tries the dead member first
		g := background.NewGroup(background.System{})
		servers[id].Start(g)
		stops[id] = sync.OnceFunc(func() { g.Stop(); g.Wait() })
		defer stops[id]()
	}
	for len(servers[1].proxies.list())+len(servers[2].proxies.list()) < 2 {
		runtime.Gosched()
	}
	check := func(asked uint64, want ...string) {
		t.Helper()
		resp, err := servers[asked].Top(t.Context(), &adminpb.TopRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, s := range resp.Servers {
			counted := slices.ContainsFunc(resp.Keys, func(e *adminpb.TopEntry) bool { return string(e.Key) == fmt.Sprint(s.Id) && e.Traffic.Writes < 1.5 })
			if counted != (s.Error == "") || s.Proxy != (s.Id >= 4) {
				t.Errorf("server %v in %v", s, resp)
			}
			got = append(got, fmt.Sprint(s.Id, s.Error))
		}
		if !slices.Equal(got, want) {
			t.Errorf("server %d lists %q, want %q", asked, got, want)
		}
	}
	check(1, "1", "2", "3"+noAnswer, "4", "5")
	check(5, "1", "2", "3"+noAnswer, "4", "5")
	stops[4]()
	check(1, "1", "2", "3"+noAnswer, "4"+noAnswer, "5")
}
