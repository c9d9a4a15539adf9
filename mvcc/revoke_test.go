package mvcc

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

func TestRevokeDeletesAdjacentKeysAsSpans(t *testing.T) {
	for _, c := range []struct {
		name string
		// An unleased key follows each run of leased keys.
		keys, keyBytes, run int
		spans, points       int
	}{
		{"one run", 1500, 8, 1500, 1, 0},
		{"long runs", 2300, 8, 1100, 2, 100},
		{"short runs", 1500, 8, 100, 0, 1500},
		{"short runs of long keys", 130, 8 << 10, 40, 3, 10},
		{"alternating long keys", 70, 8 << 10, 1, 0, 70},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := newHistory(t)
			var keys [][]byte
			others := 0
			for i := 1; i <= c.keys; i++ {
				key := fmt.Sprintf("%08d%s", i, strings.Repeat("x", c.keyBytes-8))
				keys = append(keys, []byte(key))
				h.do(&Request{Put: &pb.PutRequest{Key: []byte(key), Lease: 5}})
				if i%c.run == 0 {
					h.put(key+"\x00", "")
					others++
				}
			}
			effs, err := EvaluateRevokeWithin(h.s.Latest(), 5, keys, 64, []Access{{Write: true}})
			if err != nil {
				t.Fatal(err)
			}
			spans, next := 0, 0
			for _, e := range effs {
				if int(e.Sub) != next || string(e.Key) != string(keys[next]) {
					t.Fatalf("the effect for key %d has sub %d and begins at %.8s", next, e.Sub, e.Key)
				}
				next += int(e.subs())
				if e.IsSpan() {
					spans++
				}
			}
			if points := len(effs) - spans; next != c.keys || spans != c.spans || points != c.points {
				t.Errorf("%d keys in %d spans and %d points, want %d in %d and %d", next, spans, points, c.keys, c.spans, c.points)
			}
			h.rev++
			h.apply(h.rev, effs)
			left := 0
			err = h.s.Latest().Scan(nil, nil, ScanOptions{}, func(kv *mvccpb.KeyValue) (bool, error) {
				left++
				return kv.Lease == 0, nil
			})
			counted, countErr := h.s.Latest().Count(nil, nil)
			if err != nil || countErr != nil || left != others || int(counted) != others {
				t.Errorf("%d keys are left (%v) and %d counted (%v), want %d", left, err, counted, countErr, others)
			}
		})
	}
}

func TestRevokeKeepsSpansWithinLatches(t *testing.T) {
	h := newHistory(t)
	var keys [][]byte
	for i := range 1300 {
		keys = append(keys, fmt.Appendf(nil, "%04d", i))
		h.do(&Request{Put: &pb.PutRequest{Key: keys[i], Lease: 5}})
	}
	// Other keys live between two latches, in a short latch and in the last one.
	for _, key := range []string{"0499+", "0501+", "1296+"} {
		h.put(key, "")
	}
	var latched []Access
	for _, l := range [][2]int{{0, 499}, {500, 500}, {501, 502}, {503, 999}, {1000, 1299}} {
		latched = append(latched, Access{Start: keys[l[0]], End: append(slices.Clone(keys[l[1]]), 0), Write: true})
	}
	effs, err := EvaluateRevokeWithin(h.s.Latest(), 5, keys, 64, latched)
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, e := range effs {
		got = append(got, strings.TrimRight(fmt.Sprintf("%d:%s-%s", e.Sub, e.Key, e.End), "-\x00"))
	}
	want := []string{"0:0000-0499", "500:0500", "501:0501", "502:0502", "503:0503-0999", "1000:1000-1296", "1297:1297", "1298:1298", "1299:1299"}
	if !slices.Equal(got, want) {
		t.Errorf("effects %q, want %q", got, want)
	}
}
