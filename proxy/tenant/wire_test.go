package tenant

import (
	"encoding/hex"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

func modCompare(result pb.Compare_CompareResult, revision int64) *pb.Compare {
	return &pb.Compare{Key: []byte("k"), Target: pb.Compare_MOD, Result: result, TargetUnion: &pb.Compare_ModRevision{ModRevision: revision}}
}

// readsOfRevisions has compares and ranges on both sides of a ceiling of 100.
func readsOfRevisions() *pb.TxnRequest {
	key := []byte("k")
	read := func(r *pb.RangeRequest) *pb.RequestOp {
		return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: r}}
	}
	nested := &pb.TxnRequest{
		Compare: []*pb.Compare{modCompare(pb.Compare_NOT_EQUAL, 101)},
		Failure: []*pb.RequestOp{read(&pb.RangeRequest{Key: key, SortTarget: pb.RangeRequest_MOD}), read(&pb.RangeRequest{Key: key})},
	}
	return &pb.TxnRequest{
		Compare: []*pb.Compare{modCompare(pb.Compare_GREATER, 50), modCompare(pb.Compare_GREATER, 102), modCompare(pb.Compare_EQUAL, 50), {Key: key}},
		Success: []*pb.RequestOp{
			{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key}}}, {Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}},
			read(&pb.RangeRequest{Key: key, MaxModRevision: 60}), read(&pb.RangeRequest{Key: key, MaxModRevision: 60, CountOnly: true}),
			read(&pb.RangeRequest{Key: key, MaxModRevision: 102}),
		},
	}
}

func onWire(t *testing.T, r *mvcc.Request) (m *rangepb.WriteRequest, encoded string) {
	m = &rangepb.WriteRequest{Delegated: true}
	if err := rangewire.AppendWrite(m, r); err != nil {
		t.Fatal(err)
	}
	return m, hex.EncodeToString(append(m.GetTxn(), m.GetRange()...))
}

func imported(kept bool) Space {
	return Of(&placementpb.Tenant{Id: 1, Prefix: []byte("t"), ImportCeiling: 100, Created: 120, SourceRevisions: kept})
}

// The bytes are those that release 0.8.0 sends.
func TestMarksOnTheWire(t *testing.T) {
	changes := []importmark.Change{{Key: []byte("a"), CreateRevision: 2, ModRevision: 3, Version: 2}, {Key: []byte("b")}}
	importing := func(kept bool, changes []importmark.Change) *mvcc.Request {
		txn, imported := importmark.Target{Attempt: 7, SourceRevisions: kept}.Txn(changes)
		return &mvcc.Request{Txn: txn, Import: imported}
	}
	for name, c := range map[string]struct {
		request *mvcc.Request
		want    string
	}{
		"source revisions": {imported(true).Request(&mvcc.Request{Txn: readsOfRevisions()}),
			"0a12080110021a02746b3032f0b50301f8b503780a0e080110021a02746b3066f0b503010a0c10021a02746b3032f0b503010a041a02746b120612040a02746b122c222a0a12080310021a02746b3065f0b50301f8b503781a0c0a0a0a02746b3003f0b503011a060a040a02746b12100a0e0a02746b583cf0b50301f8b50378120e0a0c0a02746b4801583cf0b50301120c0a0a0a02746b5866f0b50301"},
		"new revisions": {imported(false).Request(&mvcc.Request{Txn: readsOfRevisions()}),
			"0a0e080110021a02746b3032e8b503780a0a080110021a02746b30660a0810021a02746b30320a041a02746b120612040a02746b122422220a0e080310021a02746b3065e8b503781a080a060a02746b30031a060a040a02746b120a0a080a02746b2001583c120c0a0a0a02746b20014801583c12080a060a02746b5866"},
		"a get":     {imported(true).Request(&mvcc.Request{Range: &pb.RangeRequest{Key: []byte("k"), MaxModRevision: 60}}), "0a02746b583cf0b50301f8b50378"},
		"an import": {importing(false, changes), "120512030a016112051a030a0162eab50318000000000000000700000000000000020000000000000002"},
		"an import with source revisions": {importing(true, changes),
			"120512030a016112051a030a0162eab50318000000000000000700000000000000020000000000000002f2b503080000000000000003"},
		"an import without puts": {importing(true, changes[1:]), "12051a030a0162eab503080000000000000007f2b50300"},
	} {
		m, got := onWire(t, c.request)
		if got != c.want {
			t.Errorf("%s: sent as %s, want %s", name, got, c.want)
		}
		if _, again := onWire(t, received(t, m)); again != c.want {
			t.Errorf("%s: passed on as %s, want %s", name, again, c.want)
		}
	}
}

func received(t *testing.T, m *rangepb.WriteRequest) *mvcc.Request {
	decode := rangewire.WriteOf
	if m.GetRange() != nil {
		decode = rangewire.GetOf
	}
	r, err := decode(m)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestAClientsMarksReachNoRange(t *testing.T) {
	forged := importmark.Revisions{Shown: true, Ceiling: 100, Ended: 999}
	for _, r := range []*mvcc.Request{{Txn: forged.MarkTxn(readsOfRevisions())}, {Range: forged.MarkRange(&pb.RangeRequest{Key: []byte("k"), MaxModRevision: 60})}} {
		m, _ := onWire(t, r)
		if got := received(t, m).Revisions; got != (importmark.Revisions{}) {
			t.Errorf("a range's leader gets %+v", got)
		}
	}
	txn, numbers := importmark.Target{Attempt: 7}.Txn([]importmark.Change{{Key: []byte("a"), CreateRevision: 2, Version: 9}})
	if m, _ := onWire(t, &mvcc.Request{Txn: numbers.Mark(txn)}); received(t, m).Import != nil {
		t.Error("a mark that no guard has seen makes an import")
	}
	stored := imported(true).Request(&mvcc.Request{Txn: numbers.Mark(txn), Import: numbers})
	if m, _ := onWire(t, stored); stored.Import != nil || received(t, m).Import != nil {
		t.Error("a tenant's user has imported a key")
	}
}
