package backupsource

import (
	"runtime"
	"time"

	"github.com/hawser-kv/hawser/internal/background/pacing"
	"github.com/hawser-kv/hawser/proxy/admission"
)

// bulkSlice is how long a snapshot or a backup runs before it gives way.
const bulkSlice = 500 * time.Microsecond

// NewPacer charges a snapshot or a backup that begins now to the node's budget for background work.
func NewPacer(clients *admission.Controller) *pacing.Pacer {
	return pacing.NewPacer(bulkSlice, time.Now, func(worked time.Duration) {
		time.Sleep(clients.Yield(worked))
		runtime.Gosched()
	})
}
