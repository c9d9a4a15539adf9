package past

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/kubeobject"
)

// Outside is what belongs to the Kubernetes objects that a plan brings back, and does not come back with them.
type Outside struct {
	// Notes are sentences about volumes, addresses and the like.
	Notes []string
	// Dependents are the keys of the objects that were deleted with one of them, and are not selected.
	// They existed at the revision Before.
	Dependents [][]byte
	Before     int64
}

// Outside looks beyond the plan's keys. Call it before Write.
func (u *Undo) Outside(ctx context.Context) (Outside, error) {
	o := Outside{Before: max(u.opts.To, u.opts.Deletion.Began-1)}
	for _, root := range slices.Sorted(maps.Keys(u.servers)) {
		notes, err := u.servers[root].outside.Notes(ctx, u.s)
		if err != nil {
			return o, err
		}
		o.Notes = append(o.Notes, notes...)
		dependents, err := u.collected(ctx, u.servers[root], o.Before)
		if kubeobject.IsDenied(err) || errors.Is(err, ErrNotKept) {
			o.Notes = append(o.Notes, fmt.Sprintf("Could not check for deleted dependents outside the selection: the history of %q is not kept, or may not be read.", root))
		} else if err != nil {
			return o, err
		}
		o.Dependents = append(o.Dependents, dependents...)
	}
	return o, nil
}

// collected returns the keys outside the selection whose objects existed at a revision, are absent, and belonged to an
// object without a namespace that comes back, or to one another. Only such an owner has dependents anywhere.
func (u *Undo) collected(ctx context.Context, server *apiServer, before int64) (keys [][]byte, _ error) {
	if len(server.global) == 0 {
		return nil, nil
	}
	var deleted [][]byte
	err := u.s.selecting(Prefix(server.root)).deleted(ctx, before, u.s.Revision())(func(kv *mvccpb.KeyValue) error {
		if !u.s.cfg.Keys.Includes(kv.Key) && server.addressOf(kv.Key).Resource != "events" {
			deleted = append(deleted, bytes.Clone(kv.Key))
		}
		return nil
	})
	if err != nil || len(deleted) == 0 {
		return nil, err
	}
	s, owned := u.s.selecting(List(deleted...)), map[string]kube.Object{}
	err = s.state(ctx, before, &meter{least: quiet}, false)(func(kv *mvccpb.KeyValue) error {
		if o, _ := kube.Recognize(kv.Value); len(o.Owners) > 0 && !o.IsRemade() {
			owned[string(kv.Key)] = o
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	err = s.state(ctx, s.Revision(), &meter{least: quiet}, false)(func(kv *mvccpb.KeyValue) error {
		delete(owned, string(kv.Key))
		return nil
	})
	owners := maps.Clone(server.global)
	for found := -1; found < len(keys); {
		found = len(keys)
		for key, o := range owned {
			if isOwnedBy(&o, owners) {
				owners[o.UID] = true
				keys = append(keys, []byte(key))
				delete(owned, key)
			}
		}
	}
	slices.SortFunc(keys, bytes.Compare)
	return keys, err
}

// selecting returns the same source for other keys.
func (s *Source) selecting(keys Selector) *Source {
	other := *s
	other.cfg.Keys = Keys{Selectors: []Selector{keys}}
	other.cover = other.cfg.Keys.cover()
	return &other
}
