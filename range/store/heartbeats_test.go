package store

import (
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"
)

// beating is a member that sends one message of its type for each tick.
type beating struct {
	kind raftpb.MessageType
	out  []*raftpb.Message
}

// Handle forwards a slice of messages and ignores a received message.
func (m *beating) Handle(ev any) {
	if msgs, ok := ev.([]*raftpb.Message); ok {
		m.out = append(m.out, msgs...)
	}
}

func (m *beating) Tick() {
	from, to, term := uint64(1), uint64(2), uint64(7)
	m.out = append(m.out, &raftpb.Message{Type: &m.kind, From: &from, To: &to, Term: &term, Context: []byte("read")})
}

func (m *beating) Flush(r *Round) {
	r.Send(m.out)
	m.out = nil
}

func (m *beating) WantsTicks() bool { return m.kind != raftpb.MsgHup }
func (m *beating) Close(error)      {}

type sentMessages []string

func (s *sentMessages) Flush() {}

func (s *sentMessages) Send(group uint64, msgs []*raftpb.Message) {
	for _, m := range msgs {
		*s = append(*s, fmt.Sprintf("%d: %s %d>%d term %d %q", group, m.GetType(), m.GetFrom(), m.GetTo(), m.GetTerm(), m.GetContext()))
	}
}

func TestHeartbeatsContinueWhileALargeEntryOccupiesTheWorkers(t *testing.T) {
	large := &raftpb.Message{Type: raftpb.MsgApp.Enum(), Entries: []*raftpb.Entry{{Data: make([]byte, largeEntryBytes)}}}
	announcement := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), RejectHint: new(uint64(20))}
	for name, item := range map[string]any{"received": large, "sent": []*raftpb.Message{large}, "announced": announcement} {
		t.Run(name, func(t *testing.T) {
			db := openDB(t, vfs.NewMem())
			defer func() { must(t, db.Close()) }()
			members := []*beating{{kind: raftpb.MsgHeartbeat}, {kind: raftpb.MsgHeartbeatResp}, {kind: raftpb.MsgHeartbeat}}
			var sent sentMessages
			s, err := open(Config{DB: db, Shards: 1, Transport: &sent, Loader: func(id uint64) (Member, error) { return members[id], nil }})
			must(t, err)
			work := func() {
				for worker := range s.Workers() {
					for worked := true; worked; {
						worked, err = s.RunRound(worker)
						must(t, err)
					}
				}
			}
			// stall passes ticks without a round and returns what is sent in the last one.
			stall := func(ticks int) []string {
				for range ticks {
					sent = nil
					s.Tick()
				}
				return sent
			}
			for id := range members {
				s.Load(uint64(id))
			}
			work()
			for range 3 {
				s.Tick()
				work()
				members[2].kind = raftpb.MsgHup // it has gone to sleep
			}
			if got := stall(20); got != nil {
				t.Errorf("a worker that hangs without a large entry must fall silent, but %v was sent", got)
			}
			s.Post(1, item)
			work()
			if got := stall(1); got != nil {
				t.Errorf("the worker is not late, but %v was sent", got)
			}
			want := []string{`1: MsgHeartbeatResp 1>2 term 7 ""`, `0: MsgHeartbeat 1>2 term 7 ""`}
			if name == "sent" { // the append counts as a heartbeat
				want = slices.Insert(want, 1, `1: MsgHeartbeat 0>0 term 0 ""`)
			}
			if got := stall(15); !slices.Equal(got, want) {
				t.Errorf("got %v, want %v", got, want)
			}
			if got := stall(10); got != nil {
				t.Errorf("a worker that hangs must fall silent in the end, but %v was sent", got)
			}
		})
	}
}

func TestAnnouncedEntryGivesSlackThatRunsOut(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer func() { must(t, db.Close()) }()
	s, err := open(Config{DB: db, Shards: 1, Loader: func(uint64) (Member, error) { return &beating{}, nil }})
	must(t, err)
	if s.ExpectEntry(largeEntryBytes - 1); s.SlackTicks() != 0 {
		t.Errorf("a small entry gives %d ticks", s.SlackTicks())
	}
	s.ExpectEntry(100 << 20)
	for _, want := range []int{250, 150, 50, 0} {
		if got := s.SlackTicks(); got != want {
			t.Errorf("%d ticks are left, want %d", got, want)
		}
		for range 100 {
			s.Tick()
		}
	}
}

// sentTo passes messages to another store.
type sentTo struct{ store *Store }

func (sentTo) Flush() {}

func (s sentTo) Send(group uint64, msgs []*raftpb.Message) {
	for _, m := range msgs {
		s.store.Post(group, m)
	}
}

func TestOtherNodesHearOfAnEntryBeforeItIsEncoded(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer func() { must(t, db.Close()) }()
	loader := func(uint64) (Member, error) { return &beating{kind: raftpb.MsgHeartbeat}, nil }
	follower, err := open(Config{DB: db, Shards: 1, Loader: loader})
	must(t, err)
	leader, err := open(Config{DB: db, Shards: 1, Loader: loader, Transport: sentTo{follower}})
	must(t, err)
	leader.Load(1)
	for range 2 {
		leader.Tick()
		_, err = leader.RunRound(0)
		must(t, err)
	}
	if got := follower.SlackTicks(); got != 0 {
		t.Errorf("an ordinary heartbeat gives %d ticks", got)
	}
	if leader.ExpectEntry(100 << 20); follower.SlackTicks() != 250 {
		t.Errorf("the follower has %d ticks, want 250", follower.SlackTicks())
	}
}

func TestHeartbeatsContinueWhileAWorkerMakesProgress(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer func() { must(t, db.Close()) }()
	var sent sentMessages
	s, err := open(Config{DB: db, Shards: 1, Transport: &sent, Loader: func(uint64) (Member, error) { return &beating{kind: raftpb.MsgHeartbeat}, nil }})
	must(t, err)
	s.Load(1)
	for range 2 {
		s.Tick()
		_, err = s.RunRound(0)
		must(t, err)
	}
	// beats passes ticks in one long round, and reports whether the last one sent a heartbeat.
	beats := func(ticks int, work int64) bool {
		for range ticks {
			if sent = nil; work > 0 {
				s.Progress(1, work)
			}
			s.Tick()
		}
		return len(sent) > 0
	}
	switch {
	case beats(20, 1<<10):
		t.Error("a worker that is late with little work must fall silent")
	case !beats(1000, 1<<20):
		t.Error("a worker that makes progress fell silent")
	case s.SlackTicks() != 0:
		t.Error("progress must not delay the detection of failures")
	case beats(21, 0):
		t.Error("a worker that has stopped making progress must fall silent")
	}
}

// flushedBatches has the number of messages of each Flush.
type flushedBatches struct {
	waiting int
	batches []int
}

func (f *flushedBatches) Send(_ uint64, msgs []*raftpb.Message) { f.waiting += len(msgs) }

func (f *flushedBatches) Flush() { f.batches, f.waiting = append(f.batches, f.waiting), 0 }

func TestTheHeartbeatsOfAllWorkersLeaveTogether(t *testing.T) {
	heartbeat, read := &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum()}, &raftpb.Message{Type: raftpb.MsgHeartbeat.Enum(), Context: []byte("read")}
	for name, tt := range map[string]struct {
		first *raftpb.Message
		// late: the second worker has no round before the next tick.
		late bool
		want []int
	}{
		"heartbeats":         {first: heartbeat, want: []int{2}},
		"a worker is late":   {first: heartbeat, late: true, want: []int{1, 1}},
		"a read waits":       {first: read, want: []int{1, 1}},
		"an append is there": {first: &raftpb.Message{Type: raftpb.MsgApp.Enum()}, want: []int{1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			db := openDB(t, vfs.NewMem())
			defer func() { must(t, db.Close()) }()
			var flushed flushedBatches
			s, err := open(Config{DB: db, Shards: 1, Transport: &flushed,
				Loader: func(uint64) (Member, error) { return &beating{kind: raftpb.MsgHup}, nil }})
			must(t, err)
			s.Post(1, []*raftpb.Message{tt.first})
			s.Post(metaGroup, []*raftpb.Message{heartbeat})
			_, err = s.RunRound(0)
			must(t, err)
			if tt.late {
				s.Tick()
			}
			for _, shard := range []int{0, 1} {
				_, err = s.RunRound(shard)
				must(t, err)
			}
			if !slices.Equal(flushed.batches, tt.want) {
				t.Errorf("the messages left in batches of %v, want %v", flushed.batches, tt.want)
			}
		})
	}
}

// An empty worker gets no ticks, and must not be left with what a tick would have ended.
func TestAnEmptyWorkerNeitherRepeatsNorHoldsHeartbeats(t *testing.T) {
	db := openDB(t, vfs.NewMem())
	defer func() { must(t, db.Close()) }()
	var flushed flushedBatches
	s, err := open(Config{DB: db, Shards: 1, Transport: &flushed,
		Loader: func(uint64) (Member, error) { return &beating{kind: raftpb.MsgHup}, nil }})
	must(t, err)
	heartbeat := []*raftpb.Message{{Type: raftpb.MsgHeartbeat.Enum()}}
	// Its last range has said good night, and was unloaded in the middle of a tick.
	empty := s.shards[0]
	empty.heartbeats.record([]outgoing{{group: 1, msgs: heartbeat}})
	empty.expected.Store(true)
	empty.parked.Store(true)
	s.Tick()
	s.Tick()
	if empty.heartbeats.repeat(&flushed, 0); flushed.batches[0] > 0 {
		t.Error("a large entry would wake the followers of a range that is not loaded")
	}
	s.Post(metaGroup, heartbeat)
	_, err = s.RunRound(1)
	must(t, err)
	if flushed.waiting > 0 {
		t.Error("a heartbeat waits for a worker that has no round to do")
	}
}
