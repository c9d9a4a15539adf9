package remote

import (
	"iter"
	"sync/atomic"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/proxy/watch"
)

// Bounds of a window of previous versions on this node.
const (
	// localReads wait for the disk at once. Each reads at least minLocalShare versions, which repays its goroutine.
	localReads    = 16
	minLocalShare = 4
	// maxLocalBytes ends a window early. Each read in flight may add one value.
	maxLocalBytes = 4 << 20
)

// localVersions reads the first of some versions in parallel, as far as their ranges have a replica here.
// It reads none if they are few, and leaves out those that fail.
func (h *History) localVersions(wanted iter.Seq2[[]byte, int64]) map[watch.KeyAt]*mvccpb.KeyValue {
	type read struct {
		key      []byte
		revision int64
		kv       *mvccpb.KeyValue
		done     bool
	}
	r := h.Feeds.r
	var reads []read
	for key, revision := range wanted {
		if !h.hasPreviousHere(key) {
			break
		}
		reads = append(reads, read{key: key, revision: revision})
	}
	readers := min(len(reads)/minLocalShare, localReads)
	if readers < 2 {
		return nil
	}
	var taken, bytes atomic.Int64
	_ = r.parallel(readers, readers, func(int) error { // Previous meets a failure again, and reports it.
		for bytes.Load() < maxLocalBytes {
			i := int(taken.Add(1)) - 1
			if i >= len(reads) {
				break
			}
			kv, err := h.Here.Previous(reads[i].key, reads[i].revision)
			if err != nil {
				return err
			}
			reads[i].kv = kv
			reads[i].done = true
			bytes.Add(int64(len(kv.GetKey()) + len(kv.GetValue())))
		}
		return nil
	})
	versions := make(map[watch.KeyAt]*mvccpb.KeyValue, len(reads))
	for _, read := range reads {
		if read.done {
			versions[watch.KeyAt{Key: string(read.key), Revision: read.revision}] = read.kv
		}
	}
	return versions
}

func (h *History) hasPreviousHere(key []byte) bool {
	r := h.Feeds.r
	if r.elsewhere.Load() == 0 {
		return true
	}
	d := r.cfg.Lookup(key)
	return d != nil && r.IsHere(d.RangeId)
}
