package load

import "context"

// Stage names a pass over the snapshot.
type Stage string

// The stages, in order. The first two belong to Receive and the others to Load.
const (
	Downloading Stage = "downloading"
	Verifying   Stage = "verifying"
	Reading     Stage = "reading"
	Comparing   Stage = "comparing"
	Applying    Stage = "applying"
)

// Progress is the finished part of a stage, in bytes. Done never exceeds Total.
type Progress struct {
	Stage       Stage
	Done, Total int64
}

const reportBytes = 1 << 20

// meter reports the progress of one stage and notices cancellation.
type meter struct {
	ctx    context.Context
	notify func(Progress)
	Progress
	reported int64
}

func (o Options) begin(ctx context.Context, stage Stage, total int64) *meter {
	m := &meter{ctx: ctx, notify: o.Progress, Progress: Progress{Stage: stage, Total: total}}
	m.report()
	return m
}

func (m *meter) step(bytes int) error {
	if m.Done += int64(bytes); m.Done-m.reported < reportBytes {
		return nil
	}
	m.report()
	return m.ctx.Err()
}

// finish reports the end of the stage, whose total may have been an estimate.
func (m *meter) finish() {
	m.Done = max(m.Done, m.Total)
	m.report()
}

func (m *meter) report() {
	m.reported, m.Total = m.Done, max(m.Total, m.Done)
	m.notify(m.Progress)
}
