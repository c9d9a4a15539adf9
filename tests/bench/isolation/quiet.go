package isolation

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/tests/bench/harness"
	"github.com/hawser-kv/hawser/tests/support/child"
)

// QuietCommand is the first argument with which the benchmark's program must call RunQuiet. The quiet client has a
// process of its own, so that the neighbours' goroutines and garbage collection do not delay it.
const QuietCommand = "quiet-client"

const (
	quietRate    = 100
	quietLeases  = 8
	leaseSeconds = 5
	// quietPatience ends the retries of a put.
	quietPatience = 15 * time.Second
)

// quietPeriod is what the quiet client saw since its last report.
type quietPeriod struct {
	// Latencies count from when a put was due until it succeeded or was given up.
	Latencies  harness.Latencies
	Counts     harness.Counts
	LeasesLost int
}

// RunQuiet is the quiet client. It writes a quietPeriod when it has its leases, one for each line of its input,
// and a last one when its input has ended and its puts have returned.
func RunQuiet(ctx context.Context, endpoint string) error {
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{endpoint}, Logger: zap.NewNop()})
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var (
		latencies harness.Samples
		calls     harness.Tally
		lost      atomic.Int64
	)
	for range quietLeases {
		renewals, err := holdLease(ctx, client)
		if err != nil {
			return err
		}
		go func() {
			for ctx.Err() == nil {
				for range renewals {
				}
				lost.Add(1)
				for ctx.Err() == nil {
					var err error
					if renewals, err = holdLease(ctx, client); err == nil {
						break
					}
					calls.Fail(ctx, err)
				}
			}
		}()
	}
	sending, stop := context.WithCancel(ctx)
	defer stop()
	drained := make(chan struct{})
	go func() {
		defer close(drained)
		value := string(make([]byte, smallValueBytes))
		harness.AtRate(sending, quietRate, func(i int, due time.Time) {
			put, cancel := context.WithTimeout(ctx, quietPatience)
			defer cancel()
			for put.Err() == nil {
				_, err := client.Put(put, string(numberedKey("/quiet/", i%1000)), value)
				if err == nil {
					break
				}
				calls.Fail(ctx, err)
			}
			latencies.Add(time.Since(due))
		})
	}()
	out := json.NewEncoder(os.Stdout)
	report := func() error { return out.Encode(quietPeriod{latencies.Take(), calls.Take(), int(lost.Swap(0))}) }
	for in, more := bufio.NewScanner(os.Stdin), true; more; more = in.Scan() {
		if err := report(); err != nil {
			return err
		}
	}
	stop()
	<-drained
	return report()
}

// holdLease grants a lease and keeps it alive. etcd's client closes the channel if the lease has
// expired, or if no keep-alive was answered for its TTL.
func holdLease(ctx context.Context, client *clientv3.Client) (<-chan *clientv3.LeaseKeepAliveResponse, error) {
	grant, cancel := context.WithTimeout(ctx, quietPatience)
	defer cancel()
	lease, err := client.Grant(grant, leaseSeconds)
	if err != nil {
		return nil, err
	}
	return client.KeepAlive(ctx, lease.ID)
}

// quietProcess is the parent's end of the quiet client.
type quietProcess struct {
	cmd *exec.Cmd
	in  io.WriteCloser
	out *json.Decoder
}

// startQuiet returns when the client has its leases. The caller must call kill.
func startQuiet(ctx context.Context, endpoint string) (*quietProcess, error) {
	// This path still works after a build has replaced the program.
	q := &quietProcess{cmd: exec.CommandContext(ctx, "/proc/self/exe", QuietCommand, endpoint)}
	q.cmd.Stderr = os.Stderr
	out, err := q.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if q.in, err = q.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	if err := child.Start(q.cmd); err != nil {
		return nil, err
	}
	q.out = json.NewDecoder(out)
	if _, err := q.read(); err != nil {
		q.kill()
		return nil, err
	}
	return q, nil
}

// take returns the period since the last call. The last one includes the puts in flight.
func (q *quietProcess) take(last bool) (quietPeriod, error) {
	// If the process has ended, read fails.
	if last {
		_ = q.in.Close()
	} else {
		_, _ = io.WriteString(q.in, "\n")
	}
	return q.read()
}

func (q *quietProcess) read() (p quietPeriod, _ error) {
	if err := q.out.Decode(&p); err != nil {
		return p, fmt.Errorf("quiet client: %w", err)
	}
	return p, nil
}

func (q *quietProcess) kill() {
	_ = q.cmd.Process.Kill() // it may have ended
	_ = q.cmd.Wait()         // its reports matter, and not its exit status
}
