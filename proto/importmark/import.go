// Package importmark has what a tenant's import (R18) adds to etcd's requests and versions: the numbers that it gives to
// keys, the origin of the versions that it writes, and the meaning of mod revisions afterwards.
package importmark

import (
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proto/leaseid"
)

// The code in import*.go has what a tenant's import (R18) adds to etcd's requests and versions: the numbers that its
// transactions give to keys, the origin of the versions that they write, and the meaning of mod revisions afterwards.

// MaxNumber bounds the revision and the key versions of a source, so that no import uses them up.
const MaxNumber = 1 << 50

// Errors of Check.
var (
	ErrImportOver   = errors.New("the import has ended, or another command has taken it over")
	ErrAboveCeiling = errors.New("the source has passed the revisions that its import has reserved")
	errMalformed    = errors.New("an import only puts and deletes single keys, with valid versions and revisions")
)

// Change is the state of a key at the source. That of a deleted key has version 0.
type Change struct {
	Key, Value                                  []byte
	CreateRevision, ModRevision, Version, Lease int64
}

// ChangeOf returns the change for a key-value, or for that of any event. It shares the bytes.
func ChangeOf(kv *mvccpb.KeyValue) Change {
	return Change{kv.GetKey(), kv.GetValue(), kv.GetCreateRevision(), kv.GetModRevision(), kv.GetVersion(), kv.GetLease()}
}

// Numbers are what an import's put gives its key, whatever that had before. SourceRevision is 0 if the import does
// not keep mod revisions.
type Numbers struct{ CreateRevision, SourceRevision, Version int64 }

// Import makes a transaction one that sets keys to their state at the source.
type Import struct {
	Attempt uint64
	// Puts has the numbers of each put, in order.
	Puts []Numbers
	// SourceRevisions is that of Target.
	SourceRevisions bool
}

// Target is a tenant that an attempt is loading.
type Target struct {
	Attempt uint64
	Prefix  []byte
	Leases  leaseid.Mapping
	Ceiling int64
	// SourceRevisions is set if the import keeps the source's mod revisions.
	SourceRevisions bool
}

// Txn returns the transaction that brings each key to its last change. A repeat of it changes nothing. It must pass
// Check before it runs.
func (t Target) Txn(changes []Change) (*pb.TxnRequest, *Import) {
	last := make(map[string]int, len(changes))
	for i, c := range changes {
		last[string(c.Key)] = i
	}
	txn, imported := &pb.TxnRequest{}, &Import{Attempt: t.Attempt, SourceRevisions: t.SourceRevisions}
	for i, c := range changes {
		if last[string(c.Key)] != i {
			continue
		}
		op, key := &pb.RequestOp{}, slices.Concat(t.Prefix, c.Key)
		if c.Version == 0 {
			op.Request = &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: &pb.DeleteRangeRequest{Key: key}}
		} else {
			op.Request = &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: key, Value: c.Value, Lease: t.Leases.Stored(c.Lease)}}
			n := Numbers{CreateRevision: c.CreateRevision, Version: c.Version}
			if t.SourceRevisions {
				n.SourceRevision = c.ModRevision
			}
			imported.Puts = append(imported.Puts, n)
		}
		txn.Success = append(txn.Success, op)
	}
	return txn, imported
}

// Check accepts what Txn has made, if it has no revision above the ceiling. A replica cannot apply a version that
// is older than the revisions that it names.
func (t Target) Check(txn *pb.TxnRequest, imported *Import) error {
	if imported.Attempt != t.Attempt {
		return ErrImportOver
	}
	puts := imported.Puts
	for _, op := range txn.Success {
		switch d := op.GetRequestDeleteRange(); {
		case d != nil && len(d.RangeEnd) == 0:
		case op.GetRequestPut() == nil, len(puts) == 0, !t.allows(puts[0]):
			return errMalformed
		case max(puts[0].CreateRevision, puts[0].SourceRevision) > t.Ceiling:
			return ErrAboveCeiling
		default:
			puts = puts[1:]
		}
	}
	if len(puts)+len(txn.Compare)+len(txn.Failure) > 0 {
		return errMalformed
	}
	return nil
}

func (t Target) allows(n Numbers) bool {
	if n.Version < 1 || n.Version > MaxNumber || n.CreateRevision < 1 {
		return false
	}
	if t.SourceRevisions {
		return n.SourceRevision >= n.CreateRevision
	}
	return n.SourceRevision == 0
}
