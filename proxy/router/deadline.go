package router

import (
	"errors"
	"time"

	"github.com/hawser-kv/hawser/proto/rangepb"
)

// A large transaction that is about to time out without any effect is rejected instead. A client can repeat a
// rejected write, whereas a timeout leaves its result unknown. This holds nothing back, and ignores the load.

var errNoTimeLeft = clientError(&rangepb.Error{Kind: rangepb.Busy, Err: errors.New("router: too little time is left for the write")})

// startDeadline leaves half an election timeout for the commit of a transaction that can have deposits. Its
// attempts, and the holders of its latches, may each wait at a leader. At the deadline the current attempt
// ends unless its commit has been sent, and no further one begins. Only the first call has an effect.
func (o *write) startDeadline() {
	cfg := &o.r.cfg
	if o.stopDeadline != nil || o.size < int64(cfg.DepositBytes) {
		return
	}
	left := cfg.RequestTimeout - min(cfg.ElectionTimeout, cfg.RequestTimeout/2)/2
	if o.req.Stopwatch != nil {
		left -= time.Duration(o.req.Stopwatch.Milliseconds()) * time.Millisecond
	}
	o.stopDeadline = cfg.After(max(left, 0), func() {
		if cfg.Slack() <= 0 { // Otherwise the node itself is slow, and the request gets more time.
			o.late.Store(true)
			o.t.wake()
		}
	})
}
