package etcdfile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"go.etcd.io/etcd/api/v3/authpb"

	"github.com/hawser-kv/hawser/mvcc"
)

func bulkKey(i int) []byte { return appendPlace(nil, mvcc.Place{Revision: int64(i + 2)}, i%7 == 0) }

// The sizes are around those at which the tree gains a branch or a level: a leaf has two rows of
// 1,500 bytes, and a branch up to 120 children.
func TestBboltChecksReadsAndEmptiesABulkLoad(t *testing.T) {
	for _, c := range []struct{ rows, valueBytes int }{
		{0, 0}, {1, 0}, {3, 1500}, {240, 1500}, {241, 1500}, {243, 1500}, {479, 1500}, {50, 70_000}, {10_000, 20},
	} {
		value := func(i int) []byte { return bytes.Repeat([]byte{byte(i)}, c.valueBytes+i%9) }
		dir := t.TempDir()
		var pages bytes.Buffer
		var err error
		w := newWriter(&pages, 0)
		for i := 0; i < c.rows && err == nil; i++ {
			if i%50 == 49 {
				err = w.addRow(bulkKey(i), value(i+1))
			}
			err = errors.Join(err, w.addRow(bulkKey(i), value(i)))
		}
		head, finished := w.finish(&State{Compacted: -1})
		path := filepath.Join(dir, "db")
		if err := errors.Join(err, finished, os.WriteFile(path, append(head, pages.Bytes()...), 0o600)); err != nil {
			t.Fatal(err)
		}
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
		if err != nil {
			t.Fatal(err)
		}
		for left := c.rows; left >= 0 && err == nil; {
			err = db.Update(func(tx *bbolt.Tx) (err error) {
				for problem := range tx.Check() {
					err = errors.Join(err, problem)
				}
				keys := tx.Bucket([]byte(keyBucket))
				if n := keys.Stats().KeyN; n != left {
					return fmt.Errorf("%d rows, want %d", n, left)
				}
				for range c.rows - left + 1 { // 1, 2, 4 and so on, from the end
					left--
					if left >= 0 && !bytes.Equal(keys.Get(bulkKey(left)), value(left)) {
						return fmt.Errorf("row %d differs", left)
					}
					err = errors.Join(err, keys.Delete(bulkKey(left)))
				}
				return err
			})
		}
		if err := errors.Join(err, db.Close()); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
	}
}

func TestWriterAllocatesPerPageAndRejectsDisorder(t *testing.T) {
	w := newWriter(io.Discard, 100)
	var err error
	var key []byte
	var place mvcc.Place
	value := make([]byte, 100)
	allocations := testing.AllocsPerRun(10, func() {
		for range 1000 {
			place.Revision++
			key = appendPlace(key[:0], place, false)
			err = errors.Join(err, w.addRow(key, value))
		}
	})
	if err != nil || allocations > 100 {
		t.Errorf("%.0f allocations for 1,000 rows, error %v", allocations, err)
	}
	if w.addRow(bulkKey(0), nil) == nil {
		t.Error("an earlier revision was accepted")
	}
}

// Each bucket but that of the keys gets branches here, some with keys that are longer than a page.
func TestBboltChecksAndReadsALargeState(t *testing.T) {
	s := &State{Compacted: -1}
	for i := range 3000 {
		name := fmt.Append(nil, i, strings.Repeat("n", i%100/99*40_000+i%300))
		s.Leases = append(s.Leases, Lease{ID: int64(2*i - 3001), TTL: 5})
		s.Auth.Users = append(s.Auth.Users, &authpb.User{Name: name})
		s.Auth.Roles = append(s.Auth.Roles, &authpb.Role{Name: name})
	}
	path := filepath.Join(t.TempDir(), "db")
	file := build(t, s, nil)
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	findAndDelete := func(tx *bbolt.Tx) (err error) {
		for i, l := range s.Leases {
			name := nameKey(s.Auth.Users[i].Name)
			for bucket, key := range map[string][]byte{leaseBucket: binary.BigEndian.AppendUint64(nil, uint64(l.ID)), userBucket: name, roleBucket: name} {
				if tx.Bucket([]byte(bucket)).Get(key) == nil {
					return fmt.Errorf("bucket %s lacks row %d", bucket, i)
				}
				err = errors.Join(err, tx.Bucket([]byte(bucket)).Delete(key))
			}
		}
		return errors.Join(err, tx.Bucket([]byte(memberBucket)).Put([]byte("member"), file[:5000]))
	}
	check := func(tx *bbolt.Tx) (err error) {
		for problem := range tx.Check() {
			err = errors.Join(err, problem)
		}
		return err
	}
	if err := errors.Join(db.View(check), db.Update(findAndDelete), db.View(check)); err != nil {
		t.Error(err)
	}
}
