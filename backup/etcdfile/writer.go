package etcdfile

import (
	"cmp"
	"encoding/binary"
	"io"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The page size depends on the rows, not on the machine. bbolt fills a page with whole rows, so
// one that fits only a few is partly empty: 4 KB values in 4 KiB pages take 1.5 times their size.
const smallPageBytes, largePageBytes, rowsPerPage = 4 << 10, 32 << 10, 6

// writer writes an etcd database, apart from its meta pages.
type writer struct {
	db           *bulkLoader
	lastRevision int64
}

// newWriter returns a writer of an empty database, for rows of the given mean size.
func newWriter(out io.Writer, rowBytes int64) *writer {
	pageBytes := smallPageBytes
	for pageBytes < largePageBytes && int64(pageBytes) < rowsPerPage*rowBytes {
		pageBytes *= 2
	}
	return &writer{db: newBulkLoader(out, pageBytes)}
}

// addRow adds a row of the key bucket. Rows must come in key order, and of those with one place the last counts.
func (w *writer) addRow(key, value []byte) error {
	place, _, err := decodePlace(key)
	if err != nil {
		return err
	}
	w.lastRevision = place.Revision
	w.db.add(0, key, value)
	return w.db.err
}

// finish adds the state, completes the database and returns its meta pages.
func (w *writer) finish(s *State) (head []byte, _ error) {
	// etcd takes its revision from the last row, and etcdutl bumps that row's even if the compacted
	// revision is higher. If nothing was written at s.Revision, a tombstone of the empty key, which
	// no request can name, keeps the revision from moving back.
	if s.Revision > max(w.lastRevision, 1) {
		if err := w.addRow(appendPlace(nil, mvcc.Place{Revision: s.Revision}, true), nil); err != nil {
			return nil, err
		}
	}
	w.db.endBucket(keyBucket)
	byKey := func(a, b Lease) int { return cmp.Compare(uint64(a.ID), uint64(b.ID)) }
	for _, l := range slices.SortedStableFunc(slices.Values(s.Leases), byKey) {
		w.db.add(0, binary.BigEndian.AppendUint64(nil, uint64(l.ID)), appendLease(nil, l))
	}
	w.db.endBucket(leaseBucket)
	meta, metaErr := metaRows(s)
	users, usersErr := namedRows(s.Auth.Users)
	roles, rolesErr := namedRows(s.Auth.Roles)
	if err := cmp.Or(metaErr, usersErr, rolesErr); err != nil {
		return nil, err
	}
	auth := map[string][]byte{authEnabledKey: {byte(protowire.EncodeBool(s.Auth.Enabled))}, authRevisionKey: binary.BigEndian.AppendUint64(nil, s.Auth.Revision)}
	rows := map[string]map[string][]byte{metaBucket: meta, authBucket: auth, userBucket: users, roleBucket: roles}
	for _, name := range []string{metaBucket, authBucket, userBucket, roleBucket, memberBucket, removedBucket, clusterBucket, alarmBucket} {
		w.db.addAll(0, rows[name])
		w.db.endBucket(name)
	}
	return w.db.finish()
}

// metaRows returns the rows of the meta bucket.
func metaRows(s *State) (rows map[string][]byte, err error) {
	rows = map[string][]byte{storageVersionKey: []byte(StorageVersion)}
	if s.Compacted >= 0 {
		rows[finishedCompactionKey] = appendPlace(nil, mvcc.Place{Revision: s.Compacted}, false)
		rows[scheduledCompactionKey] = rows[finishedCompactionKey]
	}
	if len(s.Floors) > 0 {
		rows[floorsKey], err = proto.Marshal(&placementpb.RaiseFloors{Floors: s.Floors, Compacted: &s.Compacted})
	}
	return rows, err
}

// named is a user or a role.
type named interface {
	proto.Message
	GetName() []byte
}

// namedRows returns the rows of all users or all roles.
func namedRows[M named](all []M) (rows map[string][]byte, err error) {
	rows = make(map[string][]byte, len(all))
	for _, m := range all {
		if rows[string(nameKey(m.GetName()))], err = proto.Marshal(m); err != nil {
			return nil, err
		}
	}
	return rows, nil
}

// size returns the length of the finished database.
func (w *writer) size() int64 { return int64(w.db.pages) * int64(w.db.pageBytes) }
