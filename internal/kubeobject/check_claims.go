package kubeobject

import (
	"context"
	"maps"
	"slices"
)

const (
	claimsFolder  = "persistentvolumeclaims/"
	volumesFolder = "persistentvolumes/"
)

// claims are the restored PersistentVolumeClaims that name a volume.
type claims struct {
	byVolume   map[string][]claim
	unreadable int
}

type claim struct{ name, uid string }

type claimRef struct{ Namespace, Name, UID string }

type volume struct {
	Metadata metadata
	Spec     struct {
		ClaimRef                      *claimRef
		PersistentVolumeReclaimPolicy string
	}
	Status struct{ Phase string }
}

func (c *claims) add(name string, value []byte) {
	var object struct {
		Metadata metadata
		Spec     struct{ VolumeName string }
	}
	if !decode(value, &object) {
		c.unreadable++
	} else if volume := object.Spec.VolumeName; volume != "" {
		c.byVolume[volume] = append(c.byVolume[volume], claim{name, object.Metadata.UID})
	}
}

func (c *claims) check(ctx context.Context, p present, found *findings) error {
	found.unreadable = c.unreadable
	if len(c.byVolume) == 0 {
		return nil
	}
	gone := maps.Clone(c.byVolume)
	err := p.each(ctx, volumesFolder, func(name string, value []byte) {
		delete(gone, name)
		if c.byVolume[name] == nil || p.written[volumesFolder+name] {
			return
		}
		var v volume
		if !decode(value, &v) {
			found.unreadable++
			return
		}
		for _, claim := range c.byVolume[name] {
			claim.compare(name, v, found)
		}
	})
	if err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(gone)) {
		for _, claim := range gone[name] {
			if p.written[volumesFolder+name] {
				found.add("The volume %q of the claim %q is restored too, but its storage may have been deleted with it.", name, claim.name)
			} else {
				found.add("The volume %q of the claim %q is gone. The undo does not bring back its data.", name, claim.name)
			}
		}
	}
	return nil
}

// compare notes why Kubernetes will not bind a claim to its volume again. It does bind one that is free, or that is
// released and still names the claim's UID.
func (c claim) compare(name string, v volume, found *findings) {
	switch ref := v.Spec.ClaimRef; {
	case v.Metadata.DeletionTimestamp != "":
		found.add("The volume %q of the claim %q is being deleted.", name, c.name)
	case ref != nil && ref.UID != c.uid:
		found.add("The volume %q of the claim %q is now bound to another claim, %q with the UID %q.", name, c.name, ref.Namespace+"/"+ref.Name, ref.UID)
	case (v.Status.Phase == "Released" || v.Status.Phase == "Failed") && v.Spec.PersistentVolumeReclaimPolicy != "Retain":
		found.add("The volume %q of the claim %q was released with the reclaim policy %q, so its data may be gone.", name, c.name, v.Spec.PersistentVolumeReclaimPolicy)
	}
}
