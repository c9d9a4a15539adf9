package main

import (
	"strings"
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestARangeRecoveryWarnsOfTornTransactionsThatItCannotList(t *testing.T) {
	const torn, incomplete = "revisions 11 to 30\nMay be torn: any transaction at those revisions", "25; this list may be incomplete"
	for _, c := range []struct {
		kept             int64
		known            []int64
		torn, incomplete bool
	}{{10, nil, true, false}, {10, []int64{25}, true, true}, {30, nil, false, false}} {
		var text strings.Builder
		r := &rangeRecovery{env: env{app: &app{out: output{w: &text, format: outputTable}}}}
		r.print(&adminpb.RangeRecovery{RangeIds: []uint64{7}, NewRangeId: 8, KeptRevision: c.kept, LastRevision: 30, Transactions: c.known})
		if got := text.String(); strings.Contains(got, torn) != c.torn || strings.Contains(got, incomplete) != c.incomplete {
			t.Errorf("with everything up to revision %d and the transactions %v:\n%s", c.kept, c.known, got)
		}
	}
}
