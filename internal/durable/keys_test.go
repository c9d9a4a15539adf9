package durable_test

import (
	"testing"

	"github.com/hawser-kv/hawser/internal/durable"
)

// One engine holds the rows of all: no two kinds begin with the same byte.
func TestKindsOfRowsDoNotCollide(t *testing.T) {
	seen := make(map[byte]string)
	for name, prefix := range map[string]byte{
		"node": durable.NodePrefix, "group": durable.GroupPrefix,
		"version": durable.VersionPrefix, "event": durable.EventPrefix, "count": durable.CountPrefix,
		"mvcc meta": durable.MVCCMetaPrefix, "lease": durable.LeasePrefix,
	} {
		if other, ok := seen[prefix]; ok {
			t.Errorf("rows of %s and %s both begin with %#x", name, other, prefix)
		}
		seen[prefix] = name
	}
}
