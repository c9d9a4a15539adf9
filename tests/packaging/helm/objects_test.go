package helm

// The fields of Kubernetes' objects that the tests act on. encoding/json ignores their case.

type list[T any] struct{ Items []T }

type metadata struct {
	Name, Namespace, UID, DeletionTimestamp string
	Labels, Annotations                     map[string]string
}

func (m metadata) path(resource string) string {
	return "/api/v1/namespaces/" + m.Namespace + "/" + resource + "/" + m.Name
}

type pod struct {
	Metadata metadata
	Spec     struct {
		NodeName, Hostname, Subdomain, RestartPolicy string
		TerminationGracePeriodSeconds                int
		SecurityContext                              struct{ RunAsUser, RunAsGroup int }
		InitContainers, Containers                   []container
		Volumes                                      []volume
	}
	Status struct {
		Phase, PodIP      string
		ContainerStatuses []struct {
			Ready        bool
			RestartCount int
		}
	}
}

func (p pod) ready() bool {
	return p.Metadata.DeletionTimestamp == "" && len(p.Status.ContainerStatuses) > 0 && p.Status.ContainerStatuses[0].Ready
}

type container struct {
	Name, Image   string
	Command, Args []string
	EnvFrom       []struct{ ConfigMapRef, SecretRef *reference }
	Env           []struct {
		Name, Value string
		ValueFrom   *struct {
			FieldRef                      *struct{ FieldPath string }
			ConfigMapKeyRef, SecretKeyRef *reference
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	StartupProbe, LivenessProbe, ReadinessProbe *probe
	Lifecycle                                   struct {
		PreStop struct{ Sleep struct{ Seconds int } }
	}
	SecurityContext struct{ ReadOnlyRootFilesystem bool }
}

type reference struct {
	Name, Key string
	Optional  bool
}

type probe struct {
	HTTPGet                                         struct{ Path, Port string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

type volume struct {
	Name     string
	EmptyDir *struct{}
	Secret   *struct {
		SecretName string
		Optional   bool
	}
	PersistentVolumeClaim *struct{ ClaimName string }
}

type claim struct {
	Metadata metadata
	Spec     struct {
		AccessModes []string
		Resources   struct{ Requests map[string]string }
	}
}

type service struct {
	Metadata metadata
	Spec     struct {
		ClusterIP string
		Ports     []port
	}
}

type port struct {
	Name string
	Port int
}

type endpointSlice struct {
	Metadata  metadata
	Ports     []port
	Endpoints []struct {
		Addresses  []string
		Hostname   string
		Conditions struct{ Ready bool }
	}
}

// object is any object, or a part of one.
type object = map[string]any
