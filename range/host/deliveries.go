package host

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/internal/durable"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/range/snapshot"
)

// This file finds the replicas that snapshots do not reach. Raft repeats a snapshot for ever, and
// only its sender can tell a queue from a failure. Times are counted in calls of Review.
const (
	// Snapshots are stuck after minFailures in a row that span failingReviews.
	minFailures, failingReviews = 3, 4
	// patientReviews is how long a receiver may be silent, or wait for another of its replicas. It
	// gets one more for each installBytes that it has taken, because installing them takes time.
	patientReviews, installBytes = 30, 1 << 20
	// A silent attempt is cancelled after giveUpFactor times that.
	giveUpFactor = 2
	// While they are stuck without a connection, the range is handed over every handOverReviews: the
	// fault may be here.
	handOverReviews = 5
	// recentReviews is how long a failure counts. It exceeds the longest pause between two attempts.
	recentReviews = 20
	// idleReviews without an attempt show that Raft no longer asks.
	idleReviews = 3

	// maxStuck and maxCauseBytes bound a report.
	maxStuck, maxCauseBytes = 64, 300
)

// carrierError is the error of an attempt whose carrier knows why it has failed.
type carrierError interface {
	error
	// ReceiverBusy reports that the receiver's slots are taken, and Unconnected that it was not reached.
	ReceiverBusy() bool
	Unconnected() bool
}

// waitsForAnotherReplica reports whether a receiver has refused for that reason. Only the text of its
// error arrives, so these texts are part of the protocol.
func waitsForAnotherReplica(cause string) bool {
	return slices.ContainsFunc([]error{snapshot.ErrOverlap, snapshot.ErrPending, errNotErased}, func(err error) bool {
		return strings.Contains(cause, err.Error())
	})
}

// waitsForAnotherRange reports whether a receiver has refused because another range still has the keys, or its
// snapshot the disk space. That is a queue, and no fault: if the other range makes no progress, its own snapshots show it.
func waitsForAnotherRange(cause string) bool {
	return snapshot.IsHeldByAnotherRange(cause) || strings.Contains(cause, errRoomClaimed.Error())
}

type recipient struct{ group, replica uint64 }

// delivery is the attempts to bring one replica a snapshot.
type delivery struct {
	// cause is the error of the last of failures. failing counts the reviews since the first, and
	// sinceFailure those since the last.
	cause                           string
	noConnection                    bool
	failures, failing, sinceFailure int
	// moving: an attempt has passed furthest, the most bytes that a failed one has sent. silent: an
	// attempt has stopped, and none has got further or failed otherwise since.
	furthest       int64
	moving, silent bool
	// idle and stuck count the reviews in a row in which it was so.
	idle, stuck int
}

// isStuck judges the attempts. Only a learner has an alternative to waiting for another replica of its node.
func (d *delivery) isStuck(learner bool) bool {
	switch {
	case d.silent:
		return true
	case d.moving || d.failures < minFailures:
		return false
	case waitsForAnotherReplica(d.cause):
		return learner && d.failing >= patientReviews
	}
	return d.failing >= failingReviews
}

func (d *delivery) unconnected() bool { return !d.silent && d.noConnection }

func (s *Snapshots) deliveryLocked(o *OutgoingSnapshot) *delivery {
	to := recipient{o.Group, o.Replica}
	if s.mu.deliveries[to] == nil {
		s.mu.deliveries[to] = &delivery{}
	}
	return s.mu.deliveries[to]
}

// endedLocked takes the result of an attempt. One that has failed here, or has met a queue, is no evidence against
// the receiver.
func (s *Snapshots) endedLocked(o *OutgoingSnapshot, err error) {
	if err == nil {
		delete(s.mu.deliveries, recipient{o.Group, o.Replica})
		if len(s.mu.delivered) < maxStuck {
			s.mu.delivered = append(s.mu.delivered, &placementpb.ReplicaRef{RangeId: o.Group, ReplicaId: o.Replica})
		}
		return
	}
	d := s.deliveryLocked(o)
	carrier, known := errors.AsType[carrierError](err)
	if d.idle = 0; o.unreadable || known && carrier.ReceiverBusy() {
		return
	}
	d.silent = d.silent && o.quiet >= patientReviews
	if waitsForAnotherRange(err.Error()) {
		return
	}
	d.sinceFailure, d.noConnection = 0, known && carrier.Unconnected()
	// A receiver that refuses the first chunk is heard only after some more have left.
	d.cause, d.failures, d.furthest = err.Error(), d.failures+1, max(d.furthest, o.sent.Load()+installBytes)
}

// OnGiveUp has cancel called, perhaps repeatedly, once the snapshot's replica has left its range, or its
// receiver has long been silent. cancel must not block.
func (o *OutgoingSnapshot) OnGiveUp(cancel func()) {
	o.s.mu.Lock()
	defer o.s.mu.Unlock()
	o.giveUp = cancel
}

// Review judges the snapshots that this node sends. Call it about once per election timeout.
func (s *Snapshots) Review() {
	for _, to := range s.recipients() {
		desc := s.h.Readers.Known(to.group)
		replica := desc.Replica(to.replica)
		isRange := to.group != durable.MetaGroupID && desc != nil
		left := isRange && replica == nil && to.replica < desc.UnusedReplicaID()
		handOver, cancels := s.review(to, replica.GetLearner(), left)
		for _, cancel := range cancels {
			cancel()
		}
		if handOver && isRange && !left {
			s.h.Leaders.Transfer(to.group, 0, func(error) {}) // Without an heir this node keeps trying.
		}
	}
}

// recipients returns those of all deliveries, in order.
func (s *Snapshots) recipients() []recipient {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, attempts := range s.mu.sending { // in any order: it fills a map
		for _, o := range attempts {
			s.deliveryLocked(o)
		}
	}
	return slices.SortedFunc(maps.Keys(s.mu.deliveries), func(a, b recipient) int {
		return cmp.Or(cmp.Compare(a.group, b.group), cmp.Compare(a.replica, b.replica))
	})
}

// review judges a delivery. It returns whether another leader should try, and what cancels the attempts
// that are given up. left says that the replica has left its range.
func (s *Snapshots) review(to recipient, learner, left bool) (handOver bool, cancels []func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	d := s.mu.deliveries[to]
	if d == nil {
		return false, nil
	}
	if d.sinceFailure++; d.sinceFailure > recentReviews && !d.moving {
		d.failures, d.failing = 0, 0
	}
	d.idle, d.failing, d.moving = d.idle+1, d.failing+min(d.failures, 1), false
	for _, o := range s.mu.sending[to.group] {
		if o.Replica != to.replica {
			continue
		}
		sent := o.sent.Load()
		if o.quiet++; sent == 0 || sent > o.reviewed || o.Paused.Load() { // Before its first chunk it waits for its turn.
			o.reviewed, o.quiet = sent, 0
		}
		patience := patientReviews + int(sent/installBytes)
		d.idle, d.moving = 0, sent > d.furthest
		d.silent = o.quiet >= patience || d.silent && !d.moving
		if o.giveUp != nil && (left || o.quiet >= giveUpFactor*patience) {
			cancels = append(cancels, o.giveUp)
		}
	}
	if d.stuck++; !d.isStuck(learner) {
		d.stuck = 0
	}
	if d.idle >= idleReviews {
		delete(s.mu.deliveries, to)
	}
	return d.stuck%handOverReviews == 1 && d.unconnected(), cancels
}

// Findings returns the first of the replicas whose snapshots were stuck at the last Review, and the
// first of those that have taken one since the last call.
func (s *Snapshots) Findings() (stuck []*placementpb.StuckSnapshot, delivered []*placementpb.ReplicaRef) {
	recipients := s.recipients()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, to := range recipients {
		if d := s.mu.deliveries[to]; d != nil && d.stuck > 0 && len(stuck) < maxStuck {
			cause := d.cause[max(0, len(d.cause)-maxCauseBytes):] // The end of an error says most.
			if d.silent {
				cause = "the transfer has stopped without an answer"
			}
			stuck = append(stuck, &placementpb.StuckSnapshot{
				RangeId: to.group, ReplicaId: to.replica, Cause: strings.ToValidUTF8(cause, ""), NoConnection: d.unconnected(),
			})
		}
	}
	delivered, s.mu.delivered = s.mu.delivered, nil
	return stuck, delivered
}
