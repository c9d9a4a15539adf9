package etcdfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// The page size depends on the rows, not on the machine. bbolt fills a page with whole rows, so
	// one that fits only a few is partly empty: 4 KB values in 4 KiB pages take 1.5 times their size.
	smallPageBytes, largePageBytes, rowsPerPage = 4 << 10, 32 << 10, 6
	// commitBytes bounds a bbolt transaction, which is held in memory.
	commitBytes = 2 << 20
	// rowOverheadBytes approximates bbolt's memory per uncommitted row.
	rowOverheadBytes = 128
)

// Writer builds an etcd database in a scratch file.
type Writer struct {
	space scratch.Space
	// keys writes the key bucket. Finish then opens file as db, which closes it.
	keys *bulkLoader
	file *scratch.File
	db   *bbolt.DB
	// tx and grown, which takes the file's size, are valid only while the file is pinned.
	tx    *bbolt.Tx
	grown func(size int64) error

	// bucket is the open bucket of tx, if its name is not empty.
	bucket     *bbolt.Bucket
	bucketName string

	uncommitted  int
	lastKey      []byte
	lastRevision int64
	size         int64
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
	w := &Writer{space: space, file: file}
	w.keys = newBulkLoader(file, space, pageBytes)
	return w, nil
}

// AddRow adds a row made by RowEncoder. Rows must come in key order.
func (w *Writer) AddRow(key, value []byte) error {
	place, _, err := decodePlace(key)
	if err != nil {
		return err
	}
	switch bytes.Compare(key, w.lastKey) {
	case -1:
		return fmt.Errorf("revision %d.%d is out of order", place.Revision, place.Sub)
	case 0: // etcd has one row for each place
		w.keys.dropLast()
	}
	w.lastKey = append(w.lastKey[:0], key...)
	w.lastRevision = place.Revision
	return w.keys.add(key, value)
}

// open begins a transaction on a file whose key bucket is complete.
func (w *Writer) open(file *os.File) (err error) {
	w.db, err = bbolt.Open("snapshot", 0o600, &bbolt.Options{
		NoSync: true, NoGrowSync: true,
		OpenFile: func(string, int, os.FileMode) (*os.File, error) { return file, nil },
	})
	if err == nil {
		w.tx, err = w.db.Begin(true)
	}
	return err
}

// put adds a row. bbolt keeps value until the commit.
func (w *Writer) put(bucket string, key, value []byte) (err error) {
	if w.bucketName != bucket {
		if w.bucket, err = w.tx.CreateBucketIfNotExists([]byte(bucket)); err != nil {
			return err
		}
		w.bucket.FillPercent, w.bucketName = 1, bucket
	}
	if err := w.bucket.Put(key, value); err != nil {
		return err
	}
	if w.uncommitted += len(key) + len(value) + rowOverheadBytes; w.uncommitted < commitBytes {
		return nil
	}
	return w.commit()
}

func (w *Writer) commit() (err error) {
	if err := w.space.Require(2 * int64(w.uncommitted)); err != nil {
		return err
	}
	tx := w.tx
	w.tx, w.bucketName, w.uncommitted = nil, "", 0
	if err := tx.Commit(); err != nil {
		return err
	}
	if w.tx, err = w.db.Begin(true); err != nil {
		return err
	}
	return w.grown(w.tx.Size())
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
	if err := w.keys.finish(); err != nil {
		return err
	}
	// bbolt maps the file into memory. Without a transaction, it reads none of the mapped pages.
	return w.file.Pin(func(file *os.File, grown func(int64) error) error {
		w.grown = grown
		err := w.putState(file, s)
		if w.tx != nil {
			err = errors.Join(err, w.tx.Rollback())
			w.tx = nil
		}
		return err
	})
}

// putState adds all buckets but that of the keys.
func (w *Writer) putState(file *os.File, s *State) error {
	if err := w.open(file); err != nil {
		return err
	}
	for _, step := range []func(*State) error{w.putMeta, w.putFloors, w.putLeases, w.putAuth} {
		if err := step(s); err != nil {
			return err
		}
	}
	for _, name := range []string{leaseBucket, userBucket, roleBucket, memberBucket, removedBucket, clusterBucket, alarmBucket} {
		if _, err := w.tx.CreateBucketIfNotExists([]byte(name)); err != nil {
			return err
		}
	}
	if err := w.commit(); err != nil {
		return err
	}
	w.size = w.tx.Size()
	return file.Truncate(w.size) // The last pages may be free and never written.
}

func (w *Writer) putMeta(s *State) error {
	if s.Compacted >= 0 {
		for _, key := range []string{finishedCompactionKey, scheduledCompactionKey} {
			if err := w.put(metaBucket, []byte(key), appendPlace(nil, mvcc.Place{Revision: s.Compacted}, false)); err != nil {
				return err
			}
		}
	}
	return w.put(metaBucket, []byte(storageVersionKey), []byte(StorageVersion))
}

func (w *Writer) putLeases(s *State) error {
	for _, l := range s.Leases {
		if err := w.put(leaseBucket, binary.BigEndian.AppendUint64(nil, uint64(l.ID)), appendLease(nil, l)); err != nil {
			return err
		}
	}
	return nil
}

func (w *Writer) putAuth(s *State) error {
	putMessage := func(bucket string, name []byte, m proto.Message) error {
		value, err := proto.Marshal(m)
		if err != nil {
			return err
		}
		return w.put(bucket, nameKey(name), value)
	}
	for _, u := range s.Auth.Users {
		if err := putMessage(userBucket, u.Name, u); err != nil {
			return err
		}
	}
	for _, r := range s.Auth.Roles {
		if err := putMessage(roleBucket, r.Name, r); err != nil {
			return err
		}
	}
	enabled := []byte{0}
	if s.Auth.Enabled {
		enabled[0] = 1
	}
	if err := w.put(authBucket, []byte(authEnabledKey), enabled); err != nil {
		return err
	}
	return w.put(authBucket, []byte(authRevisionKey), binary.BigEndian.AppendUint64(nil, s.Auth.Revision))
}

// Size returns the length of the finished database.
func (w *Writer) Size() int64 { return w.size }

// ReadAt reads the finished database.
func (w *Writer) ReadAt(p []byte, offset int64) (int, error) { return w.file.ReadAt(p, offset) }

// Close discards the database and frees its space.
func (w *Writer) Close() error {
	if w.db == nil {
		return w.file.Close()
	}
	w.file.Discard()
	return w.db.Close()
}
