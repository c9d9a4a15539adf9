package inspect

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// endedClients counts the requests that end connections or a session.
type endedClients struct {
	ended int
	state adminpb.SessionState
}

func (c *endedClients) SessionState(*adminpb.SessionCheck) adminpb.SessionState { return c.state }

// knowing completes the configuration of a server whose cluster has some proxies.
func knowing(cfg Config, proxies ...uint64) Config {
	var list placementpb.ProxyList
	for _, id := range proxies {
		list = append(list, &placementpb.Proxy{Id: id, LapseMs: 30_000})
	}
	cfg.Proxies = func() placementpb.ProxyList { return list }
	cfg.Revision = func() int64 { return 1 }
	cfg.Connections = func() uint64 { return 0 }
	return cfg
}

func (c *endedClients) EndSession(string) { c.ended++ }

func (c *endedClients) UserConnections(r *adminpb.UserConnectionsRequest) *adminpb.ServerConnections {
	if r.Disconnect {
		c.ended++
	}
	return &adminpb.ServerConnections{}
}

func TestRestartedMemberReachesTheClientsOfItsProxy(t *testing.T) {
	// reconnectTime is the transport's longest pause between dials, with its jitter.
	const reconnectTime = 1200 * time.Millisecond
	bubble.Test(t, func(t *testing.T) {
		started, clients := time.Now(), &endedClients{}
		members := func() []*placementpb.Node { return []*placementpb.Node{{NodeId: 1}} }
		member := New(knowing(Config{Meters: &usage.Cluster{Survey: usage.Survey{NodeID: 1}}, Members: members, Clients: &endedClients{}}, 2))
		member.Register(grpc.NewServer())
		poll := func(_ uint64, _ string, in, out proto.Message, timeout time.Duration, done func(error)) func() {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			go func() {
				if time.Since(started) < reconnectTime {
					done(errors.New("connection refused"))
					return
				}
				resp, err := member.proxies.polled(ctx, in.(*adminpb.PollRequest))
				proto.Merge(out, resp)
				done(err)
			}()
			return cancel
		}
		g := background.NewGroup(background.System{})
		defer g.Wait()
		defer g.Stop()
		New(knowing(Config{Meters: &usage.Cluster{Survey: usage.Survey{NodeID: 2, Call: poll}}, Standalone: true, Members: members, Clients: clients}, 2)).Start(g)
		disconnectAlice(t, member)
		if clients.ended != 1 {
			t.Errorf("the proxy got %d requests, want 1", clients.ended)
		}
	})
}

// memberOfProxy returns the only member of a cluster that has the proxy 2, which does not poll it.
func memberOfProxy() *Inspector {
	members := func() []*placementpb.Node { return []*placementpb.Node{{NodeId: 1}} }
	return New(knowing(Config{Meters: &usage.Cluster{Survey: usage.Survey{NodeID: 1}}, Members: members, Clients: &endedClients{}}, 2))
}

func disconnectAlice(t *testing.T, x *Inspector) (proxy *adminpb.ServerAnswer) {
	servers := x.UserConnections(t.Context(), &adminpb.UserConnectionsRequest{User: "alice", Disconnect: true}).Servers
	return servers[len(servers)-1].Server
}

func TestProxyCarriesOutEachMissedEndingOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member, clients := memberOfProxy(), &endedClients{}
		proxy := New(Config{Standalone: true, Clients: clients})
		disconnectAlice(t, member)
		<-time.After(time.Hour) // on the clock of the bubble
		disconnectAlice(t, member)
		if !proxy.CatchUp(member.Brief(2, time.Minute)) || clients.ended != 1 {
			t.Errorf("%d endings of the last minute", clients.ended)
		}
		if !proxy.CatchUp(member.Brief(2, 2*time.Hour)) || proxy.CatchUp(member.Brief(2, 2*time.Hour)) || clients.ended != 2 {
			t.Errorf("%d endings in all", clients.ended)
		}
	})
}

func TestProxyLapsesOnlyIfNoMemberCanHaveBriefedIt(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		member := memberOfProxy()
		want := func(lapsed bool, when string) {
			t.Helper()
			if proxy := disconnectAlice(t, member); proxy.Error == "" || proxy.Lapsed != lapsed {
				t.Errorf("%s: %v", when, proxy)
			}
		}
		want(false, "after the member's start")
		<-time.After(30 * time.Second) // on the clock of the bubble
		want(true, "later")
		member.Brief(2, 0)
		want(false, "after a briefing")
		<-time.After(30 * time.Second)
		want(true, "when that has lapsed")
		member.cfg.Members = func() []*placementpb.Node { return []*placementpb.Node{{NodeId: 1}, {NodeId: 3}} }
		member.cfg.Meters.Call = func(_ uint64, _ string, _, _ proto.Message, _ time.Duration, done func(error)) func() {
			done(errors.New("connection refused"))
			return func() {}
		}
		want(false, "while another member is silent")
	})
}

func TestSessionNeedsAMemberThatWouldKnowOfItsEnd(t *testing.T) {
	const (
		silent = adminpb.SessionState(-1)
		older  = adminpb.SessionState_SESSION_STATE_UNSPECIFIED
		open   = adminpb.SessionState_SESSION_STATE_OPEN
		ended  = adminpb.SessionState_SESSION_STATE_ENDED
		tooOld = adminpb.SessionState_SESSION_STATE_TOO_OLD
		// The members are 0 to 2, and the first is open if it asks itself.
		member, proxy = 0, 9
	)
	for _, c := range []struct {
		asker  uint64
		states [3]adminpb.SessionState
		// delay is how long the last member cannot be reached.
		delay  time.Duration
		isOpen bool
		err    error
	}{
		{asker: member, states: [...]adminpb.SessionState{open, silent, silent}, isOpen: true},
		{asker: member, states: [...]adminpb.SessionState{open, tooOld, tooOld}, isOpen: true},
		{asker: member, states: [...]adminpb.SessionState{open, open, ended}},
		{asker: member, states: [...]adminpb.SessionState{open, silent, ended}, delay: time.Second},
		{asker: proxy, states: [...]adminpb.SessionState{open, silent, ended}, delay: time.Second},
		{asker: proxy, states: [...]adminpb.SessionState{tooOld, silent, open}, isOpen: true},
		{asker: proxy, states: [...]adminpb.SessionState{older, older, older}, isOpen: true},
		{asker: proxy, states: [...]adminpb.SessionState{tooOld, tooOld, silent}},
		{asker: proxy, states: [...]adminpb.SessionState{silent, silent, silent}, err: errNoMember},
	} {
		bubble.Test(t, func(t *testing.T) {
			began := time.Now()
			call := func(node uint64, _ string, _, out proto.Message, _ time.Duration, done func(error)) func() {
				if c.states[node] == silent || node == 2 && time.Since(began) < c.delay {
					done(errors.New("connection refused"))
				} else {
					out.(*adminpb.SampleResponse).Servers = []*adminpb.ServerSample{{Session: c.states[node]}}
					done(nil)
				}
				return func() {}
			}
			x := New(knowing(Config{
				Meters: &usage.Cluster{Survey: usage.Survey{NodeID: c.asker, Call: call}}, Standalone: c.asker == proxy, Clients: &endedClients{state: open},
				Members: func() []*placementpb.Node { return []*placementpb.Node{{NodeId: 0}, {NodeId: 1}, {NodeId: 2}} },
			}))
			if isOpen, err := x.IsSessionOpen(t.Context(), &adminpb.SessionCheck{Id: "session"}); isOpen != c.isOpen || !errors.Is(err, c.err) {
				t.Errorf("%+v: %t, %v", c, isOpen, err)
			}
		})
	}
}
