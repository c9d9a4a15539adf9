package raftgroup

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// configuration is what a group's members mean for one of its replicas.
type configuration struct {
	// soleVoter: the configuration is this replica alone. onlyVoter: others only
	// learn. autoLeave: it is a joint one that the leader leaves by itself.
	soleVoter, onlyVoter, autoLeave bool
	// nonVoter is set for a learner, and for a replica that is not in the configuration.
	nonVoter bool
	// changePending is set from the proposal of a change until the next configuration is
	// applied or leadership changes.
	changePending bool
	// voters are the incoming ones of a joint configuration. outgoing is empty in any other.
	voters, outgoing []uint64
	// partners are what Partners returns.
	partners []uint64
}

func configurationOf(replica uint64, cs *raftpb.ConfState) configuration {
	v := cs.GetVoters()
	joint := len(cs.GetVotersOutgoing()) > 0
	c := configuration{voters: v, outgoing: cs.GetVotersOutgoing(), autoLeave: cs.GetAutoLeave(), onlyVoter: len(v) == 1 && v[0] == replica && !joint}
	c.soleVoter = c.onlyVoter && len(cs.GetLearners()) == 0 && len(cs.GetLearnersNext()) == 0
	c.nonVoter = !slices.Contains(v, replica) && !slices.Contains(cs.GetVotersOutgoing(), replica)
	if (len(v) == 2 || len(v) == 3) && !joint && slices.Contains(v, replica) {
		c.partners = slices.DeleteFunc(slices.Clone(v), func(id uint64) bool { return id == replica })
	}
	return c
}

// SoleVoter says whether this replica is the whole configuration: there is nobody
// to hear from, and a leader needs no ticks.
func (c *configuration) SoleVoter() bool { return c.soleVoter }

// Partners returns the voters each of which is a majority together with this replica: the
// others of a group of two or three, nobody while the voters change. The caller must not
// change what is returned.
func (c *configuration) Partners() []uint64 { return c.partners }

// Voters returns the replicas that vote, without one that a joint configuration replaces. The caller must not change the result.
func (c *configuration) Voters() []uint64 { return c.voters }

func (c *configuration) isJoint() bool { return len(c.outgoing) > 0 }

// isLeaving reports whether a replica loses its vote with the end of the joint configuration.
func (c *configuration) isLeaving(replica uint64) bool {
	return slices.Contains(c.outgoing, replica) && !slices.Contains(c.voters, replica)
}

// isQuorum reports whether some replicas can commit by themselves.
func (c *configuration) isQuorum(replicas []uint64) bool {
	isMajorityOf := func(voters []uint64) bool {
		present := 0
		for _, id := range replicas {
			if slices.Contains(voters, id) {
				present++
			}
		}
		return present > len(voters)/2
	}
	return isMajorityOf(c.voters) && (!c.isJoint() || isMajorityOf(c.outgoing))
}
