package simulation

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
	"github.com/hawser-kv/hawser/tests/support/history"
)

const (
	// smallQuota is far above what the random clients store, and small enough for the engine to
	// measure exactly.
	smallQuota = 20 << 10
	// fillBytes keeps a value out of blob files, which only Pebble's own goroutines rewrite.
	fillBytes = mvcc.LargeRowBytes - 64
	// The keys that fill the quota lie beside those of the random clients.
	fillStart, fillEnd = "q", "r"

	quotaSeeds = 6
)

func quotaOptions(seed uint64) Options {
	o := scriptOptions(seed, func(w *world) error { return (&quotaScript{w: w}).run() })
	o.QuotaBytes = smallQuota
	return o
}

// TestSimulatedQuota: under faults, a cluster fills its quota, raises NOSPACE and rejects puts but
// not deletes. A compaction frees the disk space, and after a disarm puts succeed again.
func TestSimulatedQuota(t *testing.T) { simulate(t, quotaOptions, quotaSeeds, 2) }

// The engine's sizes decide what a world with a quota does, so they must follow from the seed.
func TestQuotaSeedReplaysExactly(t *testing.T) {
	a, errA := Simulate(quotaOptions(3))
	b, errB := Simulate(quotaOptions(3))
	if !reflect.DeepEqual(a, b) || errA != nil || errB != nil {
		t.Fatalf("%v, %v\n%v, %v", a, errA, b, errB)
	}
}

func TestAlarmThatIsNeverDisarmedIsFound(t *testing.T) {
	opt := quotaOptions(4)
	opt.Plant = AlarmNeverDisarmed
	if _, err := Simulate(opt); err == nil || !strings.Contains(err.Error(), putsResume) {
		t.Fatalf("the run ends with %.500v", err)
	}
}

// No put passes the quota of a node that holds the data, so only its own task can raise the alarm.
func TestWritesThroughAnotherNodeRaiseTheAlarm(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 5, Replicas: 3, Shards: 1, QuotaBytes: smallQuota})
	entry, s := w.nodes[4], quotaScript{w: w}
	for s.sent < smallQuota {
		w.ask(t, entry, &mvcc.Request{Put: s.put().Put})
	}
	w.until(t, time.Second, "the alarm", entry.core.Alarms.NoSpace)
	if slices.ContainsFunc(entry.core.Alarms.Raised(), func(a *pb.AlarmMember) bool { return a.MemberID == entry.id() }) {
		t.Error("NOSPACE is raised for a node without data")
	}
}

// quotaScript is an application that fills the quota, and the operator who frees it.
type quotaScript struct {
	w *world
	// sent counts the bytes of the script's values.
	sent int
	// deletedAt is a revision at which they are deleted.
	deletedAt int64
}

func (s *quotaScript) run() error {
	for _, stage := range []func() error{s.fill, s.rejectPut, s.delete, s.reclaim, s.rejectPut, s.disarm} {
		if err := stage(); err != nil {
			return err
		}
	}
	return nil
}

// put returns a put of a new key, with a value that does not compress.
func (s *quotaScript) put() *history.Op {
	value := make([]byte, fillBytes)
	for i := range value {
		value[i] = byte(s.w.rng.Uint32())
	}
	s.sent += fillBytes
	return &history.Op{Put: &pb.PutRequest{Key: fmt.Appendf(nil, "%s%09d", fillStart, s.sent), Value: value}}
}

func rejectedForSpace(op *history.Op) bool {
	return op.Outcome == history.Refused && strings.Contains(op.Err, router.ErrNoSpace.Error())
}

func (s *quotaScript) fill() error {
	w, calls, stored := s.w, scriptedCalls{w: s.w}, 0
	return w.stage("NOSPACE is raised", func() bool {
		if stored < smallQuota {
			switch op := calls.poll(s.put); {
			case op == nil:
			case op.Outcome == history.OK:
				stored += fillBytes
			case op.Outcome == history.Refused:
				s.sent -= fillBytes
			}
		}
		for _, n := range w.nodes {
			if !n.down && n.core.Alarms.NoSpace() && s.sent < smallQuota/2 {
				w.failed(fmt.Errorf("node %d has NOSPACE after %d bytes", n.index, s.sent))
			}
		}
		return w.everyNode(func(n *simNode) bool { return n.core.Alarms.NoSpace() })
	})
}

// rejectPut checks that the alarm lasts, even when all nodes restart or have space again.
func (s *quotaScript) rejectPut() error {
	w, calls := s.w, scriptedCalls{w: s.w}
	if w.opt.Faults && w.rng.IntN(3) == 0 {
		if err := w.blackout(); err != nil {
			return err
		}
	}
	return w.stage("a put is rejected", func() bool {
		op := calls.poll(s.put)
		if op != nil && op.Outcome == history.OK {
			w.failed(fmt.Errorf("a put succeeds under NOSPACE at revision %d", op.Answer.(*pb.PutResponse).Header.Revision))
		}
		return op != nil && rejectedForSpace(op)
	})
}

func (s *quotaScript) delete() error {
	w, calls := s.w, scriptedCalls{w: s.w}
	return w.stage("a delete succeeds under NOSPACE", func() bool {
		switch op := calls.poll(func() *history.Op {
			return &history.Op{Delete: &pb.DeleteRangeRequest{Key: []byte(fillStart), RangeEnd: []byte(fillEnd)}}
		}); {
		case op == nil:
		case rejectedForSpace(op):
			w.failed(fmt.Errorf("a delete is rejected: %s", op.Err))
		case op.Outcome == history.OK:
			s.deletedAt = op.Answer.(*pb.DeleteRangeResponse).Header.Revision
		}
		return s.deletedAt > 0
	})
}

// reclaim compacts the keyspace, and waits until all nodes have freed the disk space.
// The world itself runs no LSM compaction here.
func (s *quotaScript) reclaim() error {
	w := s.w
	compact := w.eachSecond(func(n *simNode) {
		// As the random clients do, it leaves the events that the first watch still needs.
		if rev := w.clients[0].lastRevision(); rev > 1 {
			answered := n.asks()
			n.core.Router.StartCompact(&placementpb.CompactRequest{Permit: placementpb.Unchecked, Revision: rev}, func(error) { answered() })
		}
	})
	lower, upper := mvcc.VersionSpan([]byte(fillStart), []byte(fillEnd))
	return w.stage("the space is reclaimed", func() bool {
		compact()
		return w.everyNode(func(n *simNode) bool {
			if n.core.Compactor.Removed() < s.deletedAt || n.core.Quota.Used() > smallQuota/2 {
				return false
			}
			onDisk, err := n.core.DB.EstimateDiskUsage(lower, upper)
			w.failedIf(err)
			return onDisk < smallQuota/4
		})
	})
}

const putsResume = "puts succeed after the alarm is disarmed"

func (s *quotaScript) disarm() error {
	w, calls := s.w, scriptedCalls{w: s.w}
	disarm := w.eachSecond(func(n *simNode) {
		alarms := n.core.Alarms
		n.tasks.group.Go(func(t *background.Task) {
			// What fails is repeated by the next call.
			raised, _, _ := alarms.Request(t, time.Second, pb.AlarmRequest_GET, nil)
			for _, a := range raised {
				_, _, _ = alarms.Request(t, time.Second, pb.AlarmRequest_DEACTIVATE, a)
			}
		})
	})
	return w.stage(putsResume, func() bool {
		disarm()
		if !w.everyNode(func(n *simNode) bool { return !n.core.Alarms.NoSpace() }) {
			return false
		}
		op := calls.poll(s.put)
		return op != nil && op.Outcome == history.OK
	})
}

// The put reaches its node before the cut that has the disarm.
func TestPutFollowsADisarmThroughAnotherNode(t *testing.T) {
	w := quiet(t, Options{Seed: 1, Nodes: 3, Replicas: 3, Shards: 1, QuotaBytes: smallQuota})
	w.ask(t, w.nodes[0], getOf("k"))
	operator := w.nodes[w.nodes[0].peers.sequencer]
	late := w.nodes[(operator.index+1)%len(w.nodes)]
	change := func(action pb.AlarmRequest_AlarmAction) {
		changed := false
		operator.tasks.group.Go(func(task *background.Task) {
			_, changed, _ = operator.core.Alarms.Request(task, time.Second, action, &pb.AlarmMember{MemberID: 1, Alarm: pb.AlarmType_NOSPACE})
		})
		w.until(t, time.Second, action.String(), func() bool { return changed })
	}
	put := func() (err error) {
		ended := false
		late.serve(&mvcc.Request{Put: &pb.PutRequest{Key: []byte("k")}}, func(_ *mvcc.Result, e error) { ended, err = true, e })
		w.until(t, quotaTimeout, "the put's answer", func() bool { return ended })
		return err
	}
	raise := func() {
		change(pb.AlarmRequest_ACTIVATE)
		w.until(t, time.Second, "the alarm", late.core.Alarms.NoSpace)
	}

	raise()
	if err := put(); !errors.Is(err, router.ErrNoSpace) {
		t.Errorf("under the alarm: %v", err)
	}
	w.stream(operator.index, late.index).silence(200*time.Millisecond, false)
	if change(pb.AlarmRequest_DEACTIVATE); !late.core.Alarms.NoSpace() {
		t.Fatal("the node has already heard of the disarm")
	}
	if err := put(); err != nil {
		t.Errorf("after the disarm: %v", err)
	}

	raise()
	w.cutFromMembers(late)
	if err := put(); !errors.Is(err, router.ErrNoSpace) {
		t.Errorf("under the alarm, without a sequencer: %v", err)
	}
}
