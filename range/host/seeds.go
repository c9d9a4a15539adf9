package host

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// seedTimeouts is for how many election timeouts an unused seed is kept.
const seedTimeouts = 600

// seeds keeps the keys of backups from their arrival until a recovery installs them (R21). A restart
// drops them. Safe for concurrent use.
type seeds struct {
	h  *Host
	mu struct {
		sync.Mutex
		// idle are those that no call is using, by name.
		idle map[string]*idleSeed
	}
}

type idleSeed struct {
	seed  *snapshot.Seed
	ticks int
}

func newSeeds(h *Host) *seeds {
	s := &seeds{h: h}
	s.mu.idle = map[string]*idleSeed{}
	return s
}

// take returns a seed that has so many rows, or a new one for none. The caller keeps or discards it.
func (s *seeds) take(name string, rows uint64, span rangepb.Span) (*snapshot.Seed, error) {
	s.mu.Lock()
	kept := s.mu.idle[name]
	delete(s.mu.idle, name)
	s.mu.Unlock()
	if kept != nil && kept.seed.Rows() == rows {
		return kept.seed, nil
	}
	if kept != nil {
		s.discard(kept.seed)
	}
	if rows != 0 {
		return nil, errors.New("the node no longer has the keys that were sent to it; it may have restarted")
	}
	in, err := s.h.Snapshots.newIncoming()
	if err != nil {
		return nil, err
	}
	return snapshot.NewSeed(in, span), nil
}

func (s *seeds) keep(name string, seed *snapshot.Seed) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.idle[name] = &idleSeed{seed: seed}
}

func (s *seeds) discard(seed *snapshot.Seed) {
	if err := seed.Discard(); err != nil {
		s.h.log.Warn("failed to remove the keys that were sent for a recovery", zap.Error(err))
	}
}

// add takes the next part of a seed. After an error the seed is gone.
func (s *seeds) add(part *placementpb.SeedPart) error {
	if len(part.GetRows())%2 != 0 {
		return fmt.Errorf("%w: a key without a value", snapshot.ErrStream)
	}
	seed, err := s.take(part.GetSeed(), part.GetOffset(), rangepb.Span{Start: part.GetStart(), End: part.GetEnd()})
	if err != nil {
		return err
	}
	for i := 0; i < len(part.GetRows()) && err == nil; i += 2 {
		err = seed.Add(part.Rows[i], part.Rows[i+1])
	}
	if err == nil && s.h.Store.LowSpace() {
		err = errors.New("the node's disk is nearly full")
	}
	if err != nil {
		s.discard(seed)
		return err
	}
	s.keep(part.GetSeed(), seed)
	return nil
}

// tick discards the seeds of recoveries that were given up.
func (s *seeds) tick() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.mu.idle)) {
		kept := s.mu.idle[name]
		kept.ticks++
		if kept.ticks > seedTimeouts*s.h.overtaking.electionTicks() {
			delete(s.mu.idle, name)
			s.h.Snapshots.cfg.Background(func() { s.discard(kept.seed) })
		}
	}
}
