package inspect

import (
	"math"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestAMillionFailingClientsStayBounded(t *testing.T) {
	const calls = 1_000_000
	s, long := newServer(), strings.Repeat("é\xff€", 10_000)
	for i := range calls {
		ticket, ok := s.DrawCost(Failure, Cost{})
		switch {
		case ok && i%2 == 0:
			s.Record(ticket, Operation{Key: FailureKey("Put", "permission denied"), Address: "10.0.0.1:" + strconv.Itoa(i), User: "alice"})
		case ok:
			s.Record(ticket, Operation{Key: FailureKey(long, long), Address: long, User: strconv.Itoa(i) + long})
		}
		if i%(calls/10) == calls/10-1 {
			s.tick()
		}
	}
	resp := top(&adminpb.TopRequest{Prefix: []byte("/other/"), WindowSeconds: 10, Limit: MaxTopEntries}, s)
	if encoded, err := proto.Marshal(resp); err != nil || len(encoded) > 400*MaxTopEntries {
		t.Fatalf("the answer has %d bytes: %v", len(encoded), err)
	}
	if f := resp.Failures[0]; f.Address != "10.0.0.1" || f.User != "alice" || f.Method != "Put" || f.Reason != "permission denied" || math.Abs(float64(f.PerSecond)/(calls/20)-1) > 0.3 {
		t.Errorf("the most frequent is %v", f)
	}
	if resp := top(&adminpb.TopRequest{WindowSeconds: 10, Limit: 10}, s); len(resp.Keys) > 0 || resp.Total.Work > 0 || len(resp.Failures) != 10 {
		t.Errorf("failures count as traffic, or ignore the limit: %v", resp)
	}
}
