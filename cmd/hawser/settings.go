package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/hawser-kv/hawser/cmd/config"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/internal/timing/durations"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// setting is one cluster setting. parse accepts whatever format prints.
type setting struct {
	name   string
	parse  func(text string, into *adminpb.ClusterSettings) error
	format func(settingsJSON) string
}

var clusterSettings = slices.Concat(placementSettings, backupSettings, tenantSettings)

var placementSettings = []setting{
	{
		"replicas",
		func(text string, s *adminpb.ClusterSettings) (err error) {
			s.Replicas, err = parseReplicas(text)
			s.ReplicasAuto = new(text == "auto")
			return err
		},
		settingsJSON.replicasText,
	}, {
		"range-max-bytes",
		func(text string, s *adminpb.ClusterSettings) (err error) {
			s.RangeMaxBytes, err = parseByteSize(text)
			return err
		},
		func(s settingsJSON) string { return exactSizeText(s.RangeMaxBytes) },
	}, {
		"merge-after",
		func(text string, s *adminpb.ClusterSettings) (err error) {
			s.MergeAfterMs, err = parseDelay(text)
			return err
		},
		func(s settingsJSON) string { return delayText(s.MergeAfterMs) },
	}, {
		"repair-after",
		func(text string, s *adminpb.ClusterSettings) (err error) {
			s.RepairAfterMs, err = parseDelay(text)
			return err
		},
		func(s settingsJSON) string { return delayText(s.RepairAfterMs) },
	}, {
		"planner",
		func(text string, s *adminpb.ClusterSettings) (err error) {
			s.Planner, err = parseSwitch(text)
			return err
		},
		func(s settingsJSON) string { return switchText(s.Planner) },
	}, {
		"fast-ranges",
		func(text string, s *adminpb.ClusterSettings) (err error) {
			s.FastRanges, err = parseSwitch(text)
			return err
		},
		func(s settingsJSON) string { return switchText(s.FastRanges) },
	},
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

// The JSON of `cluster get` and `cluster set`.
type (
	settingsJSON struct {
		// Replicas is null if it is unknown.
		Replicas      *uint32 `json:"replicas"`
		ReplicasAuto  bool    `json:"replicas_auto"`
		RangeMaxBytes uint64  `json:"range_max_bytes"`
		MergeAfterMs  uint64  `json:"merge_after_ms"`
		RepairAfterMs uint64  `json:"repair_after_ms"`
		Planner       bool    `json:"planner"`
		FastRanges    bool    `json:"fast_ranges"`
		backupSettingsJSON
		tenantSettingsJSON
	}
	settingsResponseJSON struct {
		settingsJSON
		Stale bool `json:"stale"`
	}
)

func settingsOf(s *adminpb.ClusterSettings) settingsJSON {
	j := settingsJSON{RangeMaxBytes: s.GetRangeMaxBytes(), MergeAfterMs: s.GetMergeAfterMs(), RepairAfterMs: s.GetRepairAfterMs(), Planner: s.GetPlanner()}
	j.FastRanges = s == nil || s.FastRanges == nil || *s.FastRanges
	j.backupSettingsJSON = backupSettingsOf(s)
	j.tenantSettingsJSON = tenantSettingsOf(s.GetTenantDefaults())
	if s.GetReplicas() != 0 {
		j.Replicas = s.Replicas
		j.ReplicasAuto = s.GetReplicasAuto()
	}
	return j
}

func (a *app) clusterGetCommand(conn *connection) *cobra.Command {
	var format outputFormat
	cmd := &cobra.Command{
		Use:       "get [NAME...]",
		Short:     "Show the cluster settings",
		Long:      "Prints NAME=VALUE for the named settings, or for all. JSON always has all of them.",
		ValidArgs: settingNames(),
		RunE: func(cmd *cobra.Command, names []string) error {
			for _, name := range names {
				if _, err := findSetting(name); err != nil {
					return err
				}
			}
			return a.showSettings(cmd.Context(), conn, format, names, func(srv *admin) (*adminpb.SettingsResponse, error) {
				return call(cmd.Context(), srv, srv.GetSettings, &adminpb.GetSettingsRequest{})
			})
		},
	}
	format.addFlag(cmd)
	return cmd
}

func (a *app) clusterSetCommand(conn *connection) *cobra.Command {
	var format outputFormat
	var noWait, allowSingleCopy bool
	cmd := &cobra.Command{
		Use:   "set NAME=VALUE...",
		Short: "Change cluster settings, all or none",
		Long: `Settings are replicated, apply to the whole cluster at once, and survive restarts.

  replicas=N|auto            voting replicas of each range; auto is one per member, up to five;
                             a lower number deletes the extra replicas at once, and
                             the command waits for those of a higher one
  range-max-bytes=SIZE       a larger range is split; for example 64MiB
  merge-after=DURATION|off   how long two small ranges are idle before they are merged
  repair-after=DURATION|off  how long a node is down before its replicas are rebuilt elsewhere
  planner=on|off             off stops automatic repair, splits, balancing and merges
  fast-ranges=on|off         off costs writes a round trip, and no range can delay a failover
` + backupSettingsHelp + tenantSettingsHelp,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			settings, err := parseSettings(args)
			if err != nil {
				return err
			}
			return a.showSettings(cmd.Context(), conn, format, nil, func(srv *admin) (*adminpb.SettingsResponse, error) {
				resp, err := call(cmd.Context(), srv, srv.SetSettings, &adminpb.SetSettingsRequest{Settings: settings, AllowSingleCopy: allowSingleCopy})
				if exit := (*exitError)(nil); errors.As(err, &exit) && exit.code == exitNoAnswer {
					err = fmt.Errorf("%w; the settings may still have changed; check with \"hawser cluster get\"", err)
				}
				if err == nil && settings.Replicas != nil && !noWait {
					err = a.finishReplicas(cmd.Context(), srv)
				}
				return resp, err
			})
		},
	}
	cmd.Flags().BoolVar(&allowSingleCopy, string(risk.AllowSingleCopy), false, "accept that replicas=1 deletes all but one copy of the data")
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "do not wait for new replicas")
	format.addFlag(cmd)
	return cmd
}

// showSettings prints the named settings, or all, as a call returns them.
func (a *app) showSettings(ctx context.Context, conn *connection, format outputFormat, names []string, get func(*admin) (*adminpb.SettingsResponse, error)) error {
	srv, err := conn.open(ctx)
	if err != nil {
		return err
	}
	defer closeQuietly(srv.conn)
	resp, err := get(srv)
	if err != nil {
		return err
	}
	if resp.Stale {
		fmt.Fprintln(a.stderr, "The sequencer does not answer. These are the last settings that this server has seen.")
	}
	values := settingsOf(resp.Settings)
	if format == outputJSON {
		return writeJSON(a.stdout, settingsResponseJSON{values, resp.Stale})
	}
	for _, s := range clusterSettings {
		if len(names) == 0 || slices.Contains(names, s.name) {
			if _, err := fmt.Fprintf(a.stdout, "%s=%s\n", s.name, s.format(values)); err != nil {
				return err
			}
		}
	}
	return nil
}

func settingNames() (names []string) {
	for _, s := range clusterSettings {
		names = append(names, s.name)
	}
	return names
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
		if err := s.parse(value, parsed); errors.As(err, new(unquotedError)) {
			return nil, failf(exitUsage, "%s %w", name, err)
		} else if err != nil {
			return nil, failf(exitUsage, "%s=%q: %w", name, value, err)
		}
	}
	return parsed, nil
}

func parseReplicas(text string) (*uint32, error) {
	if text == "auto" {
		return new(uint32(placementpb.AutoReplicas)), nil
	}
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil || n == 0 {
		return nil, errors.New("must be auto or a whole number from 1")
	}
	return new(uint32(n)), nil
}

// replicasText returns the setting replicas as `cluster set` takes it.
func (s settingsJSON) replicasText() string {
	switch {
	case s.Replicas == nil:
		return "unknown"
	case s.ReplicasAuto:
		return "auto"
	}
	return decimal(uint64(*s.Replicas))
}

func parseByteSize(text string) (*uint64, error) {
	size, err := config.ParseByteSize(text)
	if err != nil {
		return nil, err
	}
	return new(uint64(size)), nil
}

// parseDelay returns milliseconds, 0 for off. It rejects a duration of zero, which could mean
// either "at once" or "never".
func parseDelay(text string) (*uint64, error) {
	if text == "off" {
		return new(uint64(0)), nil
	}
	d, err := durations.Parse(text)
	if err != nil || d < time.Millisecond {
		return nil, errors.New("must be off, or a duration above zero such as 90s, 30m or 24h")
	}
	return new(uint64(d.Milliseconds())), nil
}

func delayText(ms uint64) string {
	if ms == 0 {
		return "off"
	}
	text := (time.Duration(min(ms, math.MaxInt64/uint64(time.Millisecond))) * time.Millisecond).String()
	if short, whole := strings.CutSuffix(text, "m0s"); whole {
		return strings.Replace(short+"m", "h0m", "h", 1)
	}
	return text
}
