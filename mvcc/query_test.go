package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"
)

func queryKey(i int) []byte { return fmt.Appendf(nil, "k%05d", i) }

// tally is a Holder that counts.
type tally struct{ bytes int }

func (*tally) Pacer() Pacer { return nil }

func (t *tally) Hold(kv *mvccpb.KeyValue) error {
	t.bytes += len(kv.Value)
	return nil
}

// wantedRange answers a request on the newest state: as the model of etcd, or by a stable sort if D8 applies.
func (h *history) wantedRange(r *pb.RangeRequest) (_ *pb.RangeResponse, large bool) {
	all := h.list(&pb.RangeRequest{Key: r.Key, RangeEnd: r.RangeEnd}).Kvs
	state := map[string]*mvccpb.KeyValue{}
	for _, kv := range all {
		state[string(kv.Key)] = kv
	}
	want := modelRange(state, r, h.rev)
	all = slices.DeleteFunc(all, func(kv *mvccpb.KeyValue) bool { return !passes(kv, query{RangeRequest: r}) })
	large = want.More && len(all) > fullSortRows
	if large {
		slices.SortStableFunc(all, orderOf(query{RangeRequest: r}))
		want.Kvs = all[:r.Limit]
	}
	return want, large
}

func TestSortsAroundTheFullSortLimitEqualTheModel(t *testing.T) {
	const keys = fullSortRows + 2000
	rng := rand.New(rand.NewPCG(1, 84))
	h := newHistory(t)
	for batch := range slices.Chunk(rng.Perm(keys), 300) {
		var effs []Effect
		for sub, i := range batch {
			effs = append(effs, Effect{Key: queryKey(i), Value: fmt.Append(nil, rng.IntN(500)), Sub: uint32(sub), Version: 1})
		}
		h.rev++
		h.apply(h.rev, effs)
	}
	h.env.Current = h.rev
	larges := 0
	for range 100 {
		r := &pb.RangeRequest{
			Key: queryKey(0), RangeEnd: queryKey([]int{eagerRows, 500, fullSortRows, fullSortRows + 1, keys, keys}[rng.IntN(6)]),
			Limit:      []int64{1, 1, 7, 400, fullSortRows + 100}[rng.IntN(5)],
			SortOrder:  pb.RangeRequest_SortOrder(1 + rng.IntN(2)),
			SortTarget: pb.RangeRequest_SortTarget(rng.IntN(5)),
		}
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{rangeOp(r)}}
		if rng.IntN(2) == 0 {
			own := putAll(string(queryKey(rng.IntN(20))), string(queryKey(20+rng.IntN(480))), string(queryKey(keys-1)))
			txn.Success = slices.Insert(txn.Success, 0, own)
		}
		if rng.IntN(2) == 0 { // the transaction's own rows pass or not
			r.MinModRevision = []int64{3, 3, 30, h.rev + 1}[rng.IntN(4)]
			r.MaxModRevision = h.rev + rng.Int64N(2)
		}
		got := h.txn(txn).Responses[len(txn.Success)-1].GetResponseRange()
		want, large := h.wantedRange(r)
		if !proto.Equal(got, want) {
			t.Fatalf("%v\ngot  %.1000v\nwant %.1000v", txn, got, want)
		}
		if large {
			larges++
		}
	}
	if larges < 15 {
		t.Errorf("only %d sorts were large", larges)
	}
}

func TestSortsHoldAndReadOnlyTheValuesTheyNeed(t *testing.T) {
	const keys, valueBytes, plenty = 400, 32 << 10, 1 << 30
	h := newHistory(t)
	for i := range keys {
		h.put(string(queryKey(i)), string(append(queryKey(i), make([]byte, valueBytes-len(queryKey(i)))...)))
	}
	for name, c := range map[string]struct {
		r          *pb.RangeRequest
		held, read int // values
	}{
		"last":    {&pb.RangeRequest{SortOrder: pb.RangeRequest_DESCEND}, 1, 2},
		"newest":  {&pb.RangeRequest{SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_MOD}, 2, 2},
		"changed": {&pb.RangeRequest{MinModRevision: h.rev}, 1, 1},
		"largest": {&pb.RangeRequest{SortOrder: pb.RangeRequest_DESCEND, SortTarget: pb.RangeRequest_VALUE}, fullSortBytes / valueBytes, keys},
	} {
		proto.Merge(c.r, &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 1})
		var held tally
		budget := Budget{Rows: plenty, Bytes: plenty}
		// The second range reuses the memory that the first has dropped.
		txn := &pb.TxnRequest{Success: []*pb.RequestOp{rangeOp(c.r), rangeOp(c.r)}}
		res, err := Evaluate(h.view(h.rev), &Request{Txn: txn}, Env{Budget: &budget, Response: &held})
		if err != nil {
			t.Fatal(err)
		}
		if kvs := res.Txn.Responses[1].GetResponseRange().Kvs; len(kvs) != 1 || !bytes.HasPrefix(kvs[0].Value, queryKey(keys-1)) {
			t.Errorf("%s: got %.100v", name, kvs)
		}
		if read := int(plenty-budget.Bytes) / valueBytes; held.bytes/valueBytes > c.held+1 || read > 2*c.read {
			t.Errorf("%s: held %d values and read %d", name, held.bytes/valueBytes, read)
		}
	}
}

func TestDescendingScanSkipsDeadKeys(t *testing.T) {
	const alive, keys, plenty = 100, 20_000, 1 << 30
	h := newHistory(t)
	for i := 0; i < keys; i += 10 {
		h.each(i, i+10, Effect{Version: 1, Value: []byte("v")})
	}
	h.each(alive, keys, Effect{Tombstone: true})
	for _, v := range []View{h.view(h.rev), h.view(1 + alive/10), h.s.Latest()} {
		budget := &Budget{Rows: plenty, Bytes: plenty}
		next := alive
		err := v.Scan(nil, nil, ScanOptions{Descending: true, Budget: budget}, func(kv *mvccpb.KeyValue) (bool, error) {
			next--
			if !bytes.Equal(kv.Key, queryKey(next)) || string(kv.Value) != "v" {
				t.Fatalf("got %v, want key %d", kv, next)
			}
			return true, nil
		})
		if visited := plenty - budget.Rows; err != nil || next != 0 || visited > keys/8 {
			t.Errorf("at %d: %v after %d rows, with %d keys left", v.Revision(), err, visited, next)
		}
	}
}

// A window is sized by each key's oldest version, so these outgrow theirs.
func TestDescendingScanKeepsTheEndOfALargeWindow(t *testing.T) {
	const keys = 12
	h := newHistory(t)
	for i := range keys {
		h.put(string(queryKey(i)), "")
		h.put(string(queryKey(i)), string(make([]byte, maxWindowMemory/5)))
	}
	r := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: keys - 1, SortOrder: pb.RangeRequest_DESCEND}
	if want, _ := h.wantedRange(r); !proto.Equal(h.list(r), want) {
		t.Error("the rows differ from the model's")
	}
}

// optionlessView ignores a selection, which is only a hint.
type optionlessView struct{ View }

func (v optionlessView) Scan(start, end []byte, opt ScanOptions, fn func(*mvccpb.KeyValue) (bool, error)) error {
	return v.View.Scan(start, end, ScanOptions{KeysOnly: opt.KeysOnly, Descending: opt.Descending}, fn)
}

func TestViewMayIgnoreASelection(t *testing.T) {
	h := newHistory(t)
	for i := range 3 * eagerRows {
		h.put(string(queryKey(i*7%100)), fmt.Sprint(i))
	}
	for target := range pb.RangeRequest_SortTarget(5) {
		r := &pb.RangeRequest{Key: []byte("k"), RangeEnd: []byte("l"), Limit: 3, SortOrder: pb.RangeRequest_DESCEND, SortTarget: target}
		got, err := EvaluateRange(optionlessView{h.view(h.rev)}, &Request{Range: r}, nil)
		if want, _ := h.wantedRange(r); err != nil || !proto.Equal(got, want) {
			t.Errorf("%v: %v, %v; want %v", r, got, err, want)
		}
	}
}
