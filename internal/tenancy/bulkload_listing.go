package tenancy

import (
	"bytes"
	"errors"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// A page aims at pageBytes, judging by the page before it.
const firstPageKeys, maxPageKeys, pageBytes = 8, 1024, 1 << 20

// ErrPageTooLarge is the error with which the reader of a Listing asks for a lower limit. A server's own error for that does the same.
var ErrPageTooLarge = errors.New("the page is too large")

// Listing reads existing keys a page at a time, for a merge with other keys that ascend. nil has none.
type Listing struct {
	read  func(from []byte, limit int64) (*pb.RangeResponse, error)
	page  []*mvccpb.KeyValue
	limit int64
	// next is nil after the last page.
	next []byte
}

// NewListing returns the keys from first on. read returns a page of them, from a key on.
func NewListing(first []byte, read func(from []byte, limit int64) (*pb.RangeResponse, error)) *Listing {
	return &Listing{read: read, next: first, limit: firstPageKeys}
}

// Seek visits the remaining keys below one, or with nil all of them. It returns that key, if it exists.
func (l *Listing) Seek(key []byte, visit func(*mvccpb.KeyValue) error) (*mvccpb.KeyValue, error) {
	for l != nil {
		if len(l.page) == 0 && l.next != nil {
			if err := l.readPage(); err != nil {
				return nil, err
			}
		}
		if len(l.page) == 0 || key != nil && bytes.Compare(l.page[0].Key, key) > 0 {
			break
		}
		listed := l.page[0]
		if l.page = l.page[1:]; bytes.Equal(listed.Key, key) {
			return listed, nil
		}
		if err := visit(listed); err != nil {
			return nil, err
		}
	}
	return nil, nil
}

// readPage reads the next page. Its keys may be far larger than those before, so one that is refused is retried with fewer.
func (l *Listing) readPage() error {
	found, err := l.read(l.next, l.limit)
	for l.limit > 1 && (errors.Is(err, ErrPageTooLarge) || ExceedsLimits(err)) {
		l.limit = max(l.limit/4, 1)
		found, err = l.read(l.next, l.limit)
	}
	if err != nil {
		return err
	}
	l.page, l.next = found.Kvs, nil
	if !found.More || len(l.page) == 0 {
		return nil
	}
	l.next = slices.Concat(l.page[len(l.page)-1].Key, []byte{0})
	var size int64
	for _, kv := range l.page {
		size += int64(len(kv.Key) + len(kv.Value))
	}
	l.limit = max(min(int64(len(l.page))*pageBytes/size, 4*l.limit, maxPageKeys), 1)
	return nil
}
