package guard

import (
	"context"
	"sync"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/proxy/watch"
)

// WatchAccess ends those watchers of a stream whose keys its user may no longer read (D9). It cancels them while others
// remain. Otherwise it ends the stream, because clientv3 reports the error of a stream, but not the reason of a cancellation.
//
// It learns of watchers from the responses in the order of their sending, so it also covers what is queued for a
// slow client. It is safe for concurrent use.
type WatchAccess struct {
	guard  *Guard
	client *watch.Client

	mu sync.Mutex
	// login is nil until the first watcher is permitted. checked is the last state that the live watchers were checked on.
	login   *streamLogin
	checked AuthView
	// asked has the watchers that are not answered yet, in order. One is nil if no role decides about it.
	asked []*watchedKeys
	live  map[int64]*watchedKeys
	// lost has those whose cancellation is not sent yet.
	lost  map[int64]bool
	ended error
}

// NewWatchAccess returns that of a stream without watchers.
func (g *Guard) NewWatchAccess(client *watch.Client) *WatchAccess {
	return &WatchAccess{guard: g, client: client}
}

// watchedKeys is an interval as etcd names it.
type watchedKeys struct{ key, rangeEnd []byte }

// Expect takes every request for a watcher, before the watch service does.
func (a *WatchAccess) Expect(ctx context.Context, c *Caller, r *pb.WatchCreateRequest, denied string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var keys *watchedKeys
	if denied == "" && (a.login == nil || !c.View.Enabled()) {
		a.login, a.checked = loginOf(ctx, c.View, c.User), c.View
	}
	if denied == "" && c.View.Enabled() && !c.InTenant() {
		keys = new(watchedKeys)
		keys.key, keys.rangeEnd = c.Space.WatchInterval(r.Key, r.RangeEnd)
	}
	a.asked = append(a.asked, keys)
}

// Check follows a change of the auth state. Its error ends the stream.
func (a *WatchAccess) Check() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.checkLocked()
	return a.ended
}

func (a *WatchAccess) checkLocked() {
	if a.login == nil || a.ended != nil {
		return
	}
	v, before := a.guard.View(), a.checked
	if v == before {
		return
	}
	if a.checked, a.ended = v, a.login.lapsed(v); a.ended != nil || v.SameAccess(before, a.login.user) {
		return
	}
	var lost []int64
	for id, keys := range a.live {
		if !a.allows(keys) {
			lost = append(lost, id)
		}
	}
	a.loseLocked(lost...)
}

func (a *WatchAccess) allows(w *watchedKeys) bool {
	return a.checked.Allows(a.login.user, a.checked.Revision(), w.key, w.rangeEnd, false) == nil
}

// loseLocked ends some live watchers.
func (a *WatchAccess) loseLocked(ids ...int64) {
	if len(ids) == 0 {
		return
	}
	if len(ids) == len(a.live) && len(a.asked) == 0 {
		a.ended = rpctypes.ErrGRPCPermissionDenied
		return
	}
	for _, id := range ids {
		delete(a.live, id)
		a.lost[id] = true
	}
	go func() { // Cancel waits while the stream is full.
		for _, id := range ids {
			a.client.Cancel(id, 0)
		}
	}()
}

// Screen takes every response of the watch service before it is sent, and reports whether it may be. It gives
// the cancellation of a lost watcher its reason.
func (a *WatchAccess) Screen(r *watch.Response) (send bool, _ error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.checkLocked()
	switch id := r.WatchID; {
	case a.ended != nil:
	case r.Created && len(a.asked) > 0:
		keys := a.asked[0]
		if a.asked = a.asked[1:]; keys == nil || r.Canceled {
			break
		}
		if a.live == nil {
			a.live, a.lost = map[int64]*watchedKeys{}, map[int64]bool{}
		}
		if a.live[id] = keys; !a.allows(keys) {
			a.loseLocked(id)
		}
	case r.Canceled:
		if a.lost[id] {
			r.Reason = rpctypes.ErrPermissionDenied.Error()
		}
		delete(a.live, id)
		delete(a.lost, id)
	case a.lost[id], id == watch.InvalidWatchID && len(a.lost) > 0: // Progress would vouch for the dropped events.
		return false, nil
	}
	return a.ended == nil, a.ended
}
