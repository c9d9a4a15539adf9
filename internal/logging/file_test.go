//go:build linux

package logging

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"gopkg.in/natefinch/lumberjack.v2"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, cfg FileConfig) io.Writer {
	t.Helper()
	cfg.Mode = 0o600
	w, err := OpenFile(cfg)
	check(t, err)
	t.Cleanup(func() { check(t, w.Close()) })
	return w
}

func write(t *testing.T, w io.Writer, text string) {
	t.Helper()
	_, err := io.WriteString(w, text)
	check(t, err)
}

func wantContent(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s has %d bytes, %.20q; want %d, %.20q: %v", path, len(got), got, len(want), want, err)
	}
}

var quarter = strings.Repeat("x", 256<<10-1) + "\n"

func TestRotationByOthers(t *testing.T) {
	for name, rotate := range map[string]func(path string) error{
		"rename": func(path string) error { return os.Rename(path, path+".1") },
		"rename and create": func(path string) error {
			return errors.Join(os.Rename(path, path+".1"), os.WriteFile(path, nil, 0o600))
		},
		"copytruncate":     func(path string) error { return os.Truncate(path, 0) },
		"delete directory": func(path string) error { return os.RemoveAll(filepath.Dir(path)) },
	} {
		for _, kind := range []string{"plain", "rotating", "link"} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "logs", "log")
				cfg := FileConfig{Path: path}
				switch kind {
				case "rotating":
					cfg.Rotation = &lumberjack.Logger{Filename: path, MaxSize: 1}
				case "link":
					cfg.Path = filepath.Join(filepath.Dir(path), "link")
					check(t, errors.Join(os.Mkdir(filepath.Dir(path), 0o700), os.Symlink(path, cfg.Path)))
				}
				w := open(t, cfg)
				for range 7 { // one rotation of our own, and most of the next file
					write(t, w, quarter)
				}
				check(t, rotate(path))
				write(t, w, quarter)
				write(t, w, quarter)
				wantContent(t, cfg.Path, quarter+quarter)
			})
		}
	}
}

// TestAFileThatCannotBeRenamedKeepsGrowing runs itself again in a mount namespace of its own.
func TestAFileThatCannotBeRenamedKeepsGrowing(t *testing.T) {
	const inside = "LOGFILE_TEST_NAMESPACE"
	if os.Getenv(inside) == "" {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.v")
		cmd.Env = append(os.Environ(), inside+"=1")
		cmd.SysProcAttr = &syscall.SysProcAttr{
			Cloneflags: syscall.CLONE_NEWUSER, Unshareflags: syscall.CLONE_NEWNS,
			UidMappings: []syscall.SysProcIDMap{{HostID: os.Getuid(), Size: 1}}, GidMappings: []syscall.SysProcIDMap{{HostID: os.Getgid(), Size: 1}},
		}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil || bytes.Contains(out, []byte("--- SKIP")) {
			t.Skipf("needs a mount namespace: %v %s", err, out)
		}
		if err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	for _, readOnly := range []bool{false, true} {
		host, dir := filepath.Join(t.TempDir(), "log"), t.TempDir()
		path := filepath.Join(dir, "log")
		if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
			t.Skip(err)
		}
		t.Cleanup(func() { check(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
		check(t, errors.Join(os.WriteFile(host, nil, 0o600), os.WriteFile(path, nil, 0o600), syscall.Mount(host, path, "", syscall.MS_BIND, "")))
		if readOnly {
			check(t, syscall.Mount("", dir, "", syscall.MS_REMOUNT|syscall.MS_BIND|syscall.MS_RDONLY, ""))
		}
		failures := 0
		cfg := FileConfig{Path: path, Retries: true, Rotation: &lumberjack.Logger{Filename: path, MaxSize: 1}, RotationFailed: func(error) { failures++ }}
		w := open(t, cfg)
		for range 10 {
			write(t, w, quarter)
		}
		if failures != 2 {
			t.Errorf("%d failed rotations in 2.5 MiB, want 2", failures)
		}
		write(t, open(t, cfg), "after a restart\n")
		wantContent(t, host, strings.Repeat(quarter, 10)+"after a restart\n")
	}
}

func TestAPathThatCannotBeOpenedAgain(t *testing.T) {
	for _, retries := range []bool{false, true} {
		path := filepath.Join(t.TempDir(), "log")
		w := open(t, FileConfig{Path: path, Retries: retries})
		check(t, errors.Join(os.Rename(path, path+".1"), os.Mkdir(path, 0o700)))
		if _, err := io.WriteString(w, "meanwhile\n"); (err != nil) != retries {
			t.Errorf("retries %t: %v", retries, err)
		}
		check(t, os.Remove(path))
		write(t, w, "later\n")
		wantContent(t, path, "later\n")
		wantContent(t, path+".1", map[bool]string{false: "meanwhile\n"}[retries])
	}
}

func TestAFIFOWhoseReaderComesAndGoes(t *testing.T) {
	path := filepath.Join(t.TempDir(), "fifo")
	check(t, syscall.Mkfifo(path, 0o600))
	w := open(t, FileConfig{Path: path, Rotation: &lumberjack.Logger{Filename: path, MaxSize: 1}})
	for range 2 {
		if _, err := io.WriteString(w, "unread\n"); err == nil {
			t.Error("a write without a reader succeeded")
		}
		reader, err := os.OpenFile(path, os.O_RDWR, 0)
		check(t, err)
		got, read := make([]byte, len(quarter)), make(chan error)
		go func() { _, err := io.ReadFull(reader, got); read <- err }()
		write(t, w, quarter) // more than the pipe holds
		if check(t, errors.Join(<-read, reader.Close())); string(got) != quarter {
			t.Errorf("read %.20q", got)
		}
	}
}

func TestInheritedSockets(t *testing.T) {
	t.Chdir(t.TempDir())
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	check(t, err)
	ours, theirs := fileOf(pair[0], "ours"), os.NewFile(uintptr(pair[1]), "theirs")
	defer theirs.Close()
	byNumber := fmt.Sprint("/dev/fd/", pair[0])
	check(t, os.Symlink(byNumber, "link"))
	for path, stream := range map[string]**os.File{
		"-": &os.Stdout, "stdout": &os.Stdout, "/dev/stdout": &os.Stdout, "/proc/self/fd/1": &os.Stdout, "link": &os.Stdout,
		"stderr": &os.Stderr, "/dev/stderr": &os.Stderr, "/dev/fd/2": &os.Stderr, byNumber: new(*os.File),
	} {
		before := *stream
		*stream = ours
		w, err := OpenFile(FileConfig{Path: path, Rotation: &lumberjack.Logger{Filename: path}})
		*stream = before
		check(t, err)
		write(t, w, path)
		check(t, w.Close())
		got := make([]byte, len(path))
		if _, err := io.ReadFull(theirs, got); err != nil || string(got) != path {
			t.Errorf("%s: read %q, %v", path, got, err)
		}
	}
	if files, err := os.ReadDir("."); err != nil || len(files) != 1 {
		t.Errorf("files were created: %v, %v", files, err)
	}
}

// A second offset in the file would overwrite the log, and another user's file could not be opened.
func TestInheritedFileIsNotOpenedAgain(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	fd, err := syscall.Open(path, syscall.O_CREAT|syscall.O_WRONLY, 0o600) // it stays open, as an inherited one does
	check(t, err)
	w, err := OpenFile(FileConfig{Path: fmt.Sprint("/dev/fd/", fd)})
	check(t, err)
	write(t, w, "log ")
	_, err = syscall.Write(fd, []byte("parent"))
	check(t, err)
	if got, err := os.ReadFile(path); err != nil || string(got) != "log parent" {
		t.Errorf("the file has %q: %v", got, err)
	}
}
