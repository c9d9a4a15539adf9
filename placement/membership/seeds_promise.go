package membership

import (
	"cmp"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file is the acceptor of the Paxos instance that chooses the founders.

// promiseFormat is the version of a stored promise.
const promiseFormat = 1

var (
	promiseRows = durable.Rows{Format: promiseFormat}
	promiseKey  = []byte("promise")
)

// EncodePromise returns the stored form of a promise.
func EncodePromise(p *placementpb.JoinPromise) ([]byte, error) {
	row, err := proto.MarshalOptions{}.MarshalAppend(promiseRows.Begin(nil), p)
	return promiseRows.Seal(row, 0, promiseKey), err
}

// DecodePromise reverses EncodePromise.
func DecodePromise(row []byte) (*placementpb.JoinPromise, error) {
	payload, err := promiseRows.Open("promise of --join", promiseKey, row)
	if err != nil {
		return nil, err
	}
	p := &placementpb.JoinPromise{}
	return p, proto.Unmarshal(payload, p)
}

// compareBallots orders ballots, with nil as the lowest.
func compareBallots(a, b *placementpb.JoinBallot) int {
	return cmp.Or(cmp.Compare(a.GetRound(), b.GetRound()), cmp.Compare(a.GetNodeId(), b.GetNodeId()))
}

// promiseLocked promises the candidate to a ballot and accepts its proposal, if there is one. It does
// neither if a higher ballot has its promise. The result is on disk before anybody sees it.
func (c *Candidate) promiseLocked(ballot *placementpb.JoinBallot, proposal *placementpb.Founding) error {
	before := c.mu.promise
	if order := compareBallots(ballot, before.Promised); order < 0 || order == 0 && proposal == nil {
		return nil
	}
	next := &placementpb.JoinPromise{Node: c.cfg.Self, Promised: ballot, Accepted: before.Accepted, Proposal: before.Proposal}
	if proposal != nil {
		next.Accepted, next.Proposal = ballot, proposal
	}
	if err := c.cfg.StorePromise(next); err != nil {
		return fmt.Errorf("it cannot write to its data directory: %w", err)
	}
	c.mu.promise = next
	return nil
}
