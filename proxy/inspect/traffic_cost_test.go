package inspect

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func (s *server) doCost(kind Kind, key, address string, cost Cost) {
	if ticket, ok := s.DrawCost(kind, cost); ok {
		s.Record(ticket, Operation{Key: []byte(key), Address: address, IsRange: cost.IsRange})
	}
}

func TestRareScansAmongManyGetsAreNotMissed(t *testing.T) {
	s := newServer()
	for range 10 {
		for range 5000 {
			s.do(Read, "/small/key", "getter", 100)
		}
		for range 5 {
			s.doCost(Read, "/big/", "scanner", Cost{IsRange: true, Scanned: 1_000_000})
		}
		s.doCost(Lease, "", "holder", Cost{})
		s.tick()
	}
	r := &adminpb.TopRequest{WindowSeconds: 10, Limit: 10, Depth: 1, Order: adminpb.TopRequest_ORDER_WORK}
	got := top(r, s)
	if len(got.Clients) != 3 || got.Clients[0].Address != "scanner" || len(got.Prefixes) != 2 || len(got.Keys) != 2 {
		t.Fatal(got)
	}
	within(t, "scans", got.Clients[0].Traffic.Reads, 5, 0.001)
	within(t, "scanned keys", got.Total.ScannedKeys, 5e6, 0.001)
	within(t, "work of the gets", got.Clients[1].Traffic.Work, 5000, 0.2)
	within(t, "lease calls", got.Clients[2].Traffic.LeaseCalls, 1, 0.001)
}

func TestCallsThatAllFailAreShown(t *testing.T) {
	s := newServer()
	for range 25 {
		s.Calls.Count(false, 7*time.Second, codes.Unavailable)
		s.tick()
	}
	r := &adminpb.TopRequest{WindowSeconds: 10}
	sample := &adminpb.ServerSample{Server: &adminpb.ServerAnswer{}, Top: s.Top(r, s.now)}
	both := mergeTop(r, []*adminpb.ServerSample{sample, sample})
	within(t, "errors of both", both.Calls.Writes.Errors["Unavailable"], 2, 0.001)
	within(t, "calls of one", both.Servers[1].Calls.Writes.PerSecond, 1, 0.001)

	window := &adminpb.HeatMapRequest{WindowSeconds: 30, MaxRows: 4}
	heat := mergeHeat(window, []*adminpb.ServerSample{{Periods: s.Heat(window, s.now, s.now)}}, s.now)
	for _, c := range heat.Columns {
		within(t, "errors of a period", c.Calls.GetWrites().GetErrors()["Unavailable"], 1, 0.001)
		within(t, "its p99", c.Calls.GetWrites().GetP99Ms(), 7000, 0.2)
	}
}
