package follow

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/background"
	"github.com/hawser-kv/hawser/follow/ingest"
)

// copyLeases makes the leases those of the source, and returns their number. The caller has the
// turn. With all, it also asks for known TTLs, which change if an ID is revoked and granted again.
func (s *session) copyLeases(t *background.Task, all bool) (int, error) {
	local, asOf, err := s.writer.Leases(t)
	if err != nil {
		return 0, fmt.Errorf("list this cluster's leases: %w", err)
	}
	listed, err := s.listLeases(t)
	if err != nil {
		return 0, err
	}
	ended, err := s.addLeases(t, local, listed, all)
	if err != nil || len(ended) == 0 {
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
func (s *session) listLeases(t *background.Task) ([]int64, error) {
	listed, err := s.source.Leases(t)
	if err != nil {
		return nil, fmt.Errorf("list the source's leases: %w", err)
	}
	slices.Sort(listed)
	return listed, nil
}

// addLeases copies the listed leases that need it, and returns the local ones that are not listed.
func (s *session) addLeases(t *background.Task, local []ingest.Lease, listed []int64, all bool) (ended []int64, err error) {
	known := make(map[int64]int64, len(local))
	var unknown []int64
	for _, l := range local {
		known[l.ID] = l.TTL
		if _, ok := slices.BinarySearch(listed, l.ID); !ok {
			ended = append(ended, l.ID)
		}
	}
	for _, id := range listed {
		if ttl, ok := known[id]; all || !ok || ttl == ingest.UnknownTTL {
			unknown = append(unknown, id)
		}
	}
	if len(unknown) == 0 {
		return ended, nil
	}
	leases, err := s.source.TTLs(t, unknown)
	if err != nil {
		return nil, fmt.Errorf("read the TTLs of the source's leases: %w", err)
	}
	return ended, s.writer.SetLeases(t, slices.DeleteFunc(leases, func(l ingest.Lease) bool { return known[l.ID] == l.TTL }))
}

// copyFinalLeases is copyLeases for a source that is fenced and drained, so no order of reads matters.
func (s *session) copyFinalLeases(t *background.Task, list func() ([]int64, error)) error {
	local, asOf, err := s.writer.Leases(t)
	if err != nil {
		return fmt.Errorf("list this cluster's leases: %w", err)
	}
	listed, err := list()
	if err != nil {
		return err
	}
	ended, err := s.addLeases(t, local, listed, false)
	if err != nil {
		return err
	}
	return s.writer.DropLeases(t, ended, asOf)
}
