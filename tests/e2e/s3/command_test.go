package s3

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/s3server"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// command returns `hawser backup`, which inherits the test's environment.
func (p place) command(args ...string) *exec.Cmd {
	binary := compat.HawserBinary(p)
	ctx, cancel := context.WithTimeout(p.Context(), 5*time.Minute)
	p.Cleanup(cancel)
	return exec.CommandContext(ctx, binary, append([]string{"backup"}, args...)...)
}

func (p place) wantExit(code int, text string, args ...string) {
	p.Helper()
	cmd := p.command(args...)
	out, _ := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code || !bytes.Contains(out, []byte(text)) || bytes.Contains(out, []byte(s3server.SecretKey)) {
		p.Fatalf("%q: want exit code %d and %q, got %d and:\n%s", args, code, text, cmd.ProcessState.ExitCode(), out)
	}
}

func connectTo(n *testcluster.Node, args ...string) []string {
	return append(args, "--endpoints", n.Inside().ClientAddr(), "--dial-timeout", "1m", "--command-timeout", "1m")
}

func (p place) newKey() (recipient, identityFile string) {
	key := must(age.GenerateX25519Identity())(p)
	return key.Recipient().String(), p.file("# a comment\n" + key.String() + "\n")
}

func TestCommands(t *testing.T) {
	runAll(t, s3server.Any(t), map[string]func(place){
		"encrypted": encrypted, "follow": followThroughAnOutage, "refusals": refusals, "other-history": otherHistory,
		"encrypted-directory": func(p place) {
			p.url = filepath.Join(p.TempDir(), "backups")
			encrypted(p)
		},
	})
}

func encrypted(p place) {
	n, ctx := testcluster.Start(p, testcluster.Options{}), p.Context()
	client := n.Client()
	recipient, identity := p.newKey()
	second, wrong := p.newKey()
	create := connectTo(n, "create", p.url, "--recipient", recipient)
	lease := must(client.Grant(ctx, 3600))(p).ID
	must(client.Put(ctx, "/private/a", "private value", clientv3.WithLease(lease)))(p)
	p.wantExit(0, "Wrote full", create...)
	p.wantExit(0, "up to date", create...)
	must(client.UserAdd(ctx, "private-user", "password"))(p)
	must(client.Put(ctx, "/private/b", "private value"))(p)
	p.wantExit(0, "Wrote incremental", create...)
	// The last change is still found when it is a delete at the compacted revision.
	revision := must(client.Delete(ctx, "/private/b"))(p).Header.Revision
	p.wantExit(0, "Wrote incremental", create...)
	must(client.Compact(ctx, revision, clientv3.WithCompactPhysical()))(p)
	must(client.Put(ctx, "/private/c", "private value"))(p)
	p.wantExit(0, "Wrote incremental", create...)

	p.wantExit(11, "give its recipients", connectTo(n, "create", p.url)...)
	p.wantExit(0, `"encrypted": true`, "list", p.url, "-o", "json")
	p.wantExit(12, "give an identity file", "verify", p.url)
	p.wantExit(0, "ok", "verify", p.url, "--identity-file", identity)
	target := filepath.Join(p.TempDir(), "restored")
	p.wantExit(12, "no given identity decrypts", "restore", p.url, "--data-dir", target, "--identity-file", wrong)
	p.wantExit(0, "keys: 2, leases: 1", "restore", p.url, "--data-dir", target, "--identity-file", identity)
	p.wantExit(0, "written: 1", connectTo(n, "restore", p.url, "--prefix", "/private/b", "--revision", fmt.Sprint(revision-1), "--identity-file", identity)...)
	if kvs := must(client.Get(ctx, "/private/b"))(p).Kvs; len(kvs) != 1 || string(kvs[0].Value) != "private value" {
		p.Errorf("restored %v", kvs)
	}

	p.wantExit(0, "not encrypted to the same recipients", append(create, "--recipients-file", p.file(second))...)
	p.wantExit(0, "No backup has expired", "prune", p.url, "--retention", "1h")
	p.wantExit(0, "Removed backup 000001-", "prune", p.url, "--retention", "0s")
	p.wantExit(0, "Removed the expired backup 000002-", append(create, "--retention", "1ns")...)
	p.wantExit(0, "000003-", "verify", p.url, "--identity-file", identity)
}

// otherHistory rolls a cluster back, and brings it to the same keys and revision.
func otherHistory(p place) {
	recipient, _ := p.newKey()
	// The checksum of a change is short. Both would match by chance once in four billion runs.
	var outputs []byte
	n, empty := testcluster.Start(p, testcluster.Options{}), p.TempDir()
	n.Close()
	check(p, os.CopyFS(empty, os.DirFS(n.Dir())))
	for _, value := range []string{"first", "second", "third"} {
		n.Lose()
		check(p, os.CopyFS(n.Dir(), os.DirFS(empty)))
		n.Restart()
		must(n.Client().Put(p.Context(), "key", value))(p)
		outputs = append(outputs, must(p.command(connectTo(n, "create", p.url, "--recipient", recipient)...).CombinedOutput())(p)...)
		n.Close()
	}
	if !bytes.Contains(outputs, []byte("the cluster has other data at revision 2")) {
		p.Errorf("%s", outputs)
	}
}

func followThroughAnOutage(p place) {
	p.Setenv("AWS_MAX_ATTEMPTS", "2")
	n := testcluster.Start(p, testcluster.Options{})
	client := n.Client()
	follower := p.command(connectTo(n, "create", p.url, "--follow", "--interval", "20ms")...)
	lines := bufio.NewScanner(must(follower.StdoutPipe())(p))
	follower.Stderr = follower.Stdout
	check(p, child.Start(follower))
	await := func(text string) {
		for !strings.Contains(lines.Text(), text) {
			if !lines.Scan() {
				p.Fatalf("the backup ended before %q: %v", text, follower.Wait())
			}
		}
	}
	await("Wrote full")
	p.wantExit(7, "another process", connectTo(n, "create", p.url)...)
	p.wantExit(7, "another process", "prune", p.url, "--retention", "0s")
	p.server.SetDown(true)
	revision := must(client.Put(p.Context(), "during", "the outage"))(p).Header.Revision
	await("the object store is unavailable")
	p.wantExit(3, "the object store is unavailable", "list", p.url)
	p.server.SetDown(false)
	await("incremental backup 000001-")
	await(fmt.Sprintf("up to revision %d ", revision))
	check(p, follower.Process.Signal(syscall.SIGTERM))
	check(p, follower.Wait())
	p.wantExit(0, "up to date", connectTo(n, "create", p.url)...)
	p.wantExit(0, "keys: 1", "restore", p.url, "--data-dir", filepath.Join(p.TempDir(), "restored"))

	name := must(p.location().List())(p).Backups[0].Files[0].Name()
	p.remove(name)
	p.wantExit(8, name+" is missing", "verify", p.url)
}

func refusals(p place) {
	n := testcluster.Start(p, testcluster.Options{})
	for _, args := range [][]string{{"list"}, {"verify"}, {"prune", "--retention", "1h"}, {"restore", "--data-dir", p.TempDir()}, connectTo(n, "create")} {
		p.wantExit(2, "must not hold credentials", append(args, "s3://id:"+s3server.SecretKey+"@bucket/prefix")...)
		p.wantExit(5, "the bucket does not exist", append(args, "s3://misspelled/prefix")...)
	}
	_, identity := p.newKey()
	p.wantExit(2, "must be an age public key", connectTo(n, "create", p.url, "--recipients-file", identity)...)
	p.wantExit(2, "at least one key", connectTo(n, "create", p.url, "--recipient", "")...)
	p.Setenv("AWS_ACCESS_KEY_ID", s3server.ReadOnlyKey)
	p.wantExit(12, "access to the object store is denied", connectTo(n, "create", p.url)...)
}
