package online

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/scratch"
)

const (
	// objectsInFlight share a sync, although each has its own revision.
	objectsInFlight = 32
	// settleTime lets Kubernetes' caches see a wave. It is taken at most maxSettles times.
	settleTime = 500 * time.Millisecond
	maxSettles = 8
	// supplantAttempts bounds the race with a controller that replaces its object whenever that is deleted.
	supplantAttempts = 4
)

// waves has the steps of Kubernetes' objects in the order of their places.
type waves struct {
	objects  *graph
	sorter   *scratch.Sorter
	settles  map[uint32]bool
	key, row []byte
}

// The sorter's key is a wave, a head and whether the object follows it, and then the step's key.
const placeBytes = 4 + 4 + 1

func (v *waves) add(s *Step) error {
	p := v.objects.placeOf(s.object.node)
	v.settles[p.wave] = v.settles[p.wave] || p.settles
	v.key = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(v.key[:0], p.wave), uint32(p.head))
	v.key, v.row = append(append(v.key, bit(p.head != s.object.node)), s.Key...), s.appendRow(v.row[:0])
	return v.sorter.Add(v.key, v.row)
}

// writeObjects gives each object its own revision. That is its resourceVersion, after which a watcher of the API
// server resumes, so a watcher would miss other objects with the same one.
func (w *Rewriter) writeObjects(ctx context.Context, v *waves) error {
	var (
		current     place
		headWritten chan struct{}
		settled     int
	)
	writes, writeCtx := newWrites(ctx)
	err := v.sorter.Each(func(key, row []byte) error {
		s := stepOf(bytes.Clone(key[placeBytes:]), bytes.Clone(row))
		p := v.objects.placeOf(s.object.node)
		if p.wave != current.wave {
			if err := writes.Wait(); err != nil {
				return err
			}
			writes, writeCtx = newWrites(ctx)
			if v.settles[p.wave] && settled < maxSettles {
				settled++
				background.Sleep(ctx, settleTime)
			}
		}
		var after, written chan struct{}
		if p.head == s.object.node {
			written = make(chan struct{})
			headWritten = written
		} else if p.head == current.head {
			after = headWritten
		} else {
			headWritten = nil // The head was left out.
		}
		current = p
		ctx := writeCtx
		writes.Go(func() error {
			if after != nil {
				background.WaitFor(ctx, after)
			}
			err := w.writeObject(ctx, s)
			if written != nil && err == nil {
				close(written)
			}
			return err
		})
		return ctx.Err()
	})
	if failed := writes.Wait(); failed != nil {
		return failed
	}
	return err
}

func newWrites(ctx context.Context) (*errgroup.Group, context.Context) {
	writes, ctx := errgroup.WithContext(ctx)
	writes.SetLimit(objectsInFlight)
	return writes, ctx
}

// writeObject carries out one step. An object with another UID is deleted first, so that Kubernetes collects
// its dependents. If a controller keeps replacing it, it is overwritten.
func (w *Rewriter) writeObject(ctx context.Context, s Step) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return err
	}
	defer w.advance(1)
	w.orphans.expectBeside(&s)
	var standIn []byte
	for attempt := 1; ; attempt++ {
		if s.object.supplants && attempt < supplantAttempts {
			deleted, err := w.transact(ctx, []Step{{Action: ActionDelete, Key: s.Key, Seen: s.Seen, object: s.object}})
			if err != nil {
				return err
			} else if deleted[0] {
				s.Seen, s.object.standIn = 0, 0
			}
		}
		conflicts, err := w.commit(ctx, []Step{s})
		if err != nil || len(conflicts) == 0 {
			if s.object.standIn != 0 {
				w.orphans.overwrote(standIn, s.Value)
			}
			return err
		}
		found, _, err := w.get(ctx, s.Key)
		s.object.standIn = 0
		switch {
		case err != nil:
			return err
		case s.Action == ActionDelete && (found == nil || kube.IsBeingDeleted(found.Value)): // The garbage collector was quicker.
			w.tally(ActionDelete, s.Key)
			return nil
		case attempt == 2*supplantAttempts:
		case found == nil && (s.Action == ActionCreate || s.object.supplants || s.object.isEnding):
			s.Seen, s.object.supplants = 0, false
			continue
		case s.object.isEnding && kube.IsBeingDeleted(found.Value):
			s.Seen = found.ModRevision
			continue
		case w.isStandIn(found, &s):
			if standIn == nil {
				w.result.StandIns++
			}
			s.Seen, s.object.supplants, s.object.standIn, standIn = found.ModRevision, true, found.CreateRevision, found.Value
			continue
		}
		w.objectConflict(s.Key)
		return nil
	}
}

// objectConflict leaves out an object, unless a later plan writes it.
func (w *Rewriter) objectConflict(key []byte) {
	if w.conflicts == nil {
		w.conflicts = map[string]bool{}
	}
	if !w.conflicts[string(key)] {
		w.tally(Conflict, key)
	}
	w.conflicts[string(key)] = true
}

// isStandIn reports whether a controller has made an object in place of a step's, because the writer has brought
// back its namespace or its owner, or has deleted an earlier stand-in.
// A namespace gets a default ServiceAccount in this way, and a StatefulSet its Pods.
func (w *Rewriter) isStandIn(found *mvccpb.KeyValue, s *Step) bool {
	isNew := w.result.First != 0 && found.GetCreateRevision() >= w.result.First
	isProvoked := w.followsWrites || s.object.supplants || w.plan.objects.dependsOnOthers(s.object.node)
	return isNew && isProvoked && s.Action != ActionDelete && kube.IsStandIn(found.Value, s.Value)
}
