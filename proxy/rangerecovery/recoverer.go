// Package rangerecovery brings back a range that has lost its quorum, while the others serve (revisions.md R21). It
// runs on the server that an operator has asked:
//
//	survey (survey.go) ─► plan (plan.go) ─► consent ─► seed, from a backup ─► the sequencer commits
//	─► the founder creates the replica ─► keys of ended leases are deleted (leases.go)
//
// It keeps no state. A recovery that was interrupted is completed by another one. It must never order a recovery that
// may lose more than the operator has accepted.
package rangerecovery

import (
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/internal/access"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/mvcc"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/router"
)

const (
	// askTimeout bounds the wait for a sequencer, and for a member's answer that reads little.
	askTimeout = 20 * time.Second
	// installTimeout bounds a call that writes a seed. A member that stops answering pings fails it earlier.
	installTimeout = time.Hour
	// obstacleTimeout bounds the repetitions of a step that has to wait, and retryPause is the time between two.
	obstacleTimeout = 2 * time.Minute
	retryPause      = 100 * time.Millisecond
)

// Sequencer asks the sequencer. Its requests are repeated until one serves, or until the timeout. A refusal is an answer.
type Sequencer interface {
	Placement(t *background.Task, timeout time.Duration, r *placementpb.PlacementRequest) (*placementpb.PlacementResult, error)
	QueryLeases(t *background.Task, timeout time.Duration, leases []int64) (*placementpb.QueryAnswer, error)
	// NewOwner returns an id that this node has never used.
	NewOwner() *placementpb.TxnID
}

// Recoverer plans and carries out recoveries for a caller who is root. Its errors are gRPC statuses.
type Recoverer struct {
	ClusterID, NodeID uint64
	Sequencer         Sequencer
	// Local takes a step on this node. A standalone proxy has none, and is never asked for one.
	Local func(*placementpb.RecoveryCall, func(*placementpb.RecoveryAnswer, error))
	// Call calls another node.
	Call func(node uint64, method string, in, out proto.Message, timeout time.Duration, done func(error)) (cancel func())
	// Start is that of the router.
	Start   func(*mvcc.Request, router.Exec, func(*mvcc.Result, error)) (cancel func())
	Members func() *placementpb.NodeList
	// Grants returns what users may read, and the permit of that state (R9, R16).
	Grants func() (_ []access.Grant, permit uint64)
}

// Plan says what Recover would do.
func (r *Recoverer) Plan(t *background.Task, what *adminpb.PlanRangeRecoveryRequest) (*adminpb.RangeRecovery, error) {
	p, err := r.plan(t, what, 0)
	if err != nil {
		return nil, err
	}
	return p.shown, nil
}

// Recover returns when the successor serves. nextRows returns the next rows of a backup, and io.EOF after the last.
func (r *Recoverer) Recover(t *background.Task, request *adminpb.RecoverRangeRequest, nextRows func() ([][]byte, error)) (*adminpb.RangeRecovery, error) {
	p, err := r.plan(t, request.What, 0)
	if err != nil {
		return nil, err
	}
	recovery := p.earlier
	if recovery == nil {
		if p, recovery, err = r.replace(t, p, request, nextRows); err != nil {
			return nil, err
		}
		p.shown.NewRangeId, p.shown.FirstRevision = recovery.Successor.RangeId, recovery.Floor
	}
	if p.shown.EndedLeaseKeys, err = r.settle(t, recovery); err != nil {
		return nil, unfinished(recovery, err)
	}
	return p.shown, nil
}

// replace commits a recovery, and has its founder create the replica. It returns the plan that was carried out.
func (r *Recoverer) replace(t *background.Task, p *plan, request *adminpb.RecoverRangeRequest, nextRows func() ([][]byte, error)) (*plan, *placementpb.Recovery, error) {
	if err := p.checkConsent(request); err != nil {
		return nil, nil, err
	}
	found := &placementpb.FoundRequest{}
	if p.shown.Source == adminpb.RecoverySource_RECOVERY_SOURCE_BACKUP {
		var err error
		if found.Seed, found.Rows, err = r.sendSeed(t, p, min(request.What.BackupRevision, p.order.Last), nextRows); err != nil {
			return nil, nil, err
		}
		// That may have taken long.
		seeded := p.shown
		if p, err = r.plan(t, request.What, p.order.Founder); err != nil {
			return nil, nil, err
		}
		if err := errors.Join(p.checkWithin(seeded), p.checkConsent(request)); err != nil {
			return nil, nil, errOutdated
		}
	}
	result, err := r.ask(t, &placementpb.PlacementRequest{Action: placementpb.PlacementRequest_ACTION_RECOVER, Recovery: p.order, Permit: p.permit})
	if err != nil {
		return nil, nil, err
	}
	found.Recovery = result.Recovery
	if _, err := r.step(t, p.order.Founder, &placementpb.RecoveryCall{Step: &placementpb.RecoveryCall_Found{Found: found}}, installTimeout); err != nil {
		return nil, nil, unfinished(found.Recovery, fmt.Errorf("node %s: %s", p.shown.NodeName, status.Convert(err).Message()))
	}
	return p, found.Recovery, nil
}

var errOutdated = status.Error(codes.FailedPrecondition, "hawser: the cluster has changed since the plan was made; nothing was changed, so run the command again")

// unfinished is the error of a recovery that is committed.
func unfinished(r *placementpb.Recovery, cause error) error {
	return status.Errorf(codes.Aborted, "hawser: range %d is replaced by range %d, but the recovery is not finished; run the command again: %s",
		r.RangeIds[0], r.Successor.RangeId, status.Convert(cause).Message())
}

// sendSeed passes a backup's rows on to the founder. None of them may be above a revision.
func (r *Recoverer) sendSeed(t *background.Task, p *plan, upTo int64, nextRows func() ([][]byte, error)) (name string, count uint64, _ error) {
	id := r.Sequencer.NewOwner()
	name = fmt.Sprintf("%x-%d-%d", r.NodeID, id.GetSession(), id.GetNumber())
	for {
		rows, err := nextRows()
		if errors.Is(err, io.EOF) {
			return name, count, nil
		} else if err != nil {
			return "", 0, err
		}
		if err := checkRows(rows, upTo); err != nil {
			return "", 0, status.Errorf(codes.InvalidArgument, "hawser: nothing was changed, because the keys are not those of a backup of this range: %v", err)
		}
		part := &placementpb.SeedPart{Seed: name, Offset: count, Rows: rows, Start: p.shown.Start, End: p.shown.End}
		if _, err := r.step(t, p.order.Founder, &placementpb.RecoveryCall{Step: &placementpb.RecoveryCall_Seed{Seed: part}}, installTimeout); err != nil {
			return "", 0, status.Errorf(codes.Aborted, "hawser: nothing was changed, because node %s did not take the backup's keys: %s", p.shown.NodeName, status.Convert(err).Message())
		}
		count += uint64(len(rows) / 2)
	}
}

func checkRows(rows [][]byte, upTo int64) error {
	if len(rows)%2 != 0 {
		return errors.New("a key has no value")
	}
	var v mvcc.Version
	for i := 0; i < len(rows); i += 2 {
		if err := v.DecodeRow(rows[i], rows[i+1]); err != nil {
			return err
		}
		if v.Revision < 1 || v.Revision > upTo {
			return fmt.Errorf("%s has revision %d, and the newest possible one is %d", adminpb.KeyText(v.Key), v.Revision, upTo)
		}
	}
	return nil
}

// ask sends a request to the sequencer. A rejection is an error.
func (r *Recoverer) ask(t *background.Task, request *placementpb.PlacementRequest) (*placementpb.PlacementResult, error) {
	result, err := r.Sequencer.Placement(t, askTimeout, request)
	switch {
	case err != nil:
		return nil, status.Errorf(codes.Unavailable, "hawser: the sequencer did not answer; if the meta group has lost its quorum too, see 'hawser recover --help': %v", err)
	case result.Refused:
		return nil, errOutdated
	case result.Outcome == placementpb.PlacementOutcome_PLACEMENT_OUTCOME_NOT_FOUND:
		return nil, status.Error(codes.NotFound, "hawser: "+result.Message)
	case result.Outcome != placementpb.PlacementOutcome_PLACEMENT_OUTCOME_DONE:
		return nil, status.Error(codes.FailedPrecondition, "hawser: "+result.Message)
	}
	return result, nil
}

// step has a member take a step, and repeats that while it reports an obstacle. timeout is that of one call.
func (r *Recoverer) step(t *background.Task, node uint64, call *placementpb.RecoveryCall, timeout time.Duration) (*placementpb.RecoveryAnswer, error) {
	call.ClusterId = r.ClusterID
	for left := t.Countdown(obstacleTimeout); ; {
		answer, err := background.Await(t, timeout, func(done func(*placementpb.RecoveryAnswer, error)) func() {
			if node == r.NodeID {
				r.Local(call, done)
				return nil
			}
			answer := &placementpb.RecoveryAnswer{}
			return r.Call(node, placementpb.Nodes_Recover_FullMethodName, call, answer, timeout, func(err error) { done(answer, err) })
		})
		if err != nil || answer.Obstacle == "" {
			return answer, err
		}
		if left() <= 0 || !t.Sleep(retryPause) {
			return nil, errors.New(answer.Obstacle)
		}
	}
}
