package remote

import (
	"syscall"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/placement/client"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// What the sequencer on another node costs, over loopback. The meta group has one voter, so
// there is no round of it in the figures. cpu-ns/op is the CPU time of both nodes.
//
//	go test ./placement/remote -run '^$' -bench .

// BenchmarkGrant asks for one revision after the other.
func BenchmarkGrant(b *testing.B) {
	granted := make(chan *placementpb.FromSequencer, 1)
	n := benchNode(b, func(m *placementpb.FromSequencer) { granted <- m })
	n.client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{
		Register: &placementpb.Register{RangeId: 1, Epoch: 1, Term: 1}}})
	if m := (<-granted).GetRegistered(); m == nil || m.Refused {
		b.Fatalf("%v", m)
	}
	seq := uint64(0)
	measure(b, func() {
		for b.Loop() {
			seq++
			n.client.Send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{
				Grant: &placementpb.GrantRequest{RangeId: 1, Epoch: 1, Term: 1, Seq: seq, Count: 1}}})
			if g := (<-granted).GetGrant(); g == nil || g.Refused {
				b.Fatalf("%v", g)
			}
		}
	})
}

// BenchmarkQueries has 256 queries under way.
func BenchmarkQueries(b *testing.B) {
	n := benchNode(b, func(*placementpb.FromSequencer) {})
	ranges := []*placementpb.RangeEpoch{{RangeId: 1, Epoch: 1}}
	slots := make(chan struct{}, 256)
	measure(b, func() {
		for b.Loop() {
			slots <- struct{}{}
			n.client.Query(0, ranges, func(a *placementpb.QueryAnswer, err error) {
				if err != nil || a.Refused {
					b.Errorf("%v, %v", a, err)
				}
				<-slots
			})
		}
		for range cap(slots) { // the last ones are answered
			slots <- struct{}{}
		}
	})
}

// benchNode returns a node whose sequencer is on another, once its session has begun.
func benchNode(b *testing.B, hear func(*placementpb.FromSequencer)) *clusterNode {
	began := make(chan struct{}, 10)
	c := startCluster(b, 2, 1, 0, func(n *clusterNode, cfg *client.Config) {
		if n.id == 2 {
			cfg.NewSession = func(uint64, uint64) { began <- struct{}{} }
			cfg.Range = func(_ uint64, m *placementpb.FromSequencer) { hear(m) }
		}
	})
	<-began
	return c.nodes[1]
}

func measure(b *testing.B, work func()) {
	b.ReportAllocs()
	before := cpuTime(b)
	work()
	b.ReportMetric(float64(cpuTime(b)-before)/float64(b.N), "cpu-ns/op")
}

func cpuTime(b *testing.B) time.Duration {
	var ru syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &ru); err != nil {
		b.Fatal(err)
	}
	return time.Duration(ru.Utime.Nano() + ru.Stime.Nano())
}
