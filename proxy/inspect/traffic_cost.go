package inspect

// Cost is what an operation has done.
type Cost struct {
	// Bytes are those of the keys and values in its request and its response.
	Bytes int
	// IsRange is set for an operation on an interval.
	IsRange bool
	// Scanned counts the keys that an interval has read or deleted, or the entries of a list of
	// leases or of their keys. ScannedBytes is their size, or 0 if that is unknown.
	Scanned, ScannedBytes int64
	// Writes is set for a lease call that is replicated, as a grant is.
	Writes bool
	// Batched is set for an operation that shares a request with an earlier one of its kind.
	Batched bool
	// Continued marks more work of an operation that has been counted already.
	Continued bool
}

// price is the CPU time of all servers for each part of an operation, where a get of one small key
// is 1. proxy/inspect/DESIGN.md says how it was measured.
type price struct{ operation, batched, byte, interval, scanned, scannedByte float32 }

var prices = [kinds]price{
	Read:  {operation: 1, batched: 0.05, byte: 1. / (128 << 10), interval: 0.2, scanned: 1. / 250, scannedByte: 1. / (256 << 10)},
	Write: {operation: 2.8, batched: 0.14, byte: 1. / (4 << 10), interval: 1, scanned: 1. / 20},
	Watch: {operation: 0.03, byte: 1. / (128 << 10)},
	Lease: {operation: 0.9, scanned: 1. / 250},
	// All failures are sampled alike, and add to nobody's work.
	Failure: {operation: 1},
}

// weightBytes of an operation raise its chance to be sampled as much as another operation would.
const weightBytes = 4 << 10

// measures are the figures of a sampled operation.
type measures struct {
	// operations is 1, or 0 for a continued one.
	operations, bytes, scanned, work float32
	// weight is its chance to be sampled, relative to a small operation of its kind. It grows with
	// the bytes and with the work, so that rare large responses and rare scans are not missed.
	weight, priority float32
}

func (c Cost) measures(kind Kind) measures {
	p := &prices[kind]
	m := measures{bytes: float32(c.Bytes)}
	m.work = m.bytes * p.byte
	if c.IsRange || kind == Lease {
		m.work += float32(c.Scanned)*p.scanned + float32(c.ScannedBytes)*p.scannedByte
	}
	if c.IsRange {
		m.scanned = float32(c.Scanned)
	}
	if !c.Continued {
		m.operations = 1
		m.work += c.fixedWork(p)
	}
	m.weight = max(1+m.bytes/weightBytes, m.work/p.operation)
	return m
}

// fixedWork is that of an operation without bytes and rows.
func (c Cost) fixedWork(p *price) float32 {
	work := p.operation
	switch {
	case c.Writes:
		work = prices[Write].operation
	case c.Batched:
		work = p.batched
	}
	if c.IsRange {
		work += p.interval
	}
	return work
}
