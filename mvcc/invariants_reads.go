package mvcc

import (
	"bytes"
	"fmt"

	"go.etcd.io/etcd/api/v3/mvccpb"

	"github.com/hawser-kv/hawser/internal/invariants"
)

// These checks compare the answer of a read with the plainState. They are deferred, and so take the
// results by address.

func (p plainState) verifyGet(key []byte, got **mvccpb.KeyValue, err *error) {
	if *err != nil {
		return
	}
	if want, ok := p.get(key, withValue); ok && !equalKeyValues(*got, want.kv, false) {
		invariants.Failf("get of %q at %v returns %s; the versions have %s", key, p, formatKeyValue(*got), formatKeyValue(want.kv))
	}
}

// verifyHead also covers the prior of the effect that is made from the head.
func (p plainState) verifyHead(key []byte, got *Head, err *error) {
	if *err != nil {
		return
	}
	var want Head
	k, ok := p.get(key, withValue)
	if k.kv != nil {
		want = HeadOf(k.kv)
		want.place = Place{k.kv.ModRevision, k.sub}
	}
	if ok && *got != want {
		invariants.Failf("head of %q at %v is %+v; the versions have %+v", key, p, *got, want)
	}
}

func (p plainState) verifyCount(start, end []byte, got *int64, err *error) {
	if *err != nil {
		return
	}
	r := p.open(start, end, livenessOnly)
	if r == nil {
		return
	}
	defer r.close()
	var want int64
	for r.next().kv != nil {
		want++
	}
	if *got != want && r.conclusive() {
		invariants.Failf("count of [%q, %q) at %v is %d; the versions have %d", start, end, p, *got, want)
	}
}

// verifyScan makes fn compare each row. The function that it returns checks the end of the scan.
func (p plainState) verifyScan(start, end []byte, opt ScanOptions, fn *func(*mvccpb.KeyValue) (bool, error)) func(*error) {
	if opt.Descending || opt.Select.hasKeys() { // see verifySelected
		return func(*error) {}
	}
	r := p.open(start, end, withValue)
	if r == nil {
		return func(*error) {}
	}
	expect := func(got *mvccpb.KeyValue) {
		r.allowance++
		keysOnly := opt.KeysOnly || got != nil && opt.Select.hasFilters() && !passes(got, opt.Select.query())
		if want := r.next().kv; !equalKeyValues(got, want, keysOnly) && r.conclusive() {
			invariants.Failf("scan of [%q, %q) at %v returns %s next; the versions have %s", start, end, p, formatKeyValue(got), formatKeyValue(want))
		}
	}
	visit, more := *fn, true
	*fn = func(kv *mvccpb.KeyValue) (_ bool, err error) {
		more = false // in case of a panic
		if r.err == nil {
			expect(kv)
		}
		more, err = visit(kv)
		return more, err
	}
	return func(err *error) {
		defer r.close()
		if more && *err == nil && r.err == nil {
			expect(nil)
		}
	}
}

func equalKeyValues(a, b *mvccpb.KeyValue, keysOnly bool) bool {
	if a == nil || b == nil {
		return a == b
	}
	return bytes.Equal(a.Key, b.Key) && HeadOf(a) == HeadOf(b) && (keysOnly || bytes.Equal(a.Value, b.Value))
}

func formatKeyValue(kv *mvccpb.KeyValue) string {
	if kv == nil {
		return "no key"
	}
	return fmt.Sprintf("%q=%.64q (%d bytes, create %d, mod %d, version %d, lease %d)",
		kv.Key, kv.Value, len(kv.Value), kv.CreateRevision, kv.ModRevision, kv.Version, kv.Lease)
}
