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
	ended  int
	before time.Time
}

func (c *endedClients) EndSessionsBefore(t time.Time) { c.before = t }

// knowing completes the configuration of a server whose cluster has some proxies.
func knowing(cfg Config, proxies ...uint64) Config {
	var list placementpb.ProxyList
	for _, id := range proxies {
		list = append(list, &placementpb.Proxy{Id: id})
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
	for name, end := range map[string]func(context.Context, *Inspector){
		"disconnect": func(ctx context.Context, x *Inspector) {
			x.UserConnections(ctx, &adminpb.UserConnectionsRequest{User: "alice", Disconnect: true})
		},
		"sign out": func(ctx context.Context, x *Inspector) { x.EndSession(ctx, "session") },
	} {
		t.Run(name, func(t *testing.T) {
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
				end(t.Context(), member)
				if clients.ended != 1 {
					t.Errorf("the proxy got %d requests, want 1", clients.ended)
				}
			})
		})
	}
}

func TestProxyCarriesOutEachMissedEndingOnce(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		members := func() []*placementpb.Node { return []*placementpb.Node{{NodeId: 1}} }
		ofMember, ofProxy, started := &endedClients{}, &endedClients{}, time.Now()
		member := New(knowing(Config{Meters: &usage.Cluster{Survey: usage.Survey{NodeID: 1}}, Members: members, Clients: ofMember}, 2))
		proxy := New(Config{Standalone: true, Clients: ofProxy})
		if missed := member.EndSession(t.Context(), "old"); len(missed) != 1 {
			t.Errorf("the sign-out has missed %q", missed)
		}
		<-time.After(time.Hour) // on the clock of the bubble
		ofMember.ended = 0
		resp := member.UserConnections(t.Context(), &adminpb.UserConnectionsRequest{User: "alice", Disconnect: true})
		if len(resp.Servers) != 2 || resp.Servers[1].Server.Error == "" || ofMember.ended != 1 {
			t.Errorf("after an hour, %d disconnects at the member, and %v", ofMember.ended, resp)
		}

		recent, known := member.Endings(time.Minute)
		if !proxy.CatchUp(recent, known, time.Minute) || ofProxy.ended != 1 {
			t.Errorf("%d endings of the last minute", ofProxy.ended)
		}
		recent, known = member.Endings(2 * time.Hour)
		if proxy.CatchUp(recent, known, time.Hour) || ofProxy.ended != 2 || !ofProxy.before.IsZero() {
			t.Errorf("after all endings: %+v", ofProxy)
		}
		if proxy.CatchUp(recent, known, 2*time.Hour); !ofProxy.before.Equal(started) {
			t.Errorf("after an absence since before the member's start, sessions before %v have ended", ofProxy.before)
		}
	})
}
