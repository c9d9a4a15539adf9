package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/mvcc"
)

// large returns the chunks of a range that has several.
func large(t testing.TB) (n *node, chunks [][]byte) {
	n = newNode(t, 1)
	n.begin(descriptor(1, 1, "", "m"), 1)
	for i := range 40 {
		n.write(1, int64(2+i), put(fmt.Sprintf("a%03d", i), string(bytes.Repeat([]byte{byte(i)}, 20<<10)), 0))
	}
	return n, n.chunks(1)
}

// A chunk that is damaged, lost, repeated, exchanged or missing at the end is found
// before anything is installed, and what was written goes.
func TestDamagedStreamIsRefused(t *testing.T) {
	_, chunks := large(t)
	if len(chunks) < 5 {
		t.Fatalf("%d chunks", len(chunks))
	}
	b := newNode(t, 2)
	refused := func(what string, chunks [][]byte) {
		t.Helper()
		in := b.incoming("bad")
		var err error
		for _, c := range chunks {
			if err = in.Take(c); err != nil {
				break
			}
		}
		if in.Done() || (err != nil && !errors.Is(err, ErrStream)) {
			t.Errorf("%s: done=%v, %v", what, in.Done(), err)
		}
		must(t, in.Discard())
		if left, _ := b.fs.List("db/snapshots"); len(left) > 0 {
			t.Errorf("%s: left are %v", what, left)
		}
	}
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range chunks {
		for range 3 {
			bad := bytes.Clone(chunks[i])
			bad[rng.IntN(len(bad))] ^= 1 << rng.IntN(8)
			refused(fmt.Sprint("chunk ", i, " damaged"), append(append(chunks[:i:i], bad), chunks[i+1:]...))
		}
		refused(fmt.Sprint("chunk ", i, " cut"), append(append(chunks[:i:i], chunks[i][:len(chunks[i])/2]), chunks[i+1:]...))
		refused(fmt.Sprint("chunk ", i, " lost"), append(chunks[:i:i], chunks[i+1:]...))
		if i < len(chunks)-1 {
			refused(fmt.Sprint("chunk ", i, " twice"), append(append(chunks[:i:i], chunks[i], chunks[i]), chunks[i+1:]...))
			refused(fmt.Sprint("chunk ", i, " exchanged"), append(append(chunks[:i:i], chunks[i+1], chunks[i]), chunks[i+2:]...))
			refused(fmt.Sprint("no more than ", i), chunks[:i])
		}
	}
	in := b.take(chunks)
	if err := in.Take(chunks[1]); !errors.Is(err, ErrStream) {
		t.Errorf("more than the end: %v", err)
	}
	must(t, in.Discard())
	newer := bytes.Clone(chunks[0])
	newer[1] = floorsStreamVersion + 1
	newer = newer[:len(newer)-4]
	new(sum).seal(&newer, 0)
	var n *durable.NewerFormatError
	if err := b.incoming("newer").Take(newer); !errors.As(err, &n) {
		t.Errorf("a newer stream: %v", err)
	}
}

// forge makes a stream of rows that a sender would not send, with right checksums.
func forge(h *Header, rows [][2]string) (chunks [][]byte) {
	var s sum
	head, err := h.append([]byte{chunkHeader})
	if err != nil {
		panic(err)
	}
	s.seal(&head, 0)
	body := []byte{chunkRows}
	size := 0
	for _, r := range rows {
		before := len(body)
		body = protowire.AppendBytes(protowire.AppendBytes(body, []byte(r[0])), []byte(r[1]))
		size += len(body) - before
	}
	s.seal(&body, 0)
	end := []byte{chunkEnd, byte(len(rows))}
	for v := uint64(size); ; v >>= 7 {
		if v < 0x80 {
			end = append(end, byte(v))
			break
		}
		end = append(end, byte(v)|0x80)
	}
	s.seal(&end, 0)
	return [][]byte{head, body, end}
}

// A stream may only have rows of its group and versions of its span, in order, and all
// of the group's.
func TestForgedStreamIsRefused(t *testing.T) {
	a, _ := pair(t)
	must(t, a.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false)) // or its compactions would count as the memory of the stream
	src, err := NewSource(a.db, 1, a.message(1))
	must(t, err)
	defer func() { must(t, src.Close()) }()
	h := src.Header()
	var good [][2]string
	for _, part := range src.parts {
		it, err := src.view.NewIter(&pebble.IterOptions{LowerBound: part.lower, UpperBound: part.upper})
		must(t, err)
		for ok := it.First(); ok; ok = it.Next() {
			good = append(good, [2]string{string(it.Key()), string(it.Value())})
		}
		must(t, it.Close())
	}
	good = good[:60]
	take := func(rows [][2]string) error {
		in := newNode(t, 2).incoming("forged")
		for _, c := range forge(h, rows) {
			if err := in.Take(c); err != nil {
				return err
			}
		}
		return nil
	}
	if err := take(good); err != nil {
		t.Fatalf("a stream as it should be: %v", err)
	}
	lower, _ := mvcc.VersionSpan([]byte("zz"), nil)
	with := func(row [2]string) [][2]string { return append(append([][2]string(nil), good...), row) }
	for what, rows := range map[string][][2]string{
		"no applied state":       good[1:],
		"no descriptor":          append(append([][2]string(nil), good[:2]...), good[3:]...),
		"out of order":           append([][2]string{good[1], good[0]}, good[2:]...),
		"a key of another range": with([2]string{string(lower), "x"}),
		"another kind of row":    with([2]string{"\x06forgotten", "12345678"}),
		"another group":          append([][2]string{{"\x02\x00\x00\x00\x00\x00\x00\x00\x00s", "x"}}, good...),
		"an entry of the log":    append(append(append([][2]string(nil), good[:3]...), [2]string{"\x02\x00\x00\x00\x00\x00\x00\x00\x01l", "x"}), good[3:]...),
		"damaged applied state":  append([][2]string{{good[0][0], good[0][1][:3] + "x" + good[0][1][4:]}}, good[1:]...),
		"a short key":            append([][2]string{{"\x02", "x"}}, good...),
	} {
		if err := take(rows); !errors.Is(err, ErrStream) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// Whatever comes, a chunk is taken or refused.
func FuzzIncoming(f *testing.F) {
	_, chunks := large(f)
	for _, c := range chunks {
		if len(c) < 64<<10 {
			f.Add(c[:len(c)-4])
		}
	}
	n := newNode(f, 2)
	i := 0
	f.Fuzz(func(t *testing.T, chunk []byte) {
		i++
		in, err := NewIncoming(n.db, n.opts, intact{}, fmt.Sprint("db/fuzz", i))
		must(t, err)
		var s sum
		for range 2 { // the second one behind a header, if the first was one
			b := bytes.Clone(chunk)
			s.seal(&b, 0)
			if err := in.Take(b); err != nil {
				break
			}
		}
		must(t, in.Discard())
	})
}

// What a stream takes of memory does not grow with it.
func TestStreamNeedsLittleMemory(t *testing.T) {
	dir := t.TempDir()
	n := &node{t: t, id: 1}
	n.opts = mvcc.EngineOptions(vfs.Default)
	n.opts.Logger = quiet{}
	open := func(name string) *node {
		db, err := pebble.Open(vfs.Default.PathJoin(dir, name), n.opts)
		must(t, err)
		t.Cleanup(func() { must(t, db.Close()) })
		store, err := mvcc.Open(db, mvcc.NoHost, mvcc.Options{RecentBytes: 1})
		must(t, err)
		return &node{t: t, id: 1, opts: n.opts, db: db, store: store, logs: n.logs}
	}
	a, b := open("a"), open("b")
	a.logs = nil
	a.begin(descriptor(1, 1, "", "m"), 1)
	const values, size = 3000, 32 << 10 // 94 MiB
	rng := rand.New(rand.NewPCG(1, 1))
	value := make([]byte, size)
	batch := a.db.NewBatch()
	for i := range values {
		for j := range value {
			value[j] = byte(rng.Uint32())
		}
		must(t, a.store.Apply(batch, int64(2+i), []mvcc.Effect{{Key: fmt.Appendf(nil, "a%05d", i), Value: value, Version: 1}}))
		if batch.Len() > 1<<20 {
			must(t, batch.Commit(pebble.NoSync))
			batch.Reset()
		}
	}
	must(t, batch.Commit(pebble.Sync))
	must(t, a.db.Flush())
	must(t, a.db.Compact(t.Context(), []byte{0}, []byte{0xff}, false)) // or its compactions would count as the memory of the stream
	src, err := NewSource(a.db, 1, a.message(1))
	must(t, err)
	defer func() { must(t, src.Close()) }()
	in, err := NewIncoming(b.db, b.opts, intact{}, vfs.Default.PathJoin(dir, "b", "snapshots"))
	must(t, err)
	heap := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	var most uint64
	var buf []byte
	for i, last := 0, false; !last; i++ {
		buf, last, err = src.Next(buf[:0])
		must(t, err)
		if len(buf) > chunkBytes+size+100 {
			t.Fatalf("a chunk of %d bytes", len(buf))
		}
		must(t, in.Take(buf))
		if i%64 == 0 {
			most = max(most, heap())
		}
	}
	if most > before+24<<20 {
		t.Errorf("%d MiB of memory for a stream of %d MiB", (most-before)>>20, values*size>>20)
	}
	if len(in.versions.Paths) < 2 {
		t.Errorf("%d tables", len(in.versions.Paths))
	}
	must(t, in.Install(b.db, b.store, b.ownRows(in)))
	if got, err := b.store.Latest().Count(nil, nil); err != nil || got != values {
		t.Errorf("%d keys, %v", got, err)
	}
}
