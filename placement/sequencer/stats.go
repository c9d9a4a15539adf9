package sequencer

// Stats says how S stands, for status and metrics.
type Stats struct {
	// Epoch is e; 0 when S never led on this node.
	Epoch uint64
	// Phase in words.
	Phase string
	// Revision is R, 0 while S does not lead; Bound is the committed bound.
	Revision, Bound int64
	// Active and Open count the ranges that are.
	Active, Open int
	// Nodes with a session.
	Nodes int
	// Known counts the nodes and proxies of which anything is kept.
	Known int
	// Held messages, proposed entries not applied, decided entries unreported.
	Held, Proposed, Unreported int
	// HeavyLoad: other servers keep S so busy that it confirms all answers by rounds.
	HeavyLoad bool
}

// LeaseStats are figures of the leases, all 0 while S does not lead.
type LeaseStats struct {
	// Leases there are, and those of them that have expired and wait for their revoke.
	Leases, Waiting int
	// What became of leases since S leads; of those that were revoked some had expired.
	Granted, Renewed, Revoked, Expired uint64
}

// LeaseStats is cheap.
func (s *Sequencer) LeaseStats() LeaseStats {
	st := s.leasing.counts
	st.Leases, st.Waiting = s.leasing.table.Len(), s.leasing.table.Expiring()
	return st
}

// Stats counts; it costs a walk over all ranges.
func (s *Sequencer) Stats() Stats {
	st := Stats{Epoch: s.epoch, Phase: s.phase.String()}
	if s.phase == idle {
		return st
	}
	st.Revision, st.Bound = s.bound.revision(), s.bound.committed
	st.Held, st.Proposed = len(s.held), len(s.proposals.queue)
	st.HeavyLoad = s.Serving() && s.speech.load.heavy()
	s.directory.all(func(x *ledger) {
		if x.active {
			st.Active++
		}
		if x.open {
			st.Open++
		}
		st.Unreported += len(x.decided)
	})
	st.Known = len(s.sessions.order)
	for _, n := range s.sessions.order {
		if n.began {
			st.Nodes++
		}
	}
	return st
}
