package main

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/inspect"
)

// setting is one cluster setting. parse accepts whatever format prints.
type setting struct {
	name   string
	parse  func(text string, into *adminpb.ClusterSettings) error
	format func(*adminpb.ClusterSettings) string
}

// fieldSetting returns the setting for one field, which is shown as its zero value if it is not set.
func fieldSetting[T any](name string, field func(*adminpb.ClusterSettings) **T, parse func(string) (*T, error), format func(T) string) setting {
	return setting{name, func(text string, s *adminpb.ClusterSettings) (err error) {
		*field(s), err = parse(text)
		return err
	}, func(s *adminpb.ClusterSettings) string { return format(*cmp.Or(*field(s), new(T))) }}
}

var clusterSettings = slices.Concat(placementSettings, backupSettings, tenantSettings)

var placementSettings = []setting{
	{"replicas", parseReplicas, replicasText},
	fieldSetting("range-max-bytes", func(s *adminpb.ClusterSettings) **uint64 { return &s.RangeMaxBytes }, parseSizeLimit, sizeLimitText),
	fieldSetting("merge-after", func(s *adminpb.ClusterSettings) **uint64 { return &s.MergeAfterMs }, parseDelay, delayText),
	fieldSetting("repair-after", func(s *adminpb.ClusterSettings) **uint64 { return &s.RepairAfterMs }, parseDelay, delayText),
	fieldSetting("planner", func(s *adminpb.ClusterSettings) **bool { return &s.Planner }, parseSwitch, switchText),
	fieldSetting("fast-ranges", func(s *adminpb.ClusterSettings) **bool { return &s.FastRanges }, parseSwitch, switchText),
}

func parseSwitch(text string) (*bool, error) {
	if text != "on" && text != "off" {
		return nil, errors.New("must be on or off")
	}
	return new(text == "on"), nil
}

func switchText(on bool) string {
	if on {
		return "on"
	}
	return "off"
}

// settingsJSON has null for replicas if that is unknown. An empty text and a zero stand for off, and for no bound.
func settingsJSON(s *adminpb.ClusterSettings) object {
	known := s.GetReplicas() != 0
	return object{{"replicas", nullUnless(known, s.GetReplicas())}, {"replicas_auto", known && s.GetReplicasAuto()}}.
		and(s, "range_max_bytes", "merge_after_ms", "repair_after_ms", "planner", "fast_ranges").
		and(s, "backup_url", "backup_interval_ms", "backup_full_interval_ms", "backup_retention_ms", "backup_hold_ms", "backup_recipients").
		and(s.GetTenantDefaults(), "tenant_quota_bytes=quota_bytes", "tenant_quota_keys=quota_keys",
			"tenant_requests_per_second=requests_per_second", "tenant_bytes_per_second=bytes_per_second", "tenant_watchers=watchers",
			"tenant_leases=leases", "tenant_history_quota=history_bytes", "tenant_retention_seconds=retention_seconds")
}

func clusterGetCommand(e env) *cobra.Command {
	return &cobra.Command{
		Use:       "get [NAME...]",
		Short:     "Show the cluster settings",
		Long:      "Prints NAME=VALUE for the named settings, or for all. JSON always has all of them.",
		ValidArgs: settingNames(),
		RunE:      e.getSettings,
	}
}

// getSettings is `cluster get`.
func (e env) getSettings(cmd *cobra.Command, names []string) error {
	for _, name := range names {
		if _, err := findSetting(name); err != nil {
			return err
		}
	}
	return show(cmd.Context(), e, (*admin).GetSettings, &adminpb.GetSettingsRequest{}, func(resp *adminpb.SettingsResponse) { e.printSettings(resp, names) })
}

// printSettings prints the named settings, or without names all.
func (e env) printSettings(resp *adminpb.SettingsResponse, names []string) {
	if resp.Stale {
		fmt.Fprintln(e.stderr, "The sequencer does not answer. These are the last settings that this server has seen.")
	}
	e.out.json(settingsJSON(resp.Settings).and(resp, "stale"))
	for _, s := range clusterSettings {
		if len(names) == 0 || slices.Contains(names, s.name) {
			e.out.line("%s=%s", s.name, s.format(cmp.Or(resp.Settings, &adminpb.ClusterSettings{})))
		}
	}
}

// clusterSetCommand changes the settings, waits for the replicas that they ask for, and prints all settings.
func clusterSetCommand(e env) *cobra.Command {
	var request adminpb.SetSettingsRequest
	cmd := &cobra.Command{
		Use:   "set NAME=VALUE...",
		Short: "Change cluster settings, all or none",
		Long: `Settings are replicated, apply to the whole cluster at once, and survive restarts.

  replicas=N|auto            voting replicas of each range; auto is one per member, up to five;
                             a lower number deletes the extra replicas at once, and
                             the command waits for those of a higher one
  range-max-bytes=SIZE|off   a larger range is split; for example 64MiB
  merge-after=DURATION|off   how long two small ranges are idle before they are merged
  repair-after=DURATION|off  how long a node is down before its replicas are rebuilt elsewhere
  planner=on|off             off stops automatic repair, splits, balancing and merges
  fast-ranges=on|off         off costs writes a round trip, and no range can delay a failover
` + backupSettingsHelp + tenantSettingsHelp,
		Args: cobra.MinimumNArgs(1),
	}
	cmd.Flags().BoolVar(&request.AllowSingleCopy, string(risk.AllowSingleCopy), false, "accept that replicas=1 deletes all but one copy of the data")
	noWait := cmd.Flags().Bool("no-wait", false, "do not wait for new replicas")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if request.Settings, err = parseSettings(args); err != nil {
			return err
		}
		resp, err := ask(cmd.Context(), e, (*admin).SetSettings, &request)
		if e.conn.isOpen && exitCodeIs(err, exitNoAnswer) {
			err = fmt.Errorf("%w; the settings may still have changed; check with \"hawser cluster get\"", err)
		}
		if err == nil && request.Settings.Replicas != nil && !*noWait {
			err = e.finishReplicas(cmd.Context())
		}
		if err == nil {
			e.printSettings(resp, nil)
		}
		return err
	}
	return cmd
}

func settingNames() []string {
	return each(clusterSettings, func(s setting) string { return s.name })
}

func findSetting(name string) (setting, error) {
	if i := slices.Index(settingNames(), name); i >= 0 {
		return clusterSettings[i], nil
	}
	return setting{}, failf(exitUsage, "unknown setting %q; the settings are %s", name, strings.Join(settingNames(), ", "))
}

func parseSettings(args []string) (*adminpb.ClusterSettings, error) {
	parsed, given := &adminpb.ClusterSettings{}, make(map[string]string)
	for _, arg := range args {
		name, value, ok := strings.Cut(arg, "=")
		if !ok {
			return nil, failf(exitUsage, "%q is not of the form NAME=VALUE", arg)
		}
		s, err := findSetting(name)
		if err != nil {
			return nil, err
		}
		if first, repeated := given[name]; repeated && first != value {
			return nil, failf(exitUsage, "%s is given twice, as %q and %q", name, first, value)
		}
		given[name] = value
		if err := cmp.Or(s.parse(value, parsed), checkBackupDurations(parsed)); errors.As(err, new(unquotedError)) {
			return nil, failf(exitUsage, "%s %w", name, err)
		} else if err != nil {
			return nil, failf(exitUsage, "%s=%q: %w", name, value, err)
		}
	}
	return parsed, nil
}

func parseReplicas(text string, s *adminpb.ClusterSettings) error {
	n, err := strconv.ParseUint(text, 10, 32)
	if text == "auto" {
		n = placementpb.AutoReplicas
	} else if err != nil || n == 0 {
		return errors.New("must be auto or a whole number from 1")
	}
	s.Replicas, s.ReplicasAuto = new(uint32(n)), new(text == "auto")
	return nil
}

// replicasText returns the setting replicas as `cluster set` takes it.
func replicasText(s *adminpb.ClusterSettings) string {
	switch {
	case s.GetReplicas() == 0:
		return "unknown"
	case s.GetReplicasAuto():
		return "auto"
	}
	return decimal(uint64(*s.Replicas))
}

// parseSizeLimit returns bytes, 0 for off.
func parseSizeLimit(text string) (*uint64, error) {
	if text == "off" {
		return new(uint64(0)), nil
	}
	size, err := config.ParseByteSize(text)
	if err != nil {
		return nil, fmt.Errorf("%w; or off", err)
	}
	return new(uint64(size)), nil
}

func sizeLimitText(bytes uint64) string {
	if bytes == 0 {
		return "off"
	}
	return inspect.SizeText(bytes)
}

// parseDelay returns milliseconds, 0 for off. It rejects a duration of zero, which could mean
// either "at once" or "never".
func parseDelay(text string) (*uint64, error) {
	if text == "off" {
		return new(uint64(0)), nil
	}
	d, err := clock.ParseDuration(text)
	if err != nil || d < time.Millisecond {
		return nil, errors.New("must be off, or a duration above zero such as 90s, 30m or 24h")
	}
	return new(uint64(d.Milliseconds())), nil
}

func delayText(ms uint64) string {
	if ms == 0 {
		return "off"
	}
	return inspect.DurationText(time.Duration(min(ms, math.MaxInt64/uint64(time.Millisecond))) * time.Millisecond)
}
