package online

import (
	"bytes"
	"cmp"
	"context"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/tenancy"
)

// orphans says where the objects are that controllers have made during a plan, and that nobody would remove in favour
// of the originals. Those are the dependents of overwritten stand-ins, since the garbage collector has seen no delete
// of their owner.
type orphans struct {
	// standIns has the UIDs of the overwritten objects, and originals those of the objects in their place.
	standIns, originals map[string]bool
	// folders has the keys of the originals' dependents, each up to its last slash and without that.
	folders map[string]bool
}

func newOrphans() orphans {
	return orphans{map[string]bool{}, map[string]bool{}, map[string]bool{}}
}

func (o *orphans) overwrote(standIn, original []byte) {
	made, _ := kube.Recognize(standIn)
	old, _ := kube.Recognize(original)
	o.standIns[made.UID], o.originals[old.UID] = true, true
}

// expectBeside notes the resource and the namespace of a step's object, if one of its owners had an overwritten stand-in.
func (o *orphans) expectBeside(s *Step) {
	slash := bytes.LastIndexByte(s.Key, '/')
	if slash < 0 || len(o.originals) == 0 {
		return
	}
	object, _ := kube.Recognize(s.Value)
	if slices.ContainsFunc(object.Owners, among(o.originals)) {
		o.folders[string(s.Key[:slash])] = true
	}
}

// includes reports whether a value is one of the orphans.
func (o *orphans) includes(value []byte) bool {
	object, _ := kube.Recognize(value)
	return len(object.Owners) > 0 && len(slices.DeleteFunc(object.Owners, among(o.standIns))) == 0
}

func among(uids map[string]bool) func(kube.Owner) bool {
	return func(owner kube.Owner) bool { return uids[owner.UID] }
}

// deleteOrphans deletes those that were created since the first write.
func (w *Rewriter) deleteOrphans(ctx context.Context) error {
	first := w.result.First
	for folder := range w.orphans.folders {
		deletes, deleteCtx := newWrites(ctx)
		_, err := tenancy.NewListing([]byte(folder+"/"), func(from []byte, limit int64) (*pb.RangeResponse, error) {
			w.mu.Lock()
			defer w.mu.Unlock()
			page, _, err := retryCall(deleteCtx, w, true, w.KV.Range, &pb.RangeRequest{Key: from, RangeEnd: []byte(folder + "0"), Limit: limit})
			return page, err
		}).Seek(nil, func(kv *mvccpb.KeyValue) error {
			if kv.CreateRevision >= first && w.orphans.includes(kv.Value) {
				deletes.Go(func() error {
					w.mu.Lock()
					defer w.mu.Unlock()
					_, err := w.transact(deleteCtx, []Step{{Action: ActionDelete, Key: kv.Key, object: objectMark{standIn: kv.CreateRevision}}})
					return err
				})
			}
			return nil
		})
		if err = cmp.Or(deletes.Wait(), err); err != nil {
			return err
		}
	}
	return nil
}
