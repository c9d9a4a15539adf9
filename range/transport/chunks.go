package transport

import "sync"

// chunkCapacity holds a chunk of a snapshot unless its last row is very large.
const chunkCapacity = 384 << 10

// chunkMessage is a message that is received into one of chunkBuffers.
type chunkMessage message

// chunkPool is a mem.BufferPool for the chunks of snapshots. Unlike gRPC's, it does not clear its buffers.
type chunkPool struct{ free sync.Pool }

var chunkBuffers chunkPool

func (p *chunkPool) Get(length int) *[]byte {
	if b, ok := p.free.Get().(*[]byte); ok && length <= cap(*b) {
		*b = (*b)[:length]
		return b
	}
	return new(make([]byte, length, max(length, chunkCapacity)))
}

func (p *chunkPool) Put(b *[]byte) { p.free.Put(b) }
