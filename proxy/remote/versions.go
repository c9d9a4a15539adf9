package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/proto/rangewire"
)

// ErrSourceLost means that a node stopped sending the versions that it had pinned. A new pin asks
// another replica.
var ErrSourceLost = errors.New("a node stopped sending its data")

// LocalPin pins versions of pieces that have a replica on this node.
type LocalPin func(rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error)

// PinVersions pins the versions of pieces, each on one node that has it. The pieces ascend, and so do the
// keys that are visited. The pins end with ctx at the latest.
func (r *Ranges) PinVersions(ctx context.Context, local LocalPin, rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error) {
	byNode := make(map[uint64][]rangepb.Piece)
	for _, p := range pieces {
		node := r.cfg.NodeID
		if !r.IsHere(p.RangeID) {
			nodes := r.nodes(p.RangeID, false)
			if len(nodes) == 0 {
				return nil, gone(p.RangeID)
			}
			node = nodes[0]
		}
		byNode[node] = append(byNode[node], p)
	}
	var all pins
	for _, node := range slices.Sorted(maps.Keys(byNode)) {
		var pinned mvcc.PinnedVersions
		var err error
		if node == r.cfg.NodeID {
			pinned, err = local(rev, compacted, byNode[node])
		} else {
			pinned, err = r.pinOn(ctx, node, rev, compacted, byNode[node])
		}
		if err != nil {
			return nil, errors.Join(err, all.Close())
		}
		all = append(all, pinned)
	}
	return all, nil
}

// pins are the pinned versions of several nodes.
type pins []mvcc.PinnedVersions

func (all pins) DiskBytes() (sum int64) {
	for _, p := range all {
		sum += p.DiskBytes()
	}
	return sum
}

// Each merges the rows of all nodes in the engine's order.
func (all pins) Each(visit func(key, row []byte) error) error {
	switch len(all) {
	case 0:
		return nil
	case 1:
		return all[0].Each(visit)
	}
	left, right := all[:len(all)/2], all[len(all)/2:]
	var rightErr error
	next, stop := iter.Pull2(func(yield func(key, row []byte) bool) {
		rightErr = right.Each(func(key, row []byte) error {
			if !yield(key, row) {
				return context.Canceled
			}
			return nil
		})
	})
	defer stop()
	rightKey, rightRow, more := next()
	// passRight visits the right rows below a key, or with nil all.
	passRight := func(below []byte) error {
		for ; more && (below == nil || bytes.Compare(rightKey, below) < 0); rightKey, rightRow, more = next() {
			if err := visit(rightKey, rightRow); err != nil {
				return err
			}
		}
		return rightErr
	}
	err := left.Each(func(key, row []byte) error {
		if err := passRight(key); err != nil {
			return err
		}
		return visit(key, row)
	})
	if err != nil {
		return err
	}
	return passRight(nil)
}

func (all pins) Close() (err error) {
	for _, p := range all {
		err = errors.Join(err, p.Close())
	}
	return err
}

// remotePin is an open Versions stream.
type remotePin struct {
	r         *Ranges
	node      uint64
	pieces    []rangepb.Piece
	stream    rangepb.Ranges_VersionsClient
	cancel    context.CancelFunc
	diskBytes int64
}

func (r *Ranges) pinOn(ctx context.Context, node uint64, rev, compacted int64, pieces []rangepb.Piece) (mvcc.PinnedVersions, error) {
	p := &remotePin{r: r, node: node, pieces: pieces}
	ctx, p.cancel = context.WithCancel(ctx)
	m := &rangepb.VersionsRequest{ClusterId: r.cfg.ClusterID, Revision: rev, Compacted: compacted}
	for i := range pieces {
		m.Pieces = append(m.Pieces, rangewire.PieceRefOf(&pieces[i]))
	}
	err := p.open(ctx, m)
	if err == nil {
		return p, nil
	}
	p.cancel()
	if errors.Is(err, mvcc.ErrCompacted) {
		return nil, err
	}
	p.passOver()
	return nil, failed(rangepb.Unresolved, pieces[0].RangeID, err)
}

func (p *remotePin) open(ctx context.Context, m *rangepb.VersionsRequest) error {
	defer time.AfterFunc(p.r.cfg.ReadTimeout, p.cancel).Stop()
	conn, err := p.r.cfg.Conn(p.node) // A Peer has no server streams.
	if err != nil {
		return err
	}
	if p.stream, err = rangepb.NewRangesClient(conn).Versions(ctx, m); err != nil {
		return err
	}
	first, err := p.receive()
	p.diskBytes = max(first.GetDiskBytes(), 0)
	return err
}

func (p *remotePin) receive() (*rangepb.VersionsResponse, error) {
	// The node may skip much compacted garbage between two responses.
	defer time.AfterFunc(10*p.r.cfg.ReadTimeout, p.cancel).Stop()
	m, err := p.stream.Recv()
	switch {
	case err != nil:
		return nil, err
	case len(m.GetRows())%2 != 0:
		return nil, fmt.Errorf("%w: a version without a value", rangewire.ErrMalformed)
	}
	return m, rangewire.ErrorOf(m.GetFailure())
}

func (p *remotePin) passOver() {
	for _, piece := range p.pieces {
		p.r.passOver(piece.RangeID, p.node)
	}
}

func (p *remotePin) DiskBytes() int64 { return p.diskBytes }

func (p *remotePin) Each(visit func(key, row []byte) error) error {
	for {
		m, err := p.receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			p.passOver()
			return fmt.Errorf("%w: node %s: %v", ErrSourceLost, placementpb.NodeID(p.node), err)
		}
		for pair := range slices.Chunk(m.GetRows(), 2) {
			if err := visit(pair[0], pair[1]); err != nil {
				return err
			}
		}
	}
}

func (p *remotePin) Close() error {
	p.cancel()
	return nil
}
