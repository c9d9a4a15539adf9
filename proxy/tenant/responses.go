package tenant

import (
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/importmark"
	"github.com/hawser-kv/hawser/proxy/spill"
)

// Responses are translated in place, because the memory budget knows them by address. Their key-values
// are replaced, because caches and other watchers share them. After an error, nothing may be sent.

// Result translates the finished result of a request. tenancy.ErrBehind, ErrForeignKey.
func (s Space) Result(r *mvcc.Result) (err error) {
	switch {
	case s.t == nil:
		return nil
	case r.Range != nil:
		err = s.Range(r.Range)
	case r.Put != nil:
		r.Put.PrevKv, err = s.Row(r.Put.PrevKv)
	case r.DeleteRange != nil:
		r.DeleteRange.PrevKvs, err = s.keyValues(r.DeleteRange.PrevKvs)
	case r.Txn != nil:
		err = s.txnResponse(r.Txn)
	}
	if err == nil && !r.Changes() && r.Response().GetHeader().GetRevision() < s.t.Created {
		return tenancy.ErrBehind
	}
	return err
}

// Range translates a response, or a chunk of a stream.
func (s Space) Range(r *pb.RangeResponse) (err error) {
	if s.t != nil {
		r.Kvs, err = s.keyValues(r.Kvs)
	}
	return err
}

func (s Space) txnResponse(t *pb.TxnResponse) (err error) {
	for _, op := range t.Responses {
		switch u := op.Response.(type) {
		case *pb.ResponseOp_ResponseRange:
			err = s.Range(u.ResponseRange)
		case *pb.ResponseOp_ResponsePut:
			u.ResponsePut.PrevKv, err = s.Row(u.ResponsePut.PrevKv)
		case *pb.ResponseOp_ResponseDeleteRange:
			u.ResponseDeleteRange.PrevKvs, err = s.keyValues(u.ResponseDeleteRange.PrevKvs)
		case *pb.ResponseOp_ResponseTxn:
			err = s.txnResponse(u.ResponseTxn)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Version translates a version for a snapshot, and reports whether the tenant sees it. A deletion at or
// before its creation would name a predecessor's key. A version moves to the mod revision that the tenant is shown,
// where the caller must give it a sub-revision of its own.
func (s Space) Version(v *mvcc.Version) (visible bool) {
	key, ok := s.Key(v.Key)
	v.Key, v.Lease = append(v.Key[:0], key...), s.Lease(v.Lease)
	if v.SourceRevision != 0 && s.t.GetSourceRevisions() {
		v.Revision = v.SourceRevision
		if importmark.Ordinary.Allows(v.CreateRevision, v.Number, v.Revision) {
			v.Origin = importmark.Ordinary
		}
	}
	v.SourceRevision = 0
	return ok && !(v.Tombstone && v.Revision <= s.t.GetCreated())
}

// Row translates a key-value, which may be nil: one of a response or an event, or a row on its way to a scratch file,
// whose placeholder Result leaves alone.
func (s Space) Row(stored *mvccpb.KeyValue) (*mvccpb.KeyValue, error) {
	if s.t == nil || stored == nil {
		return stored, nil
	}
	kv := new(mvccpb.KeyValue)
	return kv, s.fill(kv, stored)
}

func (s Space) keyValues(stored []*mvccpb.KeyValue) ([]*mvccpb.KeyValue, error) {
	if len(stored) == 0 {
		return nil, nil
	}
	all, kvs := make([]mvccpb.KeyValue, len(stored)), make([]*mvccpb.KeyValue, len(stored))
	for i := range stored {
		kvs[i] = &all[i]
		if err := s.fill(kvs[i], stored[i]); err != nil {
			return nil, err
		}
	}
	return kvs, nil
}

func (s Space) fill(kv, stored *mvccpb.KeyValue) error {
	if spill.IsPlaceholder(stored) {
		proto.Merge(kv, stored)
		return nil
	}
	key, ok := s.Key(stored.Key)
	if !ok {
		return ErrForeignKey
	}
	kv.Key, kv.Value, kv.Lease = key, stored.Value, s.Lease(stored.Lease)
	kv.CreateRevision, kv.ModRevision, kv.Version = stored.CreateRevision, s.modRevision(stored), stored.Version
	return nil
}

// modRevision returns the one that the tenant is shown, and that its requests use. Only a tenant that keeps source
// revisions sees them: in any other, they are left from a predecessor's import (R18).
func (s Space) modRevision(stored *mvccpb.KeyValue) int64 {
	if s.t.GetSourceRevisions() {
		return importmark.Shown(stored)
	}
	return stored.ModRevision
}
