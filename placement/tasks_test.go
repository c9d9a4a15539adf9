package placement_test

import (
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/placement"
	"github.com/hawser-kv/hawser/placement/meta"
	"github.com/hawser-kv/hawser/placement/sequencer"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// reportingGroup shows the sequencer its one replica, so that the planner runs.
type reportingGroup struct{ *soleGroup }

func (reportingGroup) Progress() []*rangepb.ReplicaProgress {
	return []*rangepb.ReplicaProgress{{ReplicaId: 1, Leader: true, Heard: true, CaughtUp: true}}
}

// watchedRuntime reports when a task waits without a timeout.
type watchedRuntime struct {
	background.System
	waiting func()
}

type watchedThread struct {
	background.Thread
	waiting func()
}

func (r watchedRuntime) Go(f func(background.Thread)) background.Thread {
	return r.System.Go(func(t background.Thread) { f(watchedThread{t, r.waiting}) })
}

func (t watchedThread) Park(timeout time.Duration) bool {
	if timeout == background.Forever {
		t.waiting()
	}
	return t.Thread.Park(timeout)
}

func TestGrantsAndQueriesAreAnsweredWhileAPlannerStepIsBlocked(t *testing.T) {
	db, err := pebble.Open("", &pebble.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	bootstrap := meta.NewBootstrap(7, nil, []*rangepb.Replica{{NodeId: 1, ReplicaId: 1}})
	bootstrap.Nodes = []*placementpb.Node{{NodeId: 1, PeerUrls: []string{"1"}, Incarnation: make([]byte, meta.IncarnationBytes)}}
	started, blocked, release := make(chan struct{}), make(chan struct{}), make(chan struct{})
	svc, err := openService(db, placement.Config{
		Sequencer: sequencer.Config{Bootstrap: bootstrap, NewSecret: func() []byte { return make([]byte, placementpb.TokenSecretBytes) }},
		Wake:      func() {},
		TaskDelay: func() time.Duration {
			if !background.Closed(started) { // The first scan and the first step know no sizes.
				return 0
			}
			select {
			case blocked <- struct{}{}:
				<-release
			case <-release:
			}
			return 0
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	group := &soleGroup{db: db, svc: svc, term: 1, serving: true}
	group.member = placement.NewMember(svc, reportingGroup{group})
	heard := make(chan *placementpb.FromSequencer, 100)
	svc.Attach(1, func(m *placementpb.FromSequencer) { heard <- m })
	send := func(m *placementpb.ToSequencer) {
		m.ClusterId, m.NodeId, m.Session = 7, 1, 1
		svc.Receive(m)
		group.run(t)
	}
	deadline := time.After(time.Minute)
	await := func(what string, event <-chan struct{}) {
		select {
		case <-event:
		case <-deadline:
			t.Fatalf("no %s", what)
		}
	}
	hear := func(what string, is func(*placementpb.FromSequencer) bool) {
		for {
			select {
			case m := <-heard:
				if is(m) {
					return
				}
			case <-deadline:
				t.Fatalf("no %s", what)
			}
		}
	}
	group.run(t)
	send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Subscribe{Subscribe: &placementpb.Subscribe{MaxVersion: 7, StoredVersion: 7}}})
	send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Register{Register: &placementpb.Register{RangeId: 1, Epoch: 1, Term: 1}}})
	group.member.Tick()
	group.run(t)

	tasks := background.NewGroup(watchedRuntime{waiting: sync.OnceFunc(func() { close(started) })})
	unblock := sync.OnceFunc(func() { close(release) })
	defer func() {
		unblock()
		tasks.Stop()
		tasks.Wait()
	}()
	svc.Start(tasks)
	await("start of the task", started)
	send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_StoreReport{StoreReport: &placementpb.StoreReport{
		DiskFree: 1 << 40, Ranges: []*placementpb.RangeStats{{RangeId: 1, Epoch: 1, Overloaded: true}}}}})
	for range 10 {
		group.member.Tick()
		group.run(t)
	}
	await("planner step", blocked)

	send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Grant{Grant: &placementpb.GrantRequest{RangeId: 1, Epoch: 1, Term: 1, Count: 1}}})
	var granted int64
	hear("grant", func(m *placementpb.FromSequencer) bool {
		if m.GetSplitOrder() != nil {
			t.Error("the blocked step has a result")
		}
		granted = m.GetGrant().GetFirst()
		return granted != 0
	})
	if revision, _, ok := svc.Query(1, 1, 0, []*placementpb.RangeEpoch{{RangeId: 1, Epoch: 1}}, make([]int64, 1)); !ok || revision != granted {
		t.Errorf("query: revision %d, answered %t; granted %d", revision, ok, granted)
	}
	send(&placementpb.ToSequencer{Body: &placementpb.ToSequencer_Compact{Compact: &placementpb.CompactRequest{Id: 1, Revision: granted}}})
	hear("entry of the meta group", func(m *placementpb.FromSequencer) bool { return m.GetCompact() != nil && !m.GetCompact().Refused })

	unblock()
	hear("order to split", func(m *placementpb.FromSequencer) bool { return m.GetSplitOrder() != nil })
}
