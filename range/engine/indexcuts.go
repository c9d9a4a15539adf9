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
	// starts has the first index key of each running compaction that cuts, by job. Pebble tells
	// a span policy nothing else about its caller.
	starts sync.Map
}

// configure wraps the options' span policy, and adds to their listeners.
func (c *indexCuts) configure(o *pebble.Options) {
	o.AddEventListener(pebble.EventListener{
		CompactionBegin: c.begin,
		CompactionEnd:   func(info pebble.CompactionInfo) { c.starts.Delete(info.JobID) },
	})
	spans := o.Experimental.SpanPolicyFunc
	o.Experimental.SpanPolicyFunc = func(start []byte) (pebble.SpanPolicy, []byte, error) {
		policy, end, err := spans(start)
		for _, first := range c.starts.Range {
			if bytes.Equal(first.([]byte), start) {
				end = []byte{durable.EventPrefix + 1}
			}
		}
		return policy, end, err
	}
}

// begin notes a compaction that has enough of the index to cut.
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
	if size >= minIndexTableBytes {
		c.starts.Store(info.JobID, start)
	}
}
