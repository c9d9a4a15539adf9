package tenantapi

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/importmark"
)

type clusterAt int64

func (c clusterAt) LocalRevision() int64 { return int64(c) }

func TestImportCannotNameAFutureCreateRevision(t *testing.T) {
	_, imported := importmark.Target{Attempt: 1, Prefix: []byte("t/")}.Txn([]importmark.Change{
		{Key: []byte("a"), CreateRevision: 3, Version: 1}, {Key: []byte("b"), CreateRevision: 9, Version: 1},
	})
	for revision, want := range map[clusterAt]bool{8: true, 9: false} {
		if got := importsAhead(imported, revision); got != want {
			t.Errorf("at revision %d: ahead is %t", revision, got)
		}
	}
}
