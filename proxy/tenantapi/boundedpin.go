package tenantapi

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// A reader may keep a pin waiting for pinPatience at a time, and earns that back at a second for each pinRate bytes.
	pinPatience = time.Minute
	pinRate     = 1 << 20
	// pinRowWeight is about what a row takes in a message besides its key and value.
	pinRowWeight = 32
	// pinBatchBytes ends a batch of rows.
	pinBatchBytes = 64 << 10
)

var errSlowReader = status.Error(codes.Aborted, "hawser: a tenant whose snapshot does not fit on a disk must be read at 1 MiB a second or more; "+
	"raise its --bytes-per-second, or use a faster link")

// boundedPin releases a pin whose reader is slow or has stopped, because no tenant's compaction frees space meanwhile.
// Its own goroutine reads the pin, since the reader may be blocked in a send.
type boundedPin struct {
	diskBytes int64
	// batches is closed once the pin is. err then says why, or is nil if all rows were passed.
	batches chan rowBatch
	err     error
	cancel  context.CancelFunc
	ended   func()
}

// rowBatch has keys and rows in turn. ends are their limits in data.
type rowBatch struct {
	data []byte
	ends []int
}

func (b *rowBatch) add(part []byte) {
	b.data = append(b.data, part...)
	b.ends = append(b.ends, len(b.data))
}

func (b *rowBatch) weight() int { return len(b.data) + len(b.ends)/2*pinRowWeight }

// newBoundedPin takes over a pin. Close calls ended.
func newBoundedPin(ctx context.Context, pinned mvcc.PinnedVersions, ended func()) *boundedPin {
	p := &boundedPin{diskBytes: pinned.DiskBytes(), batches: make(chan rowBatch), ended: ended}
	ctx, p.cancel = context.WithCancel(ctx)
	go func() {
		defer close(p.batches)
		p.err = p.read(ctx, pinned)
		_ = pinned.Close() // It only reads.
	}()
	return p
}

// read passes all rows to Each, unless that takes them too slowly.
func (p *boundedPin) read(ctx context.Context, pinned mvcc.PinnedVersions) error {
	var batch rowBatch
	patience := pinPatience
	flush := func() error {
		deadline := time.Now().Add(patience)
		select {
		case p.batches <- batch:
		case <-time.After(patience):
			return errSlowReader
		case <-ctx.Done():
			return ctx.Err()
		}
		patience = min(time.Until(deadline)+time.Duration(batch.weight())*time.Second/pinRate, pinPatience)
		batch = rowBatch{data: make([]byte, 0, pinBatchBytes)}
		return nil
	}
	err := pinned.Each(func(key, row []byte) error {
		batch.add(key)
		batch.add(row)
		if batch.weight() < pinBatchBytes {
			return nil
		}
		return flush()
	})
	if err != nil {
		return err
	}
	return flush()
}

func (p *boundedPin) DiskBytes() int64 { return p.diskBytes }

func (p *boundedPin) Each(visit func(key, row []byte) error) error {
	for batch := range p.batches {
		start := 0
		for ends := range slices.Chunk(batch.ends, 2) {
			if err := visit(batch.data[start:ends[0]], batch.data[ends[0]:ends[1]]); err != nil {
				return err
			}
			start = ends[1]
		}
	}
	return p.err
}

// Close returns once the pin is released.
func (p *boundedPin) Close() error {
	p.cancel()
	for range p.batches {
	}
	p.ended()
	return nil
}
