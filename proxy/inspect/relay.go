package inspect

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	// A poll without a request ends after pollTimeout. One that failed is repeated after pollPause.
	pollTimeout = 10 * time.Second
	pollPause   = 100 * time.Millisecond
	maxProxies  = 1000
)

// proxies are the standalone proxies that poll this member now. The cluster's list says which there should be.
type proxies struct {
	sync.Mutex
	byID map[uint64]*proxy
	// pending has the chan *adminpb.ServerSample for the answer of each request in flight, by its number.
	pending sync.Map
}

type proxy struct {
	id       uint64
	name     string
	requests chan *adminpb.PollResponse
	// polledAt is when the last poll began, and polls counts them, both under the lock of proxies.
	polledAt time.Time
	polls    uint64
}

// list forgets the proxies whose next poll is overdue, and returns the others.
func (p *proxies) list() []*proxy {
	p.Lock()
	defer p.Unlock()
	maps.DeleteFunc(p.byID, func(_ uint64, one *proxy) bool { return time.Since(one.polledAt) > pollTimeout+answerTimeout })
	return slices.Collect(maps.Values(p.byID))
}

// brokenOff forgets a proxy, unless it has polled again.
func (p *proxies) brokenOff(one *proxy, poll uint64) {
	p.Lock()
	defer p.Unlock()
	if p.byID[one.id] == one && one.polls == poll {
		delete(p.byID, one.id)
	}
}

// polled takes a proxy's answer, and waits for its next request.
func (p *proxies) polled(ctx context.Context, r *adminpb.PollRequest) (*adminpb.PollResponse, error) {
	who := r.Sample.Server
	p.Lock()
	one := p.byID[who.Id]
	if one == nil {
		if len(p.byID) >= maxProxies {
			p.Unlock()
			return nil, status.Error(codes.ResourceExhausted, "too many proxies poll this member; try another")
		}
		one = &proxy{id: who.Id, name: who.Name, requests: make(chan *adminpb.PollResponse)}
		p.byID[who.Id] = one
	}
	one.polledAt = time.Now()
	one.polls++
	poll := one.polls
	p.Unlock()
	if answer, ok := p.pending.LoadAndDelete(r.Answers); ok {
		answer.(chan *adminpb.ServerSample) <- r.Sample
	}

	select {
	case request := <-one.requests:
		return request, nil
	case <-time.After(pollTimeout):
		return &adminpb.PollResponse{}, nil
	case <-ctx.Done():
		p.brokenOff(one, poll)
		return nil, status.FromContextError(ctx.Err()).Err()
	}
}

// ask passes a request to a proxy. A proxy that does not answer is named in an empty sample.
func (p *proxies) ask(ctx context.Context, one *proxy, r *adminpb.SampleRequest) *adminpb.ServerSample {
	silent := &adminpb.ServerSample{Server: &adminpb.ServerAnswer{Id: one.id, Name: one.name, Proxy: true, Error: noAnswer}}
	number, answer := rand.Uint64()|1, make(chan *adminpb.ServerSample, 1)
	p.pending.Store(number, answer)
	defer p.pending.Delete(number)
	select {
	case one.requests <- &adminpb.PollResponse{Number: number, Request: r}:
	case <-ctx.Done():
		return silent
	}
	select {
	case sample := <-answer:
		return sample
	case <-ctx.Done():
		return silent
	}
}

// sampleWithProxies returns this member's sample, then those of its proxies.
func (x *Inspector) sampleWithProxies(ctx context.Context, r *adminpb.SampleRequest) *adminpb.SampleResponse {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout/2)
	defer cancel()
	var proxies []*proxy
	if r.Events == nil && r.CheckSession == nil { // Only members answer these.
		proxies = x.proxies.list()
	}
	samples := make([]*adminpb.ServerSample, 1+len(proxies))
	var asking sync.WaitGroup
	for i, one := range proxies {
		asking.Go(func() { samples[1+i] = x.proxies.ask(ctx, one, r) })
	}
	samples[0] = x.sample(r)
	samples[0].LapsedProxies = x.lapsedProxies() // after an ending, which every later briefing has
	asking.Wait()
	return &adminpb.SampleResponse{Servers: samples}
}

// poll serves the requests for a standalone proxy through one member, or another if that fails.
func (x *Inspector) poll(ctx context.Context) {
	turn, request := x.cfg.Meters.NodeID, &adminpb.PollResponse{}
	for ctx.Err() == nil {
		in := &adminpb.PollRequest{ClusterId: x.cfg.Meters.ClusterID, Sample: x.sample(request.Request), Answers: request.Number}
		out, err := &adminpb.PollResponse{}, context.Canceled
		if members := x.cfg.Members(); len(members) > 0 {
			err = x.call(ctx, members[turn%uint64(len(members))].NodeId, adminpb.Inspection_Poll_FullMethodName, in, out, pollTimeout+answerTimeout)
		}
		if request = out; err != nil {
			turn, request = turn+1, &adminpb.PollResponse{}
			background.Sleep(ctx, pollPause)
		}
	}
}
