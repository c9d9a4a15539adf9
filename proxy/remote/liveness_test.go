package remote

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/tests/support/bubble"
)

// pausedConn leads to a node that answers no unary call before resumed is closed.
type pausedConn struct {
	grpc.ClientConnInterface
	resumed chan struct{}
}

func (p pausedConn) Invoke(ctx context.Context, method string, in, out any, _ ...grpc.CallOption) error {
	select {
	case <-p.resumed:
		return p.ClientConnInterface.Invoke(ctx, method, in, out)
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// withPausedNode returns the ranges of a proxy without data. Node 2 is paused; reads and writes of
// range 1 go there first. Time is that of synctest.
func withPausedNode(t *testing.T, nodes fakeWire) (r *Ranges, resume func()) {
	resumed := make(chan struct{})
	cfg := newLayout([]string{""}, []uint64{2, 3}).config(nodes)
	cfg.SilentAfter = time.Second
	cfg.Conn = func(id uint64) (grpc.ClientConnInterface, error) {
		conn, err := nodes.conn(id)
		if id == 2 {
			conn = pausedConn{conn, resumed}
		}
		return conn, err
	}
	r = newRanges(t, cfg)
	r.learnLeader(1, 2)
	return r, func() { close(resumed) }
}

func appliedAfter(d time.Duration, revision int64) func(func(*mvcc.Result, rangepb.WriteAnswer)) {
	return func(done func(*mvcc.Result, rangepb.WriteAnswer)) {
		time.AfterFunc(d, func() {
			done(&mvcc.Result{Effects: make([]mvcc.Effect, 1), Put: &pb.PutResponse{Header: &pb.ResponseHeader{}}}, rangepb.WriteAnswer{Revision: revision})
		})
	}
}

func awaitOf(r *Ranges) error {
	done := make(chan error, 1)
	r.Await(1, 1, 5, func(err error) { done <- err })
	return <-done
}

// No replica here tells that another node leads by now. The write under way at the silent node
// is of unknown fate, and the next one goes elsewhere at once. A node that answers pings again
// is asked again, and may take its time.
func TestWritesPassOverASilentNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, resume := withPausedNode(t, fakeWire{2: {t: t, write: appliedAfter(time.Minute, 2)}, 3: {t: t, write: appliedAfter(0, 3)}})
		began := time.Now()
		var re *rangepb.Error
		if _, a := writeOf(r); !errors.As(a.Err, &re) || re.Kind != rangepb.Unknown {
			t.Errorf("the write under way: %+v", a)
		} else if !errors.Is(a.Err, errPingOverdue) {
			t.Errorf("its error lacks the cause: %v", a.Err)
		}
		if _, a := writeOf(r); a.Revision != 3 || time.Since(began) > 2*time.Second {
			t.Errorf("the next one, after %v: %+v", time.Since(began), a)
		}
		resume()
		synctest.Wait()
		r.learnLeader(1, 2)
		if _, a := writeOf(r); a.Revision != 2 {
			t.Errorf("after the pause: %+v", a)
		}
	})
}

// The first read waits until the node is found silent, and no other does.
func TestReadsPassOverASilentNode(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, _ := withPausedNode(t, fakeWire{2: {t: t}, 3: {t: t}})
		r.cfg.LostAfter = time.Minute
		began := time.Now()
		for range 10 {
			r.learnResolved(1, 2, 0, 0) // as another range would, which was read there last
			if err := awaitOf(r); err != nil || time.Since(began) > 2*time.Second {
				t.Fatalf("after %v: %v", time.Since(began), err)
			}
		}
	})
}

// A replica that is cut off from its leader, or whose disk stands still, answers pings and
// resolves nothing.
func TestReadPassesOverAReplicaThatIsBehind(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		r, resume := withPausedNode(t, fakeWire{2: {t: t, behind: true}, 3: {t: t}})
		resume()
		began := time.Now()
		if err := awaitOf(r); err != nil || time.Since(began) > 2*time.Second {
			t.Errorf("after %v: %v", time.Since(began), err)
		}
	})
}

// answeringConn answers every call.
type answeringConn struct{ grpc.ClientConnInterface }

func (answeringConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error { return nil }

// To ask about a node begins the pings, and an answer ends its silence.
func TestSilenceEndsWithAnAnswer(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		conn := pausedConn{answeringConn{}, make(chan struct{})}
		r := newWithDefaults(Config{SilentAfter: time.Second, Conn: func(uint64) (grpc.ClientConnInterface, error) { return conn, nil }})
		defer r.Close()
		before := r.Silent(2)
		<-time.After(2 * time.Second)
		paused := r.Silent(2)
		close(conn.resumed)
		synctest.Wait()
		if after := r.Silent(2); before || !paused || after {
			t.Errorf("silent at first: %v, in the pause: %v, after it: %v", before, paused, after)
		}
	})
}

// The copies of a large write can pause a process. Giving up its calls would fail that write.
func TestALargeWriteExcusesSilenceForAWhile(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		conn := pausedConn{answeringConn{}, make(chan struct{})}
		r := newWithDefaults(Config{
			SilentAfter: time.Second, Slack: func() time.Duration { return 5 * time.Second },
			Conn: func(uint64) (grpc.ClientConnInterface, error) { return conn, nil },
		})
		defer r.Close()
		r.Silent(2)
		<-time.After(5 * time.Second)
		during := r.Silent(2)
		<-time.After(2 * time.Second)
		if after := r.Silent(2); during || !after {
			t.Errorf("silent within the slack: %v, after it: %v", during, after)
		}
	})
}
