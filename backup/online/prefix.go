package online

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup"
	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/kube"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/internal/tenancy"
	"github.com/hawser-kv/hawser/mvcc"
)

// comparing is the stage in which a restore compares the backup's keys with the cluster's.
const comparing backup.Stage = "comparing"

// Existing says what a restore does with the keys that the cluster has under the prefix.
type Existing string

const (
	// Fail refuses a prefix that has keys.
	Fail Existing = "fail"
	// Keep writes only the keys that are absent.
	Keep Existing = "keep"
	// Overwrite writes all keys of the backup, and leaves other keys alone.
	Overwrite Existing = "overwrite"
	// Replace also deletes the keys that the backup lacks.
	Replace Existing = "replace"
)

// ErrPrefixNotEmpty is the refusal of Fail.
var ErrPrefixNotEmpty = errors.New("the cluster has keys with this prefix; choose what happens to them with --existing keep, overwrite or replace")

// PrefixOptions configure RestorePrefix.
type PrefixOptions struct {
	// Prefix is empty for all keys.
	Prefix   []byte
	Existing Existing
	// ToPrefix, unless nil, replaces Prefix in the restored keys. So does the prefix of the tenant ToTenant, unless
	// that is empty. With both, ToPrefix lies within the tenant.
	ToPrefix []byte
	ToTenant string
	// Space holds the sorted versions of the prefix.
	Space scratch.Space
	// UnknownLeaseTTL is as in backup.RestoreOptions.
	UnknownLeaseTTL int64
	// AllowExposedKeys accepts that users might read keys that they never had access to.
	AllowExposedKeys bool
	// AllowEncryptedObjects accepts that encrypted Kubernetes objects are written unchecked.
	AllowEncryptedObjects bool
	// NamesAll makes the plan's tally name every key.
	NamesAll bool
	// Yes accepts that live keys are changed or deleted.
	Yes bool
}

// Operator follows a prefix restore, and decides about its risks.
type Operator interface {
	Progress(stage backup.Stage, fraction float64)
	// Warn is told of users whose access to the keys could not be checked, and of a key that is left out.
	Warn(text string)
	// Review sees the plan before anything is written, with the refusal of its risks or nil. Its result replaces
	// the refusal, so nil means that the operator has accepted this very plan.
	Review(ctx context.Context, plan *Rewrite, refusal error) error
}

// PrefixCounts count what RestorePrefix has done.
type PrefixCounts struct {
	Written, Kept, Deleted, LeasesGranted int64
	// Begun is true once a write was sent. One that failed may still have been applied.
	Begun bool
}

// PrefixResult is what RestorePrefix has done, also after an error.
type PrefixResult struct {
	PrefixCounts
	// Prefix is that in the cluster. First and Last are the revisions of the writes, or 0 if there was none.
	Prefix      []byte
	First, Last int64
	// UnknownLeases were granted with UnknownLeaseTTL.
	UnknownLeases []int64
}

// RestorePrefix writes the keys of a prefix at a point into a running cluster, in many transactions and in the
// order of a Rewriter. It writes nothing unless all files of the point are intact. Without consent, no live
// key is changed or deleted, and the keys get no new readers.
func RestorePrefix(ctx context.Context, c Cluster, p *archive.Point, opts PrefixOptions, operator Operator) (PrefixResult, error) {
	m, err := newMove(ctx, c, opts)
	if err == nil && p.Files[0].OfTenant && !c.OfTenant && opts.ToTenant == "" {
		err = m.checkSparesTenants(ctx, c)
	}
	if err != nil {
		return PrefixResult{}, err
	}
	r := &prefixRestore{PrefixOptions: opts, Operator: operator, cluster: c, kv: pb.NewKVClient(c.Conn), move: m}
	plan := NewRewrite(opts.Space, opts.NamesAll)
	defer plan.Close()
	if err := r.plan(ctx, p, plan); err != nil {
		return PrefixResult{}, err
	}
	err = risk.Check(slices.Concat(r.exposures, []risk.Risk{r.loss(&plan.Tally)}, plan.EncryptionRisks(opts.AllowEncryptedObjects))...)
	if err = r.Review(ctx, plan, err); err != nil {
		return PrefixResult{}, err
	}
	// Only Yes covers a key that is written after the plan was made.
	guarded := !r.overwrites() || !opts.Yes
	w := Rewriter{
		KV: r.kv, Timeout: c.Timeout, Leases: r.leases, After: r.compared, Guarded: guarded, ForceLarge: true,
		Progress: func(fraction float64) { r.Progress(backup.Loading, fraction) },
	}
	done, err := w.Write(ctx, plan, SparesNone)
	if err == nil {
		r.Progress(backup.Loading, 1)
	}
	counts := PrefixCounts{
		Written: done.Tally[ActionCreate].Count + done.Tally[ActionChange].Count, Deleted: done.Tally[ActionDelete].Count,
		Kept: plan.Tally[ActionKeep].Count + done.Tally[Conflict].Count, LeasesGranted: r.leases.count,
		Begun: done.Begun,
	}
	return PrefixResult{counts, m.to, done.First, done.Last, r.leases.grantedUnknown}, err
}

// prefixRestore is one run of RestorePrefix.
type prefixRestore struct {
	PrefixOptions
	Operator
	cluster Cluster
	kv      pb.KVClient
	move    move
	leases  *restoredLeases
	// compared is the revision of the last keys that were read from the cluster.
	compared int64
	// exposures are the risks that the keys get new readers.
	exposures []risk.Risk
}

// loss returns the risk that live keys are changed or deleted. It counts as accepted for a plan that does neither.
func (r *prefixRestore) loss(t *Tally) risk.Risk {
	changed, deleted := t[ActionChange].Count, t[ActionDelete].Count
	remedy := "--dry-run lists them, and --existing keep spares them"
	if changed+t[ActionCreate].Count == 0 {
		remedy = "the backup has no key with this prefix, so check the prefix and the time"
	}
	return risk.New(risk.Yes, r.Yes || changed+deleted == 0, "live keys with prefix %.200q are lost (changed: %d, deleted: %d); %s", r.move.to, changed, deleted, remedy)
}

func (r *prefixRestore) overwrites() bool { return r.Existing == Overwrite || r.Existing == Replace }

// plan verifies the point, and compares its keys with the cluster's.
func (r *prefixRestore) plan(ctx context.Context, p *archive.Point, plan *Rewrite) error {
	first, end := []byte(cmp.Or(string(r.move.to), "\x00")), []byte(clientv3.GetPrefixRangeEnd(string(r.move.to)))
	list := func(from []byte, limit int64) (*pb.RangeResponse, error) {
		// A value that is overwritten or deleted may be a Kubernetes object.
		page, err := call(ctx, r.cluster, r.kv.Range, &pb.RangeRequest{Key: from, RangeEnd: end, KeysOnly: !r.overwrites(), Limit: limit})
		r.compared = max(r.compared, page.GetHeader().GetRevision())
		return page, err
	}
	var existing *tenancy.Listing
	if r.Existing != Fail {
		existing = tenancy.NewListing(first, list)
	} else if found, err := list(first, 1); err != nil {
		return err
	} else if found.Count > 0 || len(found.Kvs) > 0 {
		return ErrPrefixNotEmpty
	}
	progress := func(stage backup.Stage, fraction float64) {
		if stage == backup.Loading {
			stage = comparing
		}
		r.Progress(stage, fraction)
	}
	includes := func(key []byte) bool { return bytes.HasPrefix(key, r.Prefix) }
	sorted, err := backup.NewPartialRestore(ctx, p, includes, r.Space, backup.RestoreOptions{Progress: progress, UnknownLeaseTTL: r.UnknownLeaseTTL})
	if err != nil {
		return err
	}
	defer sorted.Close()
	if !r.AllowExposedKeys {
		err := r.cluster.checkReaders(ctx, p, sorted, r.move, r.Warn)
		if r.exposures = risk.Refused(err); err != nil && r.exposures == nil {
			return err
		}
	}
	if r.leases, err = newRestoredLeases(ctx, r.cluster, p, sorted, r.ToTenant != "" || !bytes.Equal(r.move.from, r.move.to)); err != nil {
		return err
	}
	return r.compare(ctx, sorted, existing, plan)
}

// compare adds a step for each key of the backup and, with Replace, for each other key that exists.
func (r *prefixRestore) compare(ctx context.Context, sorted *backup.Restore, existing *tenancy.Listing, plan *Rewrite) error {
	other := func(kv *mvccpb.KeyValue) error {
		if r.Existing != Replace {
			return nil
		}
		return plan.Add(Step{Action: ActionDelete, Key: kv.Key, Seen: kv.ModRevision}, kv.Value)
	}
	ending := map[string]endingObject{}
	err := sorted.LiveKeys(ctx, func(v *mvcc.Version, ttl int64) error {
		key := r.move.key(v.Key)
		if len(key) == 0 {
			r.Warn(fmt.Sprintf("Key %.200q was left out, because nothing remains of it without the prefix", v.Key))
			return nil
		}
		leaseID, err := r.leases.choose(ctx, key, v.Lease, ttl)
		if err != nil {
			return err
		}
		present, err := existing.Seek(key, other)
		if err != nil {
			return err
		}
		step := Step{Action: ActionKeep, Key: key, Value: v.Value, Lease: leaseID, Seen: present.GetModRevision()}
		if present == nil {
			step.Action = ActionCreate
		} else if r.overwrites() && !isRemade(present.Value) {
			step.Action = ActionChange
		}
		if step.Action.Writes() && kube.IsBeingDeleted(v.Value) {
			step.Key, step.Value = bytes.Clone(step.Key), bytes.Clone(step.Value)
			ending[string(v.Key)] = endingObject{step, present.GetValue()}
			return nil
		}
		return plan.Add(step, present.GetValue())
	})
	if err == nil && len(ending) > 0 {
		err = r.addEnding(ctx, sorted, ending, plan)
	}
	if err == nil && r.Existing == Replace {
		_, err = existing.Seek(nil, other)
	}
	return err
}

// isRemade reports whether a value is an object whose controller would be misled by an earlier version.
func isRemade(value []byte) bool {
	o, _ := kube.Recognize(value)
	return o.IsRemade()
}

// endingObject is the step of a Kubernetes object that was being deleted at the point, and the value that it replaces.
type endingObject struct {
	Step
	present []byte
}

// addEnding adds objects, by their keys in the backup, as they were before their deletion began. Kubernetes would
// otherwise finish it. An object of which the backup has no such version is restored as it is.
func (r *prefixRestore) addEnding(ctx context.Context, sorted *backup.Restore, ending map[string]endingObject, plan *Rewrite) error {
	wanted := func(v *mvcc.Version) bool { return ending[string(v.Key)].Key != nil && !kube.IsBeingDeleted(v.Value) }
	err := sorted.NewestPuts(ctx, wanted, func(v *mvcc.Version) error {
		o := ending[string(v.Key)]
		delete(ending, string(v.Key))
		o.Value = v.Value
		return plan.Add(o.Step, o.present)
	})
	keys := slices.Sorted(maps.Keys(ending))
	if err == nil && len(keys) > 0 {
		r.Warn(fmt.Sprintf("Kubernetes will finish deleting some objects (%d), such as %.200q, since the backup has them only from during their deletion. Choose an earlier backup to keep them", len(keys), keys[0]))
	}
	for _, key := range keys {
		err = cmp.Or(err, plan.Add(ending[key].Step, ending[key].present))
	}
	return err
}

// CheckReaders fails if the cluster has a user who would be able to read a key of sorted, and who could not
// at the point (R16). warn is told of users whose access cannot be checked.
func (c Cluster) CheckReaders(ctx context.Context, p *archive.Point, sorted *backup.Restore, warn func(text string)) error {
	return c.checkReaders(ctx, p, sorted, move{}, warn)
}

// checkReaders is CheckReaders for keys that move.
func (c Cluster) checkReaders(ctx context.Context, p *archive.Point, sorted *backup.Restore, m move, warn func(text string)) error {
	earlier := len(sorted.Warnings)
	err := sorted.CheckReaders(ctx, p, func() ([]access.Grant, error) {
		grants, err := c.grants(ctx)
		return m.savedGrants(grants), err
	})
	if err != nil {
		return err
	}
	for _, text := range sorted.Warnings[earlier:] {
		warn(text)
	}
	return nil
}
