package deploy

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

func TestChartValues(t *testing.T) {
	t.Parallel()
	testutil.RequireTools(t, "helm")
	s := newShell(t)
	s.run(t, "helm lint --strict deploy/helm/muster/ --set tls.secretName=tls,readReplicas=1")
	s.run(t, "helm lint --strict deploy/helm/muster/ --set insecure=true,sync.enabled=true")
	for values, want := range map[string]string{
		"voters=3":                                   "muster tls init",
		"insecure=true,tls.secretName=tls":           "mutually exclusive",
		"tls.secretName=tls,sync.enabled=true":       "sync.tokenSecretName",
		"insecure=true,voters=2":                     "/voters",
		"insecure=true,replicas=5":                   "'replicas' not allowed",
		"insecure=true,resources.limits.memory=null": "memory",
	} {
		s.wantError(t, "helm template deploy/helm/muster/ --set "+values, want)
	}
}

func TestChart(t *testing.T) {
	t.Parallel()
	k := startKubelet(t, startKubernetes(t))
	k.env = append(k.env, "IMAGE=muster")

	var others sync.WaitGroup // Parallel subtests would wait for each other on a machine with few CPUs.
	defer others.Wait()
	others.Go(func() {
		t.Run("Pod Security refuses a variant", k.testPodSecurity)
		t.Run("spread", k.testSpread)
		t.Run("upgrade from a chart without the sync", k.testUpgradeToSync)
		t.Run("insecure cluster and rollback", k.testInsecureCluster)
	})

	r := install(t, k)
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"secure", r.testSecure},
		{"sync", r.testSync},
		{"rolling update", r.testRollingUpdate},
		{"renewed certificate", r.testRenewal},
		{"no leader", r.testNoLeader},
		{"removal of a read replica", r.testScaleDown},
	} {
		if !t.Run(step.name, step.run) {
			return
		}
	}
}

// installVariant installs the chart in a new namespace that enforces the level restricted.
func (k *kubelet) installVariant(t *testing.T, namespace, flags string) {
	t.Helper()
	must(t, k.api.do(t.Context(), http.MethodPost, apiServer+"/api/v1/namespaces",
		fmt.Sprintf(`{"metadata": {"name": %q, "labels": {"pod-security.kubernetes.io/enforce": "restricted"}}}`,
			namespace), nil))
	k.run(t, "helm install muster deploy/helm/muster -n "+namespace+" --set insecure=true "+flags)
}

// This shows that the control plane enforces the level in the other tests.
func (k *kubelet) testPodSecurity(t *testing.T) {
	k.installVariant(t, "root", "--set podSecurityContext.runAsNonRoot=false")
	k.awaitOutput(t, "kubectl -n root get events", `violates PodSecurity "restricted`)
}

// The kubelet lacks the image, so the pods are only scheduled. The variant also has the values that no other test sets.
func (k *kubelet) testSpread(t *testing.T) {
	k.installVariant(t, "spread",
		"--set voters=5,image.tag=other,'image.pullSecrets={registry}',podLabels.team=a,podAnnotations.a=b "+
			"--set 'tolerations[0].operator=Exists',services.dns.clusterIP=10.96.0.10,services.api.type=NodePort,"+
			"services.api.annotations.a=b")
	k.awaitOutput(t, "kubectl -n spread get pods -o yaml", "anti-affinity") // why the fifth pod has no machine
	await(t, func() error {
		if got, want := k.machines(t, "spread"), []string{"", "m1", "m2", "m3", "m4"}; !slices.Equal(got, want) {
			return fmt.Errorf("the voters are on the machines %q, want %q", got, want)
		}
		return nil
	})

	k.installVariant(t, "shared", "--set voters=5,image.tag=other,oneVoterPerMachine=false")
	await(t, func() error {
		if machines := k.machines(t, "shared"); len(machines) != 5 || machines[0] == "" {
			return fmt.Errorf("the voters are on the machines %q, want a machine for all five", machines)
		}
		return nil
	})
}

// machines returns the sorted machines of the pods in a namespace, with "" for a pod that has none.
func (k *kubelet) machines(t *testing.T, namespace string) (machines []string) {
	t.Helper()
	var list struct{ Items []podObject }
	must(t, k.get(t.Context(), namespace, "pods", &list))
	for _, p := range list.Items {
		machines = append(machines, p.Spec.NodeName)
	}
	slices.Sort(machines)
	return machines
}

// An update with a wrong flag stops at the first pod, and the rollback of the guide replaces only that pod.
func (k *kubelet) testInsecureCluster(t *testing.T) {
	k.installVariant(t, "insecure", "--wait")
	w := startWriter(t, caller{}, "http://"+k.serveAPI(t, "insecure").Addr().String())
	w.wantNoLoss(t)
	const others = "kubectl -n insecure get pod muster-0 muster-1 -o jsonpath='{..metadata.uid}'"
	before := k.run(t, others)

	k.run(t, "helm upgrade muster deploy/helm/muster -n insecure --reuse-values --set 'extraArgs={--wrong}'")
	await(t, func() error {
		if !strings.Contains(k.log.String(), "unknown flag: --wrong") {
			return errors.New("no pod has refused the wrong flag")
		}
		return nil
	})
	w.wantNoLoss(t)
	k.run(t, strings.ReplaceAll(guide(t, "Rolling back"), "-n muster", "-n insecure")+
		"kubectl -n insecure rollout status statefulset/muster")
	if spec := k.run(t, "kubectl -n insecure get statefulset muster -o jsonpath={.spec}"); strings.Contains(spec,
		"--wrong") ||
		!strings.Contains(spec, `"partition":0`) {
		t.Errorf("the rollback is not complete: %s", spec)
	}
	w.wantNoLoss(t)
	if after := k.run(t, others); after != before {
		t.Errorf("the pods %s became %s, want that they stay", before, after)
	}
}

// release is the secure cluster that the guide installs.
type release struct {
	*kubelet
	caller caller
	url    string // of the Service
	muster string // the command line of the operator
	writer *writer
}

var voters = []string{"muster-0", "muster-1", "muster-2"}

func install(t *testing.T, k *kubelet) *release {
	t.Helper()
	k.run(t, guide(t, "Installing"))
	r := &release{kubelet: k, url: "https://" + k.serveAPI(t, "muster").Addr().String()}
	r.muster = "export MUSTER_ADDR=" + r.url + " MUSTER_TLS_DIR=pki/operator\n"
	r.awaitEndpoints(t, voters...)

	var token api.CreatedToken
	must(t, json.Unmarshal([]byte(k.run(t, r.muster+"muster token create test --write '*' --identity web -o json")),
		&token))
	config, err := testcluster.ClientTLS(filepath.Join(k.shell.dir, "pki"))
	must(t, err)
	config.ServerName = "muster.muster.svc"
	r.caller = caller{tls: config, token: token.Secret}
	r.writer = startWriter(t, r.caller, r.url)
	r.writer.wantNoLoss(t)
	return r
}

// awaitEndpoints waits until the Services for the API and for DNS have exactly these pods.
func (r *release) awaitEndpoints(t *testing.T, pods ...string) {
	t.Helper()
	for port, service := range map[string]string{"api": "muster", "dns-udp": "muster-dns", "dns-tcp": "muster-dns"} {
		await(t, func() error {
			var want []string
			for _, name := range pods {
				if r.pod(name) == nil {
					return fmt.Errorf("%s has not started", name)
				}
				want = append(want, r.pod(name).address(port))
			}
			slices.Sort(want)
			if got := r.endpoints(t.Context(), "muster", service, port); !slices.Equal(got, want) {
				return fmt.Errorf("%s has the endpoints %v, want %v of %v", service, got, want, pods)
			}
			return nil
		})
	}
}

// awaitRoles waits until each node sees exactly the three voters and these read replicas, alive and at their current
// addresses.
func (r *release) awaitRoles(t *testing.T, replicas ...string) {
	t.Helper()
	names := slices.Concat(voters, replicas)
	var want []string
	for _, name := range names {
		want = append(want, fmt.Sprintln(name, slices.Contains(voters, name), "alive", r.pod(name).address("peer")))
	}
	for _, name := range names {
		await(t, func() error {
			var cluster api.Cluster
			err := r.caller.get(t.Context(), "https://"+r.pod(name).address("api")+api.PathCluster, &cluster)
			var got []string
			for _, n := range cluster.Nodes {
				got = append(got, fmt.Sprintln(n.ID, n.Role == "voter", n.GossipState, n.Peer))
			}
			if slices.Sort(got); err == nil && !slices.Equal(got, want) {
				err = fmt.Errorf("%s sees %q, want %q", name, got, want)
			}
			return err
		})
	}
}

func (r *release) testSecure(t *testing.T) {
	r.awaitRoles(t)
	if err := (caller{tls: r.caller.tls}).get(t.Context(), r.url+api.PathCluster,
		nil); !strings.Contains(fmt.Sprint(err), ": 401 ") {
		t.Errorf("a call without a token: got %v, want 401", err)
	}
	wantCertificate(t, r.caller, r.url)
	if strings.Contains(r.log.String(), "chmod") {
		t.Error("a node has warned of the mode of a file")
	}
	if machines := r.machines(t, "muster"); !slices.Contains(machines, "m4") {
		t.Errorf("the voters are on the machines %v, want both zones of %v", machines, zones)
	}
}

// The update adds a read replica, and takes the gossip key from another Secret.
// Neither a read without retries nor a write of the SDK may fail meanwhile.
func (r *release) testRollingUpdate(t *testing.T) {
	service := r.serveAPI(t, "muster")
	sdk, err := client.New(client.Config{
		Addrs: []string{"https://" + service.Addr().String()}, Token: r.caller.token, Timeout: timeout,
		CAFile: filepath.Join(r.shell.dir, "pki/ca.crt"),
	})
	must(t, err)
	defer sdk.Close()
	register := func(ctx context.Context) error {
		_, err := sdk.Register(ctx, registry.Instance{Service: "web", ID: "web-1", Address: "127.0.0.9", Port: 80})
		return err
	}
	before := r.endpoints(t.Context(), "muster", "muster", "api")
	reads := 0
	stop := sync.OnceFunc(concurrent.Start(t.Context(), func(ctx context.Context) {
		repeat(ctx, func() {
			reads++
			if err := errors.Join(r.caller.get(ctx, r.url+api.PathServices, nil), register(ctx)); err != nil &&
				ctx.Err() == nil {
				t.Errorf("during the update: %v", err)
			}
		})
	}))
	defer stop()

	r.run(t, `kubectl -n muster create secret generic gossip --from-file pki/gossip.keys
		helm upgrade muster deploy/helm/muster -n muster --reuse-values --wait \
			--set 'readReplicas=1,public={w*},tls.gossipSecretName=gossip'`)
	r.awaitEndpoints(t, append(voters, "muster-replica-0")...)
	r.awaitRoles(t, "muster-replica-0")
	stop()
	t.Logf("%d reads and writes of the SDK", reads)
	for _, name := range voters {
		if slices.Contains(before, r.pod(name).address("api")) {
			t.Errorf("%s was not replaced", name)
		}
	}
	r.writer.wantNoLoss(t)

	must(t, register(t.Context()))
	must(t, service.Close())
	if err := register(t.Context()); err != nil {
		t.Errorf("the SDK can't use the advertised addresses: %v", err)
	}
}

// The new Secret has no gossip key and no CA for services, like one of cert-manager.
func (r *release) testRenewal(t *testing.T) {
	r.run(t, guide(t, "Renewing the certificate")+
		`kubectl -n muster patch secret muster-tls -p '{"data": {"gossip.keys": null, "services.crt": null, `+
		`"services.key": null}}'`)
	dir := filepath.Join(r.shell.dir, "pki/nodes")
	want, err := tls.LoadX509KeyPair(dir+"/tls.crt", dir+"/tls.key")
	must(t, err)
	c := caller{tls: r.caller.tls.Clone()}
	c.tls.VerifyConnection = func(s tls.ConnectionState) error {
		if !s.PeerCertificates[0].Equal(want.Leaf) {
			return errors.New("the node has the old certificate")
		}
		return nil
	}
	for _, name := range voters {
		await(t, func() error { return c.get(t.Context(), "https://"+r.pod(name).address("api")+"/healthz", nil) })
	}
}

func (r *release) testNoLeader(t *testing.T) {
	evict := func(name string) error {
		body := fmt.Sprintf(`{"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": %q}}`, name)
		return r.api.do(t.Context(), http.MethodPost, r.pod(name).url()+"/eviction?dryRun=All", body, nil)
	}
	await(t, func() error { return evict("muster-0") })
	r.run(t, r.muster+"muster register www --address 127.0.0.7 --port 80")
	survivor := r.pod("muster-0")
	wantAddress(t, "udp", survivor.address("dns-udp"), "www.service.muster.", "127.0.0.7")

	r.pod("muster-1").kill()
	await(t, func() error {
		if err := evict("muster-0"); !strings.Contains(fmt.Sprint(err), "disruption budget") {
			return fmt.Errorf("the eviction of a second voter: got %v, want that the disruption budget refuses it", err)
		}
		return nil
	})
	r.pod("muster-2").kill()
	await(t, func() error {
		if unverified.get(t.Context(), "https://"+survivor.address("api")+"/readyz", nil) == nil {
			return errors.New("one of three voters still has a leader")
		}
		return nil
	})

	// A node that starts now can't serve reads.
	old := r.pod("muster-replica-0")
	r.run(t, "kubectl -n muster delete pod muster-replica-0 --wait=false")
	await(t, func() error {
		if r.pod("muster-replica-0") == old {
			return errors.New("the read replica was not replaced")
		}
		return r.pod("muster-replica-0").probe(t.Context(), old.StartupProbe)
	})
	started := r.pod("muster-replica-0")
	if started.probe(t.Context(), started.ReadinessProbe) == nil {
		t.Error("a node that has started without a leader is ready")
	}
	must(t, errors.Join(started.probe(t.Context(), started.LivenessProbe),
		survivor.probe(t.Context(), survivor.LivenessProbe),
		survivor.probe(t.Context(), survivor.ReadinessProbe)))
	r.awaitEndpoints(t, "muster-0")
	must(t, r.caller.get(t.Context(), r.url+"/v1/services/www", nil))
	wantAddress(t, "udp", survivor.address("dns-udp"), "www.service.muster.", "127.0.0.7")

	// No node keeps its address.
	r.run(t, "kubectl -n muster delete pods --all --wait=false")
	r.awaitEndpoints(t, append(voters, "muster-replica-0")...)
	r.awaitRoles(t, "muster-replica-0")
	r.writer.wantNoLoss(t)
}

func (r *release) testScaleDown(t *testing.T) {
	r.run(t, r.muster+guide(t, "Removing a read replica"))
	r.awaitRoles(t)
	r.awaitEndpoints(t, voters...)
	r.awaitOutput(t, "kubectl -n muster get pvc -o name | wc -l", "3")
}
