package auth_test

import (
	"testing"

	"github.com/hawser-kv/hawser/placement/auth"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/tests/support/authtext"
)

func TestGrantsAreDated(t *testing.T) {
	after := func(s *auth.State, date int64, lines ...string) *auth.State {
		for _, line := range lines {
			change := authtext.MustParse(line)
			change.At = date
			next, _, err := s.Apply(change)
			if err == nil {
				s, err = auth.FromSnapshot(next.Snapshot())
			}
			if err != nil {
				t.Fatal(line, err)
			}
		}
		return s
	}
	setup := []string{"add-user root", "grant-role root root", "enable", "add-user u", "add-role r", "grant-role u r", "grant r read a c"}
	dated, undated := after(auth.New(), 5, setup...), after(auth.New(), 0, setup...)
	received := func(follow *placementpb.FollowState) *auth.State {
		c := auth.NewCopy()
		if err := c.Cut(&placementpb.Cut{First: true, Revision: 3, Auth: dated.Snapshot(), Follow: follow}); err != nil {
			t.Fatal(err)
		}
		return c.View().State
	}
	for name, c := range map[string]struct {
		state   *auth.State
		since   int64
		undated bool
	}{
		"a repeated grant":              {after(dated, 9, "grant r readwrite a c", "grant-role u r", "set-password u p000"), 5, false},
		"reading after only writing":    {after(dated, 9, "grant r write a c", "grant r read a c"), 9, false},
		"a role that returns":           {after(dated, 9, "revoke-role u r", "grant-role u r"), 9, false},
		"the same after a rollback":     {after(dated, 0, "revoke-role u r", "grant-role u r"), 5, true},
		"a restore of an earlier state": {dated.CreatedBy(3), 3, false},
		"a role that only writes":       {after(dated, 9, "add-role w", "grant w write a c", "grant-role u w"), 5, false},
		"a copy with a user's date":     {after(undated, 7, "revoke-role u r", "grant-role u r").DatedAfter(undated, 9), 7, false},
		"a future date on a primary":    {received(nil), 3, false},
		"a future date on a follower":   {received(&placementpb.FollowState{Mode: placementpb.FollowMode_FOLLOW_MODE_STOPPED}), 5, false},
		"a first copy":                  {undated.DatedAfter(auth.New(), 9), 9, false},
		"an unchanged copy":             {undated.DatedAfter(dated, 9), 5, false},
		"a copy with more keys":         {after(undated, 0, "revoke r a c", "grant r read a d").DatedAfter(dated, 9), 9, false},
		"a copy with its own dates":     {dated.DatedAfter(auth.New(), 9), 5, false},
	} {
		if got := c.state.Grants(); len(got) != 1 || got[0].Since != c.since || got[0].Undated != c.undated {
			t.Errorf("%s: %+v, want one since %d, undated %v", name, got, c.since, c.undated)
		}
	}
}
