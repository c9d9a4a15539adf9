package bulk

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/processes"
)

// run is the state of one seed. Only the test's goroutine uses it.
type run struct {
	t   *testing.T
	rng *rand.Rand
	mix mix

	etcd    *server
	cluster *processes.Cluster
	// members are those that are running.
	members []*server
	tenancy tenancy

	tables []*table
	// spans are those that were drawn for reads.
	spans []span
	// focus is where the last write was.
	focus     place
	history   history
	leases    []int64
	lastLease int64
	watches   []*watch

	// journal lists the actions so far, for the report of a failure.
	journal []string
	stats   Stats
}

// Stats say what a run has compared and done.
type Stats struct{ Replies, Events, Hashes, Splits, Merges, Restarts, WidestDelete int }

type action func(*run)

var actions = []action{
	(*run).grow, (*run).appendTable, (*run).refill, (*run).writeLargeValues, (*run).writeChains, (*run).thinOut,
	(*run).deleteWide, (*run).deleteInTxn, (*run).fillLease, (*run).revokeLease,
	(*run).paginate, (*run).watchLive, (*run).watchHistory, (*run).compact, (*run).compactAll, (*run).compareHashes,
	(*run).split, (*run).merge, (*run).restartCleanly, (*run).crash, (*run).checkRanges,
}

// Run starts etcd and Hawser, and fails the test at the first difference between them.
func Run(t *testing.T, opt Options) Stats {
	rng := rand.New(rand.NewPCG(opt.Seed, 0))
	r := &run{t: t, rng: rng, mix: drawMix(rng, opt), history: history{current: 1, writes: []int64{1}}}
	t.Logf("mix: %+v", r.mix)
	defer r.report()
	if r.startServers(); r.mix.Tenant {
		r.createTenants()
	}

	deck := weighted(rng, r.mix.Repeats, actions...)
	for r.appendTable(); r.liveKeys() < r.mix.Keys; r.grow() {
		r.perform(oneOf(rng, deck...))
	}
	for _, a := range deck {
		r.perform(a)
	}
	r.compareAllKeys()
	r.checkRanges()

	// This comes last, so that the other actions meet a large store.
	for _, a := range []action{(*run).deleteTables, oneOf(rng, deck...), (*run).refill, (*run).compactAll} {
		r.perform(a)
	}
	r.compareAllKeys()
	r.checkRanges()
	return r.stats
}

func (r *run) perform(a action) {
	if a(r); r.mix.Tenant {
		r.disturb()
	}
	r.readSome()
}

// liveKeys asks only etcd, so it fills none of Hawser's caches.
func (r *run) liveKeys() int {
	count := &pb.RangeRequest{Key: allKeys.key, RangeEnd: allKeys.end, CountOnly: true}
	return int(r.askEtcd(compat.Op{Kind: compat.Range, Request: count}).(*pb.RangeResponse).Count)
}

func (r *run) note(format string, args ...any) {
	r.journal = append(r.journal, fmt.Sprintf("revision %d: ", r.history.current)+fmt.Sprintf(format, args...))
}

func (r *run) report() {
	if r.t.Failed() {
		r.t.Logf("actions:\n%s", strings.Join(r.journal, "\n"))
	}
	r.t.Logf("reached revision %d: %+v", r.history.current, r.stats)
}

func (r *run) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// without removes an element from a slice, in place.
func without[T comparable](s []T, element T) []T {
	return slices.DeleteFunc(s, func(e T) bool { return e == element })
}
