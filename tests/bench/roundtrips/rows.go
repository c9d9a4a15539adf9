package main

import "context"

// unit says what a row's figure is.
type unit int

const (
	// milliseconds is the mean over the members of the median latency.
	milliseconds unit = iota
	perSecond
	// eventsPerSecond is the rate of a watch with prev_kv, beside that of a plain one.
	eventsPerSecond
)

// figure is one measurement. plain is set only with eventsPerSecond.
type figure struct{ value, plain float64 }

// row is a workload and its targets.
type row struct {
	name, label string
	unit        unit
	measure     func(context.Context, *cluster) (figure, error)
	// ranges is how many a layout must have.
	ranges int
	// local is the target where every node has every replica, as a ratio to etcd. remote is the
	// target elsewhere: round trips for a latency, a ratio for a rate. With 0 the row is left
	// out, and with noTarget it is only shown.
	local, remote float64
}

const noTarget = -1

var rows = []*row{
	{"put", "put", milliseconds, idle(putProbe), 1, 1.15, 3},
	{"compare", "failed compare", milliseconds, idle(failedCompareProbe), 1, 1.15, noTarget},
	{"get", "get", milliseconds, idle(getProbe), 1, 1.15, 2},
	{"event", "put to event", milliseconds, idle(eventProbe), 1, 1.15, noTarget},
	{"progress", "put to progress notification", milliseconds, idle(progressProbe), 1, 1.15, noTarget},
	{"txn-2", "transaction over 2 ranges", milliseconds, idle(txnProbe(2)), 2, 1.3, 4},
	{"txn-8", "transaction over 8 ranges", milliseconds, idle(txnProbe(8)), 8, 1.3, 4},
	{"lease", "lease grant, put and revoke", milliseconds, idle(leaseProbe), 1, 1.5, noTarget},
	{"busy-put", "put beside 24 writers", milliseconds, busy(putProbe), 1, 1.15, 0},
	{"busy-compare", "failed compare beside 24 writers", milliseconds, busy(failedCompareProbe), 1, 1.15, 0},
	{"busy-get", "get beside 24 writers", milliseconds, busy(getProbe), 1, 1.15, 0},
	{"busy-event", "put to event beside 24 writers", milliseconds, busy(eventProbe), 1, 1.15, 0},
	{"busy-progress", "put to progress notification beside 24 writers", milliseconds, busy(progressProbe), 1, 1.15, 0},
	{"one-key", "puts to one key, 24 clients", perSecond, rate(writeOneKey), 1, 0.8, 0.5},
	{"txn-rate", "transactions over 2 ranges, 24 clients", perSecond, rate(writeTwoRanges), 2, 1, 0},
	{"watch-live", "`prev_kv` watch, live", eventsPerSecond, watchLive, 1, 0, 0.7},
	{"watch-history", "`prev_kv` watch, from history", eventsPerSecond, watchHistory, 1, 0, 0.7},
}

func (r *row) target(l layout) float64 {
	if l.remote() {
		return r.remote
	}
	return r.local
}

func (r *row) appliesTo(l layout) bool { return r.target(l) != 0 && l.ranges >= r.ranges }

// needsEtcd reports whether the row is a ratio to etcd in the layout.
func (r *row) needsEtcd(l layout) bool { return r.appliesTo(l) && (!l.remote() || r.unit == perSecond) }
