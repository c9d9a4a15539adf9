package proxy

import (
	"context"

	"github.com/hawser-kv/hawser/proxy/admission"
	"github.com/hawser-kv/hawser/proxy/guard"
	"github.com/hawser-kv/hawser/proxy/watch"
)

// The responses that a watch stream has ready are a heavy call if they are so many, with so many events.
const burstResponses, burstEvents = 16, 512

// nextBurst returns how many of a stream's responses are sent together, and whether that is a heavy call.
func nextBurst(responses []*watch.Response) (n int, heavy bool) {
	events := 0
	for i, r := range responses {
		if events += r.NumEvents(); events >= burstEvents && i+1 >= burstResponses {
			return i + 1, true
		}
	}
	return len(responses), false
}

// admitBurst waits for the turn of a tenant's heavy burst. The caller ends the ticket.
func admitBurst(ctx context.Context, c *admission.Controller, owner *guard.Caller) (*admission.Ticket, error) {
	t, err := c.Submit(admission.ForBurst(clientOf(ctx, owner.Principal())))
	if err == nil {
		err = t.Wait(ctx)
	}
	if err != nil {
		return nil, err
	}
	t.StepAside() // Its client may be slow to read.
	return t, nil
}
