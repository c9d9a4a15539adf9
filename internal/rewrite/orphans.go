package rewrite

import (
	"bytes"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"github.com/hawser-kv/hawser/internal/kube"
)

// orphanPage is how many objects are read at a time in the search for orphans.
const orphanPage = 500

// orphans says where the dependents of overwritten stand-ins are. The garbage collector leaves these alone,
// because it has seen no delete of their owner. The zero value is empty.
type orphans struct {
	// standIns has the UIDs of the overwritten objects, and originals those of the objects in their place.
	standIns, originals map[string]bool
	// folders has the keys of the originals' dependents, each up to its last slash and without that.
	folders map[string]bool
}

func (o *orphans) overwrote(standIn, original []byte) {
	if o.standIns == nil {
		*o = orphans{map[string]bool{}, map[string]bool{}, map[string]bool{}}
	}
	made, _ := kube.Recognize(standIn)
	old, _ := kube.Recognize(original)
	o.standIns[made.UID], o.originals[old.UID] = true, true
}

// expectBeside notes the resource and the namespace of a step's object, if one of its owners had an overwritten stand-in.
func (o *orphans) expectBeside(s *Step) {
	if slash := bytes.LastIndexByte(s.Key, '/'); len(o.originals) > 0 && slash >= 0 && slices.ContainsFunc(ownersOf(s.Value), among(o.originals)) {
		o.folders[string(s.Key[:slash])] = true
	}
}

func ownersOf(value []byte) []kube.Owner {
	o, _ := kube.Recognize(value)
	return o.Owners
}

func among(uids map[string]bool) func(kube.Owner) bool {
	return func(owner kube.Owner) bool { return uids[owner.UID] }
}

// deleteOrphans deletes the objects that only overwritten stand-ins own.
func (w *Writer) deleteOrphans(ctx context.Context) error {
	for folder := range w.orphans.folders {
		for from, more := []byte(folder+"/"), true; more; {
			w.mu.Lock()
			page, _, err := call(ctx, w, true, w.KV.Range, &pb.RangeRequest{Key: from, RangeEnd: []byte(folder + "0"), Limit: orphanPage})
			w.mu.Unlock()
			if err != nil {
				return err
			}
			deletes, deleteCtx := newWrites(ctx)
			for _, kv := range page.Kvs {
				from = append(bytes.Clone(kv.Key), 0)
				if owners := ownersOf(kv.Value); len(owners) == 0 || len(slices.DeleteFunc(owners, among(w.orphans.standIns))) > 0 {
					continue
				}
				deletes.Go(func() error {
					w.mu.Lock()
					defer w.mu.Unlock()
					_, err := w.transact(deleteCtx, []Step{{Action: Delete, Key: kv.Key, object: objectMark{standIn: kv.CreateRevision}}})
					return err
				})
			}
			if err := deletes.Wait(); err != nil {
				return err
			}
			more = page.More
		}
	}
	return nil
}
