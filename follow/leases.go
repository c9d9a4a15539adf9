package follow

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

const (
	// leasesPerTurn is how many TTLs a poll reads again without a reason.
	leasesPerTurn = 64
	// maxNamedLeases bounds the memory and the reads for leases that puts name.
	maxNamedLeases = 4096
)

// leaseChecks chooses the known leases whose TTL is read again. No list shows that an ID was revoked and
// granted again, with another TTL. Such a lease gets its keys from new puts, so those that puts name
// come first. The others are read in turn.
type leaseChecks struct {
	mu    sync.Mutex
	named map[int64]bool
	// turn is a position in the source's list. It belongs to the task that has the session's leasesTurn.
	turn int
}

// note takes the lease of a put, which may be 0.
func (c *leaseChecks) note(id int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id == 0 || len(c.named) == maxNamedLeases {
		return
	}
	if c.named == nil {
		c.named = map[int64]bool{}
	}
	c.named[id] = true
}

// take returns the leases that puts have named since the last call.
func (c *leaseChecks) take() (named map[int64]bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	named, c.named = c.named, nil
	return named
}

// nextTurn selects the next few IDs of an ascending list.
func (c *leaseChecks) nextTurn(listed []int64) (selected func(id int64) bool) {
	if c.turn >= len(listed) {
		c.turn = 0
	}
	ids := listed[c.turn:min(c.turn+leasesPerTurn, len(listed))]
	c.turn += len(ids)
	return func(id int64) bool { return len(ids) > 0 && ids[0] <= id && id <= ids[len(ids)-1] }
}

// copyLeases makes the leases those of the source, and returns their number. The caller has the
// turn. It reads some known TTLs again, or all of them.
func (s *Session) copyLeases(t *background.Task, all bool) (_ int, err error) {
	// A lease that a put has named was granted before the list is read.
	named := s.leaseChecks.take()
	defer func() {
		if err != nil {
			for _, id := range slices.Sorted(maps.Keys(named)) {
				s.leaseChecks.note(id)
			}
		}
	}()
	local, asOf, err := s.writer.Leases(t)
	if err != nil {
		return 0, fmt.Errorf("list this cluster's leases: %w", err)
	}
	listed, err := s.listLeases(t)
	if err != nil {
		return 0, err
	}
	inTurn, ended := s.leaseChecks.nextTurn(listed), ingest.Unlisted(local, listed)
	if err := s.addLeases(t, local, listed, func(id int64) bool { return all || named[id] || inTurn(id) }); err != nil || len(ended) == 0 {
		return len(listed), err
	}
	// A lease must outlive its keys, whose deletes may still be on their way.
	revision, err := s.sourceRevision(t)
	if err != nil {
		return 0, err
	}
	if !s.awaitRevision(t, revision, catchUpTimeout) {
		return 0, errBehind
	}
	return len(listed), s.writer.DropLeases(t, ended, asOf)
}

// listLeases returns the source's leases in ascending order.
func (s *Session) listLeases(t *background.Task) ([]int64, error) {
	listed, err := s.source.Leases(t)
	if err != nil {
		return nil, fmt.Errorf("list the source's leases: %w", err)
	}
	slices.Sort(listed)
	return listed, nil
}

// addLeases copies the listed leases that are not among the local ones, lack their TTL, or are to be read again.
func (s *Session) addLeases(t *background.Task, local []ingest.Lease, listed []int64, again func(id int64) bool) error {
	known := make(map[int64]ingest.Lease, len(local))
	for _, l := range local {
		known[l.ID] = l
	}
	var unknown []int64
	for _, id := range listed {
		if l, ok := known[id]; !ok || l.TTL == placementpb.UnknownLeaseTTL || again(id) {
			unknown = append(unknown, id)
		}
	}
	if len(unknown) == 0 {
		return nil
	}
	leases, err := s.source.TTLs(t, unknown)
	if err != nil {
		return fmt.Errorf("read the TTLs of the source's leases: %w", err)
	}
	return s.writer.SetLeases(t, slices.DeleteFunc(leases, func(l ingest.Lease) bool { return known[l.ID] == l }))
}

// copyFinalLeases is copyLeases for a source that is fenced and drained, so no order of reads matters.
func (a *Attempt) copyFinalLeases(t *background.Task, list func() ([]int64, error)) error {
	local, asOf, err := a.writer.Leases(t)
	if err != nil {
		return fmt.Errorf("list this cluster's leases: %w", err)
	}
	listed, err := list()
	if err != nil {
		return err
	}
	named := a.leaseChecks.take()
	if err := a.addLeases(t, local, listed, func(id int64) bool { return named[id] }); err != nil {
		return err
	}
	return a.writer.DropLeases(t, ingest.Unlisted(local, listed), asOf)
}
