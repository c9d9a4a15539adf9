package traffic

import (
	"github.com/hawser-kv/hawser/proxy/internal/callstats"
)

// CallCounter is the type of Sampler.Calls.
type CallCounter = callstats.Counter
