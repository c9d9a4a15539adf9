package follow

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/background"
)

const (
	// A page aims at pageBytes, judging by the page before it.
	pageBytes                   = 4 << 20
	sampleKeys, defaultPageKeys = 8, 4096
	// pageAttempts bounds the reads of one page, which fail if a compaction overtakes them.
	pageAttempts = 8
)

// errDiffers matches the errors that say how the copy differs from the source.
var errDiffers = errors.New("differs")

// firstKey is the lowest key, and as a range end it means no end.
var firstKey = []byte{0}

func differs(key []byte, revision int64, how string) error {
	return kindError{errDiffers, fmt.Sprintf("at revision %d, the key %.100q %s", revision, key, how)}
}

// page is the result of comparing consecutive keys.
type page struct {
	keys, bytes int64
	// next is nil after the last page.
	next []byte
	// unfit is the result of localCopy.checkShown. It stands in the way of a promotion, but not of following.
	unfit error
	// leased has a key for each lease on the page.
	leased map[int64][]byte
}

// compareAll compares every key, each page at the revision that is applied by then. It thus needs no
// revision to stay uncompacted for long. For a promotion, it also compares what tenants are shown, and checks that
// the leases of a tenant come along.
func (s *session) compareAll(t *background.Task, forPromotion bool) (keys int64, err error) {
	maxKeys := cmp.Or(s.PageKeys, defaultPageKeys)
	start, limit, attempts := firstKey, min(sampleKeys, maxKeys), 0
	leased := map[int64][]byte{}
	for rest := s.writer.pacer(t); start != nil; rest() {
		s.progress.setCompared(keys)
		p, err := s.comparePage(t, start, limit, s.writer.Revision())
		if err != nil {
			if attempts++; errors.Is(err, errDiffers) || attempts == pageAttempts || !s.pause(t, leaderPoll) {
				return 0, err
			}
			limit = max(limit/4, 1) // It may have been too large.
			continue
		}
		if forPromotion && p.unfit != nil {
			return 0, p.unfit
		}
		if forPromotion && s.identity.Host != 0 {
			maps.Copy(leased, p.leased)
		}
		start, keys, attempts = p.next, keys+p.keys, 0
		limit = max(min(p.keys*pageBytes/max(p.bytes, 1), 4*limit, maxKeys), 1)
	}
	return keys, s.checkOwnLeases(t, leased)
}

// comparePage asks the source only for the span of the local page, because etcd visits every key of
// a span whatever the limit.
func (s *session) comparePage(t *background.Task, start []byte, limit, revision int64) (p page, err error) {
	ours, err := s.writer.Range(t, &pb.RangeRequest{Key: start, RangeEnd: firstKey, Limit: limit, Revision: revision})
	if err != nil {
		return p, fmt.Errorf("read this cluster's keys: %w", err)
	}
	end := firstKey
	if ours.More {
		p.next = slices.Concat(ours.Kvs[len(ours.Kvs)-1].Key, firstKey)
		end = p.next
	}
	theirs, err := s.source.Range(t, &pb.RangeRequest{Key: start, RangeEnd: end, Limit: limit + 1, Revision: revision})
	if err != nil {
		return p, fmt.Errorf("read the source's keys: %w", err)
	}
	if theirs.More && int64(len(theirs.Kvs)) <= limit {
		return p, errors.New("the source shortened a page of keys")
	}
	p.leased = map[int64][]byte{}
	for _, kv := range ours.Kvs {
		if kv.Lease != 0 {
			p.leased[kv.Lease] = bytes.Clone(kv.Key)
		}
		p.keys, p.bytes = p.keys+1, p.bytes+int64(len(kv.Key)+len(kv.Value))
	}
	if key := firstUnmatched(ours.Kvs, theirs.Kvs); key != nil {
		return p, s.confirmUnmatched(t, key, revision)
	}
	p.unfit = s.writer.checkShown(ours.Kvs, theirs.Kvs)
	return p, compareKeys(ours.Kvs, theirs.Kvs, revision)
}

// firstUnmatched returns the first key that only one of two ascending lists has, or nil.
func firstUnmatched(a, b []*mvccpb.KeyValue) []byte {
	for i := range max(len(a), len(b)) {
		switch {
		case i == len(b) || i < len(a) && bytes.Compare(a[i].Key, b[i].Key) < 0:
			return a[i].Key
		case i == len(a) || !bytes.Equal(a[i].Key, b[i].Key):
			return b[i].Key
		}
	}
	return nil
}

// confirmUnmatched gets a key that one side did not list, because wrong counts can hide a key from a
// list but not from a get. It returns the difference, or else an error that is worth a retry.
func (s *session) confirmUnmatched(t *background.Task, key []byte, revision int64) error {
	get := &pb.RangeRequest{Key: key, Revision: revision}
	ours, err := s.writer.Range(t, get)
	if err != nil {
		return fmt.Errorf("read this cluster's keys: %w", err)
	}
	theirs, err := s.source.Range(t, get)
	if err != nil {
		return fmt.Errorf("read the source's keys: %w", err)
	}
	return cmp.Or(compareKeys(ours.Kvs, theirs.Kvs, revision), fmt.Errorf("a list omitted the key %.100q; run 'hawser range check'", key))
}

// compareKeys returns the first difference between two ascending lists. A tenant's copy may have no mod revisions.
func compareKeys(ours, theirs []*mvccpb.KeyValue, revision int64) error {
	for i := range max(len(ours), len(theirs)) {
		switch {
		case i == len(theirs) || i < len(ours) && bytes.Compare(ours[i].Key, theirs[i].Key) < 0:
			return differs(ours[i].Key, revision, "exists here but not at the source")
		case i == len(ours) || !bytes.Equal(ours[i].Key, theirs[i].Key):
			return differs(theirs[i].Key, revision, "exists at the source but not here")
		}
		a, b := ours[i], theirs[i]
		if a.ModRevision != 0 && a.ModRevision != b.ModRevision || a.CreateRevision != b.CreateRevision || a.Version != b.Version ||
			a.Lease != b.Lease || !bytes.Equal(a.Value, b.Value) {
			return differs(a.Key, revision, "has another value, version or lease at the source")
		}
	}
	return nil
}

// checkSample compares the number of keys and the first few. A restored source can have the same
// cluster ID, and can have passed the copy's revision again.
func (s *session) checkSample(t *background.Task, revision int64) error {
	// A count takes time that grows with the store. While requests are held, it adds little to the
	// comparison of all keys, if that is recent.
	if p := s.record.Promotion; p.GetStep() != stepSwitching || s.date(t).Sub(time.UnixMilli(p.HeldUnixMs)).Abs() > catchUpTimeout {
		if err := s.checkCount(t, revision); err != nil {
			return err
		}
	}
	_, err := s.comparePage(t, firstKey, sampleKeys, revision)
	return otherHistory(err)
}

// checkCount compares the number of keys. A count is derived state on either side, so only the keys
// themselves can confirm a difference and halt the follower.
func (s *session) checkCount(t *background.Task, revision int64) error {
	count := &pb.RangeRequest{Key: firstKey, RangeEnd: firstKey, CountOnly: true, Revision: revision}
	ours, err := s.writer.Range(t, count)
	if err != nil {
		return fmt.Errorf("count this cluster's keys: %w", err)
	}
	theirs, err := s.source.Range(t, count)
	if err != nil {
		return fmt.Errorf("count the source's keys: %w", err)
	}
	if ours.Count == theirs.Count {
		return nil
	}
	_, err = s.compareAll(t, false)
	return otherHistory(err)
}

// checkEvent compares the last event of an applied revision with the copy.
func (s *session) checkEvent(t *background.Task, e *mvccpb.Event) error {
	revision := e.Kv.ModRevision
	ours, err := s.writer.Range(t, &pb.RangeRequest{Key: e.Kv.Key, Revision: revision})
	if err != nil {
		return fmt.Errorf("read this cluster's keys: %w", err)
	}
	var theirs []*mvccpb.KeyValue
	if e.Type == mvccpb.Event_PUT {
		theirs = append(theirs, e.Kv)
	}
	return otherHistory(compareKeys(ours.Kvs, theirs, revision))
}

func otherHistory(err error) error {
	if errors.Is(err, errDiffers) {
		return halt("%v, so the source was restored or replaced", err)
	}
	return err
}
