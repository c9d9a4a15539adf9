package bulk

import (
	"context"
	"fmt"
	"math"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/internal/tenancy"
)

// guard is the condition under which entries are put.
type guard int

const (
	// spanVacant holds if no key lies between the first entry and the last. It costs one comparison.
	spanVacant guard = iota
	// keysAbsent is checked for each group of entries by itself.
	keysAbsent
	unguarded
)

// batchWriter writes one batch. A guarded write can be repeated: if an earlier try was applied its guard fails, and the
// next look-up finds the values.
type batchWriter struct {
	*Import
	*batch
	existing online.Existing
}

func (w batchWriter) write(ctx context.Context) error {
	open := slices.Clone(w.entries)
	if w.vacant {
		if err := w.put(ctx, open, spanVacant); err != nil {
			return err
		}
	}
	for open = unsettled(open); len(open) > 0; open = unsettled(open) {
		g, err := w.compare(ctx, open)
		if open = unsettled(open); err == nil && len(open) > 0 {
			err = w.put(ctx, open, g)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// unsettled removes the entries that need no write.
func unsettled(entries []*entry) []*entry { return slices.DeleteFunc(entries, (*entry).isSettled) }

func (e *entry) isSettled() bool { return e.outcome != pending && e.outcome != ambiguous }

// compare settles the entries whose keys exist, and returns the guard for the others.
func (w batchWriter) compare(ctx context.Context, entries []*entry) (guard, error) {
	var conflict error
	vacant, err := w.cluster.lookUp(ctx, entries, func(e *entry, r row) {
		switch {
		case e.matches(r) && e.outcome == ambiguous && r.modRevision > w.start:
			e.outcome, w.revision = written, max(w.revision, r.modRevision)
		case e.matches(r):
			e.outcome = unchanged
		case w.existing == online.Keep:
			e.outcome = different
		case w.existing == online.Fail && conflict == nil:
			conflict = fmt.Errorf("key %s has got another value or a lease during the import; %w", e, ErrExists)
		}
	})
	switch {
	case err != nil:
		return 0, err
	case vacant:
		return spanVacant, nil
	case w.existing == online.Overwrite:
		return unguarded, nil
	}
	return keysAbsent, conflict
}

// put writes entries in one transaction, or in more if the server's limits are lower than the defaults. Those whose
// guard fails stay open.
func (w batchWriter) put(ctx context.Context, entries []*entry, g guard) error {
	response, err := w.send(ctx, entries, pb.KV_Txn_FullMethodName, encodeTxn(entries, g))
	switch {
	case tenancy.ExceedsLimits(err) && len(entries) > 1:
		return inHalves(entries, func(half []*entry) error { return w.put(ctx, half, g) })
	case tenancy.ExceedsLimits(err):
		return w.putAlone(ctx, entries[0])
	case err != nil:
		return err
	}
	result := decodeTxn(response)
	if !result.succeeded {
		return nil
	}
	if g != keysAbsent {
		w.wrote(entries, result.revision)
		return nil
	}
	groups := slices.Collect(slices.Chunk(entries, groupKeys))
	if len(groups) != len(result.responses) {
		return errMalformed
	}
	for i, group := range groups {
		if decodeTxn(result.responses[i]).succeeded {
			w.wrote(group, result.revision)
		}
	}
	return nil
}

// putAlone writes a record that leaves no room for a guard in a request, right after a look-up.
func (w batchWriter) putAlone(ctx context.Context, e *entry) error {
	alone := []*entry{e}
	if _, err := w.compare(ctx, alone); err != nil || e.isSettled() {
		return err
	}
	response, err := w.send(ctx, alone, pb.KV_Put_FullMethodName, &pb.PutRequest{Key: e.Key, Value: e.Value})
	if tenancy.ExceedsLimits(err) {
		return fmt.Errorf("line %d: key %.200q and its value have %d bytes, which is too much for the cluster; raise its --max-request-bytes", e.Line, e.Key, len(e.Key)+len(e.Value))
	} else if err != nil {
		return err
	}
	var put pb.PutResponse
	err = proto.Unmarshal(response, &put)
	w.wrote(alone, put.GetHeader().GetRevision())
	return err
}

func (w batchWriter) wrote(entries []*entry, revision int64) {
	w.revision = max(w.revision, revision)
	for _, e := range entries {
		e.outcome = written
	}
}

// send makes a request that writes entries. The end of ctx cancels no try, because its result would then be ambiguous.
func (w batchWriter) send(ctx context.Context, entries []*entry, method string, request any) (response []byte, _ error) {
	err := w.cluster.patiently(ctx, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.cluster.Timeout)
		defer cancel()
		if response, err = w.cluster.invoke(ctx, method, request, math.MaxInt32); mayBeApplied(err) {
			for _, e := range entries {
				e.outcome = ambiguous
			}
		}
		return err
	})
	return response, err
}

// mayBeApplied reports whether an error is no refusal.
func mayBeApplied(err error) bool {
	code := status.Code(err)
	return tenancy.Unanswered(err) || code == codes.Canceled || code == codes.Unknown || code == codes.Internal
}
