package past

import (
	"bytes"
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// maxFruitlessWatches bounds the streams in a row that break before they deliver a new change.
const maxFruitlessWatches = 10

// watchPosition is the last change that was visited: the count-th of its revision.
type watchPosition struct {
	revision, count int64
	key             []byte
}

// watchSpan visits the changes of all keys in a span. If a stream breaks, the next one goes on after the last visited change.
func (s *Source) watchSpan(ctx context.Context, keys span, opts ChangesOptions, visit func(Change) error) error {
	var at watchPosition
	for fruitless := 1; ; fruitless++ {
		// A stream may break between the fragments of a revision, so the next one repeats that revision.
		opts.After = max(opts.After, at.revision-1)
		repeated := at.count
		var visitErr error
		err := s.watchOnce(ctx, keys, opts, func(c Change) error {
			if repeated > 0 {
				if repeated--; c.Revision != at.revision || repeated == 0 && !bytes.Equal(c.Key, at.key) {
					return fmt.Errorf("the connection broke, and revision %d then came in another order; run the command again", at.revision)
				}
				return nil
			}
			if c.Revision != at.revision {
				at.revision, at.count = c.Revision, 0
			}
			at.count, at.key, fruitless = at.count+1, append(at.key[:0], c.Key...), 0
			visitErr = visit(c)
			return visitErr
		})
		if visitErr != nil || status.Code(err) != codes.Unavailable || fruitless == maxFruitlessWatches {
			return err
		}
		// This waits for a server with a quorum. It also renews the token, which a watch does not.
		if _, _, err := s.describe(ctx, s.Revision()); err != nil {
			return err
		}
	}
}
