package inspect

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// maxEndings is how many a server remembers.
const maxEndings = 10_000

// endings are the last sign-outs and disconnects that this server has carried out. A member tells them to its
// proxies, which may have missed some.
type endings struct {
	sync.Mutex
	// log is in the order of time. It has all endings after since.
	log   []loggedEnding
	since time.Time
}

type loggedEnding struct {
	*placementpb.Ending
	at time.Time
}

func newEndingID() uint64 { return rand.Uint64() | 1 }

// end carries out an ending, unless that has been done. It reports whether it was new.
func (x *Inspector) end(e *placementpb.Ending) bool {
	l := &x.endings
	l.Lock()
	defer l.Unlock()
	for _, done := range slices.Backward(l.log) {
		if done.Id == e.Id {
			return false
		}
	}
	if e.Session != "" {
		x.cfg.Clients.EndSession(e.Session)
	} else {
		x.cfg.Clients.UserConnections(&adminpb.UserConnectionsRequest{User: e.User, Disconnect: true})
	}
	if len(l.log) == maxEndings {
		l.since, l.log = l.log[0].at, l.log[1:]
	}
	l.log = append(l.log, loggedEnding{e, time.Now()})
	return true
}

// Endings returns those of the last time, and for how long this server knows them all.
func (x *Inspector) Endings(within time.Duration) (recent []*placementpb.Ending, known time.Duration) {
	l := &x.endings
	l.Lock()
	defer l.Unlock()
	for _, e := range slices.Backward(l.log) {
		if time.Since(e.at) > within {
			break
		}
		recent = append(recent, e.Ending)
	}
	return recent, time.Since(l.since)
}

// CatchUp carries out those of a member's Endings that this proxy has missed, and reports whether one was a disconnect. If the
// proxy has been absent for longer than the member knows, any older session may have been ended, and so all are.
func (x *Inspector) CatchUp(recent []*placementpb.Ending, known, absent time.Duration) (disconnected bool) {
	for _, e := range recent {
		if x.end(e) && e.Session == "" {
			disconnected = true
		}
	}
	if absent > known {
		x.cfg.Clients.EndSessionsBefore(time.Now().Add(-known))
	}
	return disconnected
}
