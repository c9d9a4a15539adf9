package config

import (
	"fmt"
	"slices"
	"strings"

	"github.com/hawser-kv/hawser/proto/placementpb"
)

// The usage of the flags that fill FounderFlags, for the server and for the offline commands.
const (
	MemberLabelUsage = "[NAME:]KEY=VALUE, a label or the zone with which one or all new members will start (default: as the former member of that name)"
	MemberDiskUsage  = "[NAME:]SIZE, the disk or quota of one or all other new members, if those differ"
)

// FounderFlags tell a restore what it cannot ask the other members of the new cluster.
type FounderFlags struct {
	// Labels are written as [NAME:]KEY=VALUE, and Disks as [NAME:]SIZE.
	Labels, Disks []string
}

// Describe gives founders their labels and capacities.
func (f FounderFlags) Describe(founders []*placementpb.FoundingMember) error {
	labels, err := byMember(f.Labels, founders)
	if err != nil {
		return fmt.Errorf("member-label: %w", err)
	}
	disks, err := byMember(f.Disks, founders)
	if err != nil {
		return fmt.Errorf("member-disk: %w", err)
	}
	for _, m := range founders {
		if m.Labels, err = placementpb.ParseNodeLabels(slices.Concat(labels[""], labels[m.Name])); err != nil {
			return fmt.Errorf("member-label: member %q: %w", m.Name, err)
		}
		sizes := disks[m.Name]
		if len(sizes) == 0 {
			sizes = disks[""]
		}
		if len(disks) == 0 {
			continue
		} else if len(sizes) != 1 {
			return fmt.Errorf("member-disk: member %q has %d sizes; give each member one", m.Name, len(sizes))
		}
		if m.Capacity, err = ParseByteSize(sizes[0]); err != nil {
			return fmt.Errorf("member-disk: %q %w", sizes[0], err)
		}
	}
	return nil
}

// byMember sorts texts by the member that they name, which is "" for all.
func byMember(texts []string, founders []*placementpb.FoundingMember) (map[string][]string, error) {
	values := map[string][]string{}
	for _, text := range texts {
		name, value := CutLabelTarget(strings.TrimSpace(text))
		if name != "" && !slices.ContainsFunc(founders, func(m *placementpb.FoundingMember) bool { return m.Name == name }) {
			return nil, fmt.Errorf("%q names no member of --initial-cluster", text)
		}
		values[name] = append(values[name], value)
	}
	return values, nil
}

// CutLabelTarget splits [TARGET:]KEY=VALUE. No key has a colon.
func CutLabelTarget(text string) (target, label string) {
	key, _, _ := strings.Cut(text, "=")
	colon := strings.LastIndex(key, ":")
	return text[:max(colon, 0)], text[colon+1:]
}
