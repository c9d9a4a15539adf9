// Package etcddb makes etcd databases with any content for tests.
package etcddb

import (
	"bytes"
	"testing"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/mvcc"
)

// Encode returns the database of a state and some versions, without a checksum.
func Encode(t testing.TB, state *etcdfile.State, versions ...mvcc.Version) []byte {
	t.Helper()
	builder := etcdfile.NewBuilder(scratch.Space{Dir: t.TempDir()})
	defer builder.Close()
	for i := range versions {
		if err := builder.Add(&versions[i]); err != nil {
			t.Fatal(err)
		}
	}
	var content bytes.Buffer
	db, err := builder.Finish(state, func(int) error { return nil })
	if err == nil {
		err = db.Send(&content)
	}
	if err != nil {
		t.Fatal(err)
	}
	return content.Bytes()
}
