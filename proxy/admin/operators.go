package admin

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/capacity/diskspace"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proto/rangepb"
)

// This file has what operators may see: the state of the cluster, without any key or value.

const (
	// hiddenKey stands for any key.
	hiddenKey = "(hidden)"
	// hiddenError stands for an error from the storage, a backup or a source, which may quote a key.
	hiddenError = "(an error that only root may read)"
)

// checkViewer admits root and operators, and reports whether the caller must see no key.
func checkViewer(ctx context.Context, access Access) (hideKeys bool, _ error) {
	if access.IsOperator(ctx) {
		return true, nil
	}
	return false, access.CheckRoot(ctx)
}

// withoutBounds returns a descriptor that tells only whether the range is the first or the last.
func withoutBounds(d *rangepb.RangeDescriptor) *rangepb.RangeDescriptor {
	d = proto.CloneOf(d)
	for _, bound := range []*[]byte{&d.Start, &d.End} {
		if len(*bound) > 0 {
			*bound = []byte(hiddenKey)
		}
	}
	return d
}

// hideKeys replaces the bounds of the view's ranges, and its errors that may quote a key.
func (v *clusterView) hideKeys() {
	v.ranges = slices.Clone(v.ranges)
	v.rulesOfHidden = make(map[uint64]*placementpb.Rule, len(v.ranges))
	for i, d := range v.ranges {
		v.rulesOfHidden[d.RangeId] = v.nodes.Rules().For(d.Start)
		v.ranges[i] = withoutBounds(d)
	}
	hide := func(text *string) {
		if *text != "" {
			*text = hiddenError
		}
	}
	hideOfFollower := func(st *adminpb.FollowStatus) *adminpb.FollowStatus {
		st = proto.CloneOf(st)
		if hide(&st.Error); st.Promotion != nil {
			hide(&st.Promotion.Error)
		}
		return st
	}
	if v.backup != nil {
		hide(&v.backup.Error)
	}
	if v.follow != nil {
		v.follow = hideOfFollower(v.follow)
	}
	for _, m := range v.moves {
		m.Status = hideOfFollower(m.Status)
	}
	v.planner = proto.CloneOf(v.planner)
	for _, store := range v.planner.GetStores() {
		if store.UnfitReason == "snapshots-fail" && !diskspace.IsSnapshotTooLarge(store.Unfit) {
			store.Unfit = "snapshots fail with " + hiddenError
		}
	}
}

// hideTopKeys replaces the prefixes and the keys with one entry for all of them.
func hideTopKeys(resp *adminpb.TopResponse) {
	if len(resp.Keys)+len(resp.Prefixes) > 0 {
		all := []*adminpb.TopEntry{{Key: []byte(hiddenKey), Traffic: resp.Total}}
		resp.Prefixes, resp.Keys = all, all
	}
}
