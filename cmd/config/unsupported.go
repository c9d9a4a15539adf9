package config

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/hawser-kv/hawser/internal/clock"
)

// A foreignOption is an option that etcd has or had, and Hawser does not. etcd's default is
// accepted silently, and any other value with a warning.
type foreignOption struct {
	name string
	kind kind
	// etcdDefault is the value that asks for nothing.
	etcdDefault string
	// reason completes the message "--name=value: ...".
	reason string
	// bootstrap: another value is an error on a node without data. Ignoring it would make each
	// node start a cluster of its own.
	bootstrap bool
	// removed: etcd 3.7 ignores the option in files and variables, so no value is an error.
	removed bool
	// successor is the option that takes the value instead, or NAME=VALUE to set one.
	successor string
}

const (
	noDiscovery = "v2 discovery is not supported; set --initial-cluster, --join or --discovery-endpoints instead"
	noPart      = "has no effect: Hawser does not have this part of etcd"
	always      = "has no effect: Hawser always does so"
	neverChecks = "has no effect: use --corrupt-check-time to compare replicas"
	noUse       = "has no effect: Hawser has no v2 discovery"
	noV2        = "has no effect: etcd removed it with the v2 API"
	noProxy     = "has no effect: etcd removed the v2 proxy, and this node runs as a full member"

	featureGatesOption = "feature-gates"
)

var foreignOptions = slices.Concat(currentForeignOptions, experimentalOptions(), removedOptions)

// currentForeignOptions are those of etcd 3.7.
var currentForeignOptions = slices.Concat(
	ignored(noPart, duration, "5s", "raft-read-timeout", "raft-write-timeout", "downgrade-check-time"),
	ignored(always, boolean, "true", "pre-vote", "initial-election-tick-advance"),
	ignored(neverChecks, duration, "1m", "compact-hash-check-time"),
	ignored(noPart, number, "5000", "snapshot-catchup-entries"),

	[]foreignOption{{name: "discovery", reason: noDiscovery, bootstrap: true}},
	ignored(noUse, anyText, "", "discovery-proxy"),
	ignored(noUse, anyText, "exit", "discovery-fallback"),

	ignored("has no effect: the WAL is kept in the data directory", anyText, "", "wal-dir"),
	ignored("has no effect: Hawser does not map its data into memory", boolean, "false", "memory-mlock"),
	ignored("has no effect: Hawser always logs with zap", anyText, "zap", "logger"),

	ignored(noPart, number, "10000", "snapshot-count"),
	ignored(noPart, number, "5", "max-snapshots", "max-wals"),
	ignored(noPart, anyText, "map", "backend-bbolt-freelist-type"),
	ignored(noPart, duration, "0s", "backend-batch-interval"),
	ignored(noPart, number, "0", "backend-batch-limit", "bootstrap-defrag-threshold-megabytes"),
	ignored(noPart, duration, "100ms", "warning-apply-duration"),
	ignored(noPart, anyText, "write-only", "v2-deprecation"),
	ignored("has no effect: Hawser has no feature gates", anyText, "", featureGatesOption),
)

// removedOptions are those of etcd 3.6 and earlier that existing configurations still have.
var removedOptions = removed(slices.Concat(
	ignored(noProxy, anyText, "off", "proxy"),
	ignored(noV2, number, "5000", "proxy-failure-wait", "proxy-write-timeout"),
	ignored(noV2, number, "30000", "proxy-refresh-interval"),
	ignored(noV2, number, "1000", "proxy-dial-timeout"),
	ignored(noV2, number, "0", "proxy-read-timeout"),
	ignored(noV2, boolean, "false", "enable-v2"),
	ignored(noV2, anyText, "", "experimental-enable-v2v3"),
	ignored("has no effect: use --log-level", anyText, "", "log-package-levels"),
	ignored(neverChecks, boolean, "false", "experimental-initial-corrupt-check", "experimental-compact-hash-check-enabled"),
	ignored(always, boolean, "false", "experimental-enable-lease-checkpoint", "experimental-enable-lease-checkpoint-persist"),
	ignored(noPart, boolean, "false", "experimental-stop-grpc-service-on-defrag", "experimental-set-member-localaddr"),
	ignored(noPart, boolean, "true", "experimental-txn-mode-write-with-shared-buffer"),
	// etcd 3.7 still accepts these flags, with or without a value, and ignores them.
	ignored(noPart, boolean, "false", "cluster-active-size", "cluster-remove-delay", "cluster-sync-interval", "config", "force",
		"max-result-buffer", "max-retry-attempts", "peer-heartbeat-interval", "peer-election-timeout", "retry-interval", "snapshot",
		"v", "vv", "test.coverprofile", "test.outputdir"),
	[]foreignOption{
		{name: "debug", kind: boolean, etcdDefault: "false", successor: "log-level=debug"},
		{name: "log-output", etcdDefault: "default", successor: "log-outputs"},
	},
))

// experimentalOptions returns the options that had the prefix "experimental-" up to etcd 3.6.
func experimentalOptions() []foreignOption {
	var list []foreignOption
	for _, name := range []string{
		"compaction-batch-limit", "compaction-sleep-interval", "corrupt-check-time", "max-learners", "peer-skip-client-san-verification",
		"warning-unary-request-duration", "watch-progress-notify-interval",
		"enable-distributed-tracing", "distributed-tracing-address", "distributed-tracing-service-name",
		"distributed-tracing-instance-id", "distributed-tracing-sampling-rate",
	} {
		o, _ := findOption(name)
		list = append(list, foreignOption{name: name, kind: o.kind, etcdDefault: o.get(), successor: name})
	}
	for _, o := range currentForeignOptions {
		if slices.Contains([]string{
			"backend-bbolt-freelist-type", "bootstrap-defrag-threshold-megabytes", "compact-hash-check-time",
			"downgrade-check-time", "memory-mlock", "snapshot-catchup-entries", "warning-apply-duration",
		}, o.name) {
			list = append(list, o)
		}
	}
	for i := range list {
		list[i].name = "experimental-" + list[i].name
	}
	return removed(list)
}

func ignored(reason string, k kind, etcdDefault string, names ...string) []foreignOption {
	var list []foreignOption
	for _, name := range names {
		list = append(list, foreignOption{name: name, kind: k, etcdDefault: etcdDefault, reason: reason})
	}
	return list
}

func removed(list []foreignOption) []foreignOption {
	for i := range list {
		list[i].removed = true
	}
	return list
}

// isDefault reports whether a value asks for nothing. The error is for a malformed one.
func (o foreignOption) isDefault(value string) (bool, error) {
	if o.name == featureGatesOption {
		return value == "", checkFeatureGates(value)
	}
	value, err := o.kind.normal(value)
	if err != nil {
		return false, err
	}
	etcdDefault, err := o.kind.normal(o.etcdDefault)
	return value == etcdDefault, err
}

// normal returns the canonical form of a value of the kind.
func (k kind) normal(value string) (string, error) {
	switch k {
	case boolean:
		b, err := parseBool(value)
		return strconv.FormatBool(b), err
	case number:
		n, ok := parseInteger(value)
		if !ok {
			return "", errors.New("must be a whole number")
		}
		return strconv.FormatInt(n, 10), nil
	case duration:
		d, err := clock.ParseDuration(value)
		if err != nil {
			return "", errors.New("must be a duration with a unit, such as 500ms or 10s")
		}
		return d.String(), nil
	default:
		return value, nil
	}
}

func checkFeatureGates(list string) error {
	for entry := range strings.SplitSeq(list, ",") {
		_, value, _ := strings.Cut(entry, "=")
		if _, err := strconv.ParseBool(strings.TrimSpace(value)); err != nil && strings.TrimSpace(entry) != "" {
			return fmt.Errorf("%q is not of the form Gate=true or Gate=false", entry)
		}
	}
	return nil
}
