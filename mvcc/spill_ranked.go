package mvcc

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
)

// errCannotBorrow means that a ranking has no memory, so its rows must be sorted in the Spill.
var errCannotBorrow = errors.New("mvcc: no memory for a ranking")

// borrower is the Holder of a ranking whose response spills.
type borrower struct {
	env   Env
	bytes int64
}

func (b *borrower) Pacer() Pacer { return pacerOf(b.env.Response) }

func (b *borrower) Hold(kv *mvccpb.KeyValue) error {
	n := int64(rowMemory(kv))
	if !b.env.Spill.Borrow(n) {
		return errCannotBorrow
	}
	b.bytes += n
	return nil
}

// addRanked fills the response with the winners of a ranking. After errCannotBorrow, it is unchanged.
func (s *spilledRange) addRanked(v View, p rangePlan) error {
	memory := &borrower{env: s.env}
	defer func() { s.env.Spill.Repay(memory.bytes) }()
	p.response = memory
	piece, err := p.readRanked(v)
	if err != nil {
		return err
	}
	if slices.ContainsFunc(piece.Kvs, p.filtersLater) {
		return errFilteredLater
	}
	for _, kv := range piece.Kvs {
		if err := s.add(kv); err != nil {
			return err
		}
	}
	s.resp.Count = piece.Count
	s.resp.More = piece.more
	return s.values.flush()
}

// lateBatchBytes bounds the memory of the keys whose values one scan reads.
const lateBatchBytes = 256 << 10

// lateValues reads the winners of a sort again with their values, in batches, and appends them to a response.
type lateValues struct {
	view View
	end  []byte
	env  Env
	resp *pb.RangeResponse
	// keys are the batch, in the order of the response.
	keys  [][]byte
	bytes int
}

func (l *lateValues) add(kv *mvccpb.KeyValue) error {
	l.keys = append(l.keys, kv.Key)
	l.bytes += rowMemory(kv)
	if l.bytes < lateBatchBytes {
		return nil
	}
	return l.flush()
}

// flush appends the batch. l may be nil.
func (l *lateValues) flush() error {
	if l == nil || len(l.keys) == 0 {
		return nil
	}
	ascending := slices.SortedFunc(slices.Values(l.keys), bytes.Compare)
	staged, err := l.stage(ascending)
	if err != nil {
		return err
	}
	for _, key := range l.keys {
		i, _ := slices.BinarySearchFunc(ascending, key, bytes.Compare)
		kv := staged.row(staged.index[i])
		if staged.err != nil {
			return staged.err
		}
		l.resp.Kvs, err = l.env.keep(l.resp.Kvs, rangeKvsField, kv)
		if err != nil {
			return err
		}
	}
	l.keys = l.keys[:0]
	l.bytes = 0
	return nil
}

// stage reads ascending keys into the Spill.
func (l *lateValues) stage(keys [][]byte) (*stagedRows, error) {
	staged := &stagedRows{env: l.env}
	opt := ScanOptions{Pacer: pacerOf(l.env.Response), Select: &Selection{Keys: keys}}
	err := l.view.Scan(keys[0], l.end, opt, func(kv *mvccpb.KeyValue) (bool, error) {
		err := pace(opt.Pacer, kv)
		if err == nil && bytes.Equal(kv.Key, keys[len(staged.index)]) {
			err = staged.add(kv)
		}
		return len(staged.index) < len(keys), err
	})
	if err == nil && len(staged.index) < len(keys) {
		err = fmt.Errorf("mvcc: a second scan found %d of %d sorted keys", len(staged.index), len(keys))
	}
	return staged, err
}
