package crash

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/ports"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// A sequencer is deposed and does not know it, and its fast range still commits. A write there must not
// get a lower revision than one that the next sequencer has answered before (R13). The test fails if the
// fence is removed: see tests/mutants/README.md.
func TestDeposedSequencerGrantsNoLowRevision(t *testing.T) {
	skipUnlessMakeCrash(t)
	const fastKey, otherKey = "z", "a"
	filter := newPeerFilter()
	cluster := processes.Run(t, filteredOptions(t, filter))
	p := newPlacer(&campaign{T: t, cluster: cluster})
	deposed, majority := p.client, cluster.Client(t, cluster.Members[1])
	p.split(fastKey)
	p.moveSequencer(0)
	p.lead(fastKey, 0)
	p.lead(otherKey, 1)
	for range 200 { // they make the range fast
		_, err := deposed.Put(within(t), fastKey, "early")
		must(t, err)
	}

	filter.depose(p.ids[0], p.rangeOf(fastKey).RangeId)
	await(t, "the election of the next sequencer", filter.succeeded.Load)
	answered := make(chan int64, 1)
	go func() {
		for t.Context().Err() == nil { // a put may time out behind the fence
			if resp, err := majority.Put(t.Context(), otherKey, "v"); err == nil {
				answered <- resp.Header.Revision
				return
			}
		}
	}()
	// The next sequencer polls once a tick, so a fence that lifts too early has time to do so.
	await(t, "the next sequencer to serve, or to keep its fence", func() bool { return len(answered) > 0 || filter.fencePolls.Load() >= 20 })
	answeredFirst := len(answered) > 0
	late, err := deposed.Put(within(t), fastKey, "late")
	if err != nil {
		t.Fatalf("the deposed sequencer's range does not commit, so the fence is not tested: %v", err)
	}

	filter.heal()
	other := deadline.Receive(t, answered)
	t.Logf("the deposed sequencer granted %d, and the next one %d", late.Header.Revision, other)
	if answeredFirst && late.Header.Revision <= other {
		t.Fatalf("a put got revision %d after another had been answered with %d", late.Header.Revision, other)
	}
	got, err := majority.Get(within(t), fastKey)
	must(t, err)
	if kv := got.Kvs[0]; string(kv.Value) != "late" || kv.ModRevision != late.Header.Revision {
		t.Fatalf("the put at revision %d is lost: %v", late.Header.Revision, kv)
	}
}

// filteredOptions puts the filter in front of each member's peer port. The first member has the longest
// election timeout there is, so it goes on leading when it hears no follower.
func filteredOptions(t *testing.T, filter *peerFilter) processes.Options {
	behind := []string{ports.Loopback(t), ports.Loopback(t), ports.Loopback(t)}
	return processes.Options{
		Binary: compat.HawserBinary(t), Dir: testcluster.Dir(t),
		ConfigFile: func(m *processes.Member, all []*processes.Member, dataDir string) string {
			i := slices.Index(all, m)
			if err := filter.forward(t, m.Peer, behind[i]); err != nil {
				t.Error(err)
			}
			var members []string
			for _, other := range all {
				members = append(members, other.Name+"="+other.PeerURL())
			}
			return strings.Join([]string{
				"name: " + m.Name,
				"data-dir: " + dataDir,
				"initial-cluster: " + strings.Join(members, ","),
				"initial-advertise-peer-urls: " + m.PeerURL(),
				"listen-peer-urls: http://" + behind[i],
				"advertise-client-urls: " + m.ClientURL(),
				"listen-client-urls: " + m.ClientURL(),
				fmt.Sprintln("election-timeout:", []int{50_000, 2000, 2000}[i]),
			}, "\n")
		},
	}
}
