// Package spill encodes large responses. It keeps the rows of one that does not fit in memory in an unnamed file, and
// sends them from there. Without a disk, it reads them twice instead (replay.go). It also takes large responses to the
// JSON gateway without a copy (json*.go).
//
// It must never deliver part of a response as if it were complete.
package spill

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/proxy/admission"
)

const (
	// MaxBytes is a server's bound for all files. One client's half holds the largest message of gRPC
	// twice, as a sort needs.
	MaxBytes = 8 << 30
	// maxFiles bounds descriptors and buffers.
	maxFiles = 128
	// blockBytes is the unit of reads and writes. A file keeps one block of each in memory.
	blockBytes = 32 << 10
	// grantBytes is the step in which a file takes space from its pool.
	grantBytes = 1 << 20
)

var (
	// ErrBusy means that other responses hold the space, so a retry can succeed.
	ErrBusy = errors.New("spill: other responses hold the scratch space")
	// ErrUnavailable means that the disk cannot hold the response.
	ErrUnavailable = errors.New("spill: no scratch space")
)

// Pool divides scratch space between principals. It is safe for concurrent use, and nobody waits for space.
type Pool struct {
	space  scratch.Space
	limit  int64
	failed func(error)
	files  *admission.Slots
	mu     struct {
		sync.Mutex
		bytes admission.Ledger[string]
	}
}

// NewPool returns a pool of at most limit bytes. failed is told when the disk is full or faulty.
func NewPool(space scratch.Space, limit int64, failed func(error)) *Pool {
	return &Pool{space: space, limit: limit, failed: failed, files: admission.NewSlots(maxFiles)}
}

// Bytes returns the space that the open files hold.
func (p *Pool) Bytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.bytes.Total()
}

// Create returns an empty file that counts for a principal. The error is ErrBusy or ErrUnavailable.
func (p *Pool) Create(principal string) (*File, error) {
	if !p.files.Take(principal) {
		return nil, ErrBusy
	}
	f, err := p.space.Open()
	if err != nil {
		p.files.Give(principal)
		if errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE) {
			return nil, ErrBusy
		}
		return nil, p.unavailable(err)
	}
	file := &File{pool: p, principal: principal, file: f, tail: make([]byte, 0, blockBytes)}
	f.OnRevoke(file.returnGrants)
	return file, nil
}

func (p *Pool) unavailable(cause error) error {
	p.failed(cause)
	return fmt.Errorf("%w: %w", ErrUnavailable, cause)
}

// grant gives a file its next grantBytes. A principal may hold as much as it leaves of the limit. With
// several files, it must also leave as much of the disk as its other files hold.
func (p *Pool) grant(f *File) error {
	p.mu.Lock()
	if f.closing.Load() {
		p.mu.Unlock()
		return ErrBusy
	}
	f.granted += grantBytes
	p.mu.bytes.Add(f.principal, grantBytes)
	own := f.granted
	held := p.mu.bytes.Of(f.principal)
	total := p.mu.bytes.Total()
	p.mu.Unlock()

	err := p.space.Require(held - own + grantBytes)
	if held > p.limit-total {
		err = fmt.Errorf("a response needs more than %d bytes of scratch space", p.limit/2)
	}
	switch {
	case err == nil:
		return nil
	case total > own:
		return ErrBusy
	}
	return p.unavailable(err)
}

// File is an append-only scratch file. Close may be called at any time, but Write must not overlap
// other calls. After an error, the file must be closed.
type File struct {
	pool      *Pool
	principal string
	file      *scratch.File
	// tail follows the flushed bytes. It is read from memory, so no flush can fail after a commit.
	tail    []byte
	flushed int64
	// granted is guarded by the pool's mutex. closing is set before Close returns it.
	granted int64
	closing atomic.Bool
}

// Write appends to the file. The error is ErrBusy or ErrUnavailable.
func (f *File) Write(p []byte) (written int, _ error) {
	for written < len(p) {
		if len(f.tail) == blockBytes {
			if err := f.flush(); err != nil {
				return written, err
			}
		}
		n := min(len(p)-written, blockBytes-len(f.tail))
		f.tail = append(f.tail, p[written:written+n]...)
		written += n
	}
	return written, nil
}

func (f *File) flush() error {
	if f.flushed%grantBytes == 0 {
		if err := f.pool.grant(f); err != nil {
			return err
		}
	}
	if _, err := f.file.Write(f.tail); err != nil {
		return f.pool.unavailable(err)
	}
	f.flushed += blockBytes
	f.tail = f.tail[:0]
	return nil
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, offset int64) (n int, err error) {
	if offset < f.flushed {
		n, err = f.file.ReadAt(p[:min(int64(len(p)), f.flushed-offset)], offset)
		if err != nil && f.closing.Load() { // The client has left.
			return n, err
		}
		if err != nil {
			return n, f.pool.unavailable(err)
		}
	}
	if skip := max(offset-f.flushed, 0); skip < int64(len(f.tail)) {
		n += copy(p[n:], f.tail[skip:])
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// Close frees the file's space. It must be called once.
func (f *File) Close() error {
	f.closing.Store(true)
	err := f.file.Close()
	f.pool.files.Give(f.principal)
	f.returnGrants()
	return err
}

// returnGrants gives the pool back the space of a file that has lost its content.
func (f *File) returnGrants() {
	p := f.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.bytes.Add(f.principal, -f.granted)
	f.granted = 0
}
