package mvcc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

// Only a read at the newest revision fills steps, key lists and the recent versions, and only ordered
// keys start new runs without a read.
func TestFillsWithReadsOfTheNewestKeysEqualTheModel(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Parallel()
			rng := rand.New(rand.NewPCG(seed, 5))
			u := &storeUnderTest{t: t, rng: rng, m: newModel(), fs: vfs.NewCrashableMem(), overlay: NewOverlay(), lag: int(seed%2) * 3, applied: 1}
			u.drawThresholds()
			u.open()
			for range 8 {
				u.fill()
				[]func(){u.compact, u.crash, u.checkEvents, u.checkReads}[rng.IntN(4)]()
			}
			if err := u.db.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func (u *storeUnderTest) drawThresholds() {
	rng := u.rng
	u.counts = counts.Options{RunKeys: 2 << rng.IntN(5), StepKeys: 1 + rng.IntN(3), PageRuns: 2 << rng.IntN(3), ListRoomBytes: 100 * rng.IntN(4)}
	u.recentBytes = 4 << 10 << rng.IntN(8)
}

// fill writes a stretch of keys in ascending, descending or random order, and deletes a part of it.
func (u *storeUnderTest) fill() {
	rng := u.rng
	prefix, order := rng.IntN(4), rng.Perm(20+rng.IntN(60))
	key := func(i int) []byte { return fmt.Appendf(nil, "k%d/%02d", prefix, max(i, 0)) }
	if rng.IntN(4) > 0 {
		slices.Sort(order)
	}
	if rng.IntN(3) == 0 {
		slices.Reverse(order)
	}
	for batch := range slices.Chunk(order, 1+rng.IntN(6)) {
		txn := &pb.TxnRequest{}
		for _, i := range batch {
			txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key(i), Value: fmt.Append(nil, u.m.current)}}})
		}
		u.do(&Request{Txn: txn})
		near := key(batch[0] + rng.IntN(9) - 4)
		for _, span := range [][2][]byte{{near, nil}, {key(0), key(99)}, {near, key(99)}, {key(0), near}} {
			r := &pb.RangeRequest{Key: span[0], RangeEnd: span[1], Limit: rng.Int64N(4), KeysOnly: rng.IntN(2) == 0}
			u.checkApplied(r)
			u.do(&Request{Range: r})
		}
	}
	u.do(&Request{DeleteRange: &pb.DeleteRangeRequest{Key: key(rng.IntN(20)), RangeEnd: key(rng.IntN(80))}})
}

// checkApplied compares a read at the newest applied revision.
func (u *storeUnderTest) checkApplied(r *pb.RangeRequest) {
	u.t.Helper()
	got, want := rangeAt(u.t, u.s, u.applied, r), modelRange(u.m.states[u.applied], r, u.applied)
	if !proto.Equal(got, want) {
		u.t.Fatalf("at %d: %v\ngot  %v\nwant %v", u.applied, r, got, want)
	}
}

func rangeAt(t testing.TB, s *Store, rev int64, r *pb.RangeRequest) *pb.RangeResponse {
	t.Helper()
	v, err := s.View(rev)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	resp, err := EvaluateRange(v, &Request{Range: r}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return resp
}
