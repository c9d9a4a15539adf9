package watch

import (
	"context"

	"github.com/hawser-kv/hawser/internal/background"
)

// Client is one Watch call. Its methods may be called from any goroutine; Next by
// one at a time. While the stream's queue is full, because its client does not
// read, requests wait: their answers would come on top of it.
type Client struct {
	hub    *Hub
	stream *Stream
	ready  chan struct{}
	// room tells that the queue was drained, closed that the call has ended.
	room   chan struct{}
	closed chan struct{}
	taken  bool
}

// Open opens a stream. The caller closes it.
func (h *Hub) Open() *Client {
	h.cfg.Opened()
	c := &Client{hub: h, ready: make(chan struct{}, 1), room: make(chan struct{}, 1), closed: make(chan struct{})}
	h.mu.Lock()
	defer h.mu.Unlock()
	c.stream = h.newStream(func() { background.Wake(c.ready) })
	return c
}

// Create makes a watcher or queues its refusal.
func (c *Client) Create(r CreateRequest, admit Admit) { c.do(func() { c.stream.CreateIf(r, admit) }) }

// Cancel ends a watcher; current is the header's revision.
func (c *Client) Cancel(id, current int64) { c.do(func() { c.stream.Cancel(id, current) }) }

// Compact cancels a watcher as compacted at a revision. It does not wait for room in the stream.
func (c *Client) Compact(id, revision int64) {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	if w := c.stream.watchers[id]; w != nil && !c.stream.closed {
		c.stream.cancelCompacted(w, revision)
	}
}

// RequestProgress asks for progress up to current.
func (c *Client) RequestProgress(current int64) { c.do(func() { c.stream.RequestProgress(current) }) }

func (c *Client) do(fn func()) {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	for !c.stream.closed && c.stream.full() {
		c.hub.mu.Unlock()
		select {
		case <-c.room:
		case <-c.closed:
		}
		c.hub.mu.Lock()
		if !c.stream.full() {
			background.Wake(c.room) // others may wait, too
		}
	}
	fn()
	c.hub.catchUp.wakeReaders()
	if len(c.hub.progress.streams) > 0 {
		c.hub.wake()
	}
}

// Full reports whether a request would wait now. A simulation asks first: what
// drives it must never wait.
func (c *Client) Full() bool {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	return !c.stream.closed && c.stream.full()
}

// Next waits for responses and hands them over; what it handed over before
// counts as sent. It fails with the context's error, or with the fault that
// ended the stream.
func (c *Client) Next(ctx context.Context) ([]*Response, error) {
	for {
		c.hub.mu.Lock()
		if c.taken {
			c.taken = false
			c.stream.Drained()
			background.Wake(c.room)
		}
		out, err := c.stream.Take(), c.stream.Err()
		c.taken = len(out) > 0
		c.hub.catchUp.wakeReaders()
		c.hub.mu.Unlock()
		switch {
		case len(out) > 0:
			return out, nil
		case err != nil:
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-c.ready:
		}
	}
}

// Close ends the stream and its watchers.
func (c *Client) Close() {
	c.hub.mu.Lock()
	defer c.hub.mu.Unlock()
	if !c.stream.closed {
		close(c.closed)
	}
	c.stream.Close()
	c.hub.catchUp.wakeReaders()
}
