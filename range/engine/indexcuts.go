package engine

import (
	"bytes"
	"sync"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// minIndexTableBytes is the size from which the end of the revision index gets an SSTable of its own.
const minIndexTableBytes = 4 << 20

// indexCuts makes LSM compactions end an SSTable where the revision index ends. The index grows at
// its end, so such a table overlaps no later one, and moves down the levels without being rewritten.
// With the counts and leases that follow the index, it would overlap every flush.
//
// Flushes and small compactions do not cut, because nothing would ever merge their tiny tables.
type indexCuts struct {
	mu sync.Mutex
	// starts has the first index key of each running compaction that cuts, by job. Pebble tells
	// a span policy nothing else about its caller.
	starts map[int][]byte
}

// configure wraps the options' span policy and listeners of compactions.
func (c *indexCuts) configure(o *pebble.Options) {
	c.starts = map[int][]byte{}
	began, ended := o.EventListener.CompactionBegin, o.EventListener.CompactionEnd
	o.EventListener.CompactionBegin = func(info pebble.CompactionInfo) {
		c.begin(info)
		began(info)
	}
	o.EventListener.CompactionEnd = func(info pebble.CompactionInfo) {
		c.end(info)
		ended(info)
	}
	spans := o.Experimental.SpanPolicyFunc
	o.Experimental.SpanPolicyFunc = func(start []byte) (pebble.SpanPolicy, []byte, error) {
		policy, end, err := spans(start)
		if c.cuts(start) {
			end = []byte{durable.EventPrefix + 1}
		}
		return policy, end, err
	}
}

func (c *indexCuts) begin(info pebble.CompactionInfo) {
	var start []byte
	var size uint64
	for _, level := range info.Input {
		for _, table := range level.Tables {
			first := table.Smallest.UserKey
			if !bytes.HasPrefix(first, []byte{durable.EventPrefix}) {
				continue
			}
			size += table.Size
			if start == nil || bytes.Compare(first, start) < 0 {
				start = first
			}
		}
	}
	if size < minIndexTableBytes {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.starts[info.JobID] = start
}

func (c *indexCuts) end(info pebble.CompactionInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.starts, info.JobID)
}

func (c *indexCuts) cuts(start []byte) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, first := range c.starts {
		if bytes.Equal(first, start) {
			return true
		}
	}
	return false
}
