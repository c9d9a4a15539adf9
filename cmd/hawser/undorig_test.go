package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/backup/past"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// undoRig runs `history`, `changes` and `undo` against a node.
type undoRig struct {
	t      *testing.T
	node   *testcluster.Node
	client *clientv3.Client
	// user, unless empty, is the value of --user.
	user string
	// terminal, unless nil, has the user's answers.
	terminal io.Reader
	// signals, unless nil, interrupt the commands.
	signals chan os.Signal
}

func newUndoRig(t *testing.T, opt testcluster.Options) *undoRig {
	t.Parallel()
	opt.FS = vfs.NewMem()
	return undoRigOf(t, testcluster.Start(t, opt))
}

func undoRigOf(t *testing.T, n *testcluster.Node) *undoRig {
	return &undoRig{t: t, node: n, client: n.Client()}
}

func (r *undoRig) check(_ any, err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// awaitTimes returns once revisions are dated.
func (r *undoRig) awaitTimes() {
	testcluster.Wait(r.t, func() string { return "times of revisions" }, func() bool {
		return r.node.Inside().Core().Version.Known()
	})
}

// exec runs a command. Each argument is one word.
func (r *undoRig) exec(args ...any) (code int, stdout, stderr string) {
	var words []string
	for _, arg := range args {
		words = append(words, fmt.Sprint(arg))
	}
	words = append(words, "--endpoints", r.node.Inside().ClientAddr(), "--dial-timeout", "2m", "--command-timeout", "2m")
	if r.user != "" {
		words = append(words, "--user", r.user)
	}
	var out, errs bytes.Buffer
	a := &app{stdin: r.terminal, interactive: r.terminal != nil, stdout: &out, stderr: &errs, signals: r.signals, abandonAfter: time.Second}
	return a.run(words), out.String(), errs.String()
}

// expect runs a command, whose stdout and then stderr must match a pattern.
func (r *undoRig) expect(wantCode int, pattern string, args ...any) string {
	r.t.Helper()
	code, stdout, stderr := r.exec(args...)
	if code != wantCode || !regexp.MustCompile("(?s)"+pattern).MatchString(stdout+stderr) {
		r.t.Fatalf("%q: code %d, want %d and %q in:\n%.3000s%.3000s", args, code, wantCode, pattern, stdout, stderr)
	}
	return stdout + stderr
}

func (r *undoRig) decode(into any, args ...any) {
	r.t.Helper()
	code, stdout, stderr := r.exec(append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(stdout), into); code != 0 || err != nil {
		r.t.Fatalf("%q: code %d, %v:\n%.3000s%.3000s", args, code, err, stdout, stderr)
	}
}

func (r *undoRig) changes(args ...any) []changeJSON {
	r.t.Helper()
	var listed struct{ Changes []changeJSON }
	r.decode(&listed, args...)
	return listed.Changes
}

func (r *undoRig) undo(args ...any) (report undoJSON) {
	r.t.Helper()
	r.decode(&report, append([]any{"undo", "--yes"}, args...)...)
	return report
}

// printed returns the arguments of a command line that the program has printed, without those of the connection.
func printed(line string) (args []any) {
	line, _, _ = strings.Cut(strings.TrimPrefix(line, "hawser undo "), " --endpoints")
	for _, word := range strings.Fields(line) {
		args = append(args, strings.Trim(word, "'"))
	}
	return args
}

func (r *undoRig) put(key, value string, opts ...clientv3.OpOption) (revision int64) {
	r.t.Helper()
	resp, err := r.client.Put(r.t.Context(), key, value, opts...)
	r.check(resp, err)
	return resp.Header.Revision
}

func (r *undoRig) del(key string, opts ...clientv3.OpOption) (revision int64) {
	r.t.Helper()
	resp, err := r.client.Delete(r.t.Context(), key, opts...)
	r.check(resp, err)
	return resp.Header.Revision
}

// fill puts n keys under a prefix.
func (r *undoRig) fill(prefix string, n int, value string) (revision int64) {
	r.t.Helper()
	for i := 0; i < n; {
		var puts []clientv3.Op
		for ; i < n && len(puts) < 100; i++ {
			puts = append(puts, clientv3.OpPut(fmt.Sprintf("%s%05d", prefix, i), value))
		}
		resp, err := r.client.Txn(r.t.Context()).Then(puts...).Commit()
		r.check(resp, err)
		revision = resp.Header.Revision
	}
	return revision
}

// compact removes all history, and the changes of the present revision too.
func (r *undoRig) compact() {
	r.t.Helper()
	r.check(r.client.Compact(r.t.Context(), r.put("~filler", ""), clientv3.WithCompactPhysical()))
}

func (r *undoRig) values(prefix string) map[string]string {
	r.t.Helper()
	resp, err := r.client.Get(r.t.Context(), prefix, clientv3.WithPrefix())
	r.check(resp, err)
	values := map[string]string{}
	for _, kv := range resp.Kvs {
		values[string(kv.Key)] = string(kv.Value)
	}
	return values
}

func (r *undoRig) wantValues(prefix string, want map[string]string) {
	r.t.Helper()
	if got := r.values(prefix); !maps.Equal(got, want) {
		r.t.Fatalf("under %q there are %d keys, want %d:\n%.1000s\n%.1000s", prefix, len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// settledTime returns a time at which the cluster surely knows that its present revision was the newest. It is
// a second after the last write, when that write's mark is stored, and some ticks before the next one.
func (r *undoRig) settledTime() string {
	r.awaitTimes()
	at := time.Now().Add(1500 * time.Millisecond)
	testcluster.Wait(r.t, func() string { return "the clock" }, func() bool { return time.Since(at) > 500*time.Millisecond })
	return at.UTC().Format(past.TimeLayout)
}

// answering is a terminal at which something happens before the user answers.
type answering struct {
	meanwhile func()
	answer    string
}

func (a answering) Read(b []byte) (int, error) {
	if a.meanwhile != nil {
		a.meanwhile()
	}
	return copy(b, a.answer+"\n"), nil
}
