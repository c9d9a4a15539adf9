package inspect

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// A briefing is a lease: a proxy serves only for the time in its record after it has asked for one. So a proxy that no member
// has briefed for that long has *lapsed*. It serves nobody until its next briefing, which brings all that it has missed.

// maxUnlistedTime is how long a member remembers the briefing of a proxy that may be about to join the list.
const maxUnlistedTime = time.Hour

// briefed has the time of this member's last briefing of each proxy. An earlier run may have briefed any until since.
type briefed struct {
	sync.Mutex
	since time.Time
	at    map[uint64]time.Time
}

// Brief notes that this member briefs a proxy, and returns the endings of the last time.
func (x *Inspector) Brief(proxyID uint64, within time.Duration) []*placementpb.Ending {
	x.briefed.Lock()
	x.briefed.at[proxyID] = time.Now()
	x.briefed.Unlock()
	return x.recentEndings(within)
}

// forgetBriefings drops the old ones of proxies that are not on the list.
func (x *Inspector) forgetBriefings() {
	x.briefed.Lock()
	defer x.briefed.Unlock()
	maps.DeleteFunc(x.briefed.at, func(id uint64, at time.Time) bool {
		return time.Since(at) > maxUnlistedTime && x.cfg.Proxies().Get(id) == nil
	})
}

// lapsedProxies returns the ids of those that should run, and cannot be serving on a briefing by this member. They ascend.
func (x *Inspector) lapsedProxies() (ids []uint64) {
	x.briefed.Lock()
	defer x.briefed.Unlock()
	for _, p := range x.cfg.Proxies() {
		last, found := x.briefed.at[p.Id]
		if !found {
			last = x.briefed.since
		}
		if !p.Stopped && time.Since(last) > time.Duration(p.LapseMs)*time.Millisecond {
			ids = append(ids, p.Id)
		}
	}
	return ids
}

// hasLapsed reports whether every member says so of a proxy. One that has not answered does not.
func hasLapsed(proxyID uint64, samples []*adminpb.ServerSample) bool {
	members := 0
	for _, s := range samples {
		if s.Server.Proxy {
			continue
		}
		if _, found := slices.BinarySearch(s.LapsedProxies, proxyID); !found {
			return false
		}
		members++
	}
	return members > 0
}
