package node

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// endingsOverlap is how much further back than its last briefing a proxy asks for endings. It covers the time that
// the question takes, and the time between the arrivals of one ending at different members.
const endingsOverlap = 30 * time.Second

// lapseFactor is how many times as long as it takes to be overdue a briefing lasts. A slow link must not end it.
const lapseFactor = 10

var (
	errNoBriefing   = status.Error(codes.Unavailable, "hawser: no member answers this proxy, so it cannot tell whether your access has ended")
	errAccessChange = status.Error(codes.Unavailable, "hawser: connections were ended while this proxy was away; the call had no effect, so retry it")
)

// briefing is what a standalone proxy has learnt from the descriptions of members: their revocations and disconnects.
// It gets one in every election timeout. If the last is too old, as after a pause of the process, calls wait for the next.
type briefing struct {
	// inspector carries out the endings. It is nil until the proxy can have clients.
	inspector atomic.Pointer[inspect.Inspector]
	// askedAt is when the proxy asked for the newest briefing that it has carried out, or started.
	askedAt atomic.Pointer[time.Time]
	// changes counts the briefings that may have ended connections.
	changes atomic.Uint64
	// unanswered: no member has answered since calls last waited, so further ones need not.
	unanswered atomic.Bool
	// asking has an element while a call asks the members, for all that wait.
	asking chan struct{}

	// mu orders the briefings. digests has that of the last revocations of each port that is open.
	mu      sync.Mutex
	digests map[string]string
}

// beginBriefings notes the ports whose revocations the proxy needs. Call it once they are open.
func (p *Proxy) beginBriefings() {
	b := &p.briefing
	b.asking, b.digests = make(chan struct{}, 1), map[string]string{}
	b.askedAt.Store(new(time.Now()))
	for name, port := range p.tlsPorts() {
		if port.IsOpen() {
			b.digests[name] = ""
		}
	}
}

// descriptionOf is the question of a standalone proxy. An answer from its own cluster is a briefing.
func (p *Proxy) descriptionOf(ctx context.Context, conn grpc.ClientConnInterface) (*placementpb.MemberDescription, error) {
	b := &p.briefing
	b.mu.Lock()
	known := maps.Clone(b.digests)
	b.mu.Unlock()
	asked := time.Now()
	within := asked.Sub(*b.askedAt.Load()) + endingsOverlap
	d, err := describeMember(ctx, conn, &placementpb.DescribeMemberRequest{ProxyId: p.id, KnownRevocations: known, EndingsWithinMs: uint64(within.Milliseconds())})
	if err != nil || d.ClusterId != p.clusterID {
		return d, err
	}
	if err := p.takeBriefing(d, asked); err != nil {
		return nil, err
	}
	d.Revocations, d.Endings = nil, nil // The description is kept.
	return d, nil
}

// takeBriefing carries out what a member has answered to a question of some time.
func (p *Proxy) takeBriefing(d *placementpb.MemberDescription, asked time.Time) error {
	b := &p.briefing
	b.mu.Lock()
	defer b.mu.Unlock()
	for name, known := range b.digests {
		r := d.Revocations[name]
		if r == nil || r.Digest == known {
			continue
		}
		changed, err := p.tlsPorts()[name].Learn(r)
		if err != nil {
			return err
		}
		b.digests[name] = r.Digest
		if changed {
			b.changes.Add(1)
		}
	}
	if inspector := b.inspector.Load(); inspector != nil && inspector.CatchUp(d.Endings) {
		b.changes.Add(1)
	}
	if asked.After(*b.askedAt.Load()) {
		b.askedAt.Store(&asked)
	}
	b.unanswered.Store(false)
	return nil
}

// overdueAfter is the age of a briefing at which the next should have come.
func (p *Proxy) overdueAfter() time.Duration {
	return p.cfg.ElectionTimeout + answerTimeout(p.cfg.ElectionTimeout)
}

// lapsesAfter is the age of a briefing at which the proxy stops serving. The members rely on that.
func (p *Proxy) lapsesAfter() time.Duration { return lapseFactor * p.overdueAfter() }

// isBriefed reports whether the next briefing is not overdue.
func (p *Proxy) isBriefed() bool { return p.briefing.age() < p.overdueAfter() }

func (b *briefing) age() time.Duration { return time.Since(*b.askedAt.Load()) }

// awaitBriefing is a proxy.Check that holds a call, or a message of a stream, while a briefing is overdue. If no member answers,
// the call goes on, usually to get the error of an outage. It fails once the briefing has lapsed, or if it is the console's, which has no method.
func (p *Proxy) awaitBriefing(ctx context.Context, method string) error {
	b := &p.briefing
	changes := b.changes.Load()
	if p.isBriefed() {
		return nil
	}
	select {
	case b.asking <- struct{}{}:
		for !p.isBriefed() && !b.unanswered.Load() {
			p.askForBriefing()
		}
		<-b.asking
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
	switch {
	case b.changes.Load() != changes: // This call's connection may be among them, and close only later.
		return errAccessChange
	case method == "" && !p.isBriefed(), b.age() >= p.lapsesAfter():
		return errNoBriefing
	}
	return nil
}

// askForBriefing asks all members until one answers or the time is over.
func (p *Proxy) askForBriefing() {
	began, timeout := time.Now(), answerTimeout(p.cfg.ElectionTimeout)
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	var calls sync.WaitGroup
	for _, m := range p.front.Members.Known() {
		calls.Go(func() {
			for {
				_, _ = p.askMember(ctx, m.NodeId) // Only a briefing counts.
				if p.isBriefed() {
					cancel()
				}
				if !background.Sleep(ctx, p.cfg.HeartbeatInterval) {
					return
				}
			}
		})
	}
	calls.Wait()
	wasPaused := time.Since(began) > 2*timeout
	p.briefing.unanswered.Store(!p.isBriefed() && !wasPaused)
}
