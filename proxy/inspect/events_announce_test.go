package inspect

import (
	"context"
	"errors"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/usage"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// A server may exit as soon as it has announced its stop, and any member may be killed at that moment.
func TestAnnouncedEventIsOnTheDiskOfEveryMemberThatAnswers(t *testing.T) {
	const down = 3
	for name, c := range map[string]struct {
		server uint64
		// unregistered members have not been seen to start, as just after a cluster's bootstrap.
		unregistered bool
	}{"a proxy": {server: 9}, "a member": {server: 1}, "a founder": {server: 1, unregistered: true}} {
		t.Run(name, func(t *testing.T) {
			bubble.Test(t, func(t *testing.T) {
				w := newWorld(t)
				logs := map[uint64]*EventLog{1: w.a.EventLog, 2: w.b.EventLog}
				if c.unregistered {
					w.list.Nodes[1].Incarnation = nil
				}
				g := background.NewGroup(background.System{})
				defer g.Wait()
				defer g.Stop()
				w.a.Start(g)
				w.b.Start(g)
				call := func(node uint64, _ string, in, _ proto.Message, timeout time.Duration, done func(error)) func() {
					ctx, cancel := context.WithTimeout(t.Context(), timeout)
					go func() {
						defer cancel()
						if node == down {
							done(errors.New("connection refused"))
							return
						}
						background.Sleep(ctx, time.Duration(node)*time.Millisecond)
						_, err := peerServer{x: New(Config{Meters: &usage.Cluster{}, Events: logs[node]})}.Announce(ctx, in.(*adminpb.AnnounceRequest))
						done(err)
					}()
					return cancel
				}
				x := New(Config{
					Meters: &usage.Cluster{Survey: usage.Survey{NodeID: c.server, Call: call}}, Standalone: logs[c.server] == nil, Events: logs[c.server],
					Date: time.Now, Members: func() []*placementpb.Node { return w.list.Nodes },
				})
				began := time.Now()
				x.Started()
				x.Stopping()
				if took := time.Since(began); took >= saveInterval {
					t.Errorf("the announcements took %v", took)
				}
				for node, l := range logs {
					if stored := load(l.cfg.DB); len(stored[start]) != 1 || len(stored[stop]) != 1 {
						t.Errorf("member %d has stored the starts %v and the stops %v", node, stored[start], stored[stop])
					}
				}
			})
		})
	}
}

func TestStalledDiskDelaysAStopOnlyUntilTheTimeout(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		w := newWorld(t) // Nothing stores its logs.
		x := New(Config{Meters: &usage.Cluster{}, Events: w.a.EventLog, Date: time.Now, Members: func() []*placementpb.Node { return nil }})
		began := time.Now()
		x.Stopping()
		if took := time.Since(began); took > answerTimeout {
			t.Errorf("the stop took %v", took)
		}
	})
}
