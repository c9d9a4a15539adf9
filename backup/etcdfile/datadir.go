package etcdfile

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrUnsafe means that the database of a data directory may lack acknowledged writes.
var ErrUnsafe = errors.New("importing this etcd data directory could lose acknowledged writes")

// DatabasePath returns the path of the database in an etcd data directory.
func DatabasePath(dir string) string { return filepath.Join(dir, "member", "snap", "db") }

// DataDir is an etcd data directory, opened read-only. etcd cannot start on it while it is open.
type DataDir struct {
	*Reader
	path string
	db   *os.File
}

// OpenDataDir opens the database of an etcd data directory. It returns ErrUnsafe if an etcd is
// running there.
func (o ReadOptions) OpenDataDir(path string) (_ *DataDir, err error) {
	d := &DataDir{path: path}
	if d.db, err = os.Open(DatabasePath(path)); err != nil {
		return nil, err
	}
	// This is the lock that bbolt's readers take. A running etcd holds it exclusively.
	if err = unix.Flock(int(d.db.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		err = fmt.Errorf("%w: etcd is still running", ErrUnsafe)
	} else if err == nil {
		d.Reader, err = o.ReadFile(d.db)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", d.db.Name(), err), d.Close())
	}
	return d, nil
}

// ReadFile is NewReader for an open file.
func (o ReadOptions) ReadFile(file *os.File) (*Reader, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, ErrNotEtcd
	}
	return o.NewReader(file, info.Size())
}

// Close closes the database.
func (d *DataDir) Close() error { return d.db.Close() }

// Signature changes when anything writes to the database, even a tool that changes no data.
func (d *DataDir) Signature() (string, error) {
	revision, _, err := d.revisions()
	return signaturePrefix(revision) + fmt.Sprintf("transaction %d, %d pages\n", d.transaction, d.pages), err
}

func signaturePrefix(revision int64) string { return fmt.Sprintf("etcd revision %d, ", revision) }

// SameRevision reports whether the database has the revision that it had at an earlier Signature.
func (d *DataDir) SameRevision(signature string) bool {
	revision, _, err := d.revisions()
	return err == nil && strings.HasPrefix(signature, signaturePrefix(revision))
}

// WALFiles returns the paths of the WAL's files in order. There is at least one.
func (d *DataDir) WALFiles() (paths []string, err error) {
	dir := filepath.Join(d.path, "member", "wal")
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	for _, entry := range entries { // The names start with a fixed-width sequence number.
		if strings.HasSuffix(entry.Name(), ".wal") {
			paths = append(paths, filepath.Join(dir, entry.Name()))
		}
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("there is no WAL in %s to compare with the database", dir)
	}
	return paths, nil
}

// Membership describes the cluster that a data directory belongs to.
type Membership struct {
	// Self is the ID of the directory's own member.
	Self uint64
	// Members are in ID order.
	Members []Member
	// Restored is true if etcdutl made the directory and no etcd has served from it.
	Restored bool
}

// Membership returns the members, or ErrUnsafe unless the database provably has every write that
// the cluster acknowledged.
func (d *DataDir) Membership() (Membership, error) {
	wal, err := d.readWAL()
	if err != nil {
		return Membership{}, fmt.Errorf("%w: %w", ErrUnsafe, err)
	}
	var applied uint64
	if value := d.meta[consistentIndexKey]; len(value) == 8 {
		applied = binary.BigEndian.Uint64(value)
	}
	if wal.lastWrite > applied || wal.firstIndex > applied+1 {
		return Membership{}, fmt.Errorf("%w: the WAL is ahead of the database, which ends at index %d", ErrUnsafe, applied)
	}
	// etcdutl writes the first term's member list and nothing else. Any election raises the term.
	m := Membership{Self: wal.nodeID, Restored: !wal.served && wal.term <= 1 && wal.firstIndex == 1 && applied == uint64(len(wal.changes))}
	stored := make(map[uint64]Member)
	if !m.Restored {
		if err := d.addMembers(stored); err != nil {
			return Membership{}, err
		}
	}
	members := possibleMembers(stored, wal.changes, applied)
	if !m.Restored && len(members) > 1 {
		return Membership{}, fmt.Errorf("%w: it belongs to one of %d members, and the others may be ahead", ErrUnsafe, len(members))
	}
	if _, ok := members[m.Self]; !ok || m.Self == 0 {
		return Membership{}, fmt.Errorf("%w: its member %x is not in the cluster", ErrUnsafe, m.Self)
	}
	m.Members = slices.SortedFunc(maps.Values(members), func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })
	return m, nil
}

// addMembers adds the members that the database lists.
func (d *DataDir) addMembers(members map[uint64]Member) error {
	return d.each(memberBucket, func(key, value []byte) error {
		var m Member
		if err := json.Unmarshal(value, &m); err != nil {
			return damaged("member %.20q is invalid", key)
		}
		members[m.ID] = m
		return nil
	})
}

func (d *DataDir) readWAL() (*walSummary, error) {
	paths, err := d.WALFiles()
	if err != nil {
		return nil, err
	}
	wal := &walSummary{}
	for _, path := range paths {
		if err := wal.readFile(path); err != nil {
			return nil, fmt.Errorf("%s: %w", path, err)
		}
	}
	return wal, nil
}

func (w *walSummary) readFile(path string) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	return w.read(file, info.Size())
}
