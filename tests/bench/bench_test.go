package main

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"math"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// Neighbours of the load are in different namespaces, and ranges end where a
// namespace begins.
func TestKeysOfTheLoad(t *testing.T) {
	if got := string(keyOf(2042)); got != "/registry/pods/ns-0042/pod-000002042" {
		t.Errorf("key %s", got)
	}
	for i := range 3 * namespaces {
		key := keyOf(i)
		if !bytes.HasPrefix(key, namespacePrefix(i%namespaces)) {
			t.Fatalf("key %s is not in namespace %d", key, i%namespaces)
		}
		if bytes.Compare(key, []byte(keyPrefix)) < 0 || bytes.Compare(key, prefixEnd()) >= 0 {
			t.Fatalf("key %s is outside of the prefix", key)
		}
	}
}

func TestEventsOfAWatchResponseAreCounted(t *testing.T) {
	response := &pb.WatchResponse{Header: &pb.ResponseHeader{Revision: 9}, WatchId: 3, Created: true}
	for i := range int64(5) {
		response.Events = append(response.Events, &mvccpb.Event{Kv: &mvccpb.KeyValue{Key: []byte("k"), Value: []byte("v"), ModRevision: 4 + i}})
	}
	response.Events[2].Kv.Key = []byte("a")
	response.Events[1].PrevKv = &mvccpb.KeyValue{ModRevision: 2}
	b, err := proto.Marshal(response)
	if err != nil {
		t.Fatal(err)
	}
	var f frame
	if err := f.parse(b); err != nil || f != (frame{watcher: 3, created: true, events: 5, previous: 1, first: 4, last: 8, lowKey: "a", highKey: "k"}) {
		t.Errorf("%+v, %v", f, err)
	}
	if err := new(frame).parse(b[:len(b)-1]); err == nil {
		t.Error("a response that is cut off is taken")
	}
	if err := new(frame).parse(append(b, b...)); err == nil {
		t.Error("repeated events are taken")
	}
}

func TestEachWatchedKeyHasOneNarrowWatcher(t *testing.T) {
	requests, each := delivery{watchers: watchedPrefixes, revisions: watchedKeys, narrow: true}.requests(watchedKeys + 70)
	if each != 5 || requests[0].StartRevision != 71 {
		t.Errorf("%d events from revision %d", each, requests[0].StartRevision)
	}
	for i := 0; i < watchedKeys; i += 37 {
		key, watchers := watchedKey(i), 0
		for _, r := range requests {
			if bytes.Compare(r.Key, key) <= 0 && bytes.Compare(key, r.RangeEnd) < 0 {
				watchers++
			}
		}
		if watchers != 1 {
			t.Errorf("%s has %d watchers", key, watchers)
		}
	}
}

func TestPercentChangeOfRatios(t *testing.T) {
	change, standardError := percentChange([]float64{1.02 * 1.01, 1.02 / 1.01})
	if math.Abs(change-2) > 0.01 || math.Abs(standardError-1) > 0.01 {
		t.Errorf("%v%% with an error of %v%%", change, standardError)
	}
}

func TestMediansAndRatiosOfRounds(t *testing.T) {
	b := &bench{options: options{Works: []string{"put"}}, targets: []target{{name: "etcd"}, {name: "hawser-1", ranges: 1}}}
	for round, ops := range [][2]float64{{100, 150}, {10, 20}, {1000, 1100}} {
		for i, target := range b.targets {
			b.results = append(b.results, &result{Work: "put", Target: target.name, Round: round + 1, Operations: ops[i], Seconds: 1})
		}
	}
	var out strings.Builder
	b.report(&out)
	// The median of 150, 20, 1100, and that of the ratios 1.5, 2, 1.1.
	if !strings.Contains(out.String(), "150 (1.50x)") {
		t.Errorf("got\n%s", out.String())
	}
}

func TestOptionsAreChecked(t *testing.T) {
	b, err := parse([]string{"-short", "-keys", "7", "-targets", "hawser-3,etcd"})
	if err != nil {
		t.Fatal(err)
	}
	if b.Keys != 7 || b.Rounds != 1 || len(b.targets) != 2 || b.targets[0].ranges != 3 || b.targets[1].ranges != 0 {
		t.Errorf("%+v", b)
	}
	for _, bad := range [][]string{
		{"-targets", "hawser"}, {"-targets", "hawser-0"}, {"-targets", "hawser-x"}, {"-targets", "zookeeper"}, {"-targets", "etcd+proxy"},
		{"-works", "put,nothing"}, {"-rounds", "0"}, {"-clients", "-1"},
	} {
		if _, err := parse(bad); err == nil {
			t.Errorf("%q is taken", bad)
		}
	}
}

// A load ends with its first error, after its last operation, or with its limit.
func TestLoadsEnd(t *testing.T) {
	p := pool{nil} // it is never used
	nothing := func(context.Context, pb.KVClient, int) error { return nil }
	if m, err := closedLoop(t.Context(), p, 4, 100, time.Minute, nothing); err != nil || len(m.latencies) != 100 {
		t.Errorf("%v, %v", m, err)
	}
	broken := errors.New("broken")
	_, err := closedLoop(t.Context(), p, 4, 1<<30, time.Minute, func(_ context.Context, _ pb.KVClient, i int) error {
		if i == 50 {
			return broken
		}
		return nil
	})
	if !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	bubble.Test(t, func(t *testing.T) {
		m, err := closedLoop(t.Context(), p, 4, 1<<30, 10*time.Second, func(context.Context, pb.KVClient, int) error {
			<-time.After(4 * time.Second)
			return nil
		})
		if err != nil || len(m.latencies) != 4*3 { // each client begins at 0, 4 and 8 s
			t.Errorf("%v, %v", m, err)
		}
	})
	stop := make(chan struct{})
	_, err = openLoop(t.Context(), p, 2, 100_000, stop, func(_ context.Context, _ pb.KVClient, i int) error {
		if i == 20 {
			close(stop)
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

func TestCountsAreSummedOverLinesAndDividedByOperations(t *testing.T) {
	c := counts{}
	err := errors.Join(c.add(`# HELP go_memstats_mallocs_total Objects.
go_memstats_mallocs_total 1.5e+03

hawser_peer_sent_raft_messages_total{peer="a"} 30
hawser_peer_sent_raft_messages_total{peer="b"} 40
`, countedMetrics), c.add("voluntary_ctxt_switches:\t20\nnonvoluntary_ctxt_switches:\t9\n", countedStatus))
	got, want := c.per(counts{"allocations": 500}, 10), counts{"allocations": 100, "Raft messages": 7, "wake-ups": 2}
	if err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	if err := c.add("syscr: many", countedIO); err == nil {
		t.Error("a word is accepted as a count")
	}
}
