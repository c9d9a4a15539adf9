package sequencer

import (
	"testing"
	"time"

	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// BenchmarkLeadWithLeases is how long an S with a million leases, one range each, takes
// before it can serve.
func BenchmarkLeadWithLeases(b *testing.B) {
	st := meta.New()
	index := uint64(0)
	apply := func(cmd *placementpb.MetaCommand) {
		index++
		cmd.Epoch = 1
		if _, err := st.Apply(index, 1, cmd); err != nil {
			b.Fatal(err)
		}
	}
	apply(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_Bootstrap{Bootstrap: meta.NewBootstrap(7, nil, nil)}})
	const at = 1000
	for i := range int64(1_000_000 / at) {
		g, r := &placementpb.GrantLeases{}, &placementpb.RecordLeases{}
		for j := range int64(at) {
			id := (i*at + j + 1) * 7919
			g.Leases = append(g.Leases, &placementpb.MetaLease{Lease: id, Ttl: 60})
			r.Pairs = append(r.Pairs, &placementpb.MetaLeasePair{Lease: id, RangeId: 1, Epoch: 1})
		}
		apply(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_GrantLeases{GrantLeases: g}})
		apply(&placementpb.MetaCommand{Command: &placementpb.MetaCommand_RecordLeases{RecordLeases: r}})
	}
	b.ResetTimer()
	for i := range b.N {
		s := New(Config{})
		s.Lead(uint64(i+2), st)
	}
}

// BenchmarkFollowWithLeases times the steps of a promotion's pause that visit each of a million leases.
// A source that is Hawser takes the first, and the follower the other two.
func BenchmarkFollowWithLeases(b *testing.B) {
	w := newFollowWorld(b)
	w.ask(w.changeTo(modeFollowing))
	in := &placementpb.Ingest{Writer: w.state.Follow().Writer}
	for i := range int64(1_000_000) {
		in.Leases = append(in.Leases, &placementpb.MetaLease{Lease: (i + 1) * 7919, Ttl: 60})
	}
	w.ask(&placementpb.FollowRequest{Ingest: in})
	w.ask(w.changeTo(modeNone))
	spent := map[string]time.Duration{}
	step := func(name string, r *placementpb.FollowRequest) {
		began := time.Now()
		w.wantReason(name, w.ask(r), "UNSPECIFIED")
		spent[name] += time.Since(began)
	}
	for b.Loop() {
		step("fence", w.changeTo(modeFenced))
		step("list", &placementpb.FollowRequest{ListLeases: true})
		step("promote", w.changeTo(modeNone))
	}
	for name, d := range spent {
		b.ReportMetric(float64(d.Milliseconds())/float64(b.N), name+"-ms")
	}
}
