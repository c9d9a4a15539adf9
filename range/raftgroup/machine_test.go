package raftgroup

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/range/raftlog"
)

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// journal is a state machine that keeps what was applied as rows of its group,
// one per entry, and a running count and hash in the applied state.
type journal struct {
	id      uint64
	entries []string // since it was loaded
	count   uint64
	hash    uint64
	fail    error // from index failAt on
	failAt  uint64
	onApply func(index, term uint64, data []byte)
	db      pebble.Reader
	confs   []string // configurations, as they were applied
	err     error    // of Restored
}

func (j *journal) ApplyConfChange(b *pebble.Batch, index, term uint64, conf *raftpb.ConfState, context []byte) error {
	j.confs = append(j.confs, fmt.Sprint(conf.GetVoters(), conf.GetLearners()))
	return j.Apply(b, index, term, context)
}

func (j *journal) Restored(index, term uint64) error {
	j.entries = append(j.entries, fmt.Sprintf("restored at %d/%d", index, term))
	return errors.Join(j.err, j.load(j.db))
}

func (j *journal) Apply(b *pebble.Batch, index, term uint64, data []byte) error {
	if j.fail != nil && index >= j.failAt {
		return j.fail
	}
	if j.onApply != nil {
		j.onApply(index, term, data)
	}
	j.entries = append(j.entries, fmt.Sprintf("%d/%d %s", index, term, data))
	j.count++
	j.hash = nextHash(j.hash, index, term, data)
	key := binary.BigEndian.AppendUint64(durable.GroupKey(j.id, durable.KindState), index)
	return b.Set(key, data, nil)
}

func nextHash(h, index, term uint64, data []byte) uint64 {
	for _, v := range append(binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, index), term), data...) {
		h = (h ^ uint64(v)) * 1099511628211
	}
	return h
}

func (j *journal) AppliedState(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, j.count)
	return binary.AppendUvarint(dst, j.hash)
}

func (j *journal) load(db pebble.Reader) error {
	j.db = db
	a, err := raftlog.ReadApplied(db, j.id)
	if errors.Is(err, raftlog.ErrNotFound) {
		return nil // blank
	}
	if err != nil {
		return err
	}
	var n int
	j.count, n = binary.Uvarint(a.Machine)
	if len(a.Machine) > 0 {
		j.hash, _ = binary.Uvarint(a.Machine[n:])
	}
	return nil
}

// rows returns what the journal has written, by index.
func (j *journal) rows(t testing.TB, db *pebble.DB) string {
	t.Helper()
	it, err := db.NewIter(&pebble.IterOptions{
		LowerBound: durable.GroupKey(j.id, durable.KindState), UpperBound: durable.GroupKey(j.id, durable.KindState+1)})
	must(t, err)
	var out strings.Builder
	for it.First(); it.Valid(); it.Next() {
		fmt.Fprintf(&out, "%d:%s ", binary.BigEndian.Uint64(it.Key()[10:]), it.Value())
	}
	must(t, it.Close())
	return strings.TrimSpace(out.String())
}

type discard struct{}

func (discard) Infof(string, ...any)              {}
func (discard) Errorf(string, ...any)             {}
func (discard) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func openDB(t testing.TB, fs vfs.FS) *pebble.DB {
	t.Helper()
	db, err := pebble.Open("", &pebble.Options{FS: fs, Logger: discard{}, FormatMajorVersion: pebble.FormatNewest})
	must(t, err)
	return db
}

// begin makes a group with the given voters.
func begin(t testing.TB, db *pebble.DB, id uint64, voters ...uint64) {
	t.Helper()
	b := db.NewBatch()
	must(t, raftlog.Bootstrap(db, b, id, voters, nil))
	must(t, db.Apply(b, pebble.Sync))
	must(t, b.Close())
}

// load returns replica `replica` of a group with a journal.
func load(t testing.TB, db pebble.Reader, id, replica uint64) (*Group, *journal) {
	t.Helper()
	return loadWith(t, db, Config{ID: id, ReplicaID: replica})
}

// loadWith returns a replica with a journal, blank if the engine knows nothing of it.
func loadWith(t testing.TB, db pebble.Reader, cfg Config) (*Group, *journal) {
	t.Helper()
	l, err := raftlog.LoadBlank(db, cfg.ID)
	must(t, err)
	j := &journal{id: cfg.ID}
	must(t, j.load(db))
	cfg.Log, cfg.Machine = l, j
	g, err := New(complete(cfg))
	must(t, err)
	return g, j
}

// settle runs a sole voter until nothing is left to do, every batch synced.
func settle(t testing.TB, db *pebble.DB, g *Group) (applied bool) {
	t.Helper()
	for g.HasReady() {
		b := db.NewBatch()
		w, err := g.Ready(b)
		must(t, err)
		must(t, db.Apply(b, pebble.NoSync))
		must(t, b.Close())
		if w.NeedsSync || len(w.WhenDurable) > 0 {
			_, err := g.Durable(w)
			must(t, err)
		}
		applied = applied || w.Applied
	}
	return applied
}

// complete gives a configuration what the test does not care about.
func complete(c Config) Config {
	c.Logger, c.Budget = cmp.Or(c.Logger, zap.NewNop()), cmp.Or(c.Budget, raftlog.Unbounded())
	if c.LogLimit == nil {
		c.LogLimit = func() uint64 { return 0 }
	}
	if c.SlackTicks == nil {
		c.SlackTicks = func() int { return 0 }
	}
	return c
}

// Quiet reports whether the whole log is applied, no append waits for its sync, and raft has nothing to say.
func (g *Group) Quiet() bool {
	index, _ := g.log.Applied()
	last, _ := g.log.LastIndex()
	return index == last && g.unsynced == 0 && g.restoring == nil && !g.HasReady()
}

func (*journal) NeedsCommitted([]byte) bool { return false }
