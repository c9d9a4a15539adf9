package recovery

import (
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/risk"
)

// moreData is the safe alternative to most risks.
const moreData = "start the missing members, or give 'hawser recover' the directories of more members"

// maxNamedSpans bounds the lost spans that a risk names.
const maxNamedSpans = 5

// Check refuses the risks that the options do not accept.
func (p *Plan) Check() error { return risk.Check(p.Risks()...) }

// Risks returns all that applying the plan may lose or expose, whether or not the options accept it.
// Writes that only absent members have are no risk: as in etcd, to recover is to give them up.
func (p *Plan) Risks() []risk.Risk {
	exposed := risk.Refused(p.exposed.Err("the keys and the users may be from different moments", moreData))
	for i := range exposed {
		exposed[i].Accepted = p.options.AllowExposedKeys
	}
	return slices.Concat(p.sourceRisks(), p.revisionRisks(), p.damageRisks(), p.leaseRisks(), p.followerRisks(), exposed)
}

// sourceRisks are about parts of the state for which the survivors have no current replica. They are
// known before the keys are read.
func (p *Plan) sourceRisks() (risks []risk.Risk) {
	if lost := p.Lost(); len(lost) > 0 {
		var names []string
		for _, s := range lost {
			names = append(names, s.String())
		}
		risks = append(risks, risk.New(risk.AllowEmptySpans, p.options.AllowEmptySpans,
			"no directory has the keys in %s, so they are lost with their part of every transaction; %s", risk.Few(names, maxNamedSpans), moreData))
	}
	if p.evidence.meta.former {
		risks = append(risks, risk.New(risk.AllowOldMeta, p.options.AllowOldMeta,
			"the newest users, roles and leases are in %s, from the time when that member left the meta group; "+
				"give 'hawser recover' the directory of a meta voter", p.MetaDir))
	}
	if p.HasOlderCopy() {
		risks = append(risks, risk.New(risk.AllowLostWrites, p.options.AllowLostWrites,
			"one of the directories is an older copy, such as a disk snapshot, so acknowledged writes may be lost: "+
				"they are a majority, but lack %s; give 'hawser recover' the last directory of each member", p.evidence.missingChange))
	}
	return risks
}

// HasOlderCopy reports whether the directories show that one of them is not its member's last.
func (p *Plan) HasOlderCopy() bool { return p.evidence.missingChange != "" }

// revisionRisks returns at most one risk, which describes the revision that the plan has chosen: it
// drops changes, or it keeps some that may follow a missing one.
func (p *Plan) revisionRisks() []risk.Risk {
	torn := fmt.Sprintf("transactions in revisions %d to %d may be torn", p.Proven+1, p.Revision)
	unproven := p.Proven < p.Revision && (p.lastKept > p.Proven || p.Proven < p.Compacted)
	switch {
	case p.Consistent < p.Compacted:
		return []risk.Risk{risk.New(risk.KeepNewest, p.options.KeepNewest,
			"some ranges are complete only up to revision %d, and others are compacted at %d, so transactions may be torn; %s",
			p.Consistent, p.Compacted, moreData)}
	case p.dropsAcknowledged():
		loss := "otherwise they are lost"
		if unproven {
			loss += ", and " + torn
		}
		return []risk.Risk{risk.New(risk.AllowLostWrites, p.options.AllowLostWrites,
			"clients may have seen %d changes in revisions %d to %d succeed, but a range may lack an earlier write; "+
				"to keep them, %s, or use --%s, which may tear transactions; %s",
			p.LostChanges, p.Revision+1, p.Newest, moreData, risk.KeepNewest, loss)}
	case unproven:
		return []risk.Risk{risk.New(risk.KeepNewest, p.options.KeepNewest,
			"a range may lack a write that precedes those of others, and %s; %s", torn, moreData)}
	}
	return nil
}

// dropsAcknowledged reports whether the plan drops a change that may have been acknowledged before the operation began.
func (p *Plan) dropsAcknowledged() bool {
	return p.LostChanges > 0 && (p.options.Due == 0 || p.Revision < p.options.Due)
}

// damageRisks are about replicas that cannot be used, and that are ahead of all others.
func (p *Plan) damageRisks() (risks []risk.Risk) {
	for _, s := range p.evidence.survivors {
		for _, st := range s.damaged() {
			if p.evidence.pieces.lagBehind(st) {
				risks = append(risks, risk.New(risk.AllowLostWrites, p.options.AllowLostWrites,
					"the replica of range %d in %s is damaged, and no other has its writes up to revision %d; %s",
					st.desc.RangeId, s.Dir, st.resolved, moreData))
			}
		}
	}
	return risks
}

// leaseRisks are about keys that would expire earlier than their lease allows.
func (p *Plan) leaseRisks() []risk.Risk {
	if p.UnknownLeases == 0 {
		return nil
	}
	return []risk.Risk{risk.New(risk.AllowLostWrites, p.options.AllowLostWrites,
		"no directory has %d of the leases that keys name, so those keys are deleted after %d seconds unless their clients renew the leases; %s",
		p.UnknownLeases, UnknownLeaseTTL, moreData)}
}
