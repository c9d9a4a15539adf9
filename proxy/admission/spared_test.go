package admission

import (
	"errors"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/mvcc"
)

// fill submits a request until the memory is full.
func fill(c *Controller, r Request) {
	for {
		if _, err := c.Submit(r); err != nil {
			return
		}
	}
}

// lockCalls are the calls of etcd's recipes whose rejection leaves a key that blocks a lock's waiters.
func lockCalls(client mvcc.Client) map[string]Request {
	unlock := &pb.DeleteRangeRequest{Key: []byte("lock/1")}
	resign := &pb.TxnRequest{
		Compare: []*pb.Compare{{Key: unlock.Key, Target: pb.Compare_CREATE}},
		Success: []*pb.RequestOp{{Request: &pb.RequestOp_RequestDeleteRange{RequestDeleteRange: unlock}}},
	}
	predecessor := &pb.RangeRequest{
		Key: []byte("lock/"), RangeEnd: []byte("lock0"), Limit: 1, MaxCreateRevision: 7,
		SortTarget: pb.RangeRequest_CREATE, SortOrder: pb.RangeRequest_DESCEND,
	}
	return map[string]Request{
		"unlock":      forKeys(client, &mvcc.Request{DeleteRange: unlock}),
		"resign":      forKeys(client, &mvcc.Request{Txn: resign}),
		"predecessor": forKeys(client, &mvcc.Request{Range: predecessor}),
	}
}

func TestOverloadSparesTheCallsOfALock(t *testing.T) {
	client := mvcc.Client{Principal: "host"}
	for name, call := range lockCalls(client) {
		t.Run(name, func(t *testing.T) {
			m := &model{}
			c := m.node(Config{MaxBytes: 32 << 20, Window: requestCost})
			fill(c, put("host", 0, 1))
			fill(c, listOf("host"))
			admitted := 0
			for range 100 {
				submit(t, c, call).WhenDecided(func(err error) {
					if err != nil {
						t.Fatal(err)
					}
					admitted++
				})
			}
			m.run(time.Second)
			if admitted == 0 {
				t.Error("the calls wait behind their connection's backlog")
			}
			m.run(time.Minute)
			if admitted != 100 {
				t.Errorf("%d of 100 calls were admitted", admitted)
			}
		})
	}
}

func TestAMillionUnlocksAreBounded(t *testing.T) {
	const limit = 32 << 20
	c := (&model{}).node(Config{MaxBytes: limit})
	flood := lockCalls(mvcc.Client{Principal: "flood"})["unlock"]
	var open []*Ticket
	for range 1_000_000 {
		ticket, err := c.Submit(flood)
		if !errors.Is(err, ErrMemoryFull) {
			open = append(open, ticket)
		}
	}
	if _, held := c.Stats(); held > limit*3/2 {
		t.Errorf("%d bytes are held", held)
	}
	submit(t, c, lockCalls(mvcc.Client{Principal: "quiet"})["unlock"]).Done(false)
	for _, ticket := range open {
		ticket.Done(false)
	}
	if _, held := c.Stats(); held != 0 {
		t.Errorf("%d bytes are still held", held)
	}
}

// A client that puts 100 keys a second has 700 in flight after a pause of a request timeout.
func TestBulkWorkOfTheSameHostLeavesMemoryForSmallWrites(t *testing.T) {
	c := (&model{}).node(Config{MaxBytes: 32 << 20})
	for _, r := range []Request{put("host", 0, 400e3), listOf("host")} {
		for i := range uint64(2000) {
			r.Client.Connection = 2 + i%200
			_, _ = c.Submit(r) // Most are rejected.
		}
	}
	for range 700 {
		submit(t, c, put("host", 1, 256))
	}
}

func TestWritesOfTheHostWaitOutAStall(t *testing.T) {
	m := &model{}
	c := m.node(Config{MaxBytes: 32 << 20})
	r := put("host", 1, 1<<20)
	r.Origin = InProcess
	var started []*Ticket
	for range 100 {
		ticket := submit(t, c, r)
		ticket.WhenDecided(func(err error) {
			if err != nil {
				t.Fatal(err)
			}
			started = append(started, ticket)
		})
	}
	m.run(time.Minute)
	if len(started) > 8 {
		t.Errorf("%d MiB are in flight", len(started))
	}
	other := submit(t, c, put("other", 2, 1<<20))
	if !other.Immediate() {
		t.Error("another client waits behind the host")
	}
	other.Done(true)
	for i := 0; i < len(started); i++ {
		started[i].Done(true)
	}
	if len(started) != 100 {
		t.Errorf("%d of 100 writes have started", len(started))
	}
}

func TestWaitersOfALockEnterFewAtATime(t *testing.T) {
	holder := &pb.RangeRequest{Key: []byte("lock/"), RangeEnd: []byte("lock0"), Limit: 1, SortTarget: pb.RangeRequest_CREATE}
	join := forKeys(mvcc.Client{Principal: "host"}, &mvcc.Request{Txn: &pb.TxnRequest{Success: []*pb.RequestOp{
		{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte("lock/1")}}},
		{Request: &pb.RequestOp_RequestRange{RequestRange: holder}},
	}}})
	m := &model{bytesPerSecond: 200 * join.cost}
	var waiters load
	m.loop(m.node(Config{}), join, 2000, &waiters)
	m.run(20 * time.Second)
	if backlog := m.free - m.now; waiters.rejected > 0 || waiters.served < 2000 || backlog > time.Second {
		t.Errorf("%+v, and the range has work for %v", waiters, backlog)
	}
}

func TestHeldWritesRejectOnlyOtherWrites(t *testing.T) {
	m := &model{held: heldLimit}
	c := m.node(Config{})
	if _, err := c.Submit(put("a", 1, 1)); !errors.Is(err, ErrWritesHeld) {
		t.Errorf("a put: %v", err)
	}
	submit(t, c, listOf("a"))
	submit(t, c, ForLease(mvcc.Client{Principal: "a"}, Write))
	unlock := lockCalls(mvcc.Client{Principal: "a"})["unlock"]
	submit(t, c, unlock)
	m.held += heldLimit / 4
	if _, err := c.Submit(unlock); !errors.Is(err, ErrWritesHeld) {
		t.Errorf("an unlock beyond the reserve: %v", err)
	}
}
