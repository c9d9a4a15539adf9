package etcdfile

import (
	"bytes"
	"testing"
)

// etcd 3.6 does not start on a higher version. tests/e2e/backup shows that with $HAWSER_OLD_ETCD.
func TestWrittenStorageVersionSuitsEtcd36(t *testing.T) {
	sample := sampleDatabase(t)
	r, err := (ReadOptions{}).NewReader(bytes.NewReader(sample), int64(len(sample)))
	if err != nil {
		t.Fatal(err)
	}
	if got := r.StorageVersion(); got != "3.6.0" {
		t.Errorf("storage version %q", got)
	}
}
