package mvcc

import (
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc/counts"
)

// TestShortageBeforeADeletion: to apply the deletion of spans keys have to be looked at.
// Whichever look meets a shortage, nothing is staged or counted, and the same revision is
// applied when the shortage has ended.
func TestShortageBeforeADeletion(t *testing.T) {
	mem := vfs.NewCrashableMem()
	opts := Options{Counts: counts.Options{RunKeys: 50}}
	db, s := openStore(t, mem, NoHost, opts)
	h := &history{t: t, s: s, rev: 1, env: Env{Compacted: -1, SpanKeys: 1}}
	const keys = 400
	value := strings.Repeat("v", 2000) // some keys a block
	for i := range keys {
		h.put(fmt.Sprintf("k%03d", i*7919%keys), value)
	}
	put := func(key string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
	}
	end := func(from, to string) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: []byte(from), RangeEnd: []byte(to)}}}
	}
	result, err := Evaluate(s.Latest(), &Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{
		put("a"), put("k005"), end("k010", "k133"), put("k140"), end("k145", "k333"), put("z")}}}, h.env)
	if err != nil {
		t.Fatal(err)
	}
	spans := 0
	for i := range result.Effects {
		if result.Effects[i].IsSpan() {
			spans++
		}
	}
	if spans != 2 {
		t.Fatalf("%d spans among the effects", spans)
	}
	if err := errors.Join(db.Flush(), db.Close()); err != nil {
		t.Fatal(err)
	}
	const left = keys - 123 - 188 + 2
	met := 0
	for from := int64(0); ; from += 1 + from/2 {
		var short atomic.Bool // the engine removes files in the background
		var seen atomic.Int64
		disk := errorfs.Wrap(mem.CrashClone(vfs.CrashCloneCfg{}), errorfs.InjectorFunc(func(op errorfs.Op) error {
			if !short.Load() || !strings.HasSuffix(op.Path, ".sst") || op.Kind != errorfs.OpFileReadAt && op.Kind != errorfs.OpOpen {
				return nil
			}
			if seen.Add(1) <= from {
				return nil
			}
			return syscall.EMFILE
		}))
		engine := testEngineOptions(t, disk)
		engine.CacheSize = 1 // all is read from the disk
		db, err := pebble.Open("db", engine)
		if err != nil {
			t.Fatal(err)
		}
		s, err := Open(db, NoHost, opts)
		if err != nil {
			t.Fatal(err)
		}
		b := db.NewBatch()
		short.Store(true)
		err = s.Apply(b, h.rev+1, result.Effects)
		short.Store(false)
		if err != nil {
			met++
			if !errors.Is(err, syscall.EMFILE) || !b.Empty() || s.Pending() != 0 {
				t.Errorf("from the read %d on: %v, %d bytes are staged, %d keys pending", from, err, b.Len(), s.Pending())
			}
			if n, err := s.counts.count(s.counts.keys(), []byte("a"), []byte("zz"), h.rev+1); n != keys || err != nil {
				t.Errorf("from the read %d on: %d keys are counted, %v", from, n, err)
			}
			if err := s.Apply(b, h.rev+1, result.Effects); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(b.Commit(pebble.NoSync), b.Close()); err != nil {
			t.Fatal(err)
		}
		if n, err := s.counts.count(s.counts.keys(), []byte("a"), []byte("zz"), h.rev+1); n != left || err != nil {
			t.Errorf("from the read %d on: %d keys are left, want %d, %v", from, n, left, err)
		}
		if n, err := s.counts.count(s.counts.keys(), []byte("k000"), []byte("k300"), h.rev+1); n != 10+12 || err != nil {
			t.Errorf("from the read %d on: %d keys are left of the first, %v", from, n, err)
		}
		if err := db.Close(); err != nil {
			t.Fatal(err)
		}
		if seen.Load() <= from {
			break
		}
	}
	if met == 0 {
		t.Error("no table was read")
	}
	t.Logf("%d reads failed", met)
}
