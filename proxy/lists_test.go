package proxy

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/scratch"
	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/router"
)

const listKeys = 20

// serveLargeList serves 20 values of 1 MiB in two ranges.
func serveLargeList(t *testing.T, cfg router.Config) (*backend, pb.KVClient, *observer.ObservedLogs) {
	b := newBackend(t, cfg, "k10")
	core, logs := observer.New(zap.WarnLevel)
	_, addr := startServer(t, b, func(c *Config) { c.Logger = zap.New(core) })
	kv := pb.NewKVClient(dial(t, addr, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32))))
	for i := range listKeys {
		if _, err := kv.Put(t.Context(), &pb.PutRequest{Key: fmt.Appendf(nil, "k%02d", i), Value: bytes.Repeat([]byte{'v'}, 1<<20)}); err != nil {
			t.Fatal(err)
		}
	}
	return b, kv, logs
}

func TestAPageThatDoesNotFitEndsEarly(t *testing.T) {
	b, kv, logs := serveLargeList(t, router.Config{Responses: router.NewResponses(router.MinResponseBytes), RequestTimeout: time.Minute})
	for name, r := range map[string]*pb.RangeRequest{
		"plain":        {},
		"serializable": {Serializable: true},
		"ascending":    {SortOrder: pb.RangeRequest_ASCEND},
		"filtered":     {MinModRevision: 1},
	} {
		r.Key, r.RangeEnd, r.Limit = []byte("k"), []byte("l"), 10_000
		seen, pages := 0, 0
		for more := true; more; pages++ {
			resp, err := kv.Range(t.Context(), r)
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			// Kubernetes reads the count in some places and the flag in others.
			if more = resp.More; resp.Count != int64(listKeys-seen) || more != (int64(len(resp.Kvs)) < resp.Count) {
				t.Fatalf("%s: after %d keys: %d keys, count %d, more %t", name, seen, len(resp.Kvs), resp.Count, more)
			}
			for _, row := range resp.Kvs {
				if want := fmt.Sprintf("k%02d", seen); string(row.Key) != want || len(row.Value) != 1<<20 {
					t.Fatalf("%s: got %s with %d bytes, want %s", name, row.Key, len(row.Value), want)
				}
				seen++
				r.Key, r.Revision = append(slices.Clone(row.Key), 0), resp.Header.Revision
			}
		}
		if seen != listKeys || pages != 2 {
			t.Errorf("%s: %d keys in %d pages", name, seen, pages)
		}
	}
	for name, r := range map[string]*pb.RangeRequest{
		"no limit":   {},
		"descending": {Limit: 10_000, SortOrder: pb.RangeRequest_DESCEND},
		"by version": {Limit: 10_000, SortTarget: pb.RangeRequest_VERSION},
	} {
		r.Key, r.RangeEnd = []byte("k"), []byte("l")
		if resp, err := kv.Range(t.Context(), r); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("%s: %d keys, %v", name, len(resp.GetKvs()), err)
		}
	}
	wantNothingHeld(t, b)
	for _, message := range []string{"shortened a page of a list", "refused a request"} {
		if lines := logs.FilterMessage(message).All(); len(lines) != 1 || !strings.Contains(fmt.Sprint(lines[0].ContextMap()["setting"]), "--max-response-bytes") {
			t.Errorf("%q was logged as %v", message, lines)
		}
	}
}

func TestAPageThatWaitsInVainTakesWhatIsFree(t *testing.T) {
	responses := router.NewResponsesWithReserve(64 << 20)
	// The wait for memory ends at once, and nothing else times out.
	const timeout = time.Hour
	after := func(d time.Duration, f func()) func() {
		if d == timeout/2 {
			d = 0
		}
		timer := time.AfterFunc(d, f)
		return func() { timer.Stop() }
	}
	b, kv, logs := serveLargeList(t, router.Config{Responses: responses, RequestTimeout: timeout, After: after})
	other := responses.NewShare()
	if err := other.HoldEncoded(responses.Limit()); err != nil {
		t.Fatal(err)
	}
	resp, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 10_000})
	if n := len(resp.GetKvs()); err != nil || n == 0 || n > 4 || !resp.More || resp.Count != listKeys {
		t.Errorf("a page: %d keys, count %d, more %t, %v", n, resp.GetCount(), resp.GetMore(), err)
	}
	if _, err = kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}); status.Convert(err).Message() != "etcdserver: too many requests" {
		t.Errorf("a list without a limit: %v", err)
	}
	if logs.FilterField(zap.String("reason", "other responses hold the memory")).Len() != 1 {
		t.Errorf("logged: %v", logs.All())
	}
	other.Release()
	wantNothingHeld(t, b)
}

func TestAListWithoutALimitUsesTheHeadroom(t *testing.T) {
	responses := router.NewResponses(router.MinResponseBytes)
	var free atomic.Bool
	responses.SetHeadroom(func(int64) bool { return free.Load() })
	b, kv, _ := serveLargeList(t, router.Config{Responses: responses, RequestTimeout: time.Minute})
	all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l")}
	if _, err := kv.Range(t.Context(), all); status.Code(err) != codes.ResourceExhausted {
		t.Errorf("without headroom: %v", err)
	}
	free.Store(true)
	const clients = 3
	done := make(chan error)
	for range clients {
		go func() {
			resp, err := kv.Range(t.Context(), all)
			if held, _ := responses.Held(); err == nil && (len(resp.Kvs) != listKeys || resp.More || held > 22<<20) {
				err = fmt.Errorf("%d keys, more %t, %d bytes held", len(resp.Kvs), resp.More, held)
			}
			done <- err
		}()
	}
	for range clients {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	wantNothingHeld(t, b)
}

func TestAnOverloadedNodeKeepsItsHeadroom(t *testing.T) {
	wantListShedUnderOverload(t, scratch.Space{}, codes.ResourceExhausted)
}

func TestAnOverloadedNodeSpillsNoUnlimitedList(t *testing.T) {
	wantListShedUnderOverload(t, scratch.Space{Dir: t.TempDir()}, status.Code(errTooManyRequests))
}

func wantListShedUnderOverload(t *testing.T, space scratch.Space, rejection codes.Code) {
	responses := router.NewResponses(router.MinResponseBytes)
	responses.SetHeadroom(func(int64) bool { return true })
	b, _, _ := serveLargeList(t, router.Config{Responses: responses, RequestTimeout: time.Minute})
	var now atomic.Int64
	gate := admission.New(admission.Config{
		MaxBytes: 1 << 20,
		Now:      func() time.Duration { return time.Duration(now.Load()) },
		After:    func(time.Duration, func()) func() { return nil },
	})
	core, logs := observer.New(zap.WarnLevel)
	_, addr := startServer(t, b, func(c *Config) {
		c.Admission, c.Logger = gate, zap.New(core)
		c.Scratch = space
	})
	kv := pb.NewKVClient(dial(t, addr, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32))))
	want := func(when, end string, code codes.Code) {
		t.Helper()
		if _, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte(end)}); status.Code(err) != code {
			t.Errorf("%s: a list up to %q: %v, want %v", when, end, err, code)
		}
	}
	want("before the overload", "l", codes.OK)

	var flood []*admission.Ticket
	for {
		ticket, err := gate.Submit(admission.ForLease(admission.Client{Principal: "flood"}, admission.Write))
		if err != nil {
			break
		}
		flood = append(flood, ticket)
	}
	for _, ticket := range flood {
		ticket.Done(false)
	}
	want("after a rejection", "l", rejection)
	want("after a rejection", "k10", codes.OK)
	if logs.FilterField(zap.String("reason", "the node is too busy for a list beyond the response budget")).Len() != 1 {
		t.Errorf("logged: %v", logs.All())
	}

	now.Add(int64(10 * time.Second))
	want("after the overload", "l", codes.OK)
	wantNothingHeld(t, b)
}
