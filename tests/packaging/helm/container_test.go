package helm

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"syscall"

	"golang.org/x/sys/unix"
)

// entrypoint is that of the Dockerfile.
const entrypoint = "/usr/bin/hawser"

// sandboxed describes the process of a container.
type sandboxed struct {
	Root         string
	ReadOnlyRoot bool
	Mounts       []mount
	Hostname     string
	Args, Env    []string
}

type mount struct {
	From, To string
	ReadOnly bool
}

// imageMounts make up the image: the binary and, because it may be linked dynamically, libraries.
func imageMounts() []mount {
	mounts := []mount{{From: os.Getenv("HAWSER_BINARY"), To: entrypoint}, {From: "/dev/null", To: "/dev/null"}}
	for _, dir := range []string{"/lib", "/lib64", "/usr/lib"} {
		if _, err := os.Stat(dir); err == nil {
			mounts = append(mounts, mount{From: dir, To: dir})
		}
	}
	return mounts
}

// start runs the process as the given user, in the pod's network and in other namespaces of its own.
func (s sandboxed) start(l *link, user, group int, log *os.File) (*exec.Cmd, error) {
	description, err := json.Marshal(s)
	if err != nil {
		return nil, err
	}
	cmd := self(containerName, string(description))
	cmd.Stdout, cmd.Stderr, cmd.Env = log, log, []string{}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Cloneflags:  syscall.CLONE_NEWUSER | syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS,
		UidMappings: []syscall.SysProcIDMap{{ContainerID: user, Size: 1}},
		GidMappings: []syscall.SysProcIDMap{{ContainerID: group, Size: 1}},
		AmbientCaps: []uintptr{unix.CAP_SYS_ADMIN, unix.CAP_SYS_CHROOT},
	}
	return cmd, l.inside(cmd.Start)
}

// enterContainer builds the file system, drops all capabilities and becomes the container's command.
func enterContainer() error {
	var s sandboxed
	if err := json.Unmarshal([]byte(os.Args[1]), &s); err != nil {
		return err
	}
	if err := unix.Mount("tmpfs", s.Root, "tmpfs", 0, ""); err != nil {
		return err
	}
	for _, m := range s.Mounts {
		if err := m.attach(s.Root); err != nil {
			return fmt.Errorf("mount %s: %w", m.To, err)
		}
	}
	proc := filepath.Join(s.Root, "proc")
	err := errors.Join(os.Mkdir(proc, 0o755), unix.Mount("proc", proc, "proc", unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, ""))
	if s.ReadOnlyRoot {
		err = errors.Join(err, makeReadOnly(s.Root))
	}
	if err := errors.Join(err, unix.Sethostname([]byte(s.Hostname)), unix.Chroot(s.Root), unix.Chdir("/"),
		unix.Prctl(unix.PR_CAP_AMBIENT, unix.PR_CAP_AMBIENT_CLEAR_ALL, 0, 0, 0), unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)); err != nil {
		return err
	}
	return unix.Exec(s.Args[0], s.Args, s.Env)
}

func (m mount) attach(root string) error {
	info, err := os.Stat(m.From)
	if err != nil {
		return err
	}
	target := filepath.Join(root, m.To)
	if info.IsDir() {
		err = os.MkdirAll(target, 0o755)
	} else {
		err = errors.Join(os.MkdirAll(filepath.Dir(target), 0o755), os.WriteFile(target, nil, 0o644))
	}
	if err = errors.Join(err, unix.Mount(m.From, target, "", unix.MS_BIND|unix.MS_REC, "")); err != nil || !m.ReadOnly {
		return err
	}
	return makeReadOnly(target)
}

func makeReadOnly(path string) error {
	return unix.MountSetattr(unix.AT_FDCWD, path, 0, &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY})
}

var variableReference = regexp.MustCompile(`\$\$|\$\(\w+\)`)

// expand replaces $(NAME) as the kubelet does in commands, arguments and variables.
func expand(text string, variables map[string]string) string {
	return variableReference.ReplaceAllStringFunc(text, func(found string) string {
		if found == "$$" {
			return "$"
		}
		if value, ok := variables[found[2:len(found)-1]]; ok {
			return value
		}
		return found
	})
}
