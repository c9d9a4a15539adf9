package kubeobject

import (
	"context"
	"fmt"
	"slices"

	"github.com/hawser-kv/hawser/internal/kube"
)

const jobsFolder = "jobs/"

// jobOwner returns the Job of a Pod, or nil.
func (c *candidate) jobOwner() *kube.Owner {
	i := slices.IndexFunc(c.Owners, func(o kube.Owner) bool { return o.Controller && o.APIVersion == "batch/v1" && o.Kind == "Job" })
	if i < 0 || c.GroupKind() != "Pod" {
		return nil
	}
	return &c.Owners[i]
}

// isFinished reports whether a value is a Job or a Pod that has succeeded or failed.
func isFinished(value []byte) bool {
	var o struct {
		Status struct {
			Phase      string
			Conditions []struct{ Type, Status string }
		}
	}
	if !decode(value, &o) {
		return false
	}
	for _, condition := range o.Status.Conditions {
		if condition.Status == "True" && (condition.Type == "Complete" || condition.Type == "Failed") {
			return true
		}
	}
	return o.Status.Phase == "Succeeded" || o.Status.Phase == "Failed"
}

// checkJob finds the Pods that would work for a finished Job. Its controller no longer stops them.
func (s *Screen) checkJob(ctx context.Context, c *candidate) (string, error) {
	job := c.jobOwner()
	if job == nil || !c.isUnfinished {
		return "", nil
	}
	finished, err := s.hasFinished(ctx, c.Namespace, *job)
	if !finished {
		return "", err
	}
	return fmt.Sprintf("The Job %q has finished, and these Pods would repeat its work.", job.Name), nil
}

// hasFinished reports whether a Job in a namespace is finished after the undo.
func (s *Screen) hasFinished(ctx context.Context, namespace string, job kube.Owner) (bool, error) {
	if returning := s.byUID[job.UID]; returning != nil {
		return !returning.isUnfinished, nil
	}
	if finished, known := s.finished[job]; known {
		return finished, nil
	}
	value, err := s.present.get(ctx, jobsFolder+namespace+"/"+job.Name)
	s.finished[job] = isFinished(value)
	return s.finished[job], ignoreDenial(err)
}
