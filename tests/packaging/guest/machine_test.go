package guest

import (
	"bufio"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hawser-kv/hawser/tests/support/child"
)

// hangLimit bounds a boot, a script, and the repetitions of one.
const hangLimit = 15 * time.Minute

// hardware is the guest's, without what names a file. The kernel's options only make emulation cheaper.
var hardware = []string{
	"-accel", "tcg", "-icount", "shift=0", "-cpu", "Nehalem", "-smp", "1", "-m", "4G",
	"-nodefaults", "-nic", "none", "-display", "none", "-no-reboot", "-device", "virtio-rng-pci",
	"-device", "virtio-serial-pci", "-chardev", "stdio,id=agent,signal=off", "-device", "virtserialport,chardev=agent,name=agent",
	"-append", "root=/dev/vda ro console=ttyS0 quiet highres=off norandmaps cryptomgr.notests init_on_alloc=0 lsm=capability mitigations=off tsc=reliable no_timer_check",
}

// machine is a guest over all its boots. The agent that tests/packaging/guest/build installs runs its scripts, one at a time.
type machine struct {
	t *testing.T
	// system has the output of tests/packaging/guest/build. dir has the disk, and shared is the guest's /host.
	system, dir, shared string

	qemu     *exec.Cmd
	requests io.Writer
	// answers has the agent's lines, and is closed when qemu ends.
	answers chan string
	jobs    int
	// stuck is set while a script has not ended.
	stuck bool
	cpu   time.Duration
}

// newMachine returns a machine that is off and has no disk.
func newMachine(t *testing.T) *machine {
	m := &machine{t: t, system: os.Getenv("HAWSER_GUEST")}
	if m.system == "" {
		t.Skip("`make guest` runs it")
	}
	m.dir = t.TempDir()
	m.shared = filepath.Join(m.dir, "host")
	check(t, os.MkdirAll(filepath.Join(m.shared, "jobs"), 0o755))
	t.Cleanup(func() {
		m.cutPower()
		t.Logf("qemu used %.0f CPU seconds", m.cpu.Seconds())
		if console, err := os.ReadFile(filepath.Join(m.dir, "console")); t.Failed() && err == nil {
			t.Logf("the console ends with:\n%s", console[max(0, len(console)-2000):])
		}
	})
	return m
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// onHost runs a program outside the guest, and returns its standard output.
func onHost(t *testing.T, program string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	return string(out)
}

func (m *machine) disk() string { return filepath.Join(m.dir, "disk.qcow2") }

var saving sync.Mutex

// resume makes m a copy of a machine that has just booted. That one is saved at the first use.
func (m *machine) resume() {
	base := filepath.Join(m.system, "disk.img")
	info, err := os.Stat(base)
	check(m.t, err)
	key := sha256.Sum256(fmt.Append(nil, base, info.ModTime(), hardware, onHost(m.t, "qemu-system-x86_64", "--version")))
	saved := filepath.Join(m.system, fmt.Sprintf("booted-%x.qcow2", key[:8]))
	saving.Lock()
	defer saving.Unlock()
	if _, err := os.Stat(saved); err != nil {
		onHost(m.t, "qemu-img", "create", "-f", "qcow2", "-F", "raw", "-b", base, m.disk())
		m.boot()
		m.save()
		onHost(m.t, "cp", m.disk(), saved+".tmp")
		check(m.t, os.Rename(saved+".tmp", saved))
	}
	onHost(m.t, "cp", saved, m.disk())
	m.start("-loadvm", "booted")
}

// save writes the machine's state to its disk, and turns it off.
func (m *machine) save() {
	monitor, err := net.Dial("unix", filepath.Join(m.dir, "monitor"))
	check(m.t, err)
	defer monitor.Close()
	_, err = io.WriteString(monitor, "stop\nsavevm booted\nquit\n")
	check(m.t, err)
	said, _ := io.ReadAll(monitor) // it ends with qemu
	m.awaitOff()
	if !strings.Contains(onHost(m.t, "qemu-img", "snapshot", "-l", m.disk()), "booted") {
		m.t.Fatalf("qemu saved nothing: %q", said)
	}
}

func (m *machine) start(options ...string) {
	m.qemu = exec.Command("qemu-system-x86_64", slices.Concat(hardware, options, []string{
		"-kernel", filepath.Join(m.system, "vmlinuz"), "-initrd", filepath.Join(m.system, "initrd.img"),
		"-drive", "if=virtio,format=qcow2,file=" + m.disk(), "-virtfs", "local,mount_tag=host,security_model=none,path=" + m.shared,
		"-serial", "file:" + filepath.Join(m.dir, "console"), "-monitor", "unix:" + filepath.Join(m.dir, "monitor") + ",server=on,wait=off",
	})...)
	m.qemu.Stderr = m.t.Output()
	requests, err := m.qemu.StdinPipe()
	check(m.t, err)
	out, err := m.qemu.StdoutPipe()
	check(m.t, err)
	check(m.t, child.Start(m.qemu))
	answers := make(chan string)
	m.requests, m.answers, m.stuck = requests, answers, false
	go func() {
		defer close(answers)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			answers <- lines.Text()
		}
	}()
}

var errOff = errors.New("the guest is off")

func (m *machine) answer(ctx context.Context) (string, error) {
	select {
	case line, on := <-m.answers:
		if !on {
			return "", errOff
		}
		return line, nil
	case <-ctx.Done():
		return "", ctx.Err()
	}
}

// boot starts the machine from its disk, and waits for the agent.
func (m *machine) boot() {
	m.t.Helper()
	m.start()
	ctx, cancel := context.WithTimeout(m.t.Context(), hangLimit)
	defer cancel()
	if line, err := m.answer(ctx); line != "ready" {
		m.t.Fatalf("the agent said %q: %v", line, err)
	}
}

// reboot shuts the machine down cleanly, and boots it.
func (m *machine) reboot() {
	m.t.Helper()
	_, err := m.submit("systemctl reboot")
	check(m.t, err)
	m.awaitOff()
	m.boot()
}

func (m *machine) awaitOff() {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), hangLimit)
	defer cancel()
	var err error
	for err == nil {
		_, err = m.answer(ctx)
	}
	if !errors.Is(err, errOff) {
		m.t.Fatalf("the guest does not shut down: %v", err)
	}
	m.cutPower()
}

// cutPower kills qemu. That drops the guest's page cache, but nothing that has reached the host.
func (m *machine) cutPower() {
	if m.qemu == nil || m.qemu.Process == nil {
		return
	}
	_ = m.qemu.Process.Kill() // it may have exited
	for range m.answers {
	}
	_ = m.qemu.Wait() // it reports the signal
	m.cpu += m.qemu.ProcessState.UserTime() + m.qemu.ProcessState.SystemTime()
	m.qemu = nil
}

// submit gives the agent a script, and returns the file that receives its output.
func (m *machine) submit(script string) (output string, err error) {
	m.jobs++
	job := filepath.Join(m.shared, "jobs", fmt.Sprint(m.jobs))
	if err := os.WriteFile(job, []byte(script), 0o644); err != nil {
		return "", err
	}
	_, err = fmt.Fprintln(m.requests, m.jobs)
	return job + ".out", err
}

// exec implements runbook.Shell.Exec.
func (m *machine) exec(ctx context.Context, script string) ([]byte, error) {
	if m.stuck || m.qemu == nil {
		return nil, errors.New("the guest is off, or still runs an earlier script")
	}
	output, err := m.submit(script)
	if err != nil {
		return nil, err
	}
	status, err := m.answer(ctx)
	m.stuck = err != nil
	if err == nil && status != "0" {
		err = fmt.Errorf("exit status %s", status)
	}
	out, readErr := os.ReadFile(output)
	return out, errors.Join(err, readErr)
}
