package inspect

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

// This file ends the console's sessions. A server may have missed a sign-out, so it asks the members before each use of a session.

var errNoMember = status.Error(codes.Unavailable, "hawser: no member answers this proxy, so it cannot tell whether your session has ended")

// EndSession ends a session on all servers, and returns the names of those that may still serve it. A proxy on
// the cluster's list is not among them, because it serves a session only if a member vouches for it.
func (x *Inspector) EndSession(ctx context.Context, id string) (missed []string) {
	x.cfg.Clients.EndSession(id) // also if this server is no longer a member
	for _, s := range x.gatherReached(ctx, &adminpb.SampleRequest{EndSession: id}) {
		if s.Server.Error != "" && x.cfg.Proxies().Get(s.Server.Id) == nil {
			missed = append(missed, s.Server.Name)
		}
	}
	return missed
}

// IsSessionOpen reports whether no member knows of a session's end, and one would. A server that returns from a pause may
// not reach the others at once, so it asks for up to answerTimeout until a majority answers.
func (x *Inspector) IsSessionOpen(ctx context.Context, session *adminpb.SessionCheck) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	answered := map[uint64]bool{}
	isOpen := !x.cfg.Standalone // A member's console needs no other member.
	for {
		for _, s := range x.gatherReached(ctx, &adminpb.SampleRequest{CheckSession: session}) {
			if s.Server.Proxy || s.Server.Error != "" {
				continue
			}
			if s.Session == adminpb.SessionState_SESSION_STATE_ENDED {
				x.cfg.Clients.EndSession(session.Id)
				return false, nil
			}
			answered[s.Server.Id] = true
			isOpen = isOpen || s.Session != adminpb.SessionState_SESSION_STATE_TOO_OLD
		}
		if 2*len(answered) > len(x.cfg.Members()) || !background.Sleep(ctx, pollPause) {
			break
		}
	}
	if !isOpen && len(answered) == 0 {
		return false, errNoMember
	}
	return isOpen, nil
}
