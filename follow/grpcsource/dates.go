package grpcsource

import (
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// Dates implements follow.Source. The request must name a key, and any will do.
func (s *source) Dates(t *background.Task) (clock.Marks, error) {
	if !s.hawser {
		return nil, nil
	}
	past, err := send(t, s.member, callTimeout, adminpb.NewPastClient(s.conn).DescribePast, &adminpb.DescribePastRequest{Key: []byte{0}, FirstDated: 1})
	if err != nil {
		return nil, err
	}
	return clock.DecodeMarks(past.Marks)
}
