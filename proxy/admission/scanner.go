package admission

import (
	"context"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/stages"
	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// rowCost is what reading a row costs beside its bytes.
	rowCost = 256
	// sliceBytes is what a scan reads in one turn: about two milliseconds of work.
	sliceBytes = 1 << 20
	// hugeBytes is the size from which scans are finished in order. In turns they would all
	// hold their memory for longer.
	hugeBytes = 32 << 20
)

// hugeScans is the client that stands for all of them. No user has an empty name.
var hugeScans mvcc.Client

// Scanner moves a read to the Scan lane once it turns out to be large, where it takes turns with
// other scans. It implements mvcc.Pacer, and belongs to the goroutine that evaluates the read.
type Scanner struct {
	// KeepsLittle says that the read streams or filters its rows. Finishing it first frees no memory,
	// so it always takes turns.
	KeepsLittle bool
	// Rows and Bytes count what the read has scanned, whether or not it returns that.
	Rows, Bytes int64

	ctx   context.Context
	first *Ticket
	// turn is the current slice, or nil.
	turn *Ticket
	// read is the cost so far, and allowed that at which the next turn is needed.
	read, allowed int64
	// These say that it has had a turn, and one as a scan of that size.
	begun, large, huge bool
}

// Scanner returns the scanner of an admitted read. Its waits end with ctx.
func (t *Ticket) Scanner(ctx context.Context) *Scanner {
	return &Scanner{ctx: ctx, first: t, allowed: bulkCost}
}

// Scanned counts a row, and waits if the turn is over. The error is ErrOverloaded or the context's.
func (s *Scanner) Scanned(kv *mvccpb.KeyValue) error {
	s.Rows, s.Bytes = s.Rows+1, s.Bytes+int64(len(kv.Key)+len(kv.Value))
	if s.read += int64(rowCost + len(kv.Key) + len(kv.Value)); s.read < s.allowed {
		return nil
	}
	return s.nextTurn()
}

// Omitted counts rows that another node has scanned for this read and not sent.
func (s *Scanner) Omitted(rows, bytes int64) {
	s.Rows += rows
	s.Bytes += bytes
	s.read += rows*rowCost + bytes
}

// slice returns the request for the next slice in a lane.
func (s *Scanner) slice(l Lane) Request {
	r := Request{Client: s.first.Client, lane: l, cost: sliceBytes, patient: s.begun, Spared: s.first.Spared, Origin: s.first.Origin}
	switch {
	case s.read >= hugeBytes && !s.KeepsLittle:
		r.Client, r.resumed = hugeScans, s.huge
	case s.read >= sliceBytes:
		r.large, r.resumed = true, s.large && !s.KeepsLittle
	}
	return r
}

func (s *Scanner) nextTurn() error {
	c, r := s.first.of, s.slice(Scan)
	s.large, s.huge = s.read >= sliceBytes, s.read >= hugeBytes
	t, err := c.submit(r, s.turn)
	s.turn = nil
	if err != nil {
		return err
	}
	if !t.Immediate() {
		timing := stages.StopwatchFrom(s.ctx)
		timing.Enter(stages.StageQueue)
		defer timing.Enter(stages.StageRead)
	}
	if err := t.Wait(s.ctx); err != nil {
		return err
	}
	// Until here the read kept its place in the window, which bounds the scans that wait with an
	// open view.
	if !s.begun {
		s.first.StepAside()
	}
	s.turn, s.allowed, s.begun = t, s.read+sliceBytes, true
	return nil
}

// Pause gives up the turn, because the scan is about to wait for another node, for memory or for
// its client.
func (s *Scanner) Pause() {
	if s.turn != nil {
		s.turn.Done(false)
		s.turn, s.allowed = nil, s.read
	}
}

// Fetch returns the function that runs a read from another node when its turn has come. That function
// may be called in another goroutine, and read returns how many bytes have arrived. Its error is the
// context's.
func (s *Scanner) Fetch() func(ctx context.Context, read func() (bytes int)) error {
	c, r := s.first.of, s.slice(Fetch)
	return func(ctx context.Context, read func() int) error {
		if !r.patient { // It still has its place in the Read lane.
			read()
			return nil
		}
		t, err := c.Submit(r)
		if err == nil {
			err = t.Wait(ctx)
		}
		if err == nil {
			t.Done(read() >= sliceBytes/2) // A short chunk would lower the baseline.
		}
		return err
	}
}

// Overloaded reports whether the node has recently rejected any client's request because of MaxBytes
// or MaxWait. Rejections by Reserve do not count: those requests wait for something other than this
// node's capacity.
func (s *Scanner) Overloaded() bool {
	c := s.first.of
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.cfg.Now() < c.overloadedUntil
}
