package counts

import (
	"errors"
	"testing"

	"github.com/hawser-kv/hawser/internal/durable"
)

func TestALargeRecountIsLeftToVerify(t *testing.T) {
	const n, runKeys = 1500, 4
	opts := Options{RunKeys: runKeys}
	for name, row := range map[string][]byte{
		"invalid span":          durable.MVCCMeta(invalidPrefix),
		"count without a start": appendCountKey(nil, 1<<40),
	} {
		t.Run(name, func(t *testing.T) {
			s := newAscending(t, n, opts)
			s.must(s.e.db.Set(row, []byte{9}, nil))
			for range 2 { // the second start finds the recount unfinished
				if read, _ := s.reopen(opts); read >= n {
					t.Fatalf("the start read all %d keys", read)
				}
			}
			rev := int64(n + 1)
			wantExact := func(scan Scanner) {
				t.Helper()
				for _, at := range []int64{n / 2, rev - 1, rev} {
					if got, want := mustCount(t, s.x, nil, nil, at, scan), s.keys.count(nil, nil, at); got != want {
						t.Fatalf("%d keys at revision %d, want %d", got, at, want)
					}
				}
			}
			for i := 0; len(s.x.Distrusted()) > 0; i++ {
				rev++
				s.change(rev, string(key(i*7%n)), -1)
				scan := &changeTally{Scanner: s.keys}
				if _, _, err := s.x.Verify(s.x.Distrusted()[0].Start, rev-1, scan); !errors.Is(err, ErrUnsettled) {
					s.must(err)
				}
				if scan.changes > n/4 || i == n-1 {
					t.Fatalf("step %d read %d changes", i, scan.changes)
				}
				if i%100 == 0 {
					wantExact(s.keys)
				}
			}
			s.e.checkpoint(t, s.x)
			s.mustReopen(opts)
			wantExact(failing{})
		})
	}
}
