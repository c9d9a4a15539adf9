package hold

import (
	"strings"
	"sync"

	"github.com/hawser-kv/hawser/background"
)

// A standby sends StandbyLabel as its client version. The value of its follower header is LegacyHeader up
// to release 0.5.0, and CurrentHeader if it takes its own hold.
const (
	StandbyLabel                = "hawser-follower"
	LegacyHeader, CurrentHeader = "1", "2"
)

// Legacy takes holds for standbys that know neither holds nor floors. It is safe for concurrent use.
//
// Such a standby learns one compacted revision, by a read of the key "\x00", its *probe*. While it
// watches, it probes at the revision at which it has compacted itself. Before it watches, it probes just
// below its own revision, and loads a snapshot if the answer is above that. So a probe never passes
// what it has copied.
type Legacy struct {
	holds *Copy
	// removes reports whether floors remove history.
	removes func() bool

	mu sync.Mutex
	// watching counts the watches of all keys by the address of their connection.
	watching map[string]int
}

// NewLegacy returns a server's Legacy. removes reports whether floors remove history.
func NewLegacy(holds *Copy, removes func() bool) *Legacy {
	return &Legacy{holds: holds, removes: removes, watching: map[string]int{}}
}

// LegacyStandby is one connection of a standby. Standbys on one host share a hold.
type LegacyStandby struct {
	all            *Legacy
	address, owner string
}

// At returns the standby whose connection comes from a host and port.
func (l *Legacy) At(address string) LegacyStandby {
	host := address
	if i := strings.LastIndexByte(address, ':'); i >= 0 {
		host = address[:i]
	}
	return LegacyStandby{all: l, address: address, owner: Owner("standby at " + host)}
}

// Loads takes the hold for a snapshot that is about to be made at the revision or a later one.
func (s LegacyStandby) Loads(t *background.Task, revision int64) {
	s.all.holds.Take(t, s.owner, revision)
}

// Watches notes a watch of all keys. The caller calls end once.
func (s LegacyStandby) Watches() (end func()) {
	add := func(n int) {
		s.all.mu.Lock()
		defer s.all.mu.Unlock()
		if s.all.watching[s.address] += n; s.all.watching[s.address] == 0 {
			delete(s.all.watching, s.address)
		}
	}
	add(1)
	return func() { add(-1) }
}

// Probes renews the hold, and returns the compacted revision that the standby is told. That is the
// highest floor, unless the standby is about to resume and its hold has kept the history.
func (s LegacyStandby) Probes(revision int64) (compacted int64) {
	if !s.all.removes() {
		return -1
	}
	holds := s.all.holds
	floor, held := holds.cfg.HighestFloor(), holds.Of(s.owner)
	if held == 0 {
		holds.Keep(s.owner, max(revision, floor)) // Older history may be gone.
		return floor
	}
	holds.Keep(s.owner, revision)
	s.all.mu.Lock()
	defer s.all.mu.Unlock()
	if s.all.watching[s.address] == 0 {
		return min(floor, held)
	}
	return floor
}
