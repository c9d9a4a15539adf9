package remote

import (
	"testing"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// idle is the ranges of a node that do nothing.
type idle struct{ Local }

func (idle) Write(_, _ uint64, _ *mvcc.Request, done func(*mvcc.Result, rangepb.WriteAnswer)) {
	done(nil, rangepb.WriteAnswer{Revision: 1})
}
func (idle) Have(rangepb.Span) bool                             { return true }
func (idle) Leader(uint64) uint64                               { return 10 }
func (idle) Await(_, _ uint64, _ int64, done func(error))       { done(nil) }
func (idle) View(int64, []rangepb.Piece) (mvcc.OpenView, error) { return nil, nil }

// What the calls of a router cost beyond those of the ranges themselves, when all ranges
// have their only replica here, and when they have others elsewhere.
func BenchmarkInMemory(b *testing.B) {
	pieces := []rangepb.Piece{{RangeID: 1, Epoch: 1}}
	type calls interface {
		Await(rangeID, epoch uint64, rev int64, done func(error))
		View(rev int64, pieces []rangepb.Piece) (mvcc.OpenView, error)
	}
	run := func(b *testing.B, r calls, write func(done func(*mvcc.Result, rangepb.WriteAnswer))) {
		b.ReportAllocs()
		wrote := func(*mvcc.Result, rangepb.WriteAnswer) {}
		awaited := func(error) {}
		for b.Loop() {
			write(wrote)
			r.Await(1, 1, 1, awaited)
			if _, err := r.View(1, pieces); err != nil {
				b.Fatal(err)
			}
		}
	}
	b.Run("ranges", func(b *testing.B) {
		run(b, idle{}, func(done func(*mvcc.Result, rangepb.WriteAnswer)) { idle{}.Write(1, 1, onePut, done) })
	})
	for name, replicas := range map[string][]uint64{"only here": {1}, "here and elsewhere": {1, 2, 3}} {
		b.Run(name, func(b *testing.B) {
			l := newLayout([]string{""}, replicas)
			cfg := l.config(nil)
			cfg.Local = idle{}
			r := newWithDefaults(cfg)
			defer r.Close()
			r.Cut(&placementpb.Cut{First: true, Descriptors: l.ranges})
			r.learnLeader(1, 1)
			run(b, r, func(done func(*mvcc.Result, rangepb.WriteAnswer)) { r.Write(1, 1, onePut, done) })
		})
	}
}
