package simulation

import (
	"fmt"
	"reflect"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// step sends a step of an import until the tenant shows it. The sequencer's node crashes during the first try.
func (e estate) step(c *placementpb.TenantChange, crashAfter time.Duration, shown func(*placementpb.Tenant) bool) {
	e.t.Helper()
	send := func() {
		e.home().core.Client.ChangeAuth("root", &placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: c}}, func(*placementpb.AuthResult, error) {})
	}
	send()
	e.pass(e.t, crashAfter)
	must(e.t, e.home().crashFor(100*time.Millisecond, time.Millisecond))
	for try := 0; ; try++ {
		if e.pass(e.t, time.Second); shown(e.tenant(c.Tenant.Name)) {
			return
		} else if try == 10 {
			e.t.Fatalf("%v has left %v", c, e.tenant(c.Tenant.Name))
		}
		send()
	}
}

func TestImportSurvivesFailovers(t *testing.T) {
	t.Parallel()
	e := newEstate(t, Options{Nodes: 3})
	for i, crashAfter := range []time.Duration{0, 2 * time.Millisecond, 100 * time.Millisecond} {
		name, source := fmt.Sprint("t", i), int64(i+1)<<30
		e.create(name, time.Hour, nil)
		named := &placementpb.Tenant{Name: name, Import: &placementpb.TenantImport{Attempt: 7}}
		e.step(&placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_BEGIN_IMPORT, Tenant: &placementpb.Tenant{Name: name}, NextAttempt: 7},
			crashAfter, func(t *placementpb.Tenant) bool { return t.Import != nil })
		e.step(&placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_LOAD_IMPORT, Tenant: named, SourceRevision: source},
			crashAfter, func(t *placementpb.Tenant) bool { return t.Import.Loading })

		granted := false
		e.home().core.Client.GrantLease("root", 0, e.tenant(name).LeaseBase()+1, 10, func(a *placementpb.LeaseAnswer, err error) { granted = err == nil && !a.Refused })
		e.until(t, time.Minute, "the lease", func() bool { return granted })
		txn, imported := importmark.Target{Attempt: 7, Prefix: e.tenant(name).Prefix, Leases: tenancy.LeaseMappingOf(e.tenant(name))}.Txn([]importmark.Change{{Key: []byte("k"), CreateRevision: 5, Version: 9, Lease: 1}})
		written := e.write(&mvcc.Request{Txn: txn, Import: imported})
		e.pass(t, 19*time.Second)

		end := &placementpb.TenantChange{Action: placementpb.TenantChange_ACTION_END_IMPORT, Tenant: named}
		if crashAfter == 0 { // a failover would renew the lease too
			e.change(&placementpb.AuthChange{Change: &placementpb.AuthChange_Tenant{Tenant: end}})
		} else {
			e.step(end, crashAfter, func(t *placementpb.Tenant) bool { return t.Import == nil })
		}
		listAfter := func(d time.Duration) *pb.RangeResponse {
			e.pass(t, d)
			return e.ask(t, e.home(), &mvcc.Request{Permit: placementpb.Unchecked, Range: &pb.RangeRequest{Key: []byte(name + "/"), RangeEnd: []byte(name + "0")}}).Range
		}
		if got := listAfter(5 * time.Second); got.Count != 1 || got.Kvs[0].Version != 9 || got.Kvs[0].CreateRevision != 5 || written <= source+1 || e.floor(name) < written {
			t.Fatalf("from revision %d, the import has left %v above the floor %d", source, got, e.floor(name))
		}
		if got := listAfter(10 * time.Second); got.Count != 0 {
			t.Fatalf("the lease has not expired: %v", got)
		}
	}
}

func TestTenantMovesInAndOut(t *testing.T) {
	if testing.Short() {
		t.Skip("each world takes seconds")
	}
	simulate(t, func(seed uint64) Options { return plain(seed, []Feature{tenantMoves, liveMove, tenantSource}[seed%3]) }, 6, 3)
}

func TestMovedClientsAreServedAndReplay(t *testing.T) {
	if testing.Short() {
		t.Skip("each world takes seconds")
	}
	first, err := Simulate(plain(1, liveMove))
	must(t, err)
	again, err := Simulate(plain(1, liveMove))
	must(t, err)
	if !reflect.DeepEqual(first, again) {
		t.Errorf("one seed has given\n%v and\n%v", first, again)
	}
	for _, what := range []sighting{forwardedCall, relayedEvent} {
		if first.Sightings[what] == 0 {
			t.Errorf("no %s", sightingNames[what])
		}
	}
}
