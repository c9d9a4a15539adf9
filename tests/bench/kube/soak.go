package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// soak runs the fixed rate without a pause, and prints a line for each period.
func soak(ctx context.Context, l *load, r *result) error {
	o := l.o
	begin, m := time.Now(), startMeter(l.cluster.Members)
	from := begin
	var meterErr error
	record := func(s step) {
		c, err := m.finish(s.Writes)
		meterErr = errors.Join(meterErr, err)
		now := time.Now()
		s.Seconds, from, m = now.Sub(from).Seconds(), now, startMeter(l.cluster.Members)
		r.Soak, r.Errors = append(r.Soak, period{s, c}), r.Errors+s.Errors
		fmt.Printf("%s %7v: %5.0f writes/s, p99 %6.1f ms, events p99 %6.1f ms, memory %5d MiB (peak %d), disk %6.0f MB, %d errors\n",
			r.Target, now.Sub(begin).Round(time.Second), float64(s.Writes)/s.Seconds, s.WriteP99Millis, s.EventP99Millis,
			c.ResidentBytes>>20, c.PeakResidentBytes>>20, float64(c.DiskBytes)/1e6, s.Errors)
	}
	var last step
	var err error
	sampling(func() {
		// The last period ends with the drain.
		if due := time.Duration(len(r.Soak)+1) * o.ReportEvery; due < o.Soak && time.Since(begin) >= due {
			record(l.take(o.Common, 0, 0))
		} else {
			m.sample()
		}
	}, func() { last, err = l.run(ctx, o.Common, o.Soak, patience) })
	record(last)
	if err == nil && last.Unsent > 0 {
		err = fmt.Errorf("writes fell %v behind; lower -common", patience)
	}
	return errors.Join(err, meterErr)
}

// restart stops the first member, and times its start up to the first linearizable read.
func restart(ctx context.Context, c *cluster, r *result) error {
	ctx, cancel := context.WithTimeout(ctx, 10*patience)
	defer cancel()
	m, kv := c.Members[0], pb.NewKVClient(c.Conns[0])
	before, _, err := count(ctx, kv, podPrefix)
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := m.Terminate(ctx); err != nil {
		return err
	}
	stopped := time.Now()
	took, err := c.Restart(ctx, m)
	if err != nil {
		return err
	}
	r.StopSeconds, r.RestartSeconds = stopped.Sub(begin).Seconds(), took.Seconds()
	conn, err := m.Conn()
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // no call is in flight
	after, _, err := count(ctx, pb.NewKVClient(conn), podPrefix)
	if err == nil && after != before {
		err = fmt.Errorf("%w: %d pods before the restart, and %d after it", errWrongResult, before, after)
	}
	return err
}
