package follow

import (
	"fmt"
	"slices"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
)

// pageKeys bounds a page of the follower's keys, and so what a scan reads ahead.
const pageKeys = 4096

// localKeys reads the follower's live keys in order, a page at a time.
type localKeys struct {
	task      *background.Task
	cluster   LoadCluster
	revision  int64
	pageBytes int

	page []*mvccpb.KeyValue
	// next is the start of the next page, and nil after the last one.
	next []byte
}

// peek returns the first key that was not popped, or nil at the end.
func (l *localKeys) peek() (*mvccpb.KeyValue, error) {
	if len(l.page) == 0 && l.next != nil {
		if err := l.read(); err != nil {
			return nil, err
		}
	}
	if len(l.page) == 0 {
		return nil, nil
	}
	return l.page[0], nil
}

func (l *localKeys) pop() { l.page = l.page[1:] }

func (l *localKeys) read() error {
	// After an error the function may still be running, so it does not touch l.
	start, want, pageBytes := l.next, l.revision, l.pageBytes
	var page []*mvccpb.KeyValue
	var next []byte
	err := l.cluster.View(l.task, []mvcc.Access{{Start: start}}, func(revision int64, v mvcc.View) error {
		if revision != want {
			return fmt.Errorf("%w: the revision changed from %d to %d during a load", ErrDeposed, want, revision)
		}
		page, next = nil, nil
		size := 0
		return v.Scan(start, nil, mvcc.ScanOptions{Limit: pageKeys, Plain: true}, func(kv *mvccpb.KeyValue) (bool, error) {
			page, size = append(page, kv), size+len(kv.Key)+len(kv.Value)+versionWeight
			if size >= pageBytes || len(page) == pageKeys {
				next = slices.Concat(kv.Key, []byte{0})
			}
			return next == nil, nil
		})
	})
	if err == nil {
		l.page, l.next = page, next
	}
	return err
}
