package past

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/kube"
)

const (
	// A controller has ended its pass over a namespace once it has deleted nothing for quietTime.
	quietTime = 2 * time.Second
	// quietPatience bounds the wait for that.
	quietPatience = 2 * time.Minute
)

// ErrStillDeleting means that an undo is written, but that Kubernetes goes on deleting the objects.
var ErrStillDeleting = errors.New("objects are still being deleted; stop kube-controller-manager or wait until it is done, and run the command again")

// repair is a second plan. A controller that was emptying a namespace or a definition finishes its pass although
// an undo has stopped the deletion, and so deletes some of what has come back.
type repair struct {
	// after is the revision of the first plan, and keys are those that the controllers were deleting.
	after int64
	keys  Keys
}

// add takes a key that an undo changes, if it is a namespace or a definition that is being deleted.
func (r *repair) add(key, present []byte) {
	o, _ := kube.Recognize(present)
	if !o.Deleting {
		return
	}
	switch root, _ := kube.RootOf(key, &o); {
	case o.IsNamespace():
		r.keys.Selectors = append(r.keys.Selectors, Namespace{root, o.Name})
	case o.IsDefinition():
		plural, group, _ := strings.Cut(o.Name, ".")
		r.keys.Selectors = append(r.keys.Selectors, List(bytes.Clone(key)), Prefix(string(root)+group+"/"+plural+"/"))
	}
}

// covers reports whether a deletion has reached a key since the first plan. Another controller may have replaced the
// object by now. The deletion ends by removing the finalizers of the namespace or the definition.
func (r *repair) covers(k *keyStates) bool {
	if !r.keys.Includes(k.key) {
		return false
	}
	if k.deletedLater && (k.present == nil || kube.IsStandIn(k.present.Value, cmp.Or(k.beforeDeletion, k.earlier).GetValue())) {
		return true
	}
	o, _ := kube.Recognize(k.present.GetValue())
	return k.present.GetModRevision() > r.after && (o.Deleting || o.IsNamespace() || o.IsDefinition())
}

// writeRepair waits for the controllers, and brings back what they have deleted. Errors: ErrStillDeleting.
func (u *Undo) writeRepair(ctx context.Context, w *online.Rewriter, done online.RewriteResult) (online.RewriteResult, error) {
	u.s.cfg.Warn("A deletion was still going on. Waiting until Kubernetes has stopped, to bring back what it deletes meanwhile.")
	later, err := u.s.awaitQuiet(ctx, u.repair.keys)
	if err != nil {
		return done, err
	}
	second, err := later.plan(ctx, u.opts, &u.repair)
	if err != nil {
		return done, err
	}
	defer second.Close()
	return w.Write(ctx, second.Rewrite, online.SparesNone)
}

// awaitQuiet returns the source at a moment when none of some keys has been deleted for a while.
func (s *Source) awaitQuiet(ctx context.Context, keys Keys) (*Source, error) {
	last, err := s.later(ctx)
	for waited := time.Duration(0); err == nil; waited += quietTime {
		if waited >= quietPatience {
			return nil, fmt.Errorf("after %v, %w", quietPatience, ErrStillDeleting)
		}
		background.Sleep(ctx, quietTime)
		after := last.Revision()
		if last, err = s.later(ctx); err != nil {
			break
		}
		err := last.watch(ctx, ChangesOptions{After: after, UpTo: last.Revision()}, func(c Change) error {
			if keys.Includes(c.Key) && c.IsDeletion() {
				return errEnough
			}
			return nil
		})
		if !errors.Is(err, errEnough) {
			return last, err
		}
	}
	return nil, err
}
