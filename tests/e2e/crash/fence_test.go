package crash

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// The sequencer's node dies, and a survivor then reads a corrupt block of a fast range. Nothing is
// served until the dead node returns, and every server that runs says why.
func TestFenceHeldByACorruptReplicaIsNamed(t *testing.T) {
	skipUnlessMakeCrash(t)
	const keys, corruptKey = 2000, 500
	dir := testcluster.Dir(t)
	cluster := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: dir, Flags: []string{"--election-timeout=2000", "--heartbeat-interval=200"}})
	proxy, err := cluster.StartProxy(within(t))
	must(t, err)
	good, bad, dead := cluster.Members[0], cluster.Members[1], cluster.Members[2]
	p := newPlacer(&campaign{T: t, cluster: cluster})
	p.split("key")
	fill(t, bad.Client, keys)
	_, err = p.client.Defragment(within(t), bad.ClientURL())
	must(t, err)
	must(t, bad.Terminate(within(t)))
	must(t, bad.Start())
	awaitPage(t, bad, "/readyz", "ok\n")
	flipValue(t, filepath.Join(dir, bad.Name), valueOf(corruptKey))
	reader := cluster.Client(t, bad)
	_, err = reader.Get(within(t), "a")
	must(t, err)

	p.moveSequencer(2)
	p.lead("z", 2)
	id := p.rangeOf("z").RangeId
	for range 200 { // they make the range fast
		_, err := p.client.Put(within(t), "z", "v")
		must(t, err)
	}
	// The pause keeps the range from electing a leader before the corruption is found.
	must(t, good.Pause())
	dead.Kill()
	commandLine{t: t}.until("the corruption to be found", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _ = reader.Get(ctx, keyName(corruptKey), clientv3.WithSerializable()) // no other replica answers
		_, metrics, _ := bad.Get(within(t), "/metrics")
		return strings.Contains(metrics, "\nhawser_ranges_damaged 1\n")
	})
	must(t, good.Resume())

	servers := []*processes.Member{good, bad, proxy}
	wantOutage(t, servers, "fence", 1)
	for _, m := range servers {
		awaitPage(t, m, "/metrics", fmt.Sprintf(`hawser_outage_range{range="%d",reason="fence"} 1`, id))
		awaitPage(t, m, "/livez", "ok\n")
		text := commandLine{t, []*processes.Member{m}}.expect(0, "", "cluster status --command-timeout=4s")
		for _, want := range []string{
			"2 of 3 up, sequencer on", "is waiting for 1 range", "(1 unavailable", fmt.Sprintf(`range %d (from "key" to the end)`, id),
			`a corrupt replica on "n2"`, `Start "n3"`, "fast-ranges=off",
		} {
			if !strings.Contains(text, want) || strings.Contains(text, "up, no quorum") {
				t.Fatalf("the status of %s lacks %s:\n%s", m.Name, want, text)
			}
		}
		if m == good {
			t.Log("\n" + text)
		}
	}

	must(t, dead.Start())
	for _, m := range servers {
		awaitPage(t, m, "/metrics", `hawser_outage{reason="fence"} 0`)
	}
	// The corrupt replica stays, because the planner is off. Only its own node is unready.
	for _, m := range []*processes.Member{good, dead, proxy} {
		awaitPage(t, m, "/readyz", "ok\n")
	}

	dead.Kill()
	bad.Kill()
	wantOutage(t, []*processes.Member{good, proxy}, "no-quorum", 2)
}
