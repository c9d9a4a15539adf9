package config

import (
	"fmt"
	"math"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// ReplicasAuto is --replicas=auto, the default: the number follows the cluster's size.
	ReplicasAuto = 0
	// NoLearners is --max-learners=0. A zero field would mean the default.
	NoLearners = -1
)

// LearnerLimit returns how many learner members the cluster may have at once.
func (c *Config) LearnerLimit() int { return max(c.MaxLearners, 0) }

func (c *Config) replicasOption() option {
	o := integerOption("replicas", "replicas per range in a new cluster: auto (one per member, at most 5) or a number", &c.Replicas, 1, maxReplicas)
	o.kind = numberOrText
	return orSpecial(o, &c.Replicas, ReplicasAuto, "auto", ", or auto")
}

// maxZoneBytes keeps the member list small.
const maxZoneBytes = 253

func checkZone(zone string) error {
	if len(zone) > maxZoneBytes || !utf8.ValidString(zone) || strings.TrimSpace(zone) != zone || strings.ContainsFunc(zone, unicode.IsControl) {
		return fmt.Errorf("must be at most %d bytes of text, without white space around it", maxZoneBytes)
	}
	return nil
}

func (c *Config) maxLearnersOption() option {
	o := integerOption("max-learners", "maximum number of learner members", &c.MaxLearners, 0, math.MaxInt)
	return orSpecial(o, &c.MaxLearners, NoLearners, "0", "")
}
