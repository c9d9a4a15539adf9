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

// endings are the last disconnects that this server has carried out. A member tells them to its
// proxies, which may have missed some.
type endings struct {
	sync.Mutex
	// log is in the order of time.
	log []loggedEnding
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
	x.cfg.Clients.UserConnections(&adminpb.UserConnectionsRequest{User: e.User, Disconnect: true})
	if len(l.log) == maxEndings {
		l.log = l.log[1:]
	}
	l.log = append(l.log, loggedEnding{e, time.Now()})
	return true
}

// recentEndings returns those of the last time.
func (x *Inspector) recentEndings(within time.Duration) (recent []*placementpb.Ending) {
	l := &x.endings
	l.Lock()
	defer l.Unlock()
	for _, e := range slices.Backward(l.log) {
		if time.Since(e.at) > within {
			break
		}
		recent = append(recent, e.Ending)
	}
	return recent
}

// CatchUp carries out the endings of a briefing that this proxy has missed, and reports whether there were any.
func (x *Inspector) CatchUp(recent []*placementpb.Ending) (disconnected bool) {
	for _, e := range recent {
		disconnected = x.end(e) || disconnected
	}
	return disconnected
}
