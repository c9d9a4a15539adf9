package proxy

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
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

// wantWhole fails unless a list of serveLargeList has all that its request asks for.
func wantWhole(t *testing.T, kv pb.KVClient, r *pb.RangeRequest) {
	t.Helper()
	want := min(cmp.Or(r.Limit, listKeys), listKeys)
	resp, err := kv.Range(t.Context(), r)
	if err != nil || int64(len(resp.Kvs)) != want || resp.Count != listKeys || resp.More != (want < listKeys) {
		t.Fatalf("%v: %d of %d keys, more %t, %v", r, len(resp.GetKvs()), resp.GetCount(), resp.GetMore(), err)
	}
	for i, row := range resp.Kvs {
		if string(row.Key) != fmt.Sprintf("k%02d", i) || len(row.Value) != 1<<20 {
			t.Errorf("%v: row %d is %s with %d bytes", r, i, row.Key, len(row.Value))
		}
	}
}

func TestAListWithoutMemoryOrScratchSpaceIsWholeOrRefused(t *testing.T) {
	b, kv, logs := serveLargeList(t, router.Config{Responses: router.NewResponses(router.MinResponseBytes), RequestTimeout: time.Minute})
	for _, r := range []*pb.RangeRequest{
		{Limit: listKeys + 1},
		{Limit: listKeys},
		{Limit: listKeys - 1},
		{},
		{Limit: 10_000, Serializable: true},
		{Limit: 10_000, SortOrder: pb.RangeRequest_ASCEND},
		{Limit: 10_000, Revision: listKeys + 1},
	} {
		r.Key, r.RangeEnd = []byte("k"), []byte("l")
		wantWhole(t, kv, r)
	}
	for _, r := range []*pb.RangeRequest{
		{Limit: 10_000, MinModRevision: 1},
		{Limit: 10_000, SortOrder: pb.RangeRequest_DESCEND},
		{Limit: 10_000, SortTarget: pb.RangeRequest_VERSION},
	} {
		r.Key, r.RangeEnd = []byte("k"), []byte("l")
		if resp, err := kv.Range(t.Context(), r); status.Code(err) != codes.ResourceExhausted {
			t.Errorf("%v: %d keys, %v", r, len(resp.GetKvs()), err)
		}
	}
	wantNothingHeld(t, b)
	if lines := logs.FilterMessage("refused a request").All(); len(lines) != 1 || !strings.Contains(fmt.Sprint(lines[0].ContextMap()["setting"]), "--max-response-bytes") {
		t.Errorf("the refusals were logged as %v", lines)
	}
}

func TestAReplayedListKeepsItsRevisionOrFails(t *testing.T) {
	for _, compacts := range []bool{false, true} {
		b, kv, _ := serveLargeList(t, router.Config{Responses: router.NewResponses(router.MinResponseBytes), RequestTimeout: time.Minute})
		_, addr := startServer(t, b, func(*Config) {})
		// The server can send only a window ahead of this client.
		stream, err := dial(t, addr, grpc.WithInitialWindowSize(64<<10)).NewStream(t.Context(), &grpc.StreamDesc{},
			pb.KV_Range_FullMethodName, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.SendMsg(&pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 10_000}); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Header(); err != nil {
			t.Fatal(err)
		}
		deleted, err := kv.DeleteRange(t.Context(), &pb.DeleteRangeRequest{Key: []byte("k15")})
		if err == nil && compacts {
			_, err = kv.Compact(t.Context(), &pb.CompactionRequest{Revision: deleted.Header.Revision})
		}
		if err != nil {
			t.Fatal(err)
		}
		var resp pb.RangeResponse
		switch err := stream.RecvMsg(&resp); {
		case compacts && !errors.Is(err, rpctypes.ErrGRPCCompacted):
			t.Errorf("after a compaction: %d keys, %v", len(resp.Kvs), err)
		case !compacts && (err != nil || len(resp.Kvs) != listKeys):
			t.Errorf("without a compaction: %d keys, %v", len(resp.Kvs), err)
		}
		wantNothingHeld(t, b)
	}
}

func TestAPageThatWaitsInVainIsWholeOrRefused(t *testing.T) {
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
	other, err := responses.Hold(t.Context(), responses.Limit())
	if err != nil {
		t.Fatal(err)
	}
	page := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 10_000}
	wantWhole(t, kv, page)
	page.MinModRevision = 1
	if _, err := kv.Range(t.Context(), page); status.Convert(err).Message() != "etcdserver: too many requests" {
		t.Errorf("a filtered page: %v", err)
	}
	if logs.FilterField(zap.String("reason", "other responses hold the memory")).Len() != 1 {
		t.Errorf("logged: %v", logs.All())
	}
	other.Release()
	wantNothingHeld(t, b)
}

func TestAListThatCannotLeaveMemoryUsesTheHeadroom(t *testing.T) {
	responses := router.NewResponses(router.MinResponseBytes)
	var free atomic.Bool
	responses.SetHeadroom(func(int64) bool { return free.Load() })
	b, kv, _ := serveLargeList(t, router.Config{Responses: responses, RequestTimeout: time.Minute})
	all := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), MinModRevision: 1}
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
	gate := newAdmission(admission.Config{
		MaxBytes: 1 << 20,
		Now:      func() time.Duration { return time.Duration(now.Load()) },
		After:    func(time.Duration, func()) func() { return nil },
	}, nothingHeld)
	core, logs := observer.New(zap.WarnLevel)
	_, addr := startServer(t, b, func(c *Config) {
		c.Admission, c.Logger = gate, zap.New(core)
		c.Scratch = space
	})
	kv := pb.NewKVClient(dial(t, addr, grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(math.MaxInt32))))
	want := func(when, end string, code codes.Code) {
		t.Helper()
		// The filter keeps the list from being replayed.
		if _, err := kv.Range(t.Context(), &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte(end), MinModRevision: 1}); status.Code(err) != code {
			t.Errorf("%s: a list up to %q: %v, want %v", when, end, err, code)
		}
	}
	want("before the overload", "l", codes.OK)

	var flood []*admission.Ticket
	for {
		ticket, err := gate.Submit(admission.ForLease(mvcc.Client{Principal: "flood"}, admission.Write))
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

func TestAReplayedJSONListOutlastsACompactionOrNamesIt(t *testing.T) {
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	for name, c := range map[string]struct {
		writes  []*pb.RequestOp
		isWhole bool
	}{
		"another key has changed":   {[]*pb.RequestOp{put("other")}, true},
		"a sent key has changed":    {[]*pb.RequestOp{put("k00")}, true},
		"keys were added":           {[]*pb.RequestOp{put("k18a"), put("k18b"), put("k20")}, true},
		"an unsent key has changed": {[]*pb.RequestOp{put("k18")}, false},
		"the last key has changed":  {[]*pb.RequestOp{put("k19")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			b, kv, _ := serveLargeList(t, router.Config{Responses: router.NewResponses(router.MinResponseBytes), RequestTimeout: time.Minute})
			_, addr := startServer(t, b, func(*Config) {})
			// The sockets hold only a few of the values.
			resp, err := http.Post("http://"+addr+"/v3/kv/range", "application/json", strings.NewReader(`{"key": "aw==", "range_end": "bA=="}`))
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			written, err := kv.Txn(t.Context(), &pb.TxnRequest{Success: c.writes})
			if err == nil {
				_, err = kv.Compact(t.Context(), &pb.CompactionRequest{Revision: written.Header.Revision})
			}
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(resp.Body)
			var list pb.RangeResponse
			invalid := protojson.Unmarshal(body, &list)
			if !c.isWhole {
				const want = `{"code":11,"message":"etcdserver: mvcc: required revision has been compacted"}`
				if err == nil || invalid == nil || !bytes.HasSuffix(body, []byte("\n"+want+"\n")) {
					t.Errorf("%v, %d keys, and the end %q", err, len(list.Kvs), body[max(len(body)-100, 0):])
				}
				return
			}
			if err != nil || invalid != nil || len(list.Kvs) != listKeys {
				t.Fatalf("%d keys: %v, %v", len(list.Kvs), err, invalid)
			}
			for i, row := range list.Kvs {
				if string(row.Key) != fmt.Sprintf("k%02d", i) || len(row.Value) != 1<<20 {
					t.Errorf("row %d is %s with %d bytes", i, row.Key, len(row.Value))
				}
			}
		})
	}
}
