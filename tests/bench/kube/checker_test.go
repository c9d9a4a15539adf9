package kube

import (
	"slices"
	"strings"
	"testing"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
)

// history is a pod that is created, updated and deleted, and two Event objects that expire together.
func history() []*mvccpb.Event {
	kv := func(key string, revision int64, value string) *mvccpb.KeyValue {
		return &mvccpb.KeyValue{Key: []byte(key), ModRevision: revision, Value: []byte(value)}
	}
	const pod, a, b = podPrefix + "p", eventPrefix + "a", eventPrefix + "b"
	return []*mvccpb.Event{
		{Kv: kv(pod, 2, "v1")},
		{Kv: kv(pod, 3, "v2"), PrevKv: kv(pod, 2, "v1")},
		{Kv: kv(pod, 4, ""), PrevKv: kv(pod, 3, "v2"), Type: mvccpb.Event_DELETE},
		{Kv: kv(a, 5, "a")},
		{Kv: kv(b, 6, "b")},
		{Kv: kv(a, 7, ""), PrevKv: kv(a, 5, "a"), Type: mvccpb.Event_DELETE},
		{Kv: kv(b, 7, ""), PrevKv: kv(b, 6, "b"), Type: mvccpb.Event_DELETE},
	}
}

func TestChecker(t *testing.T) {
	type events = []*mvccpb.Event
	intact := func(e events) events { return e }
	for name, c := range map[string]struct {
		// fault changes the events of the last apiserver, or of all.
		fault func(events) events
		all   bool
		// acknowledged is the number of writes that succeeded, if not all five.
		acknowledged int
		ambiguous    bool
		progress     int64
		want         string
	}{
		"intact":             {fault: intact},
		"lost":               {fault: func(e events) events { return slices.Delete(e, 1, 2) }, want: "never got"},
		"lost by all":        {fault: func(e events) events { return slices.Delete(e, 1, 2) }, all: true, want: "never got"},
		"expiry lost":        {fault: func(e events) events { return e[:6] }, want: "never got"},
		"expiry lost by all": {fault: func(e events) events { return e[:6] }, all: true, want: "add up to 1"},
		"repeated":           {fault: func(e events) events { return slices.Insert(e, 1, e[1]) }, want: "at revision 3 after"},
		"expiry repeated":    {fault: func(e events) events { return append(e, e[5]) }, want: "at revision 7 after"},
		"reordered":          {fault: func(e events) events { e[0], e[1] = e[1], e[0]; return e }, want: "at revision 2 after"},
		"wrong value":        {fault: func(e events) events { e[1].Kv.Value[0]++; return e }, all: true, want: "as both"},
		"wrong prev_kv":      {fault: func(e events) events { e[1].PrevKv.Value[0]++; return e }, all: true, want: "as both"},
		"expiry without it":  {fault: func(e events) events { e[6].PrevKv = nil; return e }, all: true, want: "without prev_kv"},
		"behind progress":    {fault: intact, progress: 2, want: "after progress"},
		"never written":      {fault: intact, acknowledged: 4, want: "nobody wrote"},
		"ambiguous write":    {fault: intact, acknowledged: 4, ambiguous: true},
	} {
		t.Run(name, func(t *testing.T) {
			check, due := newChecker(), time.Unix(1, 0)
			deliver := func(apiserver int) {
				all := history()
				if c.all || apiserver == apiservers-1 {
					all = c.fault(all)
				}
				check.progressed(apiserver, c.progress)
				for _, e := range all {
					resource := slices.IndexFunc(prefixes, func(p string) bool { return strings.HasPrefix(string(e.Kv.Key), p) })
					check.event(apiserver, resource, e, due.Add(time.Second))
				}
				if check.reached(7) {
					t.Error("the revision is reached too early")
				}
				check.progressed(apiserver, 7)
			}
			// One apiserver gets the events before the writers get their responses.
			deliver(0)
			if c.acknowledged == 0 {
				c.acknowledged = 5
			}
			for _, e := range history()[:c.acknowledged] {
				ch := change{before: versionOf(e.PrevKv)}
				if e.Type == mvccpb.Event_PUT {
					ch.after = versionOf(e.Kv)
				}
				check.acknowledged(e.Kv.Key, e.Kv.ModRevision, ch, due)
			}
			if c.ambiguous {
				check.failed([]byte(eventPrefix + "b"))
			}
			deliver(1)
			deliver(2)
			err := check.verify(7, 0)
			if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
				t.Fatalf("got %v, want %q", err, c.want)
			}
			lags := check.lags.Take()
			if err == nil && (!check.reached(7) || len(check.pending) > 0 || len(lags) != apiservers*c.acknowledged || lags.Percentile(0.99) != time.Second) {
				t.Errorf("%d deliveries are pending, and the lags are %v", len(check.pending), lags)
			}
		})
	}
}
