package preflight

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/backup/etcdfile"
	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

const (
	note    = adminpb.FollowFinding_SEVERITY_NOTE
	warning = adminpb.FollowFinding_SEVERITY_WARNING
	failure = adminpb.FollowFinding_SEVERITY_ERROR
)

// shownNames bounds the prefixes or users that a finding names.
const shownNames = 8

// report collects the findings about some facts.
type report struct {
	Facts
	findings []*adminpb.FollowFinding
}

// Findings returns what the facts mean for the operator, the most severe first.
func Findings(facts Facts) []*adminpb.FollowFinding {
	r := &report{Facts: facts}
	r.checkRefusal()
	r.checkState()
	if r.Source != nil {
		r.checkEndpoints()
		r.checkExposure()
		r.checkPermissions()
		r.checkFence()
		r.checkCertificateUsers()
		r.checkRequestLimits()
		if r.Cluster.Tenant {
			r.checkTarget()
		} else {
			r.checkSpace()
			r.checkPolicies()
		}
		r.checkClients()
		if r.checkConsent(); r.Source.Host != 0 && !r.Cluster.Tenant {
			r.checkTenantSource()
		}
		for _, err := range r.Source.Unchecked {
			r.add(note, "unchecked", err.Error(), "")
		}
	}
	slices.SortStableFunc(r.findings, func(a, b *adminpb.FollowFinding) int { return cmp.Compare(b.Severity, a.Severity) })
	return r.findings
}

func (r *report) add(severity adminpb.FollowFinding_Severity, id, message, remedy string) {
	r.findings = append(r.findings, &adminpb.FollowFinding{Id: id, Severity: severity, Message: strings.ToValidUTF8(message, "?"), Remedy: remedy})
}

// addRisk is add for a finding that a flag accepts. The flag may be empty.
func (r *report) addRisk(flag risk.Flag, severity adminpb.FollowFinding_Severity, id, message, remedy string) {
	r.add(severity, id, message, remedy)
	r.findings[len(r.findings)-1].Flag = string(flag)
}

// PromotionRisks returns the findings that a promotion must accept.
func PromotionRisks(facts Facts, request *adminpb.PromoteRequest) (risks []risk.Risk) {
	r := &report{Facts: facts}
	r.checkFence()
	r.checkClients()
	accepted := map[risk.Flag]bool{risk.AllowDirectClients: request.AllowDirectClients, risk.AllowAuthBypass: request.AllowAuthBypass}
	for _, f := range r.findings {
		if flag := risk.Flag(f.Flag); flag != "" {
			risks = append(risks, risk.New(flag, accepted[flag], "%s. %s", f.Message, strings.TrimSuffix(f.Remedy, ".")))
		}
	}
	return risks
}

func (r *report) checkRefusal() {
	risks := risk.Refused(r.Refusal)
	for _, refused := range risks {
		r.addRisk(refused.Flag, failure, "refused", refused.Message, "")
	}
	if r.Refusal != nil && len(risks) == 0 {
		r.add(failure, "refused", r.Refusal.Error(), "")
	}
}

func (r *report) checkState() {
	switch st := r.Status; {
	case st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_HALTED:
		r.add(failure, "halted", "following has halted: "+st.Error, "")
	case st.GetError() != "":
		r.add(warning, "failing", "following fails at present: "+st.Error, "Fix that before a promotion.")
	case st.GetPhase() == adminpb.FollowPhase_FOLLOW_PHASE_LOADING:
		r.add(note, "loading", "this cluster is still loading, and cannot be promoted yet", "")
	}
}

func (r *report) checkEndpoints() {
	const remedy = `Give the client address of every member to "hawser follow start --source".`
	members, usable := map[uint64]bool{}, true
	for _, e := range r.Source.Endpoints {
		switch {
		case e.Err != nil:
			r.add(warning, "endpoint-unusable", e.Err.Error(), "")
		case !e.Proxy:
			members[e.MemberID] = true
			continue
		case !r.Source.Proxy:
			r.add(warning, "grpc-proxy", e.Address+" is etcd's gRPC proxy, through which a promotion fails", remedy)
		case r.Refusal == nil:
			r.add(failure, "grpc-proxy", e.Address+" is etcd's gRPC proxy, through which a promotion fails", remedy)
		}
		usable = false
	}
	if usable && len(members) < r.Source.Members {
		r.add(warning, "members-missing", fmt.Sprintf("the endpoints lead to %d of the source's %d members, so this check "+
			"sees only those, and following depends on them", len(members), r.Source.Members), remedy)
	}
	if err := (etcdfile.ReadOptions{SkipVersionCheck: r.Settings.GetSkipVersionCheck()}).CheckStorageVersion(r.Source.StorageVersion); err != nil && r.Refusal == nil {
		r.add(warning, "storage-version", "this cluster cannot load again or copy users, because "+err.Error(), "")
	}
}

func (r *report) checkExposure() {
	url, s := r.Cluster.OpenURL, r.Source
	if url == "" || !s.WantsCertificate {
		return
	}
	effect := "anybody there can read the data, and write after the promotion"
	switch {
	case r.Cluster.Tenant, s.AuthEnabled && (s.Host == 0 || r.Cluster.AuthEnabled):
		effect = "a password alone is enough there"
	case r.Status != nil && r.Settings.GetRefuseAnonymous():
		effect = "clients there are refused, and so is a promotion that would let them in"
	case r.Forward && !r.Settings.GetRefuseAnonymous():
		effect = "anybody there can read the data, and write to the source"
	}
	r.add(warning, "no-client-certificates", fmt.Sprintf("the source demands client certificates, and this cluster does not at %s: %s", url, effect),
		"Give every member and proxy only https client URLs, with --client-cert-auth and the source's CA.")
}

func (r *report) checkPermissions() {
	s := r.Source
	if s.Lenient && !r.Cluster.Tenant {
		r.add(warning, "compaction-needs-root", "the source lets any client compact, and Hawser only root: a kube-apiserver without that role "+
			"stops compacting at the promotion", "Grant that user the role root, or set --auto-compaction-retention here.")
		r.add(warning, "member-list-needs-login", "the source lists its members and alarms without a login, and Hawser does not, even as a "+
			"follower: Patroni before 4.1.1 cannot start", "Upgrade such clients, or turn off their discovery of members (Patroni: use_proxies).")
		r.add(warning, "leases-need-permission", "the source lets any client grant, renew and list leases; after the promotion that needs a "+
			"login, and to renew or list, permission for the leases' keys", "Let every client log in, and use only leases whose keys it may write.")
	}
}

// checkFence looks at every member, because each checks permissions by the rules of its own version.
func (r *report) checkFence() {
	s := r.Source
	if s.Hawser || !s.AuthEnabled && !s.AuthUnknown {
		return
	}
	for _, e := range s.Endpoints {
		if follow.FenceSuspendsAuth(e.Version) {
			r.addRisk(risk.AllowAuthBypass, warning, "fence-suspends-auth", fmt.Sprintf("once a promotion fences etcd %.20s, any client that reaches it can "+
				"change its users and roles, and make itself root", e.Version), "Upgrade etcd to 3.5.36 or later, or keep untrusted clients away and stop it right after the promotion.")
			return
		}
	}
}

// checkCertificateUsers cannot know whether any client relies on its certificate, only whether one could.
func (r *report) checkCertificateUsers() {
	switch s := r.Source; {
	case !s.AuthEnabled:
	case s.WantsCertificate && !r.Cluster.CertificateUsers:
		r.add(warning, "certificate-users-unknown", "the source may know clients by their certificates, and this server does not",
			"Start every member and proxy with --client-cert-auth, unless all clients use passwords.")
	case r.Forward && r.Cluster.CertificateUsers && s.RejectsToken && !r.Cluster.Tenant:
		r.add(warning, "jwt-keys-differ", "the source does not accept this server's tokens, so the writes of clients that are known only by "+
			"their certificates fail until the promotion", "Give both clusters the same keys in --auth-token jwt,..., with the private key.")
	}
}
