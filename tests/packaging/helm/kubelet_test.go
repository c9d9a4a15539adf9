package helm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// restartDelay replaces the kubelet's back-off, which starts at ten seconds.
const restartDelay = time.Second

// podRunner does the kubelet's work for one pod with one main container.
type podRunner struct {
	cluster *cluster
	pod     pod
	dir     string
	// alive ends when the pod's processes must die at once. wanted ends then too, or when the pod is
	// deleted with a grace period.
	alive, wanted   context.Context
	kill, terminate context.CancelFunc

	isolated bool
	// probes counts the answers to readiness probes.
	probes atomic.Int32

	link     *link
	volumes  map[string]string
	log      *os.File
	restarts int
}

func newPodRunner(ctx context.Context, c *cluster, p pod, number int) *podRunner {
	r := &podRunner{cluster: c, pod: p, dir: filepath.Join(c.files, p.Metadata.Namespace, fmt.Sprintf("%03d-%s", number, p.Metadata.Name))}
	r.alive, r.kill = context.WithCancel(ctx)
	r.wanted, r.terminate = context.WithCancel(r.alive)
	return r
}

func (r *podRunner) logPath() string { return filepath.Join(r.dir, "log") }

func (r *podRunner) run() {
	err := os.MkdirAll(filepath.Join(r.dir, "rootfs"), 0o755)
	if err == nil {
		r.log, err = os.OpenFile(r.logPath(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	}
	if err == nil {
		r.link, err = r.cluster.network.newLink()
	}
	if err == nil && r.isolated {
		err = r.link.cutPods("add")
	}
	if err != nil {
		panic(err)
	}
	defer r.log.Close()
	code := r.runContainers()
	r.link.namespace.Close()
	phase := "Succeeded"
	if code != 0 {
		phase = "Failed"
	}
	r.report(phase, false, object{"terminated": object{"exitCode": code, "finishedAt": now()}})
	<-r.wanted.Done()
	if r.alive.Err() == nil {
		r.note(r.cluster.call(http.MethodDelete, r.pod.Metadata.path("pods"),
			object{"gracePeriodSeconds": 0, "preconditions": object{"uid": r.pod.Metadata.UID}}, nil))
	}
}

func now() string { return time.Now().UTC().Format(time.RFC3339) }

// note adds a problem to the pod's log, and reports whether there was none.
func (r *podRunner) note(err error) bool {
	if err != nil {
		fmt.Fprintln(r.log, "kubelet:", err)
	}
	return err == nil
}

// runContainers returns the last exit code.
func (r *podRunner) runContainers() (code int) {
	spec := r.pod.Spec
	for !r.note(r.prepareVolumes()) {
		if !pause(r.wanted, restartDelay) {
			return 1
		}
	}
	r.report("Pending", false, object{"waiting": object{"reason": "PodInitializing"}})
	for _, c := range spec.InitContainers {
		for r.runContainer(c, func(bool) {}) != 0 {
			if spec.RestartPolicy == "Never" || !pause(r.wanted, restartDelay) {
				return 1
			}
		}
	}
	for ; ; r.restarts++ {
		code = r.runContainer(spec.Containers[0], func(ready bool) { r.report("Running", ready, object{"running": object{}}) })
		if spec.RestartPolicy == "Never" || spec.RestartPolicy == "OnFailure" && code == 0 {
			return code
		}
		r.report("Running", false, object{"waiting": object{"reason": "CrashLoopBackOff"}})
		if !pause(r.wanted, restartDelay) {
			return code
		}
	}
}

func (r *podRunner) report(phase string, ready bool, state object) {
	if r.alive.Err() != nil {
		return
	}
	condition, c := map[bool]string{true: "True", false: "False"}[ready], r.pod.Spec.Containers[0]
	r.note(r.cluster.call(http.MethodPatch, r.pod.Metadata.path("pods")+"/status", object{
		"metadata": object{"uid": r.pod.Metadata.UID},
		"status": object{
			"phase": phase, "podIP": r.link.address, "podIPs": []object{{"ip": r.link.address}},
			"conditions":        []object{{"type": "Ready", "status": condition, "lastTransitionTime": now()}},
			"containerStatuses": []object{{"name": c.Name, "image": c.Image, "ready": ready, "restartCount": r.restarts, "state": state}},
		},
	}, nil))
}

func (r *podRunner) hostname() string { return cmp.Or(r.pod.Spec.Hostname, r.pod.Metadata.Name) }

func (r *podRunner) prepareVolumes() error {
	namespace := r.pod.Metadata.Namespace
	hosts := fmt.Sprintf("127.0.0.1 localhost\n%s ", r.link.address)
	if r.pod.Spec.Subdomain != "" {
		hosts += fmt.Sprintf("%s.%s.%s.svc.%s ", r.hostname(), r.pod.Spec.Subdomain, namespace, clusterDomain)
	}
	err := writeFiles(r.dir, map[string]string{
		"hosts":       hosts + r.hostname() + "\n",
		"resolv.conf": fmt.Sprintf("nameserver %s\nsearch %s.svc.%s svc.%[3]s %[3]s\noptions ndots:5\n", gateway, namespace, clusterDomain),
	})
	r.volumes = map[string]string{}
	for _, v := range r.pod.Spec.Volumes {
		r.volumes[v.Name] = filepath.Join(r.dir, "volumes", v.Name)
		switch {
		case v.EmptyDir != nil:
			err = errors.Join(err, writeFiles(r.volumes[v.Name], nil))
		case v.Secret != nil:
			files, missing := r.cluster.data("secrets", namespace, reference{Name: v.Secret.SecretName, Optional: v.Secret.Optional})
			err = errors.Join(err, missing, writeFiles(r.volumes[v.Name], files))
		case v.PersistentVolumeClaim != nil:
			var cl claim
			path := metadata{Namespace: namespace, Name: v.PersistentVolumeClaim.ClaimName}.path("persistentvolumeclaims")
			err = errors.Join(err, r.cluster.call(http.MethodGet, path, nil, &cl))
			r.volumes[v.Name] = r.cluster.volumeDir(cl)
		default:
			err = errors.Join(err, fmt.Errorf("volume %s has an unsupported type", v.Name))
		}
	}
	return err
}

func writeFiles(dir string, files map[string]string) error {
	err := os.MkdirAll(dir, 0o755)
	for name, content := range files {
		err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
	}
	return err
}

// environment is read again for each start of a container.
func (r *podRunner) environment(c container) (map[string]string, error) {
	m, variables := r.pod.Metadata, map[string]string{}
	fields := map[string]string{"metadata.name": m.Name, "metadata.namespace": m.Namespace}
	for name, value := range m.Labels {
		fields["metadata.labels['"+name+"']"] = value
	}
	read := func(configMap, secret *reference) (reference, map[string]string, error) {
		resource, from := "configmaps", configMap
		if secret != nil {
			resource, from = "secrets", secret
		}
		data, err := r.cluster.data(resource, m.Namespace, *from)
		return *from, data, err
	}
	for _, from := range c.EnvFrom {
		_, data, err := read(from.ConfigMapRef, from.SecretRef)
		if err != nil {
			return nil, err
		}
		maps.Copy(variables, data)
	}
	for _, e := range c.Env {
		switch from := e.ValueFrom; {
		case from == nil:
			variables[e.Name] = expand(e.Value, variables)
		case from.FieldRef != nil:
			value, ok := fields[from.FieldRef.FieldPath]
			if !ok && !strings.HasPrefix(from.FieldRef.FieldPath, "metadata.labels") {
				return nil, fmt.Errorf("variable %s has an unsupported field", e.Name)
			}
			variables[e.Name] = value
		default:
			source, data, err := read(from.ConfigMapKeyRef, from.SecretKeyRef)
			if value, ok := data[source.Key]; ok {
				variables[e.Name] = value
			} else if err != nil || !source.Optional {
				return nil, errors.Join(fmt.Errorf("%s has no key %s", source.Name, source.Key), err)
			}
		}
	}
	return variables, nil
}

func (r *podRunner) describe(c container) (sandboxed, error) {
	s := sandboxed{
		Root: filepath.Join(r.dir, "rootfs"), ReadOnlyRoot: c.SecurityContext.ReadOnlyRootFilesystem, Hostname: r.hostname(),
		Mounts: imageMounts(),
	}
	for _, name := range []string{"hosts", "resolv.conf"} {
		s.Mounts = append(s.Mounts, mount{From: filepath.Join(r.dir, name), To: "/etc/" + name})
	}
	for _, m := range c.VolumeMounts {
		s.Mounts = append(s.Mounts, mount{From: r.volumes[m.Name], To: m.MountPath, ReadOnly: m.ReadOnly})
	}
	variables, err := r.environment(c)
	for name, value := range variables {
		s.Env = append(s.Env, name+"="+value)
	}
	if len(c.Command) == 0 {
		c.Command = []string{entrypoint}
	}
	for _, arg := range slices.Concat(c.Command, c.Args) {
		s.Args = append(s.Args, expand(arg, variables))
	}
	return s, err
}

// runContainer runs a container once, and returns its exit code.
func (r *podRunner) runContainer(c container, setReady func(bool)) int {
	s, err := r.describe(c)
	for ; !r.note(err); s, err = r.describe(c) {
		if !pause(r.wanted, restartDelay) {
			return 1
		}
	}
	cmd, err := s.start(r.link, r.pod.Spec.SecurityContext.RunAsUser, r.pod.Spec.SecurityContext.RunAsGroup, r.log)
	if !r.note(err) {
		return 1
	}
	setReady(false)
	running, exited := context.WithCancel(r.alive)
	healthy, stop := context.WithCancel(r.wanted)
	defer stop()
	var helpers sync.WaitGroup
	helpers.Go(func() {
		failed := func() { r.note(errors.New(probeFailure)); stop() }
		if !r.watch(running, c, c.StartupProbe, func(bool) bool { return false }) {
			if running.Err() == nil {
				failed()
			}
			return
		}
		helpers.Go(func() {
			if !r.watch(running, c, c.LivenessProbe, func(ok bool) bool { return ok }) && running.Err() == nil {
				failed()
			}
		})
		r.watch(running, c, c.ReadinessProbe, func(ok bool) bool { setReady(ok); return true })
	})
	helpers.Go(func() {
		// A signal fails only if the process has ended.
		defer func() { _ = cmd.Process.Kill() }()
		select {
		case <-healthy.Done():
		case <-running.Done():
		}
		grace, cancel := context.WithTimeout(running, seconds(r.pod.Spec.TerminationGracePeriodSeconds))
		defer cancel()
		if pause(grace, seconds(c.Lifecycle.PreStop.Sleep.Seconds)) && grace.Err() == nil {
			_ = cmd.Process.Signal(syscall.SIGTERM)
		}
		<-grace.Done()
	})
	r.note(cmd.Wait())
	exited()
	helpers.Wait()
	return cmd.ProcessState.ExitCode() & 0xff
}

const probeFailure = "the startup or liveness probe failed"

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// watch probes a container until ctx ends, or until changed, which gets each new verdict, returns
// false. It returns the last verdict. A missing probe passes.
func (r *podRunner) watch(ctx context.Context, c container, p *probe, changed func(ok bool) bool) (verdict bool) {
	if p == nil {
		changed(true)
		return true
	}
	var url string
	for _, port := range c.Ports {
		if port.Name == p.HTTPGet.Port {
			url = "http://" + net.JoinHostPort(r.link.address, strconv.Itoa(port.ContainerPort)) + p.HTTPGet.Path
		}
	}
	client := http.Client{Timeout: seconds(p.TimeoutSeconds), Transport: &http.Transport{DisableKeepAlives: true}}
	for failures, decided := 0, false; ; {
		failures++
		if request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil); err == nil {
			if response, err := client.Do(request); err == nil {
				if response.Body.Close(); response.StatusCode < 400 {
					failures = 0
				}
				if p == c.ReadinessProbe {
					r.probes.Add(1)
				}
			}
		}
		if ok := failures == 0; ctx.Err() == nil && (ok || failures >= p.FailureThreshold) && (!decided || ok != verdict) {
			if verdict, decided = ok, true; !changed(ok) {
				return verdict
			}
		}
		if !pause(ctx, seconds(p.PeriodSeconds)) {
			return verdict
		}
	}
}
