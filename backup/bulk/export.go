package bulk

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"golang.org/x/sync/errgroup"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/records"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
)

const (
	// A page aims at pageBytes, judging by the page before it, and one above maxPageBytes is read again with fewer keys.
	// Pages are large because etcd counts all remaining keys for each.
	firstPageKeys, pageBytes, maxPageBytes = 16, 4 << 20, 16 << 20
	// rowBytes is about what a row takes beside its key and value.
	rowBytes = 64
	// flushBytes of lines are written at once.
	flushBytes = 256 << 10
)

// ErrOvertaken means that compactions have removed a value of the export's revision before it could be read.
var ErrOvertaken = errors.New("keys were changed and their history was compacted before the export could read them; run it again")

// Exported describes an export.
type Exported struct {
	// Leased counts the keys that have a lease, which a record lacks.
	Revision, Keys, Leased int64
}

// lineWriter writes rows as JSON Lines.
type lineWriter struct {
	Exported
	out   io.Writer
	lines []byte
}

func (w *lineWriter) add(r row) error {
	if w.Keys++; r.leased {
		w.Leased++
	}
	if w.lines = records.AppendLine(w.lines, r.key, r.value); len(w.lines) < flushBytes {
		return nil
	}
	return w.flush()
}

func (w *lineWriter) flush() error {
	_, err := w.out.Write(w.lines)
	w.lines = w.lines[:0]
	return err
}

// ExportSaved writes the keys with a prefix that a snapshot or a backup has, in key order.
func ExportSaved(ctx context.Context, saved *backup.Restore, prefix []byte, out io.Writer) (Exported, error) {
	w := &lineWriter{Exported: Exported{Revision: saved.Meta.Revision}, out: out}
	err := saved.LiveKeys(ctx, func(v *mvcc.Version, _ int64) error {
		if !bytes.HasPrefix(v.Key, prefix) {
			return nil
		}
		return w.add(row{key: v.Key, value: v.Value, leased: v.Lease != 0})
	})
	if err == nil {
		err = w.flush()
	}
	return w.Exported, err
}

// ExportOptions configure Export.
type ExportOptions struct {
	// Prefix is empty for all keys, and Revision 0 for the newest.
	Prefix   []byte
	Revision int64
	// Space holds the values that are overwritten or deleted during the export.
	Space scratch.Space
	// Progress is told how many of the keys are written.
	Progress func(keys, total int64)
}

// Export writes the keys with a prefix as they were at one revision, in key order.
//
// It reads pages at that revision. Once that is compacted, it reads at newer ones, and takes the keys that have changed
// since from a watch. Either way it gets only rows of its revision, so their number proves that it has them all.
func (c Cluster) Export(ctx context.Context, opts ExportOptions, out io.Writer) (Exported, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	pages := &pager{
		cluster: c, revision: opts.Revision, limit: firstPageKeys,
		next: []byte(cmp.Or(string(opts.Prefix), "\x00")), end: []byte(clientv3.GetPrefixRangeEnd(string(opts.Prefix))),
	}
	// The watch begins first, so that no compaction can come between the first page and its start.
	changed := watchDisplaced(ctx, c, pages.next, pages.end, opts)
	defer changed.close()
	first, err := pages.read(ctx)
	if err != nil {
		return Exported{}, err
	}
	changed.collect(first.revision)
	w := &lineWriter{Exported: Exported{Revision: first.revision}, out: out}
	ahead := make(chan page, 1)
	ahead <- first
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.Go(func() error { return pages.readRest(ctx, ahead) })
	tasks.Go(func() error {
		for p := range ahead {
			if err := changed.revert(ctx, p, w.add); err != nil {
				return err
			}
			opts.Progress(w.Keys, first.count)
		}
		return nil
	})
	if err := tasks.Wait(); err != nil {
		return w.Exported, err
	}
	if w.Keys != first.count {
		return w.Exported, fmt.Errorf("%w (it has %d of %d keys)", ErrOvertaken, w.Keys, first.count)
	}
	return w.Exported, w.flush()
}

// pager reads the pages of a span. The revision of a page is the one at which it was read.
type pager struct {
	cluster Cluster
	// next is nil after the last page.
	next, end []byte
	// revision is 0 for the newest.
	revision, limit int64
}

// readRest sends the remaining pages, and then closes the channel. It moves to the newest revision when its own is compacted.
func (p *pager) readRest(ctx context.Context, pages chan<- page) error {
	defer close(pages)
	for p.next != nil {
		found, err := p.read(ctx)
		if p.revision != 0 && rpctypes.Error(err) == rpctypes.ErrCompacted {
			p.revision = 0
			continue
		} else if err != nil {
			return err
		}
		select {
		case pages <- found:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

func (p *pager) read(ctx context.Context) (page, error) {
	found, err := p.cluster.readPage(ctx, &pb.RangeRequest{Key: p.next, RangeEnd: p.end, Revision: p.revision, Limit: p.limit}, maxPageBytes)
	if p.limit > 1 && tenancy.ExceedsLimits(err) {
		p.limit = max(p.limit/8, 1)
		return p.read(ctx)
	} else if err != nil {
		return page{}, err
	}
	p.revision = cmp.Or(p.revision, found.revision)
	found.revision, p.next = p.revision, nil
	if !found.more {
		return found, nil
	} else if len(found.rows) == 0 {
		return page{}, errMalformed
	}
	var size int64
	for _, r := range found.rows {
		size += int64(len(r.key) + len(r.value) + rowBytes)
	}
	p.next = successor(found.rows[len(found.rows)-1].key)
	p.limit = max(min(int64(len(found.rows))*pageBytes/size, 4*p.limit), 1)
	return found, nil
}
