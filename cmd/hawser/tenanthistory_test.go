package main

import (
	"testing"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

func TestHistoryQuotaThatAServerIgnoresIsAnError(t *testing.T) {
	none, quota := &adminpb.HistoryQuota{}, &adminpb.HistoryQuota{Bytes: new(int64(1))}
	for _, c := range []struct {
		asked, stored *adminpb.HistoryQuota
		fails         bool
	}{{none, nil, false}, {quota, quota, false}, {quota, nil, true}, {&adminpb.HistoryQuota{Refuse: new(true)}, nil, true}} {
		if err := checkHistoryQuota(c.asked, []*adminpb.Tenant{{HistoryQuota: c.stored}}); (err != nil) != c.fails {
			t.Errorf("asked for %v, and %v is stored: %v", c.asked, c.stored, err)
		}
	}
}
