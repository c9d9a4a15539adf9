package follow

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/follow/errkind"
	"github.com/hawser-kv/hawser/internal/background"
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
	return errkind.New(errDiffers, "at revision %d, the key %.100q %s", revision, key, how)
}

// page is the result of comparing consecutive keys.
type page struct {
	// ours and theirs have the same keys.
	ours, theirs []*mvccpb.KeyValue
	// next is nil after the last page.
	next []byte
}

// anyPage is the visitor that checks nothing more.
func anyPage(page) error { return nil }

// compareAll compares every key, each page at the revision that is applied by then. It thus needs no
// revision to stay uncompacted for long. It passes each page that has no difference to visit.
func (s *Session) compareAll(t *background.Task, visit func(page) error) (keys int64, err error) {
	maxKeys, rest := cmp.Or(s.PageKeys, defaultPageKeys), s.target.Pacer(t)
	start, limit, attempts := firstKey, min(sampleKeys, maxKeys), 0
	for start != nil {
		s.comparedKeys.Store(keys)
		p, err := s.comparePage(t, start, limit, s.writer.Revision())
		if err != nil {
			if attempts++; errors.Is(err, errDiffers) || attempts == pageAttempts || !s.Pause(t, leaderPoll) {
				return 0, err
			}
			limit = max(limit/4, 1) // It may have been too large.
			continue
		}
		if err := visit(p); err != nil {
			return 0, err
		}
		rest()
		n, size := int64(len(p.ours)), 0
		for _, kv := range p.ours {
			size += len(kv.Key) + len(kv.Value)
		}
		start, keys, attempts = p.next, keys+n, 0
		limit = max(min(n*pageBytes/int64(max(size, 1)), 4*limit, maxKeys), 1)
	}
	return keys, nil
}

// comparePage asks the source only for the span of the local page, because etcd visits every key of
// a span whatever the limit.
func (s *Session) comparePage(t *background.Task, start []byte, limit, revision int64) (p page, err error) {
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
	unmatched, err := compareKeys(ours.Kvs, theirs.Kvs, revision)
	if unmatched != nil {
		return p, s.confirmUnmatched(t, unmatched, revision)
	}
	p.ours, p.theirs = ours.Kvs, theirs.Kvs
	return p, err
}

// confirmUnmatched gets a key that one side did not list, because wrong counts can hide a key from a
// list but not from a get. It returns the difference, or else an error that is worth a retry.
func (s *Session) confirmUnmatched(t *background.Task, key []byte, revision int64) error {
	ours, theirs, err := s.readBoth(t, &pb.RangeRequest{Key: key, Revision: revision})
	if err != nil {
		return err
	}
	_, err = compareKeys(ours.Kvs, theirs.Kvs, revision)
	return cmp.Or(err, fmt.Errorf("a list omitted the key %.100q; run 'hawser range check'", key))
}

// readBoth sends one request to the copy and to the source.
func (s *Session) readBoth(t *background.Task, r *pb.RangeRequest) (ours, theirs *pb.RangeResponse, err error) {
	if ours, err = s.writer.Range(t, r); err != nil {
		return nil, nil, fmt.Errorf("read this cluster's keys: %w", err)
	}
	if theirs, err = s.source.Range(t, r); err != nil {
		return nil, nil, fmt.Errorf("read the source's keys: %w", err)
	}
	return ours, theirs, nil
}

// compareKeys returns the first difference between two ascending lists, and its key if only one list has that.
// A copy may have no mod revisions.
func compareKeys(ours, theirs []*mvccpb.KeyValue, revision int64) (unmatched []byte, _ error) {
	for i := range max(len(ours), len(theirs)) {
		switch {
		case i == len(theirs) || i < len(ours) && bytes.Compare(ours[i].Key, theirs[i].Key) < 0:
			return ours[i].Key, differs(ours[i].Key, revision, "exists here but not at the source")
		case i == len(ours) || !bytes.Equal(ours[i].Key, theirs[i].Key):
			return theirs[i].Key, differs(theirs[i].Key, revision, "exists at the source but not here")
		}
		a, b := ours[i], theirs[i]
		if a.ModRevision != 0 && a.ModRevision != b.ModRevision || a.CreateRevision != b.CreateRevision || a.Version != b.Version ||
			a.Lease != b.Lease || !bytes.Equal(a.Value, b.Value) {
			return nil, differs(a.Key, revision, "has another value, version or lease at the source")
		}
	}
	return nil, nil
}

// checkSample compares the number of keys and the first few. A restored source can have the same
// cluster ID, and can have passed the copy's revision again.
func (s *Session) checkSample(t *background.Task, revision int64) error {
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
func (s *Session) checkCount(t *background.Task, revision int64) error {
	ours, theirs, err := s.readBoth(t, &pb.RangeRequest{Key: firstKey, RangeEnd: firstKey, CountOnly: true, Revision: revision})
	if err != nil || ours.Count == theirs.Count {
		return err
	}
	return s.CheckWholeCopy(t)
}

// CheckWholeCopy compares every key with the source's. A difference is an error that halts the follower.
func (s *Session) CheckWholeCopy(t *background.Task) error {
	_, err := s.compareAll(t, anyPage)
	return otherHistory(err)
}

// checkEvent compares the last event of an applied revision with the copy.
func (s *Session) checkEvent(t *background.Task, e *mvccpb.Event) error {
	revision := e.Kv.ModRevision
	ours, err := s.writer.Range(t, &pb.RangeRequest{Key: e.Kv.Key, Revision: revision})
	if err != nil {
		return fmt.Errorf("read this cluster's keys: %w", err)
	}
	var theirs []*mvccpb.KeyValue
	if e.Type == mvccpb.Event_PUT {
		theirs = append(theirs, e.Kv)
	}
	_, err = compareKeys(ours.Kvs, theirs, revision)
	return otherHistory(err)
}

func otherHistory(err error) error {
	if errors.Is(err, errDiffers) {
		return errkind.Halt("%v, so the source was restored or replaced", err)
	}
	return err
}
