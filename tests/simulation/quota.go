package simulation

import (
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy"
	"github.com/hawser-kv/hawser/proxy/router"
)

// quotaTimeout bounds the wait of a put for the quota's decision.
const quotaTimeout = 7 * time.Second

// serve starts a client's request. Under a quota or NOSPACE, a put first passes the gates of a
// server's KV handler.
func (n *simNode) serve(req *mvcc.Request, done func(*mvcc.Result, error)) (cancel func()) {
	core, inline := n.core, func(f func()) { f() }
	bytes, charged := proxy.QuotaCharge(req)
	front, hasQuota := n.front(), n.proxy == nil && n.w.opt.QuotaBytes != 0
	if !charged || !hasQuota && !front.Alarms.NoSpace() {
		return front.Router.Start(req, inline, done)
	}
	cancelled, end := false, func() {}
	n.tasks.group.Go(func(t *background.Task) {
		// A server takes no request before its first cut, which has the alarms.
		for front.Router.Directory() == nil {
			if !t.Sleep(tickInterval) {
				return
			}
		}
		if hasQuota && core.LowSpace() || front.Alarms.ConfirmNoSpace(t) || hasQuota && !core.Quota.Admit(t, quotaTimeout, bytes) {
			done(nil, router.ErrNoSpace)
			return
		}
		release := func() {}
		if hasQuota {
			release = sync.OnceFunc(func() { core.Quota.Release(bytes) })
		}
		if cancelled || t.Stopped() {
			release()
			return
		}
		leave := front.Router.Start(req, inline, func(res *mvcc.Result, err error) {
			release()
			done(res, err)
		})
		end = func() { leave(); release() }
	})
	return func() { cancelled = true; end() }
}

// ignoreDisarm turns a request to disarm an alarm into one that lists them (AlarmNeverDisarmed).
func (w *world) ignoreDisarm(m *placementpb.ToSequencer) *placementpb.ToSequencer {
	if w.opt.Plant == AlarmNeverDisarmed && m.GetAlarm().GetAction() == placementpb.AlarmAction_ALARM_ACTION_DISARM {
		m = proto.CloneOf(m)
		m.GetAlarm().Action = placementpb.AlarmAction_ALARM_ACTION_LIST
	}
	return m
}
