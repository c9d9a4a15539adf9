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
type endedClients struct{ ended int }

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
				member := New(Config{Meters: &usage.Cluster{Survey: usage.Survey{NodeID: 1}}, Members: members, Clients: &endedClients{}})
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
				New(Config{Meters: &usage.Cluster{Survey: usage.Survey{NodeID: 2, Call: poll}}, Standalone: true, Members: members, Clients: clients}).Start(g)
				end(t.Context(), member)
				if clients.ended != 1 {
					t.Errorf("the proxy got %d requests, want 1", clients.ended)
				}
			})
		})
	}
}
