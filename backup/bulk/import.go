package bulk

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/risk"
)

// ErrExists is the refusal of online.Fail.
var ErrExists = errors.New("choose what happens with --existing keep or overwrite")

// Import writes a source into a cluster. A key that already has its record's value is left alone, so an import
// continues where an earlier one has stopped, and needs no state of its own for that.
type Import struct {
	cluster Cluster
	source  *Source
	// start is the revision before the import. vacant means that the source's span had no key then.
	start  int64
	vacant bool
}

// NewImport looks whether the cluster has any key between the source's first and last.
func NewImport(ctx context.Context, c Cluster, s *Source) (*Import, error) {
	i := &Import{cluster: c, source: s, vacant: true}
	if s.Keys == 0 {
		return i, nil
	}
	found, err := c.readPage(ctx, &pb.RangeRequest{Key: s.first, RangeEnd: successor(s.last), Limit: 1, KeysOnly: true}, 0)
	if i.vacant = err == nil && len(found.rows) == 0; isDenied(err) {
		found, err = c.readPage(ctx, &pb.RangeRequest{Key: s.first, Limit: 1, KeysOnly: true}, 0)
	}
	i.start = found.revision
	return i, err
}

// Plan counts the records by what the cluster has under their keys.
type Plan struct {
	// Different keys have another value, or a lease.
	New, Unchanged, Different int64
	// example is the first that is different.
	example string
}

// Plan compares the source with the cluster, and writes nothing. progress is told the finished fraction.
func (i *Import) Plan(ctx context.Context, progress func(float64)) (p Plan, _ error) {
	if i.vacant {
		return Plan{New: i.source.Keys}, nil
	}
	var counts [outcomes]int64
	var compared int64
	err := i.source.inWindow(ctx, func(ctx context.Context, b *batch) error {
		_, err := i.cluster.lookUp(ctx, b.entries, func(e *entry, r row) {
			if e.outcome = different; e.matches(r) {
				e.outcome = unchanged
			}
		})
		return err
	}, func(b *batch) {
		for _, e := range b.entries {
			if counts[e.outcome]++; e.outcome == different && p.example == "" {
				p.example = e.String()
			}
		}
		compared += int64(len(b.entries))
		progress(float64(compared) / float64(i.source.Keys))
	})
	p.New, p.Unchanged, p.Different = counts[pending], counts[unchanged], counts[different]
	return p, err
}

func (e *entry) matches(r row) bool { return !r.leased && bytes.Equal(r.value, e.Value) }

func (e *entry) String() string { return fmt.Sprintf("%.200q (line %d)", e.Key, e.Line) }

// Refusal returns why the plan must not be written without the operator's consent, or nil.
func (p Plan) Refusal(existing online.Existing) error {
	switch {
	case p.Different == 0 || existing == online.Keep:
		return nil
	case existing == online.Fail:
		return fmt.Errorf("the cluster has %s with another value or with a lease, such as %s; %w", risk.Amount(p.Different, "key"), p.example, ErrExists)
	}
	return risk.Check(risk.New(risk.Yes, false, "the values of live keys are lost (changed: %d, such as %s); --existing keep spares them", p.Different, p.example))
}

// Result is what an import has done, also after an error.
type Result struct {
	// These count the records. The cluster had those that are Unchanged, and another value for those that are Kept.
	// A write of the Ambiguous ones has had no answer, and may still be applied.
	Written, Unchanged, Kept, Ambiguous int64
	// Revision is that of the last write, or 0.
	Revision int64
	// Runs are the records that these count, in key order. Nothing of any other was written.
	Runs []Run
}

// Run is consecutive records of a source.
type Run struct {
	First, Last []byte
	Keys        int64
	Ambiguous   bool
}

// Write writes the records that the cluster lacks. A key that is different, even one that appears meanwhile, is
// overwritten only with online.Overwrite, for which the caller needs consent, and ends the import with online.Fail.
// When ctx ends, Write waits for the answers to the writes in flight.
func (i *Import) Write(ctx context.Context, existing online.Existing, progress func(float64)) (Result, error) {
	var t tally
	err := i.source.inWindow(ctx, func(ctx context.Context, b *batch) error {
		w := batchWriter{Import: i, batch: b, existing: existing}
		return w.write(ctx)
	}, func(b *batch) {
		t.add(b)
		progress(float64(t.Written+t.Unchanged+t.Kept) / float64(i.source.Keys))
	})
	return t.Result, err
}

// tally makes a result of the batches, in key order.
type tally struct {
	Result
	// inRun means that the last record belongs to the last run.
	inRun bool
}

func (t *tally) add(b *batch) {
	t.Revision = max(t.Revision, b.revision)
	for _, e := range b.entries {
		switch e.outcome {
		case written:
			t.Written++
		case unchanged:
			t.Unchanged++
		case ambiguous:
			t.Ambiguous++
		case different:
			t.Kept++
		default:
			t.inRun = false
			continue
		}
		if isAmbiguous := e.outcome == ambiguous; !t.inRun || t.Runs[len(t.Runs)-1].Ambiguous != isAmbiguous {
			t.Runs = append(t.Runs, Run{First: bytes.Clone(e.Key), Ambiguous: isAmbiguous})
			t.inRun = true
		}
		run := &t.Runs[len(t.Runs)-1]
		run.Last = append(run.Last[:0], e.Key...)
		run.Keys++
	}
}
