package bulk

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/backup/online"
	"github.com/hawser-kv/hawser/backup/records"
	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/scratch"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

func TestSourceSortsOnlyWhatItMust(t *testing.T) {
	sorted := numbered(1000, 3).lines()
	lines := slices.Collect(bytes.Lines(slices.Concat(sorted, sorted)))
	rand.New(rand.NewPCG(1, 2)).Shuffle(len(lines), func(i, j int) { lines[i], lines[j] = lines[j], lines[i] })
	for _, c := range []struct {
		file              []byte
		repeatable, sorts bool
	}{{sorted, true, false}, {sorted, false, true}, {slices.Concat(lines...), true, true}} {
		s, err := NewSource(t.Context(), scanOf(c.file), c.repeatable, scratch.Space{Dir: t.TempDir()})
		if err != nil || s.Keys != 1000 || (s.sorter != nil) != c.sorts {
			t.Fatalf("%+v, %v", s, err)
		}
		var got []byte
		wantEqual(t, s.each(func(r records.Record) error { got = records.AppendLine(got, r.Key, r.Value); return nil }), nil)
		wantLines(t, got, sorted)
		s.Close()
	}
	_, err := NewSource(t.Context(), scanOf(slices.Concat(sorted, data{keyOf(4): "other"}.lines())), true, scratch.Space{Dir: t.TempDir()})
	wantEqual(t, fmt.Sprint(err), `line 1001: key "/k/000004" has another value on line 5; keep only one`)
}

func TestImportWritesEachKeyOnceAcrossRanges(t *testing.T) {
	r := newRig(t, testcluster.Options{Splits: []string{keyOf(100), keyOf(5000)}})
	d := numbered(10_000, 10)
	wantEqual(t, r.load(d, online.Fail), "10000 0 0")
	wantEqual(t, r.load(d, online.Overwrite), "0 10000 0")
	r.wantStored(d)
	_, version := r.stored()
	wantEqual(t, version, 1)
}

func TestExistingKeysNeedAChoice(t *testing.T) {
	r := newRig(t, testcluster.Options{})
	// The file has every tenth key, and a few more.
	before, file := numbered(3000, 5), data{"/a": "new", keyOf(1500) + "+": "new", "/z": "new"}
	r.load(before, online.Fail)
	for i := 0; i < 3000; i += 10 {
		file[keyOf(i)] = before[keyOf(i)]
	}
	file[keyOf(10)], file[keyOf(2990)] = "changed", "changed"
	lease, err := r.client.Grant(t.Context(), 3600)
	r.check(lease, err)
	r.put(keyOf(2000), before[keyOf(2000)], clientv3.WithLease(lease.ID))

	plan, err := r.prepare(file).Plan(t.Context(), func(float64) {})
	r.check(plan, err)
	wantEqual(t, plan, Plan{New: 3, Unchanged: 297, Different: 3, example: `"/k/000010" (line 3)`})
	if !errors.Is(plan.Refusal(online.Fail), ErrExists) || !risk.Needs(plan.Refusal(online.Overwrite), risk.Yes) || plan.Refusal(online.Keep) != nil {
		t.Error("wrong refusals")
	}
	r.wantStored(before)

	want := maps.Clone(file)
	maps.Copy(want, before)
	wantEqual(t, r.load(file, online.Keep), "3 297 3")
	r.wantStored(want)
	maps.Copy(want, file)
	wantEqual(t, r.load(file, online.Overwrite), "3 300 0")
	r.check(r.client.Revoke(t.Context(), lease.ID))
	r.wantStored(want)
}

func TestKeyThatAppearsMeanwhileIsNotOverwritten(t *testing.T) {
	for _, existing := range []online.Existing{online.Fail, online.Keep} {
		for _, vacant := range []bool{true, false} {
			t.Run(fmt.Sprint(existing, vacant), func(t *testing.T) {
				r := newRig(t, testcluster.Options{})
				want := numbered(500, 5)
				load := r.prepare(want)
				if !vacant {
					r.put(keyOf(7), want[keyOf(7)])
					load = r.prepare(want)
				}
				r.onWrite = func(send func() error) error {
					r.put(keyOf(300), "theirs")
					return send()
				}
				done, err := load.Write(t.Context(), existing, func(float64) {})
				got, _ := r.stored()
				wantEqual(t, got[keyOf(300)], "theirs")
				wantEqual(t, errors.Is(err, ErrExists), existing == online.Fail)
				wantEqual(t, done.Written+done.Unchanged+1, int64(len(got)))
				if existing == online.Keep {
					wantEqual(t, len(got), 500)
				}
			})
		}
	}
}

func TestImportOutlastsLostAnswersAndRefusals(t *testing.T) {
	r := newRig(t, testcluster.Options{})
	calls := 0
	r.onWrite = func(send func() error) error {
		switch calls++; calls {
		case 1, 6:
			r.check(nil, send())
			return rpctypes.ErrGRPCTimeout
		case 2:
			return rpctypes.ErrGRPCNoLeader
		case 3:
			return rpctypes.ErrGRPCNoSpace
		case 4:
			return rpctypes.ErrGRPCRequestTooManyRequests
		}
		return send()
	}
	d := numbered(2000, 1000)
	wantEqual(t, r.load(d, online.Fail), "2000 0 0")
	r.wantStored(d)
	_, version := r.stored()
	wantEqual(t, version, 1)
}

func TestResultOfAFailureIsExactAndTheImportContinues(t *testing.T) {
	for _, failure := range []string{"refusal", "lost answer", "interruption"} {
		t.Run(failure, func(t *testing.T) {
			r := newRig(t, testcluster.Options{})
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			d, calls := numbered(6000, 1000), 0
			load := r.prepare(d)
			load.cluster.RetryFor = 0
			r.onWrite = func(send func() error) error {
				switch calls++; {
				case calls != 5:
				case failure == "refusal":
					return rpctypes.ErrGRPCNoSpace
				case failure == "lost answer":
					r.check(nil, send())
					return rpctypes.ErrGRPCTimeout
				default:
					interrupt()
				}
				return send()
			}
			done, err := load.Write(ctx, online.Fail, func(float64) {})
			if err == nil || done.Written == 0 || done.Written == 6000 || (done.Ambiguous > 0) != (failure == "lost answer") {
				t.Fatalf("%+v, %v", done, err)
			}
			named, counted := data{}, int64(0)
			for _, run := range done.Runs {
				counted += run.Keys
				for key, value := range d {
					if string(run.First) <= key && key <= string(run.Last) {
						named[key] = value
					}
				}
			}
			r.wantStored(named)
			wantEqual(t, counted, done.Written+done.Ambiguous)
			wantEqual(t, counted, int64(len(named)))
			wantEqual(t, r.load(d, online.Fail), fmt.Sprint(6000-counted, counted, 0))
			r.wantStored(d)
		})
	}
}

func TestImportObeysLowLimits(t *testing.T) {
	const limit = 20_000
	r := newRig(t, testcluster.Options{Configure: func(c *config.Config) { c.MaxTxnOps, c.MaxRequestBytes = 8, limit }})
	d := numbered(300, 5)
	// This value is the largest that a put can have.
	largest := strings.Repeat("x", limit)
	for _, err := r.client.Put(t.Context(), "/l", largest); err != nil; _, err = r.client.Put(t.Context(), "/l", largest) {
		largest = largest[1:]
	}
	d["/l"], d["/m"] = largest, largest
	wantEqual(t, r.load(d, online.Fail), "301 1 0")
	r.wantStored(d)
	_, err := r.prepare(data{"/a": "", "/n": largest + "x"}).Write(t.Context(), online.Fail, func(float64) {})
	if !strings.HasPrefix(fmt.Sprint(err), `line 2: key "/n" and its value have`) {
		t.Error(err)
	}
}

func TestSmallValuesReplaceLargeOnes(t *testing.T) {
	r := newRig(t, testcluster.Options{})
	wantEqual(t, r.load(numbered(10, 1<<20), online.Fail), "10 0 0")
	wantEqual(t, r.load(numbered(12, 1), online.Overwrite), "12 0 0")
	r.wantStored(numbered(12, 1))
}

func TestTransactionIsEncodedAsProtobufDoes(t *testing.T) {
	var entries []*entry
	for i := range 3*groupKeys + 1 {
		entries = append(entries, &entry{Record: records.Record{Key: []byte(keyOf(i)), Value: make([]byte, i*i)}})
	}
	for _, g := range []guard{spanVacant, keysAbsent, unguarded} {
		var got, want pb.TxnRequest
		if g == spanVacant {
			want.Compare = []*pb.Compare{absent([]byte(keyOf(0)), []byte(keyOf(3*groupKeys)+"\x00"))}
		}
		for group := range slices.Chunk(entries, groupKeys) {
			nested := new(pb.TxnRequest)
			for _, e := range group {
				nested.Success = append(nested.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: e.Key, Value: e.Value}}})
				if g == keysAbsent {
					nested.Compare = append(nested.Compare, absent(e.Key, nil))
				}
			}
			want.Success = append(want.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}})
		}
		if err := proto.Unmarshal(encodeTxn(entries, g), &got); err != nil || !proto.Equal(&got, &want) {
			t.Errorf("guard %d: the transactions differ (%v)", g, err)
		}
	}
}
