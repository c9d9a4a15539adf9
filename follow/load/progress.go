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

// Step counts finished bytes. Its error means that the work must stop.
type Step = func(bytes int) error

// During runs the work of a stage, and reports its progress. total may be an estimate.
func (o Options) During(ctx context.Context, stage Stage, total int64, work func(Step) error) error {
	var done, reported int64
	o.Progress(Progress{stage, 0, total})
	err := work(func(bytes int) error {
		if done += int64(bytes); done-reported < reportBytes {
			return nil
		}
		reported, total = done, max(total, done)
		o.Progress(Progress{stage, done, total})
		return ctx.Err()
	})
	if total = max(total, done); err == nil {
		o.Progress(Progress{stage, total, total})
	}
	return err
}
