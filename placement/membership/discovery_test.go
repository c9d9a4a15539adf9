package membership

import (
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// run runs a task on a fake clock.
func run(t *testing.T, test func(*testing.T, *background.Task)) {
	bubble.Test(t, func(t *testing.T) {
		background.Run(t.Context(), func(task *background.Task) {
			defer task.Group().Stop()
			test(t, task)
		})
	})
}

// described is a cluster of one member, at the URL "a".
func described(clusterID uint64, version placementpb.Version, incarnation string) *placementpb.MemberDescription {
	return &placementpb.MemberDescription{ClusterId: clusterID, ClusterVersion: uint32(version), Members: &placementpb.NodeList{
		Nodes: []*placementpb.Node{{NodeId: 1, PeerUrls: []string{"a"}, Incarnation: []byte(incarnation)}}}}
}

// servers are the nodes that answer, by URL.
type servers map[string]*placementpb.MemberDescription

func (s servers) config() DiscoveryConfig {
	return DiscoveryConfig{
		Seeds: []string{"a", "b"}, Heartbeat: 100 * time.Millisecond, ElectionTimeout: time.Second, Logger: zap.NewNop(),
		AskMember: func(*background.Task, uint64) (*placementpb.MemberDescription, error) {
			return nil, errors.New("refused")
		},
		Ask: func(_ *background.Task, urls []string) (*placementpb.MemberDescription, error) {
			if d := s[urls[0]]; d != nil {
				return d, nil
			}
			return nil, errors.New(urls[0] + ": refused")
		},
	}
}

func TestFindJoinsOneClusterThatAcceptsProxies(t *testing.T) {
	v1, v2 := described(7, 6, "x"), described(7, placementpb.MinVersion, "x")
	for _, tc := range []struct {
		servers servers
		want    string
	}{
		{servers{"b": v2}, ""},
		{servers{"a": v1, "b": v2}, ""},
		{servers{"a": v1}, "upgrade the members first"},
		{servers{"a": v2, "b": described(8, placementpb.MinVersion, "y")}, "two clusters, 7 and 8"},
		{servers{}, "b: refused"},
	} {
		run(t, func(t *testing.T, task *background.Task) {
			c, err := Find(task, tc.servers.config())
			if (err == nil) != (tc.want == "") || err == nil && c.Description() != v2 || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%v: %v, want %q", tc.servers, err, tc.want)
			}
		})
	}
}

// A cluster that is bootstrapped again with the same flags has the same id, and other incarnations.
func TestProxyOutlastsAnOutageAndEndsOnceWhenItsClusterIsReplaced(t *testing.T) {
	run(t, func(t *testing.T, task *background.Task) {
		s := servers{"a": described(7, placementpb.MinVersion, "x")}
		c, err := Find(task, s.config())
		if err != nil {
			t.Error(err)
			return
		}
		var failures atomic.Int32
		var now atomic.Pointer[servers]
		now.Store(&servers{})
		c.cfg.Ask = func(t *background.Task, urls []string) (*placementpb.MemberDescription, error) {
			return now.Load().config().Ask(t, urls)
		}
		c.Start(task.Group(), NewView(99, nil, c.Description().Members), func() uint64 { return 0 }, func(error) { failures.Add(1) })
		if task.Sleep(10 * time.Minute); failures.Load() != 0 {
			t.Error("the proxy ends while no member answers")
		}
		now.Store(&servers{"a": described(7, placementpb.MinVersion, "y")})
		if task.Sleep(time.Minute); failures.Load() != 1 {
			t.Errorf("%d failures after the cluster was replaced, want 1", failures.Load())
		}
	})
}

func TestProxyWithoutASequencerUsesItsConnectionsToTheMembers(t *testing.T) {
	run(t, func(t *testing.T, task *background.Task) {
		cfg := servers{"a": described(7, placementpb.MinVersion, "x")}.config()
		var called atomic.Uint64
		cfg.AskMember = func(_ *background.Task, node uint64) (*placementpb.MemberDescription, error) {
			called.Store(node)
			return nil, errors.New("silent")
		}
		c, err := Find(task, cfg)
		if err != nil {
			t.Error(err)
			return
		}
		c.Start(task.Group(), NewView(99, nil, c.Description().Members), func() uint64 { return 0 }, func(err error) { t.Error(err) })
		if task.Sleep(2 * cfg.ElectionTimeout); called.Load() != 1 {
			t.Error("the member was not called")
		}
	})
}

func TestProxyOutlastsASecondClusterOfAMinority(t *testing.T) {
	for name, tc := range map[string]struct {
		clusterID uint64
		// others is the error of the calls to the other two members.
		others error
		waits  bool
	}{
		"bootstrapped again":                 {7, syscall.ECONNREFUSED, true},
		"restored, while the others are cut": {8, syscall.ETIMEDOUT, true},
		"restored, after the others' end":    {8, syscall.ECONNREFUSED, false},
	} {
		run(t, func(t *testing.T, task *background.Task) {
			own := described(7, placementpb.MinVersion, "x")
			own.Members.Nodes = append(own.Members.Nodes, &placementpb.Node{NodeId: 2, PeerUrls: []string{"b"}}, &placementpb.Node{NodeId: 3, PeerUrls: []string{"c"}})
			c := &FoundCluster{cfg: servers{}.config(), report: searchReport{log: zap.NewNop()}}
			c.cfg.Ask = func(_ *background.Task, urls []string) (*placementpb.MemberDescription, error) {
				if urls[0] == "a" {
					return described(tc.clusterID, placementpb.MinVersion, "y"), nil
				}
				return nil, tc.others
			}
			c.member.Store(own)
			var ended atomic.Bool
			c.Start(task.Group(), NewView(99, nil, own.Members), func() uint64 { return 0 }, func(error) { ended.Store(true) })
			if task.Sleep(splinterGrace - time.Minute); ended.Load() == tc.waits {
				t.Errorf("%s: ended = %v", name, ended.Load())
			}
			if task.Sleep(2 * time.Minute); !ended.Load() {
				t.Errorf("%s: the proxy waits for ever", name)
			}
		})
	}
}

func TestJoinerWaitsForAMemberThatListsIt(t *testing.T) {
	const never = time.Hour
	for _, tc := range []struct {
		answers, lists time.Duration
		want           string
	}{
		{time.Second, 3 * time.Second, ""},
		{0, never, "run `etcdctl member add new --peer-urls=c` first"},
		{never, never, "a: refused"},
	} {
		run(t, func(t *testing.T, task *background.Task) {
			began, self := task.Now(), &placementpb.Node{NodeId: 3}
			ask := func(task *background.Task, urls []string) (*placementpb.MemberDescription, error) {
				switch passed := task.Now().Sub(began); {
				case urls[0] == "frozen":
					task.Sleep(4 * time.Second)
					fallthrough
				case passed < tc.answers:
					return nil, errors.New(urls[0] + ": refused")
				case passed < tc.lists:
					return &placementpb.MemberDescription{}, nil
				}
				return &placementpb.MemberDescription{Members: &placementpb.NodeList{Nodes: []*placementpb.Node{self}}}, nil
			}
			_, found, err := FindSeat(task, ask, Joiner{
				Name: "new", URLs: []string{"c"}, Others: [][]string{{"frozen"}, {"a"}}, Heartbeat: 100 * time.Millisecond, ElectionTimeout: time.Second,
				Among: func(l *placementpb.NodeList) *placementpb.Node { return l.Get(self.NodeId) },
			})
			if took := task.Now().Sub(began); err == nil && took != tc.lists {
				t.Errorf("%+v: a frozen node has delayed the search to %v", tc, took)
			}
			if (err == nil) != (tc.want == "") || err == nil && found != self || err != nil && !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%+v: %v", tc, err)
			}
		})
	}
}
