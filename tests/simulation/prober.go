package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proxy/quota"
	"github.com/hawser-kv/hawser/proxy/watch"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	probeTTL   = 2
	probePause = 400 * time.Millisecond
)

// prober is a client of one server during an outage. The other clients soon wait for lost ranges. A
// prober uses only available ones, and fails the run unless each of its calls succeeds in time.
type prober struct {
	o      *outage
	client *simClient
	// The current probe: what it waits for, on which keys, from when its time runs, and whether it is done.
	what  string
	spans []rangepb.Span
	since time.Duration
	done  func() bool
	// op is the request that the probe waits for, or nil. It stays until the probe has seen the answer.
	op *history.Op
}

func newProber(o *outage, server *simNode) *prober {
	c := o.w.addClient()
	c.server = server
	return &prober{o: o, client: c}
}

// step checks the current probe, or may begin another. It reports whether none is in flight.
func (p *prober) step(mayBegin bool) (idle bool) {
	w, live := p.o.w, p.o.live
	switch done := p.done; {
	case done == nil:
		if mayBegin && w.time.now >= p.since && p.client.op == nil {
			p.begin()
		}
	case w.time.now > p.since+promisedWithin && live.waitsRightly(p.spans...):
		p.done = nil
	case w.time.now > p.since+promisedWithin && w.time.now > live.deadline(p.since, p.spans...) && !live.slowLeader:
		w.failed(live.overdue(p.client.server, fmt.Sprintf("%s of a probe on %v", p.what, p.spans)))
	default:
		if p.done = nil; !done() {
			p.done = done
		} else if p.done == nil { // otherwise it has gone on to its next part
			w.stats.Sightings[passedProbe]++
			p.since = w.time.now + w.upTo(probePause)
		}
	}
	return p.done == nil
}

func (p *prober) await(what string, longer time.Duration, done func() bool) {
	p.what, p.since, p.done, p.op = what, p.o.w.time.now+longer, done, nil
}

// begin starts a probe, unless it has drawn a key that is unavailable.
func (p *prober) begin() {
	c := p.client
	// No other client names these keys, but their spans include them.
	first, second := fmt.Appendf(c.key(), "/%d", c.id), fmt.Appendf(c.key(), "/%d/2", c.id)
	kind := p.o.w.rng.IntN(11)
	if s := p.o.siege; s != nil && (kind == 2 || kind == 3 || p.what == "") {
		first, kind = s.kept, 2
	}
	if p.o.herdKey != nil && kind >= 9 {
		first = fmt.Appendf(slices.Clip(p.o.herdKey), "/%d", c.id)
	}
	if p.client.server == p.o.slow && kind > 2 { // it is behind the latches that it obtains, and behind each cut
		first, kind = fmt.Appendf(slices.Clip(p.o.busyKey), "/%d", c.id), []int{0, 0, 4, 11}[kind%4]
	}
	if p.spans = []rangepb.Span{keySpan(first)}; kind < 2 {
		p.spans = append(p.spans, keySpan(second))
	}
	if p.o.live.waitsRightly(p.spans...) {
		return
	}
	put := func() *history.Op { return &history.Op{Put: &pb.PutRequest{Key: first, Value: c.value()}} }
	switch kind {
	case 0, 1:
		p.request("transaction", func() *history.Op {
			return &history.Op{Txn: &pb.TxnRequest{
				Success: []*pb.RequestOp{putRequest(first, c.value(), 0), putRequest(second, c.value(), 0)}, Failure: p.quotaCharge(first),
			}}
		}, nil)
	case 2, 3:
		p.request("put", put, nil)
	case 4, 5:
		p.request("get", func() *history.Op { return &history.Op{Range: &pb.RangeRequest{Key: first}} }, nil)
	case 6, 7:
		p.request("put", put, p.watchFor)
	case 8:
		p.compact()
	case 11:
		p.watchProgress(first)
	default:
		p.expire(put())
	}
}

// request waits for an operation to succeed, and then calls then, if it is not nil. It repeats one that
// an overloaded server rejects, that may have met a leader which was cut off, or that the router rejects
// as too late while a slow node leads.
func (p *prober) request(what string, next func() *history.Op, then func(*history.Op)) {
	w, c := p.o.w, p.client
	var op *history.Op
	var again time.Duration
	p.await(what, 0, func() bool {
		switch {
		case op == nil:
			if w.time.now >= again {
				op = next()
				op.Client, p.op = c.id, op
				c.begin(op)
			}
			return false
		case c.op == op:
			return false
		case op.Outcome == history.Refused && w.opt.Memory > 0, op.Outcome == history.Unknown && c.began < p.o.began+outageSettled:
			op, again = nil, w.time.now+tickInterval
			return false
		case p.o.live.slowLeader && op.Outcome == history.Refused && strings.Contains(op.Err, "too little time is left"):
			op, again = nil, w.time.now+tickInterval
			return false
		case strings.Contains(op.Err, quota.ErrPrefixFull.Error()): // an answer, too
		case op.Outcome != history.OK:
			w.failed(fmt.Errorf("server %d fails a probe: %v", c.server.index, op))
		case then != nil:
			then(op)
		}
		return true
	})
}

// watchFor waits for the event of a put, or for the news that it is compacted.
func (p *prober) watchFor(op *history.Op) {
	revision := op.Answer.(*pb.PutResponse).Header.Revision
	stream := p.client.server.front().Watch.Open()
	stream.Create(watch.CreateRequest{Start: op.Put.Key, StartRevision: revision, Current: revision}, watch.AdmitAll)
	p.await("event", 0, func() bool {
		out, _ := stream.Next(noWait) // an error leaves the deadline to report it
		for _, r := range out {
			if r.HasEvents() || r.CompactRevision > 0 {
				stream.Close()
				return true
			}
		}
		return false
	})
}

// quotaCharge returns puts for a branch that is not taken. They soon use up what a server admits to
// a prefix with a quota before it must measure again. A server with little memory would reject them.
func (p *prober) quotaCharge(key []byte) (puts []*pb.RequestOp) {
	if p.o.w.opt.Memory > 0 {
		return nil
	}
	for i := range p.o.w.opt.PrefixKeys / quota.Share / 3 {
		puts = append(puts, putRequest(fmt.Appendf(slices.Clip(key), "\x01%d", i), fmt.Append(nil, "unused ", p.o.w.tick()), 0))
	}
	return puts
}

// watchProgress requests progress on every tick, as Kubernetes does, and waits for one response.
func (p *prober) watchProgress(key []byte) {
	w, front := p.o.w, p.client.server.front()
	stream, again := front.Watch.Open(), w.time.now
	stream.Create(watch.CreateRequest{Start: key, Current: front.Router.LocalRevision()}, watch.AdmitAll)
	p.await("progress", 0, func() bool {
		if w.time.now >= again {
			again = w.time.now + tickInterval
			stream.RequestProgress(front.Router.LocalRevision())
		}
		out, _ := stream.Next(noWait) // an error leaves the deadline to report it
		for _, r := range out {
			if !r.Created {
				stream.Close()
				return true
			}
		}
		return false
	})
}

// compact waits for the answer to a compaction, which may be that it was done before.
func (p *prober) compact() {
	answered := false
	p.client.server.front().Router.StartCompact(&placementpb.CompactRequest{Permit: placementpb.Unchecked, Revision: max(1, p.client.lastRevision()-10)}, func(error) { answered = true })
	p.await("compaction", 0, func() bool { return answered })
}

// expire grants a lease, attaches a key to it, and waits for its end.
func (p *prober) expire(op *history.Op) {
	w, answered, granted := p.o.w, false, false
	w.leases.last++
	id := w.leases.last
	p.client.server.front().Client.GrantLease("", 0, id, probeTTL, func(a *placementpb.LeaseAnswer, err error) { answered, granted = true, err == nil && !a.Refused })
	settling := w.time.now < p.o.began+outageSettled
	p.await("lease", 0, func() bool {
		if !granted {
			return answered && settling
		}
		w.run.Leases[id], op.Put.Lease, op.Client = true, id, p.client.id
		p.client.begin(op) // the lease may expire first
		var again time.Duration
		p.await("expiry", probeTTL*time.Second, func() bool {
			p.since = max(p.since, w.sightings.epochBegan+probeTTL*time.Second)
			if p.client.op != nil || w.time.now < again {
				return false
			}
			again = w.time.now + livenessPace // listing the leases is costly
			return p.o.leaseEnded(id)
		})
		return true
	})
}
