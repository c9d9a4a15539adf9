package etcdfile

import (
	"cmp"
	"encoding/binary"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The page size depends on the rows, not on the machine. bbolt fills a page with whole rows, so
// one that fits only a few is partly empty: 4 KB values in 4 KiB pages take 1.5 times their size.
const smallPageBytes, largePageBytes, rowsPerPage = 4 << 10, 32 << 10, 6

// Writer builds an etcd database in a scratch file.
type Writer struct {
	db           *bulkLoader
	lastRevision int64
}

// NewWriter returns a writer of an empty database, for rows of the given mean size.
func NewWriter(space scratch.Space, rowBytes int64) (*Writer, error) {
	pageBytes := smallPageBytes
	for pageBytes < largePageBytes && int64(pageBytes) < rowsPerPage*rowBytes {
		pageBytes *= 2
	}
	file, err := space.Open()
	if err != nil {
		return nil, err
	}
	return &Writer{db: newBulkLoader(file, space, pageBytes)}, nil
}

// AddRow adds a row made by RowEncoder. Rows must come in key order, and of those with one place the last counts.
func (w *Writer) AddRow(key, value []byte) error {
	place, _, err := decodePlace(key)
	if err != nil {
		return err
	}
	w.lastRevision = place.Revision
	w.db.add(0, key, value)
	return w.db.err
}

// Finish adds the state and completes the database.
func (w *Writer) Finish(s *State) error {
	// etcd takes its revision from the last row, and etcdutl bumps that row's even if the compacted
	// revision is higher. If nothing was written at s.Revision, a tombstone of the empty key, which
	// no request can name, keeps the revision from moving back.
	if s.Revision > max(w.lastRevision, 1) {
		if err := w.AddRow(appendPlace(nil, mvcc.Place{Revision: s.Revision}, true), nil); err != nil {
			return err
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
		return err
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

// Size returns the length of the finished database.
func (w *Writer) Size() int64 { return int64(w.db.pages) * int64(w.db.pageBytes) }

// ReadAt reads the finished database.
func (w *Writer) ReadAt(p []byte, offset int64) (int, error) { return w.db.file.ReadAt(p, offset) }

// Close discards the database and frees its space.
func (w *Writer) Close() error { return w.db.file.Close() }
