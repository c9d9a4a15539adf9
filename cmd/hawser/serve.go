package main

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/cmd/node"
	"github.com/hawser-kv/hawser/internal/logging"
)

// drainTimeout bounds how long a stop waits for requests under way; below the
// 90 s after which systemd kills.
const drainTimeout = 30 * time.Second

// server is a running node, as the command needs it.
type server interface {
	// ClientAddr is the address that clients connect to, port included.
	ClientAddr() string
	// Err delivers the fault that ended the node, if one does.
	Err() <-chan error
	// Close drains and stops. It is called once.
	Close(ctx context.Context) error
}

// configSource is the configuration of a node or of a proxy.
type configSource interface {
	Load(environ []string) (c config.Config, warnings []string, err error)
}

// startFunc starts a node and returns when it serves.
type startFunc func(ctx context.Context, c config.Config, lg *zap.Logger) (server, error)

// service is a member or a proxy, from its start to its end.
type service struct {
	*app
	cfg config.Config
	lg  *zap.Logger
}

// serve runs a server until a signal or a fault ends it. A signal during the
// start ends the start. A second signal ends the drain.
func serve(ctx context.Context, a *app, source configSource, start startFunc) error {
	c, warnings, err := source.Load(a.environ)
	if err != nil {
		return failf(exitUsage, "invalid configuration:\n%w", err)
	}
	signal.Ignore(syscall.SIGPIPE) // A server outlives the reader of its log.
	if !hasTerminal() {
		signal.Ignore(syscall.SIGHUP) // Its sender expects a reload, and systemd would not restart the server.
	}
	lg, syncLog, err := c.NewLogger()
	if err != nil {
		return failf(exitFailed, "%w", err)
	}
	defer syncLog()
	defer logging.OnFatal(func(cause error) { lg.Error("storage engine failed", zap.Error(cause)) })()
	for _, w := range warnings {
		lg.Warn("configuration: " + w)
	}
	build := config.ThisBuild()
	lg.Info("starting hawser",
		zap.String("version", build.Version), zap.String("commit", build.Commit), zap.String("go", build.Go),
		zap.String("name", c.Name), zap.String("data-dir", c.DataDir))

	defer holdBallast(a.environ)()

	s := service{a, c, lg}
	srv, signalled, err := s.startUnlessSignalled(ctx, start)
	switch {
	case errors.Is(err, errImpatient):
		return failf(exitFailed, "%w", err)
	case signalled && err != nil:
		return nil // it was asked to end, and has
	case signalled:
		return s.stop(ctx, srv)
	case err != nil:
		lg.Error("failed to start", zap.Error(err))
		return failf(exitFailed, "cannot start: %w", err)
	}
	return s.serveUntilEnd(ctx, srv)
}

// hasTerminal reports whether the process has a controlling terminal.
func hasTerminal() bool {
	terminal, err := os.Open("/dev/tty")
	if err == nil {
		_ = terminal.Close() // Nothing was written.
	}
	return err == nil
}

// errImpatient: another signal came before the start had ended.
var errImpatient = errors.New("second signal received during startup; exiting now")

// startUnlessSignalled starts the node. A signal ends the start; if it came too late for
// that, the node has started all the same. Another signal ends the waiting: errImpatient.
func (s service) startUnlessSignalled(ctx context.Context, start startFunc) (srv server, signalled bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type started struct {
		srv server
		err error
	}
	done := make(chan started, 1)
	go func() {
		srv, err := start(ctx, s.cfg, s.lg)
		done <- started{srv, err}
	}()
	var first time.Time
	for {
		select {
		case result := <-done:
			return result.srv, signalled, result.err
		case sig := <-s.signals:
			if !signalled {
				s.lg.Info("received signal during start; stopping", zap.Stringer("signal", sig))
				signalled, first = true, time.Now()
				cancel()
			} else if time.Since(first) >= s.sameSignal {
				return nil, true, errImpatient
			}
		}
	}
}

// serveUntilEnd returns when a signal or a fault has ended the node.
func (s service) serveUntilEnd(ctx context.Context, srv server) error {
	s.lg.Info("ready to serve client requests", zap.String("address", srv.ClientAddr()))
	if _, err := daemon.SdNotify(false, daemon.SdNotifyReady); err != nil {
		s.lg.Warn("failed to notify systemd of readiness", zap.Error(err))
	}
	select {
	case sig := <-s.signals:
		s.lg.Info("received signal; shutting down", zap.Stringer("signal", sig))
		return s.stop(ctx, srv)
	case fault := <-srv.Err():
		if fault == nil {
			fault = errors.New("the node stopped unexpectedly")
		}
		if node.WasRemoved(fault) {
			if len(s.cfg.Join) > 0 {
				return s.idleAfterRemoval(ctx, srv)
			}
			// Exit 0, as etcd does, so that a service manager does not restart the node.
			s.lg.Warn(fault.Error())
			return s.stop(ctx, srv)
		}
		s.lg.Error("the node failed", zap.Error(fault))
		err := s.stop(ctx, srv)
		if !errors.Is(err, fault) { // else it tells of the fault already
			err = errors.Join(fault, err)
		}
		return failf(exitFailed, "%w", err)
	}
}

// stop drains and ends the node. Another signal or drainTimeout ends the draining.
func (s service) stop(ctx context.Context, srv server) error {
	if _, err := daemon.SdNotify(false, daemon.SdNotifyStopping); err != nil {
		s.lg.Warn("failed to notify systemd of shutdown", zap.Error(err))
	}
	ctx, cancel := context.WithTimeout(ctx, drainTimeout)
	defer cancel()
	begun := time.Now()
	done := make(chan error, 1)
	go func() { done <- srv.Close(ctx) }()
	for {
		select {
		case err := <-done:
			if err != nil && !node.WasRemoved(err) {
				s.lg.Error("failed to stop cleanly", zap.Error(err))
				return failf(exitFailed, "stop: %w", err)
			}
			s.lg.Info("stopped")
			return nil
		case sig := <-s.signals:
			if time.Since(begun) >= s.sameSignal {
				return failf(exitFailed, "second signal (%s) received during shutdown; exiting without waiting for in-flight requests", sig)
			}
		}
	}
}
