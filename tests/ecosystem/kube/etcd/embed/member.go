package embed

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"go.etcd.io/etcd/server/v3/internal/child"
	"go.uber.org/zap"
	"go.uber.org/zap/zapio"
)

// member is a process of a server.
type member struct {
	name         string
	client, peer *reservation
	// forwarder, if not nil, listens at peer. The process then listens at the forwarder's peer.
	forwarder *member

	process *child.Process
}

func newMember(name string) (*member, error) {
	client, err := reserve()
	if err != nil {
		return nil, err
	}
	peer, err := reserve()
	if err != nil {
		client.release()
		return nil, err
	}
	return &member{name: name, client: client, peer: peer}, nil
}

// start starts the process. If it ends by itself, errs gets an error.
func (m *member) start(cfg *Config, l layout, cluster string, errs chan<- error) error {
	listen := m.peer
	if l.delay != "" {
		var err error
		if m.forwarder, err = newMember(m.name + "-delay"); err != nil {
			return err
		}
		listen = m.forwarder.peer
		if err := m.forwarder.run(cfg, l.delay, []string{m.peer.address, listen.address}, errs); err != nil {
			return err
		}
	}
	args := append([]string{
		"--name", m.name, "--data-dir", filepath.Join(cfg.Dir, m.name), "--initial-cluster", cluster,
		"--listen-peer-urls", listen.url(), "--initial-advertise-peer-urls", m.peer.url(),
		"--listen-client-urls", m.client.url(), "--advertise-client-urls", m.client.url(),
	}, cfg.flags()...)
	if l.churn != "" {
		args = append(args, "--replicas=3")
	}
	return m.run(cfg, l.binary, args, errs)
}

// run is start for any command.
func (m *member) run(cfg *Config, binary string, args []string, errs chan<- error) error {
	cmd := exec.Command(binary, args...)
	cmd.Env = child.Environ()
	log := &zapio.Writer{Log: cfg.logger.Named(m.name), Level: zap.ErrorLevel}
	cmd.Stdout, cmd.Stderr = log, log
	var err error
	m.process, err = child.SuperviseWith(cmd, child.Hooks{Cleanup: func(state *os.ProcessState, expected bool) {
		_ = log.Close() // writes the last line; it never fails
		if !expected {
			errs <- fmt.Errorf("%s ended by itself: %v", m.name, state)
		}
	}})
	return err
}

func (m *member) kill() {
	if m.process != nil {
		m.process.Kill()
	}
	if m.forwarder != nil {
		m.forwarder.kill()
	}
	m.client.release()
	m.peer.release()
}

// reservation keeps a port for a server. Its socket is bound and never listens: as long as
// it is open the system offers the port to nobody else, and a server can listen on it.
type reservation struct {
	fd      int
	address string
}

func reserve() (*reservation, error) {
	fd, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	err = errors.Join(syscall.SetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_REUSEADDR, 1),
		syscall.Bind(fd, &syscall.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
	var bound syscall.Sockaddr
	if err == nil {
		bound, err = syscall.Getsockname(fd)
	}
	if err != nil {
		_ = syscall.Close(fd)
		return nil, fmt.Errorf("reserve a port: %w", err)
	}
	return &reservation{fd: fd, address: fmt.Sprintf("127.0.0.1:%d", bound.(*syscall.SockaddrInet4).Port)}, nil
}

func (r *reservation) url() string { return "http://" + r.address }
func (r *reservation) release()    { _ = syscall.Close(r.fd) } // nothing was written to it
