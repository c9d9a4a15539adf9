package bulk

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/proto/adminpb"
)

// split starts a range at, before or ahead of the keys just written, or halves one.
func (r *run) split() {
	p := r.drawPlace()
	if r.chance(25) {
		ranges, i := r.locate(p.key())
		r.requestSplit(&adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_RangeId{RangeId: ranges[i].Desc.RangeId}})
		return
	}
	key := p.table.key(p.n + between(r.rng, -1, 1)*r.drawWidth())
	r.splitAt(key[:len(key)-r.rng.IntN(3)])
}

func (r *run) splitAt(key []byte) {
	r.requestSplit(&adminpb.SplitRangeRequest{At: &adminpb.SplitRangeRequest_Key{Key: r.stored(key)}})
}

func (r *run) requestSplit(request *adminpb.SplitRangeRequest) {
	r.note("split %v", request)
	r.retry(func(ctx context.Context) error {
		_, err := r.admin().SplitRange(ctx, request)
		switch code := status.Code(err); {
		case code == codes.OK:
			r.stats.Splits++
		case code == codes.AlreadyExists, code == codes.FailedPrecondition && request.GetRangeId() != 0:
			return nil // the key is a boundary, or the range has too few keys to halve
		}
		return err
	})
}

// merge joins a range with a neighbour.
func (r *run) merge() {
	key := r.drawPlace().key()
	ranges, i := r.locate(key)
	if len(ranges) == 1 {
		r.splitAt(key)
		ranges, i = r.locate(key)
	}
	i = max(0, min(i-r.rng.IntN(2), len(ranges)-2))
	r.note("merge at %q", ranges[i+1].Desc.Start)
	request := &adminpb.MergeRangeRequest{RangeId: ranges[i].Desc.RangeId, RightRangeId: ranges[i+1].Desc.RangeId}
	r.retry(func(ctx context.Context) error {
		progress, err := r.admin().MergeRange(ctx, request)
		request.Poll = progress.GetState() == adminpb.JobProgress_STATE_RUNNING
		if err == nil && progress.State != adminpb.JobProgress_STATE_DONE {
			return fmt.Errorf("merge %v: %v", request, progress)
		}
		return err
	})
	r.stats.Merges++
}

// locate returns all ranges, and the index of the one with a key.
func (r *run) locate(key []byte) (ranges []*adminpb.RangeInfo, i int) {
	r.retry(func(ctx context.Context) error {
		list, err := r.admin().ListRanges(ctx, &adminpb.ListRangesRequest{})
		ranges = list.GetRanges()
		return err
	})
	for i+1 < len(ranges) && bytes.Compare(ranges[i+1].Desc.Start, r.stored(key)) <= 0 {
		i++
	}
	return ranges, i
}

// admin draws no member, because the number of retries must not affect the seed's later requests.
func (r *run) admin() adminpb.AdminClient { return adminpb.NewAdminClient(r.members[0].conn) }

// retry repeats an administrative step until it succeeds, since a range may be busy or catching up.
func (r *run) retry(step func(context.Context) error) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), timeout)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for err := step(ctx); err != nil; err = step(ctx) {
		select {
		case <-tick.C:
		case <-ctx.Done():
			r.t.Fatalf("no success within %v: %v", timeout, err)
		}
	}
}
