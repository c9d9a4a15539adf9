package main

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proxy/audit"
)

var (
	authorsNoon = time.Date(2027, 1, 5, 12, 0, 0, 0, time.UTC)
	cluster     = &adminpb.Provenance{ClusterId: 0xc1, Incarnation: 0x1a, SourceClusterId: 0x50, CopiedUpTo: 6, TenantPrefixes: map[string][]byte{"team": []byte("/t/")}}
)

// ours are the fields that release 0.8.0 lacks.
const ours = `"changed":true,"cluster":"c1","incarnation":"1a"`

// line is a transaction's record, some time after noon. Its fields replace the defaults.
func line(user string, after time.Duration, fields ...string) string {
	return fmt.Sprintf(`{"time":%q,"event":"call","user":%q,"remote":"10.0.0.1:9","call":"etcdserverpb.KV/Txn","revision":7,"result":"ok",%s}`+"\n",
		authorsNoon.Add(after).Format(time.RFC3339Nano), user, strings.Join(fields, ","))
}

func text(key string) []byte {
	encoded, _ := json.Marshal(audit.KeyText([]byte(key)))
	return encoded
}

func put(key string) string { return fmt.Sprintf(`"keys":[{"op":"put","key":%s}]`, text(key)) }

func batch(first, last string) string {
	return fmt.Sprintf(`"keys":[{"op":"put","key":%s,"last_key":%s,"count":17}]`, text(first), text(last))
}

func del(key, end string, deleted int) string {
	return fmt.Sprintf(`"keys":[{"op":"delete","key":%s,"range_end":%s,"deleted":%d}]`, text(key), text(end), deleted)
}

func TestOnlyAProvenRecordNamesTheAuthor(t *testing.T) {
	putOf := func(key string) authoredChange {
		return authoredChange{Key: []byte(key), Revision: 7, After: authorsNoon.Add(-time.Second), By: authorsNoon}
	}
	deleteOf := func(key string) authoredChange {
		c := putOf(key)
		c.Delete = true
		return c
	}
	undated, copied := putOf("k"), putOf("k")
	undated.After, copied.Revision = time.Time{}, 6
	long := strings.Repeat("é\xff", 500)
	const omitted, revoke, team = `"keys_omitted":9`, `"call":"etcdserverpb.Lease/LeaseRevoke"`, `"tenant":"team"`
	const source = `"changed":true,"cluster":"50","incarnation":"2b"`
	for name, tc := range map[string]struct {
		change    authoredChange
		log, want string
	}{
		"a put":                         {putOf("k"), line("ann", 0, ours, put("k")), "ann"},
		"a put, 0.8.0":                  {putOf("k"), line("ann", 0, put("k")), "ann"},
		"another key's put":             {deleteOf("k"), line("ann", 0, put("other")), ""},
		"another operation":             {deleteOf("k"), line("ann", 0, put("k")), ""},
		"a delete for a put":            {putOf("k"), line("ann", 0, del("a", "z", 1)), ""},
		"a delete of nothing":           {deleteOf("k"), line("ann", 0, del("k", "", 0)), ""},
		"a failed call":                 {putOf("k"), line("ann", 0, put("k"), `"result":"error"`), ""},
		"a range":                       {deleteOf("k\xff"), line("ann", 0, del("k\xfe", "l", 1)), "ann"},
		"the end of a range":            {deleteOf("l"), line("ann", 0, del("k", "l", 1)), ""},
		"below a range":                 {deleteOf("j"), line("ann", 0, del("k", "\x00", 1)), ""},
		"an open range":                 {deleteOf("z"), line("ann", 0, del("k", "\x00", 1)), "ann"},
		"a long key":                    {putOf(long + "a"), line("ann", 0, put(long+"a")), "ann"},
		"another long key":              {putOf(long + "a"), line("ann", 0, put(long+"b")), ""},
		"a long prefix":                 {deleteOf(long + "/a"), line("ann", 0, del(long+"/", long+"0", 1)), "ann"},
		"past a long prefix":            {deleteOf("\xff"), line("ann", 0, del(long+"/", long+"0", 1)), ""},
		"a batch":                       {putOf("k"), line("ann", 0, ours, batch("a", "k")), "ann"},
		"past a batch":                  {putOf("k\x00"), line("ann", 0, ours, batch("a", "k")), ""},
		"a batch for a delete":          {deleteOf("b"), line("ann", 0, ours, batch("a", "k")), ""},
		"a batch of long keys":          {putOf(long + "b"), line("ann", 0, ours, batch(long+"a", long+"c")), "ann"},
		"omitted writes":                {putOf("k"), line("ann", 0, put("a"), omitted), "ann"},
		"omitted reads":                 {putOf("k"), line("ann", 0, `"keys":[{"op":"put","key":"a"},{"op":"get","key":"k"}]`, omitted), ""},
		"only omitted writes":           {putOf("k"), line("ann", 0, ours, del("a", "", 0), omitted), "ann"},
		"perhaps omitted writes, 0.8.0": {putOf("k"), line("ann", 0, del("a", "", 0), omitted), ""},
		"a revoke":                      {deleteOf("k"), line("ann", 0, ours, revoke), "ann"},
		"a revoke for a put":            {putOf("k"), line("ann", 0, ours, revoke), ""},
		"a revoke, perhaps of no keys":  {deleteOf("k"), line("ann", 0, revoke), ""},
		"a lock that saw the revision":  {putOf("k"), line("ann", 0, put("k"), `"call":"v3lockpb.Lock/Lock"`), ""},
		"a tenant":                      {putOf("/u/k"), line("ann", 0, ours, put("k"), team, `"prefix":"/u/"`), "ann"},
		"a tenant, 0.8.0":               {deleteOf("/t/k"), line("ann", 0, del("\x00", "\x00", 1), team), "ann"},
		"outside a tenant":              {deleteOf("/u/k"), line("ann", 0, del("\x00", "\x00", 1), team), ""},
		"the end of a tenant's key":     {putOf("/t/a/k"), line("ann", 0, put("k"), team), ""},
		"an unknown tenant":             {putOf("k"), line("ann", 0, put("k"), `"tenant":"gone"`), ""},
		"a revision of a move's source": {putOf("/t/k"), line("ann", 0, put("k"), team, `"moving":true`), ""},
		"another cluster":               {putOf("k"), line("ann", 0, ours, put("k"), `"cluster":"c2"`), ""},
		"another restore":               {putOf("k"), line("ann", 0, ours, put("k"), `"incarnation":"1b"`), ""},
		"a follower's source":           {copied, line("ann", -time.Minute, source, put("k"), `"revision":6`), "ann"},
		"the source after a promotion":  {putOf("k"), line("ann", 0, source, put("k")), ""},
		"before a restore, 0.8.0":       {putOf("k"), line("ann", -10*time.Second, put("k")) + line("bob", 0, put("k")), "bob"},
		"in a later clone, 0.8.0":       {putOf("k"), line("ann", time.Minute, put("k")), ""},
		"two who fit, 0.8.0":            {putOf("k"), line("ann", 0, put("k")) + line("bob", 0, put("k")) + line("ann", 0, put("k")), ""},
		"one who is identified":         {putOf("k"), line("ann", 0, put("k")) + line("bob", 0, ours, put("k")) + line("cy", 0, put("k")), "bob"},
		"a record twice":                {putOf("k"), strings.Repeat(line("ann", 0, put("k")), 2), "ann"},
		"no earliest date, 0.8.0":       {undated, line("ann", 0, put("k")), ""},
		"no earliest date":              {undated, line("ann", 0, ours, put("k")), "ann"},
		"a wrong clock":                 {putOf("k"), line("ann", -time.Minute, ours, put("k")), "ann"},
		"a disk that was rolled back":   {putOf("k"), line("ann", -time.Hour, ours, put("k")), ""},
		"a certificate":                 {putOf("k"), line("", 0, put("k"), `"certificate":"CORP\\\\ann"`), `CORP\ann`},
	} {
		var x authorIndex
		if s, err := x.Read(strings.NewReader(tc.log), 1, 7); err != nil || s.Unreadable > 0 {
			t.Fatalf("%s: %+v, %v", name, s, err)
		}
		if a := x.Of(tc.change, cluster); (a != nil) != (tc.want != "") || a != nil && a.User != tc.want {
			t.Errorf("%s: the author is %+v, want %q", name, a, tc.want)
		}
	}
}

func TestLogsAreReadAsPeopleSaveThem(t *testing.T) {
	clean := line("zoë", 0, ours, put("k"))
	wide, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(clean)
	var packed bytes.Buffer
	w := gzip.NewWriter(&packed)
	_, _ = io.WriteString(w, "\ufeff"+clean)
	_ = w.Close()
	for log, firstUnreadable := range map[string]int64{
		"\ufeff" + clean: 0, wide: 0, packed.String(): 0, strings.TrimSpace(clean): 0,
		strings.ReplaceAll("\n"+clean, "\n", "\r\n"):       0,
		clean + clean[:90]:                                 2,
		strings.Repeat("x", 1<<20) + "\n" + clean:          1,
		clean + strings.ReplaceAll(clean, "zoë", "zo\xeb"): 2,
	} {
		var x authorIndex
		s, err := x.Read(strings.NewReader(log), 1, 7)
		if a := x.Of(authoredChange{Key: []byte("k"), Revision: 7}, cluster); err != nil || a == nil || a.User != "zoë" || s.Records != 1 || (s.Cause != nil) != (firstUnreadable > 0) ||
			s.Cause != nil && !strings.HasPrefix(s.Cause.Error(), fmt.Sprintf("line %d:", firstUnreadable)) {
			t.Errorf("%.300q: %+v, %+v, %v", log, a, s, err)
		}
	}
	if _, err := new(authorIndex).Read(io.LimitReader(&packed, 60), 1, 7); err == nil {
		t.Error("a cut gzip file was read without an error")
	}
}

func TestAMillionRecordsTakeLittleMemory(t *testing.T) {
	const files, each = 1000, 1000
	if testing.Short() {
		t.Skip("reads a million records")
	}
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	var x authorIndex
	before := heap()
	for file := range files {
		var log bytes.Buffer
		for i := range each {
			revision := 1 + i*files + file
			log.WriteString(line(fmt.Sprint("user", revision%100), 0, ours, put(fmt.Sprint("/registry/pods/shop/", revision)), fmt.Sprint(`"revision":`, revision)))
		}
		if _, err := x.Read(&log, 0, files*each); err != nil {
			t.Fatal(err)
		}
	}
	used := (heap() - before) >> 20
	if t.Logf("the index takes %d MiB", used); used > 100 {
		t.Error("want at most 100 MiB")
	}
	for revision := int64(1); revision <= files*each; revision++ {
		if a := x.Of(authoredChange{Key: fmt.Append(nil, "/registry/pods/shop/", revision), Revision: revision}, cluster); a == nil || a.User != fmt.Sprint("user", revision%100) {
			t.Fatalf("revision %d is by %+v", revision, a)
		}
	}
}
