package follow

import "context"

// LoadStage names a pass over the snapshot.
type LoadStage string

// The stages, in order. The first two belong to Receive and the others to Load.
const (
	Downloading LoadStage = "downloading"
	Verifying   LoadStage = "verifying"
	Reading     LoadStage = "reading"
	Comparing   LoadStage = "comparing"
	Applying    LoadStage = "applying"
)

// LoadProgress is the finished part of a stage, in bytes. Done never exceeds Total.
type LoadProgress struct {
	Stage       LoadStage
	Done, Total int64
}

const loadReportBytes = 1 << 20

// meter reports the progress of one stage and notices cancellation.
type meter struct {
	ctx    context.Context
	notify func(LoadProgress)
	LoadProgress
	reported int64
}

func (o LoadOptions) begin(ctx context.Context, stage LoadStage, total int64) *meter {
	m := &meter{ctx: ctx, notify: o.Progress, LoadProgress: LoadProgress{Stage: stage, Total: total}}
	m.report()
	return m
}

func (m *meter) step(bytes int) error {
	if m.Done += int64(bytes); m.Done-m.reported < loadReportBytes {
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
	m.notify(m.LoadProgress)
}
