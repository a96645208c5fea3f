package deploy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// podObject has the fields of a Pod that the kubelet of the tests supports.
type podObject struct {
	Metadata struct{ Name, Namespace, UID, DeletionTimestamp string }
	Spec     struct {
		NodeName, Hostname            string
		ServiceAccountName            string
		TerminationGracePeriodSeconds int
		SecurityContext               struct{ RunAsUser, RunAsGroup, FSGroup uint32 }
		Containers                    [1]containerSpec
		Volumes                       []volumeSpec
	}
}

type containerSpec struct {
	Image         string
	Command, Args []string
	Env           []struct {
		Name, Value string
		ValueFrom   struct{ FieldRef struct{ FieldPath string } }
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	SecurityContext struct{ ReadOnlyRootFilesystem bool }
	Lifecycle       struct {
		PreStop struct{ Sleep struct{ Seconds int } }
	}
	StartupProbe, LivenessProbe, ReadinessProbe probeSpec
}

type probeSpec struct {
	HTTPGet                                         struct{ Scheme, Port, Path string }
	PeriodSeconds, TimeoutSeconds, FailureThreshold int
}

type volumeSpec struct {
	Name                  string
	PersistentVolumeClaim struct{ ClaimName string }
	Projected             struct {
		DefaultMode fs.FileMode
		Sources     []struct {
			Secret struct {
				Name     string
				Optional bool
				Items    []struct{ Key, Path string }
			}
		}
	}
}

// isServiceAccount reports whether the API server has added the volume for the pod's service account.
func (v volumeSpec) isServiceAccount() bool { return strings.HasPrefix(v.Name, "kube-api-access-") }

func seconds(n int) time.Duration { return time.Duration(n) * time.Second }

// kubelet runs the pods of all machines, each with a new address. A pod whose image it lacks stays pending.
type kubelet struct {
	*kubernetes
	t      *testing.T
	bridge *testcluster.Bridge
	binary string
	dir    string
	log    testutil.LogBuffer

	mu     sync.Mutex
	pods   map[string]*pod // the latest with each namespace/name
	images map[string]podImage
}

// podImage is what an image has in addition to muster.
type podImage struct {
	files []mount
	env   []string

	// restarts says whether a container that has exited is started again. The tests of the chart need a node that they
	// have killed to stay down.
	restarts bool
}

// A kubelet restarts a container at once, and then with a backoff that doubles.
const (
	firstBackoff = 10 * time.Second
	maxBackoff   = 5 * time.Minute
)

type pod struct {
	podObject
	containerSpec
	*container
	*process
	image   podImage
	deleted chan struct{}
	secrets map[string]string // the files of the projected volume

	exitedAt time.Time // zero while the container runs
	backoff  time.Duration
}

func startKubelet(t *testing.T, cluster *kubernetes) *kubelet {
	t.Helper()
	k := &kubelet{
		kubernetes: cluster, t: t, bridge: testcluster.NewBridge(t, "pods", "10.79.0."), binary: testcluster.Binary(t),
		dir: t.TempDir(), pods: map[string]*pod{}, images: map[string]podImage{image: {}},
	}
	cluster.serveNames(t, k.bridge.Address)
	portForward(t, apiServerForPods+":443", func() string { return apiServerAddress })
	stop := concurrent.Start(t.Context(), k.watchPods)
	t.Cleanup(func() {
		stop()
		if t.Failed() {
			t.Logf("output of the pods:\n%s", &k.log)
		}
	})
	return k
}

func (k *kubelet) watchPods(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	markDeleted := map[string]func(){} // by UID
	repeat(ctx, func() {
		var list struct{ Items []podObject }
		k.report(ctx, k.api.get(ctx, apiServer+"/api/v1/pods", &list))
		for _, object := range list.Items {
			uid := object.Metadata.UID
			spec := object.Spec.Containers[0]
			content, hasImage := k.image(spec.Image)
			if markDeleted[uid] == nil && object.Spec.NodeName != "" && hasImage {
				p := &pod{podObject: object, containerSpec: spec, image: content, deleted: make(chan struct{})}
				markDeleted[uid] = sync.OnceFunc(func() { close(p.deleted) })
				running.Go(func() { k.report(ctx, k.runPod(ctx, p)) })
			}
			if markDeleted[uid] != nil && object.Metadata.DeletionTimestamp != "" {
				markDeleted[uid]()
			}
		}
	})
}

func (k *kubelet) addImage(name string, content podImage) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.images[name] = content
}

func (k *kubelet) image(name string) (content podImage, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	content, ok = k.images[name]
	return content, ok
}

func (k *kubelet) report(ctx context.Context, err error) {
	if err != nil && ctx.Err() == nil {
		k.t.Errorf("kubelet: %v", err)
	}
}

// pod returns the pod that was last started with a name in the namespace of the guide.
func (k *kubelet) pod(name string) *pod {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.pods["muster/"+name]
}

// runPod returns when the pod is deleted or ctx ends.
func (k *kubelet) runPod(ctx context.Context, p *pod) error {
	link, err := k.bridge.Attach()
	if err != nil {
		return err
	}
	defer link.Detach()
	if err := k.startContainer(ctx, p, link); err != nil {
		return err
	}
	defer func() { p.kill() }() // A restart replaces the process.
	k.mu.Lock()
	k.pods[p.Metadata.Namespace+"/"+p.Metadata.Name] = p
	k.mu.Unlock()

	stopWatching := concurrent.Start(ctx, func(ctx context.Context) { k.watchContainer(ctx, p) })
	select {
	case <-p.deleted:
	case <-ctx.Done():
	}
	stopWatching()
	if p.running() {
		// On a busy machine, the controller may need longer than the sleep to update the endpoints.
		for slices.Contains(k.endpoints(ctx, p.Metadata.Namespace, "muster", "api"), p.address("api")) {
			concurrent.Sleep(ctx, pollInterval)
		}
		concurrent.Sleep(ctx, seconds(p.Lifecycle.PreStop.Sleep.Seconds))
		k.report(ctx, p.stop(seconds(p.Spec.TerminationGracePeriodSeconds-p.Lifecycle.PreStop.Sleep.Seconds)))
	}
	return k.api.do(ctx, http.MethodDelete, p.url(), `{"gracePeriodSeconds": 0}`, nil)
}

func (k *kubelet) startContainer(ctx context.Context, p *pod, link testcluster.Link) (err error) {
	user := p.Spec.SecurityContext
	p.container = &container{
		link: link, hostname: cmp.Or(p.Spec.Hostname, p.Metadata.Name), dir: filepath.Join(k.dir, p.Metadata.UID),
		resolvConf: fmt.Sprintf(
			"nameserver %s\nsearch %s.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n",
			k.bridge.Address, p.Metadata.Namespace),
		mounts:   append([]mount{{k.binary, imageEntryPoint, true}}, p.image.files...),
		readOnly: p.SecurityContext.ReadOnlyRootFilesystem,
		user:     syscall.Credential{Uid: user.RunAsUser, Gid: user.RunAsGroup, Groups: []uint32{user.FSGroup}},
	}
	for _, m := range p.VolumeMounts {
		source, err := k.prepareVolume(ctx, p, p.Spec.Volumes[slices.IndexFunc(p.Spec.Volumes, func(v volumeSpec) bool {
			return v.Name == m.Name
		})])
		if err != nil {
			return err
		}
		p.mounts = append(p.mounts, mount{source, m.MountPath, m.ReadOnly})
	}

	p.env = []string{"KUBERNETES_SERVICE_HOST=" + apiServerForPods, "KUBERNETES_SERVICE_PORT=443"}
	p.env = append(p.env, p.image.env...)
	fields := map[string]string{"metadata.name": p.Metadata.Name, "status.podIP": link.Address}
	var references []string
	expand := func(text string) string { return strings.NewReplacer(references...).Replace(text) }
	for _, variable := range p.Env {
		value := cmp.Or(fields[variable.ValueFrom.FieldRef.FieldPath], expand(variable.Value))
		p.env = append(p.env, variable.Name+"="+value)
		references = append(references, "$("+variable.Name+")", value)
	}
	line := []string{imageEntryPoint}
	if len(p.Command) > 0 {
		line = slices.Clone(p.Command)
		line[0] = filepath.Join(filepath.Dir(imageEntryPoint), line[0])
	}
	for _, arg := range p.Args {
		line = append(line, expand(arg))
	}
	fmt.Fprintf(&k.log, "--- %s/%s starts: %s\n", p.Metadata.Namespace, p.Metadata.Name, line)
	p.process, err = p.container.start(&k.log, line...)
	return err
}

// prepareVolume returns the directory of a volume.
// That of a claim is like a new file system to which fsGroup was applied.
func (k *kubelet) prepareVolume(ctx context.Context, p *pod, v volumeSpec) (string, error) {
	if v.isServiceAccount() {
		dir := filepath.Join(p.dir, v.Name)
		_, err := k.try(ctx, fmt.Sprintf(`mkdir -p %[1]s
			kubectl -n %[2]s create token %[3]s >%[1]s/token
			kubectl -n %[2]s get configmap kube-root-ca.crt -o 'jsonpath={.data.ca\.crt}' >%[1]s/ca.crt`,
			dir, p.Metadata.Namespace, p.Spec.ServiceAccountName))
		return dir, err
	}
	name := v.PersistentVolumeClaim.ClaimName
	if name == "" {
		return filepath.Join(p.dir, v.Name), k.projectSecrets(ctx, p, v)
	}
	var claim struct{ Spec struct{ VolumeName string } }
	if err := k.get(ctx, p.Metadata.Namespace, "persistentvolumeclaims/"+name, &claim); err != nil {
		return "", err
	}
	dir := filepath.Join(k.dir, claim.Spec.VolumeName)
	return dir, errors.Join(os.MkdirAll(dir+"/lost+found", 0o700),
		os.Chown(dir, 0, int(p.Spec.SecurityContext.FSGroup)), os.Chmod(dir, 0o775|fs.ModeSetgid))
}

// projectSecrets writes the files of Secrets if they have changed.
// Each file is a link into ..data, which links to the latest version.
func (k *kubelet) projectSecrets(ctx context.Context, p *pod, v volumeSpec) error {
	files := map[string]string{}
	for _, source := range v.Projected.Sources {
		var secret struct{ Data map[string][]byte }
		if err := k.get(ctx, p.Metadata.Namespace, "secrets/"+source.Secret.Name, &secret); err != nil {
			return err
		}
		for _, item := range source.Secret.Items {
			if content, ok := secret.Data[item.Key]; ok || !source.Secret.Optional {
				files[item.Path] = string(content)
			}
		}
	}
	if maps.Equal(files, p.secrets) {
		return nil
	}
	dir, version := filepath.Join(p.dir, v.Name), fmt.Sprint("..", time.Now().UnixNano())
	err := os.MkdirAll(filepath.Join(dir, version), 0o755)
	for name, content := range files {
		path := filepath.Join(dir, version, name)
		err = errors.Join(err, os.WriteFile(path, []byte(content), v.Projected.DefaultMode),
			os.Chown(path, 0, int(p.Spec.SecurityContext.FSGroup)))
		if p.secrets == nil {
			err = errors.Join(err, os.Symlink("..data/"+name, filepath.Join(dir, name)))
		}
	}
	p.secrets = files
	return errors.Join(err, os.Symlink(version, dir+"/..data_tmp"), os.Rename(dir+"/..data_tmp", dir+"/..data"))
}

// watchContainer runs the probes, reports the status and updates the Secrets.
// It fails the test if a probe demands a restart.
func (k *kubelet) watchContainer(ctx context.Context, p *pod) {
	startup, liveness, readiness := prober{probeSpec: p.StartupProbe}, prober{probeSpec: p.LivenessProbe},
		prober{probeSpec: p.ReadinessProbe}
	var reported string
	var projected time.Time
	repeat(ctx, func() {
		switch {
		case !p.running():
			readiness.passing = false
			k.report(ctx, k.restartIfDue(p))
		case !startup.passing:
			k.report(ctx, startup.runIfDue(ctx, p))
		default:
			k.report(ctx, liveness.runIfDue(ctx, p))
			_ = readiness.runIfDue(ctx, p)
		}
		status := fmt.Sprintf(
			`{"status": {"phase": "Running", "podIP": %q, "conditions": [{"type": "Ready", "status": %q}]}}`,
			p.link.Address, map[bool]string{true: "True", false: "False"}[readiness.passing])
		if status != reported {
			reported = status
			k.report(ctx, k.api.do(ctx, http.MethodPatch, p.url()+"/status", status, nil))
		}
		for _, v := range p.Spec.Volumes {
			hasSecrets := len(v.Projected.Sources) > 0 && !v.isServiceAccount()
			if hasSecrets && time.Since(projected) > 2*time.Second {
				projected = time.Now()
				k.report(ctx, k.projectSecrets(ctx, p, v))
			}
		}
	})
}

func (k *kubelet) restartIfDue(p *pod) (err error) {
	if p.exitedAt.IsZero() {
		p.exitedAt = time.Now()
	}
	if !p.image.restarts || time.Since(p.exitedAt) < p.backoff {
		return nil
	}
	p.exitedAt, p.backoff = time.Time{}, min(max(2*p.backoff, firstBackoff), maxBackoff)
	p.process, err = p.container.start(&k.log, p.command.Args...)
	return err
}

type prober struct {
	probeSpec
	last     time.Time
	failures int
	passing  bool
}

// runIfDue returns an error if the probe has reached its threshold of failures.
func (r *prober) runIfDue(ctx context.Context, p *pod) error {
	if r.probeSpec == (probeSpec{}) { // The container has no such probe.
		r.passing = true
		return nil
	}
	if time.Since(r.last) < seconds(r.PeriodSeconds) {
		return nil
	}
	r.last = time.Now()
	ctx, cancel := context.WithTimeout(ctx, seconds(r.TimeoutSeconds))
	defer cancel()
	err := p.probe(ctx, r.probeSpec)
	if err == nil {
		r.failures, r.passing = 0, true
	} else if r.failures++; r.failures >= r.FailureThreshold {
		r.passing = false
		return fmt.Errorf("a probe of %s has failed %d times: %w", p.Metadata.Name, r.failures, err)
	}
	return nil
}

func (p *pod) probe(ctx context.Context, spec probeSpec) error {
	return unverified.get(ctx, spec.HTTPGet.Scheme+"://"+p.address(spec.HTTPGet.Port)+spec.HTTPGet.Path, nil)
}

// address returns the address of a port of the container, or "" if no port has the name.
func (p *pod) address(portName string) string {
	for _, port := range p.Ports {
		if port.Name == portName {
			return fmt.Sprint(p.link.Address, ":", port.ContainerPort)
		}
	}
	return ""
}

func (p *pod) url() string {
	return apiServer + "/api/v1/namespaces/" + p.Metadata.Namespace + "/pods/" + p.Metadata.Name
}
