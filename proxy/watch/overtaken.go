package watch

import (
	"fmt"

	"github.com/hawser-kv/hawser/mvcc"
)

// Previous versions are read when a response is sent, so a compaction can overtake an event that is queued already.
// Its watcher is then cancelled like any other that is too slow, instead of getting the event without that version.

// OvertakenError says that the version before an event has been compacted since its watcher was created.
type OvertakenError struct {
	// Revision is the event's.
	Revision int64
}

func (e *OvertakenError) Error() string {
	return fmt.Sprintf("watch: the version before the event at %d is compacted", e.Revision)
}

func (e *OvertakenError) Unwrap() error { return mvcc.ErrCompacted }

// CancelOvertaken ends the watcher of a response that has failed with cause. It returns the cancellation, which
// must be sent in place of r. The watcher's later responses are Void.
func (c *Client) CancelOvertaken(r *Response, cause *OvertakenError) *Response {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	hub, w := c.hub, r.watcher
	w.overtaken = true
	if !c.stream.closed && c.stream.watchers[w.id] == w {
		c.stream.compacted[w.id] = true
		c.stream.drop(w)
	}
	_, compacted := hub.frontier.Revision()
	compacted = max(compacted, hub.cfg.Floors().Highest(w.start, w.end), cause.Revision)
	return &Response{WatchID: w.id, Canceled: true, CompactRevision: compacted}
}

// Void reports whether the response must not be sent, because its events were recalled or CancelOvertaken has ended its watcher.
func (r *Response) Void() bool { return r.recalled || r.watcher != nil && r.watcher.overtaken }
