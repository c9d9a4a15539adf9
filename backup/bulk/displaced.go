package bulk

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/scratch"
)

const (
	// progressInterval is how often the watch is asked how far it is.
	progressInterval = 100 * time.Millisecond
	// displacedSortBytes is the memory of each of up to three sorters.
	displacedSortBytes = 8 << 20
)

// displaced collects the rows of an export's revision that later writes overwrite or delete. They are the previous
// values of a watch, and each key has at most one. The watch's failure matters only if that revision is compacted.
type displaced struct {
	cluster    Cluster
	first, end []byte
	space      scratch.Space
	// revision is the export's, from collect on.
	revision int64

	// ctx ends the watch.
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	// stream is nil while there is no watch.
	stream *watchStream
	// advanced is signalled after a change of mu.through or mu.err.
	advanced chan struct{}

	mu struct {
		sync.Mutex
		// fresh has the rows that are not in sorted, or is nil if there are none.
		fresh *scratch.Sorter
		// through is the revision up to which the events are known.
		through int64
		// exported is a key up to which no row is needed any more.
		exported []byte
		err      error
	}

	// The rest belongs to revert. sorted has all rows that were displaced up to the revision merged.
	sorted *sortedRows
	merged int64
	// last is the last key that it has visited.
	last []byte
}

// watchDisplaced tries to begin the watch. The caller calls collect once it knows its revision, and close in any case.
func watchDisplaced(ctx context.Context, c Cluster, first, end []byte, opts ExportOptions) *displaced {
	d := &displaced{cluster: c, first: first, end: end, space: opts.Space, advanced: make(chan struct{}, 1)}
	d.ctx, d.cancel = context.WithCancel(ctx)
	if opts.Revision == 0 {
		d.stream, _ = d.watch(0) // collect tries again.
	}
	return d
}

func (d *displaced) close() {
	d.cancel()
	d.running.Wait()
	d.sorted.close()
	if d.mu.fresh != nil {
		_ = d.mu.fresh.Close() // Only scratch space is at stake.
	}
}

type watchStream struct {
	pb.Watch_WatchClient
	cancel context.CancelFunc
}

// watch returns a stream whose watcher is created. It starts at a revision, or with 0 now.
func (d *displaced) watch(start int64) (*watchStream, error) {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(d.ctx))
	silence := time.AfterFunc(d.cluster.Timeout, cancel)
	stream, err := pb.NewWatchClient(d.cluster.Conn).Watch(ctx)
	if err == nil {
		create := &pb.WatchCreateRequest{Key: d.first, RangeEnd: d.end, StartRevision: start, PrevKv: true, Fragment: true}
		_ = stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: create}}) // Recv returns the cause.
		_, err = receive(stream)
	}
	if !silence.Stop() {
		err = status.Error(codes.DeadlineExceeded, "the server has not begun a watch")
	}
	if err != nil {
		cancel()
		return nil, err
	}
	d.running.Go(func() {
		progress := &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}
		for background.Sleep(ctx, progressInterval) && stream.Send(progress) == nil {
		}
	})
	return &watchStream{stream, cancel}, nil
}

// receive returns the end of a watch as an error.
func receive(stream pb.Watch_WatchClient) (*pb.WatchResponse, error) {
	m, err := stream.Recv()
	switch {
	case errors.Is(err, io.EOF):
		return nil, status.Error(codes.Unavailable, "the server has ended a watch")
	case m.GetCompactRevision() != 0:
		return nil, ErrOvertaken
	case m.GetCanceled():
		return nil, errors.New(m.CancelReason)
	}
	return m, err
}

// collect keeps the rows of a revision from now on, in the background and through failovers.
func (d *displaced) collect(revision int64) {
	d.revision, d.merged, d.mu.through = revision, revision, revision
	d.running.Go(func() {
		err := d.follow()
		for passes(err) && background.Sleep(d.ctx, progressInterval) {
			err = d.follow()
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.mu.err = err
		d.signal()
	})
}

// follow takes the responses of one watch, until that fails. Only its goroutine changes mu.through.
func (d *displaced) follow() (err error) {
	stream := d.stream
	if d.stream = nil; stream == nil {
		if stream, err = d.watch(d.mu.through + 1); err != nil {
			return err
		}
	}
	defer stream.cancel()
	for {
		m, err := receive(stream)
		if err == nil {
			err = d.take(m)
		}
		if err != nil {
			return err
		}
	}
}

func (d *displaced) take(m *pb.WatchResponse) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	through := m.GetHeader().GetRevision()
	for _, event := range m.Events {
		through = event.GetKv().GetModRevision()
		before := event.PrevKv
		if before == nil || through <= d.revision || before.ModRevision > d.revision || bytes.Compare(before.Key, d.mu.exported) <= 0 {
			continue
		}
		encoded, err := proto.Marshal(before)
		if err != nil {
			return err
		}
		if d.mu.fresh == nil {
			d.mu.fresh = scratch.NewSorter(d.space, displacedSortBytes)
		}
		if err := d.mu.fresh.Add(before.Key, encoded); err != nil {
			return err
		}
	}
	if !m.Fragment && through > d.mu.through {
		d.mu.through = through
		d.signal()
	}
	return nil
}

func (d *displaced) signal() {
	select {
	case d.advanced <- struct{}{}:
	default:
	}
}

// revert visits, in key order, the rows that the span of a page had at the export's revision.
func (d *displaced) revert(ctx context.Context, p page, visit func(row) error) error {
	if p.revision > d.merged {
		if err := d.mergeUpTo(ctx, p.revision); err != nil {
			return fmt.Errorf("revision %d is compacted, and a watch of the changes since then has failed: %w", d.revision, err)
		}
	}
	// A row is in both the page and sorted if it was displaced after the page was read.
	once := func(r row) error {
		if r.modRevision > d.revision || bytes.Compare(r.key, d.last) <= 0 {
			return nil
		}
		d.last = append(d.last[:0], r.key...)
		return visit(r)
	}
	for _, r := range p.rows {
		if err := d.sorted.upTo(r.key, once); err != nil {
			return err
		}
		if err := once(r); err != nil {
			return err
		}
	}
	if !p.more {
		return d.sorted.upTo(nil, once)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.exported = bytes.Clone(d.last)
	return nil
}

// mergeUpTo waits until the watch has reached a revision, and moves the fresh rows into sorted.
func (d *displaced) mergeUpTo(ctx context.Context, revision int64) error {
	for {
		d.mu.Lock()
		fresh, through, err := d.mu.fresh, d.mu.through, d.mu.err
		if through >= revision {
			d.mu.fresh = nil
		}
		d.mu.Unlock()
		if through >= revision {
			d.merged = through
			return d.merge(fresh)
		} else if err != nil {
			return err
		}
		select {
		case <-d.advanced:
		case <-time.After(d.cluster.Timeout + d.cluster.RetryFor):
			return errors.New("it makes no progress")
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// merge makes fresh, with the rows of sorted that have not been visited, the new sorted.
func (d *displaced) merge(fresh *scratch.Sorter) error {
	if fresh == nil {
		return nil
	}
	var err error
	for old := d.sorted; old != nil && old.key != nil && err == nil; old.advance() {
		err = fresh.Add(old.key, old.encoded)
	}
	if d.sorted != nil {
		err = cmp.Or(err, d.sorted.err)
	}
	d.sorted.close()
	d.sorted = newSortedRows(fresh)
	return err
}

// sortedRows is a cursor over a sorter of encoded key-values. nil has none.
type sortedRows struct {
	sorter *scratch.Sorter
	next   func() (key, encoded []byte, ok bool)
	stop   func()
	// key is nil after the last row, and after an error.
	key, encoded []byte
	err          error
}

func newSortedRows(sorter *scratch.Sorter) *sortedRows {
	s := &sortedRows{sorter: sorter}
	s.next, s.stop = iter.Pull2(func(yield func(key, encoded []byte) bool) {
		s.err = sorter.Each(func(key, encoded []byte) error {
			if !yield(key, encoded) {
				return context.Canceled
			}
			return nil
		})
	})
	s.advance()
	return s
}

func (s *sortedRows) advance() { s.key, s.encoded, _ = s.next() }

// upTo visits the remaining rows up to and including a key, or with nil all of them.
func (s *sortedRows) upTo(key []byte, visit func(row) error) error {
	if s == nil {
		return nil
	}
	for ; s.key != nil && (key == nil || bytes.Compare(s.key, key) <= 0); s.advance() {
		if err := visit(decodeRow(s.encoded)); err != nil {
			return err
		}
	}
	return s.err
}

func (s *sortedRows) close() {
	if s != nil {
		s.stop()
		_ = s.sorter.Close() // Only scratch space is at stake.
	}
}
