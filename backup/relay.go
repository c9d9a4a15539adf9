package backup

import (
	"encoding/binary"
	"sync/atomic"
)

// A relay has relayBuffers, each of which is passed on once it has relayBytes.
const relayBuffers, relayBytes = 4, 128 << 10

// relay passes rows to a function that runs in another goroutine, in order.
type relay struct {
	// rows is the buffer being filled. A row is the lengths of its key and its value (4 bytes each), and those.
	rows []byte
	// The goroutine closes empty when it ends.
	full, empty chan []byte
	// err is the function's first error. It gets no rows after that.
	err atomic.Pointer[error]
}

// startRelay returns a relay to take, whose arguments are valid during the call. The caller closes it.
func startRelay(take func(key, value []byte) error) *relay {
	r := &relay{full: make(chan []byte, relayBuffers), empty: make(chan []byte, relayBuffers)}
	for range relayBuffers - 1 {
		r.empty <- nil
	}
	go func() {
		defer close(r.empty)
		for rows := range r.full {
			for rest := rows; len(rest) > 0 && r.err.Load() == nil; {
				keyEnd := 8 + int(binary.LittleEndian.Uint32(rest))
				end := keyEnd + int(binary.LittleEndian.Uint32(rest[4:]))
				if err := take(rest[8:keyEnd], rest[keyEnd:end]); err != nil {
					r.fail(err)
				}
				rest = rest[end:]
			}
			r.empty <- rows[:0]
		}
	}()
	return r
}

func (r *relay) fail(err error) { r.err.Store(&err) }

func (r *relay) failure() error {
	if err := r.err.Load(); err != nil {
		return *err
	}
	return nil
}

// add copies a row. It may return the error of an earlier one.
func (r *relay) add(key, value []byte) error {
	r.rows = binary.LittleEndian.AppendUint64(r.rows, uint64(len(key))|uint64(len(value))<<32)
	r.rows = append(append(r.rows, key...), value...)
	if len(r.rows) < relayBytes {
		return nil
	}
	r.full <- r.rows
	r.rows = <-r.empty
	return r.failure()
}

// close waits until all rows are taken, and returns the first error.
func (r *relay) close() error {
	r.full <- r.rows
	close(r.full)
	for range r.empty {
	}
	return r.failure()
}
