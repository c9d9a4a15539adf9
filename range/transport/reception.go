package transport

import "context"

// reception is one snapshot that this node receives. It takes its slot and its sink with the first
// chunk, which says whether it is urgent.
type reception struct {
	t    *Transport
	from uint64

	urgent bool
	// slots is where it holds a slot. It and sink are nil until the first chunk.
	slots chan struct{}
	sink  SnapshotSink
}

func (r *reception) open() (err error) {
	if r.sink != nil {
		return nil
	}
	slots := r.t.receiving
	if r.urgent {
		slots = r.t.receivingUrgent
	}
	select {
	case slots <- struct{}{}:
		r.slots = slots
	default:
		return errReceiverBusy
	}
	sink, err := r.t.cfg.Snapshots(r.from)
	if err == nil {
		r.sink = sink
	}
	return err
}

func (r *reception) obsolete() <-chan struct{} {
	if r.sink != nil {
		return r.sink.Obsolete()
	}
	return nil
}

// take takes a chunk. An empty one announces that the snapshot is urgent from here on.
func (r *reception) take(ctx context.Context, chunk []byte) error {
	r.t.received(r.from, len(chunk))
	r.urgent = r.urgent || len(chunk) == 0
	if err := r.open(); err != nil {
		return err
	}
	switch {
	case len(chunk) == 0:
		r.sink.Expedite()
		return nil
	case r.urgent:
		if err := r.sink.Take(chunk); err != nil {
			return err
		}
		r.t.precedence.flowing()
		return nil
	}
	if err := r.t.precedence.giveWay(ctx, r.obsolete()); err != nil {
		return err
	}
	return r.sink.Take(chunk)
}

// finish returns when the snapshot is installed, or nobody wants it.
func (r *reception) finish(ctx context.Context) error {
	if err := r.open(); err != nil {
		return err
	}
	return r.sink.Finish(ctx)
}

// close gives back the slot. failed is why the snapshot was not taken, or nil.
func (r *reception) close(failed error) {
	if failed != nil && r.sink != nil {
		r.sink.Abort(failed)
	}
	if r.slots != nil {
		<-r.slots
	}
}
