package mvcc

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
)

func spanDeletion(rev int64, sub uint32, first, end int) pendingDeletion {
	return newPending(rev, &Effect{Key: fmt.Appendf(nil, "%05d", first), End: fmt.Appendf(nil, "%05d", end), Sub: sub, Count: int64(end - first)})
}

func TestPendingListEqualsASortedSlice(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	var list pendingList
	var plain []pendingDeletion
	for step := range 6000 {
		rev, sub := 1+rng.Int64N(4), rng.Uint32N(150)
		first := int(sub)*10 + rng.IntN(10)
		d := spanDeletion(rev, sub, first, first+1+rng.IntN(30))
		plain = slices.DeleteFunc(plain, func(p pendingDeletion) bool { return comparePending(&p, &d) == 0 })
		if grows := step < 2000; grows {
			list, plain = list.with(d), append(plain, d)
			slices.SortFunc(plain, func(a, b pendingDeletion) int { return comparePending(&a, &b) })
		} else {
			list = list.without(&d)
		}

		same := func(a *pendingDeletion, b pendingDeletion) bool {
			return comparePending(a, &b) == 0 && a.left == b.left
		}
		if !slices.EqualFunc(slices.Collect(list.each()), plain, same) || list.stats().Spans != len(plain) {
			t.Fatalf("step %d: the list differs from its %d deletions", step, len(plain))
		}
		start, end := fmt.Appendf(nil, "%05d", rng.IntN(1600)), fmt.Appendf(nil, "%05d", rng.IntN(1600))
		if bytes.Compare(start, end) >= 0 {
			end = end[:0]
		}
		touched := slices.DeleteFunc(slices.Clone(plain), func(p pendingDeletion) bool { return !p.touches(start, end) })
		if !slices.EqualFunc(slices.Collect(list.touching(start, end)), touched, same) {
			t.Fatalf("step %d: other deletions than these %d touch [%s, %s)", step, len(touched), start, end)
		}
		prefix, written, read := appendVersionPrefix(nil, fmt.Appendf(nil, "%05d", rng.IntN(1600))), rng.Int64N(4), rng.Int64N(6)
		var want int64
		if i := slices.IndexFunc(plain, func(p pendingDeletion) bool { return written < p.rev && p.rev <= read && p.covers(prefix) }); i >= 0 {
			want = plain[i].rev
		}
		if got := list.kills(prefix, written, read); got != want {
			t.Fatalf("step %d: %q of revision %d, read at %d, was deleted at %d, want %d", step, prefix, written, read, got, want)
		}
	}
}

func TestADeletionInEachOfManyRangesSharesTheRestOfTheList(t *testing.T) {
	var list pendingList
	for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(5000) {
		before := list
		list = list.with(spanDeletion(7, uint32(i), i, i+1))
		copied := 0
		for _, r := range list {
			if !slices.Contains(before, r) {
				copied += len(r.deletions)
			}
		}
		if copied > maxRunLength+1 || len(list) > 5000/(maxRunLength/2) {
			t.Fatalf("%d deletions were copied, and the list has %d runs", copied, len(list))
		}
	}
}
