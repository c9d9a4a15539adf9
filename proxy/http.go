package proxy

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/admin"
	"github.com/hawser-kv/hawser/proxy/gateway"
)

// newHandler returns the HTTP endpoints of the client port.
func (s *Server) newHandler() http.Handler {
	mux := s.newHealthMux()
	mux.HandleFunc("/version", getOnly(serveVersion))
	mux.HandleFunc("/debug/vars", getOnly(s.serveVars))
	mux.Handle("/debug/", s.cfg.Debug)
	if !s.cfg.NoConsole {
		mux.Handle(admin.ConsolePrefix, admin.NewConsole(admin.ConsoleConfig{Admin: s.admin, SignIn: s.signIn, SignOut: s.signOut, Audit: s.consoleCall, Caller: s.consoleCaller}))
	}
	if s.gateway != nil {
		mux.HandleFunc(gateway.Prefix, s.serveGateway)
	}
	return s.controlAccess(gateway.RewriteOldPaths(mux))
}

// newHealthMux returns the endpoints of metrics and health.
func (s *Server) newHealthMux() *http.ServeMux {
	mux := http.NewServeMux()
	mux.HandleFunc("/health", getOnly(s.serveHealth))
	mux.Handle("/metrics", promhttp.InstrumentMetricHandler(s.cfg.Metrics.registry, promhttp.HandlerFor(s.cfg.Metrics.registry, promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError,
	})))
	serializable := healthCheck{"serializable_read", func(ctx context.Context) error { return s.readSomething(ctx, true) }}
	linearizable := healthCheck{"linearizable_read", func(ctx context.Context) error {
		// The read touches no range.
		if s.isReady() {
			if err := s.cfg.Cluster.Stalled(); err != nil {
				return err
			}
		}
		return s.readSomething(ctx, false)
	}}
	intact := func(context.Context) error {
		for _, a := range s.cfg.shownAlarms() {
			if a.Alarm == pb.AlarmType_CORRUPT && !s.isOtherMember(a.MemberID) {
				return fmt.Errorf("alarm activated: %s", a.Alarm)
			}
		}
		return nil
	}
	voting := func(context.Context) error {
		if s.cfg.Members.IsLearner() {
			return errors.New("not supported for learner")
		}
		return nil
	}
	s.addChecks(mux, "livez", serializable)
	s.addChecks(mux, "readyz", healthCheck{"data_corruption", intact}, serializable, linearizable, healthCheck{"non_learner", voting})
	return mux
}

// isOtherMember reports whether an id is known to be that of another member. Its corrupt replicas
// have stopped, so they do not affect what this server answers.
func (s *Server) isOtherMember(id uint64) bool {
	return id != s.cfg.MemberID && s.cfg.Members.List().Get(id) != nil
}

func getOnly(f http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodGet {
			w.Header().Set("Allow", http.MethodGet)
			http.Error(w, "Method Not Allowed", http.StatusMethodNotAllowed)
			return
		}
		f(w, r)
	}
}

// readSomething is the read of etcd's health checks. The linearizable one reads no key, because
// the loss of that key's range would fail it on every server.
func (s *Server) readSomething(ctx context.Context, serializable bool) error {
	if serializable {
		return s.cfg.Storage.ProbeRead()
	}
	if err := s.awaitReady(ctx, s.cfg.ElectionTimeout); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.RequestTimeout)
	defer cancel()
	if err := s.cfg.Role.Ready(ctx); err != nil {
		return err
	}
	revision, err := s.cfg.Router.Confirm(ctx, placementpb.Unchecked)
	if err == nil {
		return s.cfg.Storage.Await(ctx, revision)
	}
	if what := s.cfg.Cluster.Awaited(); what != "" {
		return fmt.Errorf("%w (waiting for %s)", ToGRPC(err), what)
	}
	return ToGRPC(err)
}

// healthBody is the body of /health.
type healthBody struct {
	Health string `json:"health"`
	Reason string `json:"reason"`
}

// serveHealth answers /health: alarms that are not excluded, then a leader, then
// a read; with serializable=true only what this node can tell alone.
func (s *Server) serveHealth(w http.ResponseWriter, r *http.Request) {
	query := r.URL.Query()
	serializable := query.Get("serializable") == "true"
	// A node that is about to join is given the time to do so.
	joined := serializable || s.awaitReady(r.Context(), s.cfg.ElectionTimeout) == nil
	reason := ""
	for _, a := range s.cfg.shownAlarms() {
		if !slices.Contains(query["exclude"], a.Alarm.String()) {
			reason = "ALARM " + a.Alarm.String()
			break
		}
	}
	if reason == "" && !serializable && (!joined || s.cfg.Meta.Leader() == 0) {
		reason = "RAFT NO LEADER"
	}
	if reason == "" {
		if err := s.readSomething(r.Context(), serializable); err != nil {
			reason = fmt.Sprintf("RANGE ERROR:%s", err)
		}
	}
	b, _ := json.Marshal(healthBody{Health: strconv.FormatBool(reason == ""), Reason: reason}) // strings always marshal
	if reason != "" {
		s.cfg.Metrics.healthFailures.Inc()
		s.httpLog.Warn("/health error", zap.ByteString("output", b))
		http.Error(w, string(b), http.StatusServiceUnavailable)
		return
	}
	s.cfg.Metrics.healthSuccess.Inc()
	w.Write(b)
}

// serveVersion answers /version; clients parse its parts as numbers.
func serveVersion(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	fmt.Fprintf(w, `{"etcdserver":%q,"etcdcluster":%q,"storage":%q}`, EtcdVersion, ClusterVersion, StorageVersion)
}

// healthCheck is one check of /livez or /readyz.
type healthCheck struct {
	name  string
	check func(context.Context) error
}

// addChecks serves a group of checks under /kind and each alone under
// /kind/name.
func (s *Server) addChecks(mux *http.ServeMux, kind string, checks ...healthCheck) {
	mux.HandleFunc("/"+kind, getOnly(func(w http.ResponseWriter, r *http.Request) {
		excluded := r.URL.Query()["exclude"]
		s.runChecks(w, r, kind, slices.DeleteFunc(slices.Clone(checks), func(c healthCheck) bool {
			return slices.Contains(excluded, c.name)
		}))
	}))
	for _, c := range checks {
		mux.HandleFunc("/"+kind+"/"+c.name, getOnly(func(w http.ResponseWriter, r *http.Request) {
			s.runChecks(w, r, kind, []healthCheck{c})
		}))
	}
}

func (s *Server) runChecks(w http.ResponseWriter, r *http.Request, kind string, checks []healthCheck) {
	var detail strings.Builder
	var failed []error
	for _, c := range checks {
		err := c.check(r.Context())
		outcome, up := "success", 1.0
		if err != nil {
			failed = append(failed, fmt.Errorf("%s: %w", c.name, err))
			fmt.Fprintf(&detail, "[-]%s failed: %v\n", c.name, err)
			outcome, up = "error", 0
		} else {
			fmt.Fprintf(&detail, "[+]%s ok\n", c.name)
		}
		s.cfg.Metrics.healthcheck.WithLabelValues(kind, c.name).Set(up)
		s.cfg.Metrics.healthchecks.WithLabelValues(kind, c.name, outcome).Inc()
	}
	if len(failed) > 0 {
		s.httpLog.Warn("health check failed", zap.String("kind", kind), zap.Error(errors.Join(failed...)))
		http.Error(w, detail.String(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	if r.URL.Query().Has("verbose") {
		fmt.Fprint(w, detail.String())
	}
	fmt.Fprint(w, "ok\n")
}
