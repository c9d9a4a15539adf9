// Package embed takes the place of etcd's package of the same name in the tests of
// Kubernetes, which start their servers with it. Here a server is one or more processes of
// Hawser, with a keyspace that is cut into ranges.
//
// It has what those tests use, under etcd's names. The environment says what is started:
//
//	HAWSER_BINARY        the hawser command, as an absolute path
//	HAWSER_KUBE_MEMBERS  how many processes a cluster has, 1 by default
//	HAWSER_KUBE_CHURN    the command tests/support/churn/churn, as an absolute path: clients then use `hawser proxy`,
//	                     and the ranges, which have three replicas, split, move and merge all the time
//	HAWSER_PEER_DELAY    a round-trip time between members, such as 2ms
//	HAWSER_KUBE_DELAY    the command tests/support/delay/delay, as an absolute path, which adds that time
//	HAWSER_KUBE_ETCD     a real etcd to start instead, to see whether a failure is ours
package embed

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"strconv"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	"go.uber.org/zap"
)

// Config says how a server is started.
type Config struct {
	Name string
	// Dir is for the data of all members.
	Dir string
	// UnsafeNoFsync, QuotaBackendBytes and WatchProgressNotifyInterval become flags.
	UnsafeNoFsync               bool
	QuotaBackendBytes           int64
	WatchProgressNotifyInterval time.Duration
	// ZapLoggerBuilder sets where errors of the processes go.
	ZapLoggerBuilder func(*Config) error
	// ClientTLSInfo must be empty: these servers have no certificates.
	ClientTLSInfo transport.TLSInfo

	// The tests set these, and they have no effect: each process gets addresses that are
	// certainly free.
	ListenPeerUrls, AdvertisePeerUrls, ListenClientUrls, AdvertiseClientUrls []url.URL
	InitialCluster                                                           string

	logger *zap.Logger
}

// NewConfig returns the defaults of the server.
func NewConfig() *Config {
	return &Config{Name: "default", logger: zap.NewNop()}
}

// InitialClusterFromName returns nothing: StartEtcd makes the list of members.
func (*Config) InitialClusterFromName(string) string { return "" }

// NewZapLoggerBuilder has the processes' errors written to a logger.
func NewZapLoggerBuilder(logger *zap.Logger) func(*Config) error {
	return func(cfg *Config) error {
		cfg.logger = logger
		return nil
	}
}

func (cfg *Config) flags() []string {
	flags := []string{"--log-level=error", "--unsafe-no-fsync=" + strconv.FormatBool(cfg.UnsafeNoFsync)}
	if cfg.QuotaBackendBytes != 0 {
		flags = append(flags, "--quota-backend-bytes="+strconv.FormatInt(cfg.QuotaBackendBytes, 10))
	}
	if cfg.WatchProgressNotifyInterval != 0 {
		flags = append(flags, "--watch-progress-notify-interval="+cfg.WatchProgressNotifyInterval.String())
	}
	return flags
}

// splits cut the keyspace between keys of the tests, so that lists, watches and
// transactions go over several ranges.
var splits = []string{
	"/pods/", "/pods/ns/pod-1", "/pods/second/", "/pods/test-ns/c", "/pods/test-ns/foo", "/pods0", "/prefix/ns/pod3",
	"/registry/pods/", "/registry/pods/second/", "/registry/pods/test-ns/c",
}

// layout is what the environment says about a server.
type layout struct {
	binary  string
	members int
	splits  []string
	// churn is the command that changes the ranges, or empty.
	churn string
	// delay is the command that stands at each peer port, or empty.
	delay string
}

func layoutFromEnvironment() (layout, error) {
	l := layout{binary: os.Getenv("HAWSER_BINARY"), members: 1, splits: splits, churn: os.Getenv("HAWSER_KUBE_CHURN")}
	if etcd := os.Getenv("HAWSER_KUBE_ETCD"); etcd != "" {
		l.binary, l.splits, l.churn = etcd, nil, ""
	}
	if l.binary == "" {
		return l, errors.New("HAWSER_BINARY must name the hawser command; `make kube` sets it")
	}
	if text := os.Getenv("HAWSER_KUBE_MEMBERS"); text != "" {
		var err error
		if l.members, err = strconv.Atoi(text); err != nil || l.members < 1 {
			return l, fmt.Errorf("HAWSER_KUBE_MEMBERS=%s is not a number of members", text)
		}
	}
	if os.Getenv("HAWSER_PEER_DELAY") != "" {
		if l.delay = os.Getenv("HAWSER_KUBE_DELAY"); l.delay == "" {
			return l, errors.New("HAWSER_PEER_DELAY needs HAWSER_KUBE_DELAY; `make kube` sets it")
		}
	}
	if l.churn != "" && l.members < 4 {
		return l, errors.New("HAWSER_KUBE_CHURN needs HAWSER_KUBE_MEMBERS of 4 or more, so that replicas can move")
	}
	return l, nil
}
