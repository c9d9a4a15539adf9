package watch

import (
	"slices"
	"testing"
)

// Some clients resume after the header's revision. It may run ahead of the events only where etcd's does.
func TestACutResponseClaimsOnlyWhatItDelivers(t *testing.T) {
	const last = 31
	for name, c := range map[string]struct {
		limits  Limits
		request CreateRequest
		headers []int64
	}{
		"uncut":             {Limits{}, CreateRequest{Current: last}, []int64{last}},
		"bytes":             {Limits{CatchUpBytes: 60_000}, CreateRequest{Current: last}, []int64{11, 21, last}},
		"bytes of the scan": {Limits{ReadBytes: 60_000}, CreateRequest{Current: last, Fragment: true}, []int64{11, 21, last}},
		"full, and no more": {Limits{CatchUpBytes: 6000}, CreateRequest{Current: last, End: []byte("k11")}, []int64{last}},
		"rows":              {Limits{ReadRows: 10}, CreateRequest{Current: last}, []int64{11, 21, last}},
		"etcd's own cut":    {Limits{CatchUpRevisions: 10}, CreateRequest{Current: last}, []int64{last, last, last}},
		"filtered":          {Limits{CatchUpRevisions: 10}, CreateRequest{Current: last, NoDelete: true}, []int64{11, 21, last}},
		"live in etcd":      {Limits{CatchUpRevisions: 10}, CreateRequest{Current: 1}, []int64{11, 21, last}},
	} {
		h, history := oneRange(c.limits, putsOf(6000, 2, last))
		s := h.NewStream(func() {})
		c.request.Start = []byte("k")
		if c.request.End == nil {
			c.request.End = []byte("l")
		}
		c.request.StartRevision = 2
		s.Create(c.request)
		runTasks(h, history)
		var headers []int64
		for _, r := range s.Take()[1:] {
			headers = append(headers, r.Revision)
		}
		if !slices.Equal(headers, c.headers) {
			t.Errorf("%s: the headers have the revisions %v, want %v", name, headers, c.headers)
		}
	}
}
