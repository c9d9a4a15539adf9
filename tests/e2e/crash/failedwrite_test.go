package crash

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sys/unix"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/tests/compat"
	"github.com/hawser-kv/hawser/tests/support/child"
	"github.com/hawser-kv/hawser/tests/support/processes"
	"github.com/hawser-kv/hawser/tests/support/testcluster"
)

// fillPipe makes every further write to a pipe block.
func fillPipe(t *testing.T, w *os.File) {
	t.Helper()
	// Opened again, so that the server's descriptor stays blocking.
	fd, err := syscall.Open(fmt.Sprint("/proc/self/fd/", w.Fd()), syscall.O_WRONLY|syscall.O_NONBLOCK|syscall.O_CLOEXEC, 0)
	must(t, err)
	for err == nil {
		_, err = syscall.Write(fd, []byte{'\n'})
	}
	must(t, except(err, syscall.EAGAIN))
	must(t, syscall.Close(fd))
}

func TestFailedWriteExitsDespiteABlockedLog(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(testcluster.Dir(t), "data")
	r, w, err := os.Pipe()
	must(t, err)
	defer r.Close()
	defer w.Close()
	cmd := exec.Command(compat.HawserBinary(t), "--data-dir", dir, "--log-outputs", "stderr,stdout",
		"--listen-client-urls", "http://127.0.0.1:0", "--advertise-client-urls", "http://127.0.0.1:0")
	cmd.Stdout = w
	p := launchCommand(t, cmd)
	p.awaitReady(t)
	put(t, p.address, "before", "v")
	kv := pb.NewKVClient(at(p.address).conn(t))
	fillPipe(t, w)
	must(t, unix.Prlimit(p.Pid(), unix.RLIMIT_FSIZE, &unix.Rlimit{}, nil))
	if _, err := kv.Put(within(t), &pb.PutRequest{Key: []byte("after")}); err == nil {
		t.Error("a put that could not be written was acknowledged")
	}
	p.awaitFailure(t, syscall.EFBIG.Error())
	if got := get(t, start(t, dir).address, "before"); got != "v" {
		t.Errorf("before is %q", got)
	}
}

// failSyncs returns an strace that fails the syncs of one file with EIO. target is a command line,
// or -p and a process ID.
func failSyncs(t *testing.T, path string, target ...string) *exec.Cmd {
	t.Helper()
	if out, err := exec.Command("strace", "-o", os.DevNull, "true").CombinedOutput(); err != nil {
		t.Skipf("strace is not possible here: %v: %s", err, out)
	}
	args := []string{"-f", "-o", os.DevNull, "-P", path, "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:error=EIO"}
	return exec.CommandContext(within(t), "strace", append(args, target...)...)
}

func TestFailedManifestSyncDuringASnapshotExits(t *testing.T) {
	t.Parallel()
	dir := testcluster.Dir(t)
	c := processes.Run(t, processes.Options{Binary: compat.HawserBinary(t), Dir: dir, Members: 4, Flags: []string{"--replicas=3"}})
	p := newPlacer(&campaign{T: t, cluster: c})
	p.place("k", []int{0, 1, 2})
	must(t, second(p.client.Put(within(t), "k", "v")))

	m := c.Members[3]
	manifests, err := filepath.Glob(filepath.Join(dir, m.Name+"*", "engine", "MANIFEST-*"))
	if len(manifests) == 0 {
		t.Fatalf("no manifest: %v", err)
	}
	tracer := failSyncs(t, slices.Max(manifests), "-p", strconv.Itoa(m.Pid()))
	messages, err := tracer.StderrPipe()
	must(t, err)
	must(t, child.Start(tracer))
	t.Cleanup(func() { _, _ = tracer.Process.Kill(), tracer.Wait() }) // It normally ends with the member.
	if line, _ := bufio.NewReader(messages).ReadString('\n'); !strings.Contains(line, "attached") {
		t.Skipf("strace cannot attach here: %s", line)
	}
	move := &adminpb.MoveRangeRequest{RangeId: p.rangeOf("k").RangeId, FromNodeId: p.ids[2], ToNodeId: p.ids[3]}
	commandLine{t: t}.until("the move to begin", func() bool { return second(p.admin.MoveRange(within(t), move)) == nil || !m.Running() })
	code, err := m.AwaitExit(within(t))
	if log := m.Log(8 << 10); err != nil || code != 1 || !strings.Contains(log, "storage engine failed") || !strings.Contains(log, syscall.EIO.Error()) {
		t.Fatalf("exit code %d, %v:\n%s", code, err, log)
	}

	must(t, m.Start())
	must(t, c.Await(within(t), m))
	p.place("k", []int{0, 1, 3})
	if got := get(t, m.Client, "k"); got != "v" {
		t.Errorf("k is %q", got)
	}
}

func TestFailedSyncEndsARestore(t *testing.T) {
	t.Parallel()
	root := testcluster.Dir(t)
	p := start(t, filepath.Join(root, "source"))
	put(t, p.address, "k", "v")
	stream, err := at(p.address).client(t).SnapshotWithVersion(within(t))
	must(t, err)
	content, err := io.ReadAll(stream.Snapshot)
	must(t, err)
	file, dir := filepath.Join(root, "snapshot.db"), filepath.Join(root, "data")
	must(t, os.WriteFile(file, content, 0o600))

	restore := []string{compat.HawserBinary(t), "snapshot", "restore", file, "--data-dir", dir}
	for _, name := range []string{"MANIFEST-000001", "000002.log", "."} {
		cmd := failSyncs(t, filepath.Join(dir, "restoring", "engine", name), restore...)
		out, err := cmd.CombinedOutput()
		if _, message, _ := strings.Cut(string(out), "Error: "); cmd.ProcessState.ExitCode() != 1 || !strings.Contains(message, syscall.EIO.Error()) {
			t.Errorf("%s: %v:\n%s", name, err, out)
		}
		if _, err := os.Stat(dir); !os.IsNotExist(err) {
			t.Fatalf("%s: the directory remains: %v", name, err)
		}
	}
}
