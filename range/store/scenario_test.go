package store

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"
)

// TestRounds drives one shard by hand, round by round (testdata/rounds).
//
//	new [syncs=N] [items=N] [batch=BYTES] [ticks]   at most N syncs in flight, N
//	                       items a turn, a batch of BYTES ends the round; members
//	                       want ticks
//	refuse ID unknown|not-served|short | serve ID   what the loader says
//	post                   each line "ID: WORD ...", an item for group ID, which
//	                       does at its next flush what the words say, in order:
//	  put=NAME             stages a row
//	  sync                 needs a sync
//	  append=NAME          stages a row, needs a sync and awaits it as NAME, as
//	                       soon as the round lets it propose
//	  committed=NAME durable=NAME   asks to be told
//	  send=NAME            a message to a peer
//	  post=ID              an empty item for another group
//	  again unload fail fault   Round.Again, Unload, Fail, FailStore
//	round                  one round | rounds: until there is nothing to do
//	log-sync               the disk syncs what is committed
//	sync-ends              the oldest sync is over (the disk syncs first, unless
//	                       it has)
//	tick
//	crash                  prints the rows that are left when the machine stops
//	                       now, and everything goes on
//
// Printed is what happens, in order.
func TestRounds(t *testing.T) {
	datadriven.Walk(t, "testdata/rounds", func(t *testing.T, path string) {
		p := &rounds{t: t}
		datadriven.RunTest(t, path, p.run)
	})
}

// rounds is one scenario: a store whose groups are scripted.
type rounds struct {
	t       *testing.T
	fs      *vfs.MemFS
	db      *pebble.DB
	store   *Store
	refused map[uint64]error
	ticks   bool
	out     strings.Builder
}

func (p *rounds) note(format string, args ...any) { fmt.Fprintf(&p.out, format+"\n", args...) }

func (*rounds) Flush() {}

func (p *rounds) Send(group uint64, msgs []*raftpb.Message) {
	for _, m := range msgs {
		p.note("g%d sends %s", group, m.Context)
	}
}

func (p *rounds) open(d *datadriven.TestData) {
	cfg := Config{ManualSync: true, Transport: p}
	d.MaybeScanArgs(p.t, "syncs", &cfg.MaxSyncs)
	d.MaybeScanArgs(p.t, "items", &cfg.MaxItems)
	d.MaybeScanArgs(p.t, "batch", &cfg.MaxBatchBytes)
	p.refused, p.ticks = make(map[uint64]error), d.HasArg("ticks")
	p.fs = vfs.NewCrashableMem()
	db := openDB(p.t, p.fs)
	p.t.Cleanup(func() { must(p.t, db.Close()) })
	must(p.t, db.LogData(nil, pebble.Sync))
	p.db, cfg.DB = db, db
	cfg.Loader = func(id uint64) (Member, error) {
		if err := p.refused[id]; err != nil {
			return nil, err
		}
		p.note("g%d is loaded", id)
		return &scripted{p: p, id: id}, nil
	}
	cfg.BeforeCommit = func(_ int, b *pebble.Batch, sync bool) error {
		var rows []string
		for r := b.Reader(); ; {
			_, key, _, ok, err := r.Next()
			must(p.t, err)
			if !ok {
				break
			}
			rows = append(rows, string(key))
		}
		p.note("commit %s%s", strings.Join(rows, " "), map[bool]string{true: ", with a sync", false: ""}[sync])
		return nil
	}
	var err error
	p.store, err = open(cfg)
	must(p.t, err)
}

func (p *rounds) run(t *testing.T, d *datadriven.TestData) string {
	p.t = t
	p.out.Reset()
	var id uint64
	if len(d.CmdArgs) > 0 {
		_, _ = fmt.Sscan(d.CmdArgs[0].Key, &id)
	}
	switch d.Cmd {
	case "new":
		p.open(d)
	case "refuse":
		p.refused[id] = map[string]error{
			"unknown": errors.New("no such group"), "not-served": ErrNotServed, "short": fmt.Errorf("memory: %w", syscall.ENOMEM),
		}[d.CmdArgs[1].Key]
	case "serve":
		delete(p.refused, id)
	case "post":
		for line := range strings.Lines(d.Input) {
			to, text, _ := strings.Cut(strings.TrimSpace(line), ":")
			_, err := fmt.Sscan(to, &id)
			must(t, err)
			p.store.Post(id, &words{p: p, id: id, list: strings.Fields(text)})
		}
	case "round", "rounds":
		for {
			worked, err := p.store.RunRound(0)
			if err != nil {
				p.note("fault: %v", err)
				break
			}
			if !worked {
				p.note("nothing to do")
			}
			if !worked || d.Cmd == "round" {
				break
			}
			p.note("--")
		}
	case "log-sync":
		must(t, p.store.SyncLog())
	case "sync-ends":
		synced, err := p.store.SyncNext(0)
		must(t, err)
		if !synced {
			p.note("none is in flight")
		}
	case "tick":
		p.store.Tick()
	case "crash":
		p.note("left: %s", strings.Join(rowsOf(t, p.fs.CrashClone(vfs.CrashCloneCfg{})), " "))
	default:
		t.Fatalf("%s: unknown command %s", d.Pos, d.Cmd)
	}
	if p.out.Len() == 0 {
		return "ok\n"
	}
	return p.out.String()
}

func rowsOf(t *testing.T, fs vfs.FS) (rows []string) {
	t.Helper()
	db := openDB(t, fs)
	it, err := db.NewIter(nil)
	must(t, err)
	for ok := it.First(); ok; ok = it.Next() {
		rows = append(rows, string(it.Key()))
	}
	must(t, it.Close())
	must(t, db.Close())
	return rows
}

// words is an item: what its group does at the next flush.
type words struct {
	p    *rounds
	id   uint64
	list []string
}

func (w *words) Refuse(err error) { w.p.note("g%d: refused: %v", w.id, err) }

// scripted is a member that does what its items say.
type scripted struct {
	p    *rounds
	id   uint64
	todo []string
}

func (m *scripted) Handle(item any) { m.todo = append(m.todo, item.(*words).list...) }

func (m *scripted) Flush(r *Round) {
	todo := m.todo
	m.todo = nil
	m.p.note("g%d is flushed: %s", m.id, cmp.Or(strings.Join(todo, " "), "nothing"))
	for i, word := range todo {
		if !m.do(r, word) {
			m.todo = slices.Clone(todo[i:])
			return
		}
	}
}

// do does one word, false if it has to wait.
func (m *scripted) do(r *Round, word string) bool {
	word, name, _ := strings.Cut(word, "=")
	row := func() { must(m.p.t, r.Batch.Set(fmt.Appendf(nil, "g%d/%s", m.id, name), nil, nil)) }
	switch word {
	case "put":
		row()
	case "sync":
		r.NeedSync()
	case "append":
		if !r.CanPropose() {
			m.p.note("g%d must wait", m.id)
			return false
		}
		row()
		r.NeedSync()
		r.OnDurable(func() { m.p.note("g%d: %s is durable", m.id, name) })
	case "committed":
		r.OnCommitted(func() { m.p.note("g%d: %s is committed", m.id, name) })
	case "durable":
		r.OnDurable(func() { m.p.note("g%d: %s is durable", m.id, name) })
	case "send":
		r.Send([]*raftpb.Message{{Context: []byte(name)}})
	case "post":
		var to uint64
		_, err := fmt.Sscan(name, &to)
		must(m.p.t, err)
		m.p.store.Post(to, &words{p: m.p, id: to})
	case "again":
		r.Again()
	case "unload":
		r.Unload()
	case "fail":
		r.Fail(errors.New("failed"))
	case "fault":
		r.FailStore(errors.New("the engine is damaged"))
	default:
		m.p.t.Fatalf("unknown word %q", word)
	}
	return true
}

func (m *scripted) Tick()            { m.p.note("g%d: tick", m.id) }
func (m *scripted) WantsTicks() bool { return m.p.ticks }

func (m *scripted) Close(err error) {
	if err == nil {
		m.p.note("g%d is unloaded", m.id)
	} else {
		m.p.note("g%d is closed: %v", m.id, err)
	}
}
