package availability

import (
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/logging"
)

// logInterval is the least time between two log entries about one reason.
const logInterval = 10 * time.Second

// journal logs outages when they begin, change and end. It belongs to one task.
type journal struct {
	log   *zap.Logger
	limit logging.Limiter
	// previous are the reasons of the last survey.
	previous []Reason
	// logged has the last entry's text for each outage that has not ended.
	logged map[Reason]string
}

// update takes the outages of a survey that could have found those of the given reasons, and
// returns the ones that the previous survey found too. A single sighting may be an election.
func (j *journal) update(now time.Time, outages []Outage, examined []Reason) (lasting []Outage) {
	var current []Reason
	for _, o := range outages {
		if !slices.Contains(examined, o.Reason) {
			continue
		}
		current = append(current, o.Reason)
		if !slices.Contains(j.previous, o.Reason) {
			continue
		}
		lasting = append(lasting, o)
		if text := o.What + o.Why; j.logged[o.Reason] != text && j.limit.Allow(string(o.Reason), now) {
			j.logged[o.Reason] = text
			j.log.Warn("outage detected", zap.String("reason", string(o.Reason)),
				zap.String("what", o.What), zap.String("why", o.Why), zap.String("action", o.Action))
		}
	}
	j.previous = current
	for _, reason := range Reasons() {
		if _, open := j.logged[reason]; open && !slices.Contains(current, reason) {
			delete(j.logged, reason)
			if slices.Contains(examined, reason) {
				j.log.Info("outage ended", zap.String("reason", string(reason)))
			}
		}
	}
	return lasting
}
