package raftlog

import (
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
	"go.etcd.io/raft/v3/raftpb"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/internal/pebblerow"
)

// Abandoned says that this replica led a term, and stepped down while its entries after an index were not
// committed. Only their proposer answers clients, and it has told them that the result is ambiguous. So a
// recovery may drop these entries without losing an acknowledged write. The zero value covers no entry.
type Abandoned struct{ Term, After uint64 }

// Covers reports whether an entry of the log was abandoned.
func (a Abandoned) Covers(e *raftpb.Entry) bool {
	return e.GetTerm() == a.Term && e.GetIndex() > a.After
}

// abandonedKey is not among the group's rows, which a snapshot carries to other nodes.
func abandonedKey(id uint64) []byte {
	return binary.BigEndian.AppendUint64(durable.NodeKey("abandoned/"), id)
}

// StageAbandoned replaces the group's record. It needs no sync, since a recovery asks for consent without it.
func (l *Log) StageAbandoned(b *pebble.Batch, a Abandoned) error {
	key := abandonedKey(l.id)
	return b.Set(key, appendNumbers(nil, key, a.Term, a.After), nil)
}

// ReadAbandoned returns the group's record. It returns the zero value if there is no readable one, or if
// the replica has seen a later term, whose leader may have committed the entries.
func (l *Log) ReadAbandoned(r pebble.Reader) (a Abandoned) {
	key := abandonedKey(l.id)
	row, found, err := pebblerow.Get(r, key)
	if err != nil || !found || decodeNumbers(key, row, &a.Term, &a.After) != nil || a.Term != l.hs.Term {
		return Abandoned{}
	}
	return a
}
