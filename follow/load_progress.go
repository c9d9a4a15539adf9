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

// loadStep counts finished bytes. Its error means that the work must stop.
type loadStep = func(bytes int) error

// during runs the work of a stage, and reports its progress. total may be an estimate.
func (o LoadOptions) during(ctx context.Context, stage LoadStage, total int64, work func(loadStep) error) error {
	var done, reported int64
	o.Progress(LoadProgress{stage, 0, total})
	err := work(func(bytes int) error {
		if done += int64(bytes); done-reported < loadReportBytes {
			return nil
		}
		reported, total = done, max(total, done)
		o.Progress(LoadProgress{stage, done, total})
		return ctx.Err()
	})
	if total = max(total, done); err == nil {
		o.Progress(LoadProgress{stage, total, total})
	}
	return err
}
