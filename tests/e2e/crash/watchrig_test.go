package crash

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/deadline"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

const (
	smallMemoryLimit = 256 << 20
	rigKeys          = 200
	rigWriters       = 8
)

var smallMemoryFlag = fmt.Sprint("--memory-limit-bytes=", smallMemoryLimit)

// watchRig is one member, whose clients overwrite a few keys with incompressible values.
type watchRig struct {
	*testing.T
	*processes.Cluster
	kv         pb.KVClient
	noise      []byte
	valueBytes int
	// ctx ends with the first failure of a background task, or with the test.
	ctx   context.Context
	fail  context.CancelCauseFunc
	tasks sync.WaitGroup
	// compacted is the revision of the last compaction that was requested.
	compacted atomic.Int64

	mu sync.Mutex
	// written has the revisions of the acknowledged puts, in order.
	written []int64
}

// newWatchRig starts the member. Its proxies are roundTrip away.
func newWatchRig(t *testing.T, roundTrip time.Duration, valueBytes int, flags ...string) *watchRig {
	r := &watchRig{T: t, valueBytes: valueBytes, noise: make([]byte, 16<<20)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(r.noise) // never fails
	r.Cluster = processes.Run(t, processes.Options{
		Binary: compat.ShippedBinary(t), Dir: testcluster.Dir(t), Members: 1, PeerDelay: roundTrip, Flags: append(flags, "--accept-proxies"),
	})
	r.ctx, r.fail = context.WithCancelCause(t.Context())
	t.Cleanup(r.tasks.Wait)
	r.kv = pb.NewKVClient(r.connect(r.Members[0]))
	return r
}

func (r *watchRig) proxy(flags ...string) *processes.Member {
	p, err := r.StartProxy(within(r), flags...)
	must(r.T, err)
	return p
}

func (r *watchRig) connect(m *processes.Member, options ...grpc.DialOption) *grpc.ClientConn {
	conn, err := grpc.NewClient("passthrough:///"+m.Client, append(m.DialOptions(), options...)...)
	must(r.T, err)
	r.Cleanup(func() { _ = conn.Close() }) // its calls have ended
	return conn
}

// await fails the test if a background task fails, or if the condition does not come true in time.
func (r *watchRig) await(what string, condition func() bool) {
	r.Helper()
	limit := time.After(deadline.Limit)
	for poll := time.Tick(2 * time.Millisecond); r.ctx.Err() != nil || !condition(); {
		select {
		case <-poll:
		case <-r.ctx.Done():
			r.Fatalf("waiting for %s: %v", what, context.Cause(r.ctx))
		case <-limit:
			r.Fatalf("waited %v for %s", deadline.Limit, what)
		}
	}
}

func (r *watchRig) put() {
	ctx, cancel := context.WithTimeout(r.ctx, deadline.Limit)
	defer cancel()
	value := r.noise[rand.IntN(len(r.noise)-r.valueBytes):][:r.valueBytes]
	resp, err := r.kv.Put(ctx, &pb.PutRequest{Key: []byte(keyName(rand.IntN(rigKeys))), Value: value})
	if err != nil {
		r.fail(fmt.Errorf("put: %w", err))
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	at, _ := slices.BinarySearch(r.written, resp.Header.Revision)
	r.written = slices.Insert(r.written, at, resp.Header.Revision)
}

func (r *watchRig) puts() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.written)
}

// back returns the first of the last n revisions.
func (r *watchRig) back(n int) int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.written[max(0, len(r.written)-n)]
}

// after returns the revisions above one.
func (r *watchRig) after(revision int64) []int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	at, _ := slices.BinarySearch(r.written, revision+1)
	return slices.Clone(r.written[at:])
}

// write makes n puts as fast as the member takes them.
func (r *watchRig) write(n int) {
	var next atomic.Int64
	var writers sync.WaitGroup
	for range rigWriters {
		writers.Go(func() {
			for next.Add(1) <= int64(n) {
				r.put()
			}
		})
	}
	writers.Wait()
	must(r.T, context.Cause(r.ctx))
}

// keepWriting makes up to rate puts a second until stop is called. It stays within a second's puts of a live watcher,
// so a starved machine gets a load that its live feed carries.
func (r *watchRig) keepWriting(rate int, live *checkedWatcher) (stop func()) {
	ctx, cancel := context.WithCancel(r.ctx)
	var writers sync.WaitGroup
	due := time.Tick(time.Second / time.Duration(rate))
	for range rigWriters {
		writers.Go(func() {
			for {
				select {
				case <-due:
				case <-ctx.Done():
					return
				}
				if len(r.after(live.last.Load())) < rate {
					r.put()
				}
			}
		})
	}
	r.tasks.Go(writers.Wait)
	return func() {
		cancel()
		writers.Wait()
	}
}

// checkedStream is a Watch call whose responses are checked.
type checkedStream struct {
	rig    *watchRig
	client pb.WatchClient
	stream pb.Watch_WatchClient
	// resumes is set if the server may close the connection. The watchers then continue on a new one, as with etcd's client.
	resumes bool
	// watchers maps IDs to *checkedWatcher, and made is their number.
	watchers sync.Map
	made     int64
	// answers counts the answers to progress requests, and promised is the revision of the last.
	answers  atomic.Int64
	promised int64
}

// checkedWatcher watches all keys.
type checkedWatcher struct {
	*pb.WatchCreateRequest
	// last is the revision of its last event, or the one before its start.
	last atomic.Int64
	got  []int64
	// compacted is set once it was cancelled by a compaction.
	compacted atomic.Bool
	// sums has the checksum of each key's last value.
	sums map[string]uint32
}

// open returns a stream that nobody reads yet.
func (r *watchRig) open(conn *grpc.ClientConn) *checkedStream {
	s := &checkedStream{rig: r, client: pb.NewWatchClient(conn)}
	must(r.T, s.call())
	return s
}

// call starts a call, in which the stream's watchers continue after their last events.
func (s *checkedStream) call() (err error) {
	if s.stream, err = s.client.Watch(s.rig.ctx, grpc.WaitForReady(true)); err != nil {
		return err
	}
	for _, w := range s.watchers.Range {
		s.create(w.(*checkedWatcher))
	}
	return nil
}

func (s *checkedStream) create(w *checkedWatcher) {
	request := proto.CloneOf(w.WatchCreateRequest)
	request.StartRevision = w.last.Load() + 1
	_ = s.stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}}) // Recv returns the error
}

// reading reads the stream from now until the test ends.
func (s *checkedStream) reading() *checkedStream {
	s.rig.tasks.Go(func() {
		for s.rig.ctx.Err() == nil {
			s.receive()
		}
	})
	return s
}

func (s *checkedStream) watch(from int64, previous bool) *checkedWatcher {
	s.made++
	w := &checkedWatcher{sums: map[string]uint32{}, WatchCreateRequest: &pb.WatchCreateRequest{
		Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: from, PrevKv: previous, WatchId: s.made,
	}}
	w.last.Store(from - 1)
	s.watchers.Store(w.WatchId, w)
	s.create(w)
	return w
}

// receive reads one response. An error, or an end of the stream that it does not resume, fails the rig.
func (s *checkedStream) receive() {
	resp, err := s.stream.Recv()
	if err == nil {
		err = s.take(resp)
	} else if s.resumes && status.Code(err) == codes.Unavailable {
		err = s.call()
	}
	if err != nil {
		s.rig.fail(fmt.Errorf("watch: %w", err))
	}
}

func (s *checkedStream) take(resp *pb.WatchResponse) error {
	w, known := s.watchers.Load(resp.WatchId)
	switch {
	case resp.Canceled && known && resp.CompactRevision == s.rig.compacted.Load() && resp.CompactRevision > w.(*checkedWatcher).last.Load()+1:
		w.(*checkedWatcher).compacted.Store(true)
	case resp.Canceled:
		return fmt.Errorf("cancelled: %v", resp)
	case resp.WatchId == -1:
		s.promised = resp.Header.Revision
		s.answers.Add(1)
	case !known:
		return fmt.Errorf("a response for the unknown watcher %d", resp.WatchId)
	case len(resp.Events) > 0 && resp.Events[0].Kv.ModRevision <= s.promised:
		return fmt.Errorf("revision %d after progress up to %d", resp.Events[0].Kv.ModRevision, s.promised)
	}
	for _, e := range resp.Events {
		if err := w.(*checkedWatcher).take(e, s.rig.compacted.Load()); err != nil {
			return fmt.Errorf("revision %d: %w", e.Kv.ModRevision, err)
		}
	}
	return nil
}

func (w *checkedWatcher) take(e *mvccpb.Event, compacted int64) error {
	sum, seen := w.sums[string(e.Kv.Key)]
	switch {
	case e.Kv.ModRevision <= w.last.Load():
		return fmt.Errorf("it follows %d", w.last.Load())
	case e.PrevKv == nil && e.Kv.ModRevision <= compacted: // etcd leaves out a previous value that was compacted
	case w.PrevKv && e.PrevKv.GetVersion() != e.Kv.Version-1:
		return fmt.Errorf("version %d has the previous version %d", e.Kv.Version, e.PrevKv.GetVersion())
	case w.PrevKv && seen && crc32.ChecksumIEEE(e.PrevKv.GetValue()) != sum:
		return errors.New("the previous value is not that of the key's last event")
	}
	w.sums[string(e.Kv.Key)] = crc32.ChecksumIEEE(e.Kv.Value)
	w.got = append(w.got, e.Kv.ModRevision)
	w.last.Store(e.Kv.ModRevision)
	return nil
}

// compact discards the history before the last put.
func (r *watchRig) compact() {
	r.compacted.Store(r.back(1))
	_, err := r.kv.Compact(within(r), &pb.CompactionRequest{Revision: r.back(1), Physical: true})
	must(r.T, err)
}

// wantAll waits until each watcher has the event of every put since its start, or of every put until it was told of a
// compaction. The writes must have ended.
func (r *watchRig) wantAll(watchers ...*checkedWatcher) {
	r.Helper()
	for _, w := range watchers {
		for last := w.last.Load(); last < r.back(1) && !w.compacted.Load(); last = w.last.Load() {
			r.await(fmt.Sprintf("the event after revision %d of the watcher from %d", last, w.StartRevision), func() bool {
				return w.compacted.Load() || w.last.Load() > last
			})
		}
		want := r.after(w.StartRevision - 1)
		if w.compacted.Load() {
			want = want[:min(len(want), len(w.got))]
		}
		if !slices.Equal(w.got, want) {
			r.Errorf("the %d events from revision %d are not those of the %d puts", len(w.got), w.StartRevision, len(want))
		}
	}
}
