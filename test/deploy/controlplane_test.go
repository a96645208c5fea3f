package deploy

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

const (
	etcd             = "http://127.0.0.1:2379"
	apiServerAddress = "127.0.0.1:6443"
	apiServer        = "https://" + apiServerAddress

	// apiServerForPods is the address of the kubelet's bridge. The certificate of the API server has it too.
	apiServerForPods = "10.79.0.254"
)

// zones has the zone of each machine.
var zones = map[string]string{"m1": "a", "m2": "a", "m3": "a", "m4": "b"}

// kubernetes is a real control plane: etcd, the API server, the controllers and the scheduler.
type kubernetes struct {
	*shell
	api    caller
	server *daemon // the API server
}

func startKubernetes(t *testing.T) *kubernetes {
	t.Helper()
	require(t, noContainers)
	testutil.RequireTools(t, "helm", "kubectl", "etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
	testutil.RequireTools(t, "jq")
	transport := &http.Transport{TLSClientConfig: unverified.tls, MaxIdleConnsPerHost: 16}
	k := &kubernetes{shell: newShell(t), api: caller{transport: transport, token: rand.Text()}}
	k.env = append(k.env, "KUBECONFIG="+filepath.Join(k.dir, "kubeconfig"),
		"PATH="+filepath.Dir(testcluster.Binary(t))+":"+os.Getenv("PATH"))

	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	der, err := x509.MarshalECPrivateKey(key)
	must(t, err)
	for name, content := range map[string]string{
		"accounts.key": string(pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})),
		"tokens.csv":   k.api.token + ",test,test,system:masters\n",
		"kubeconfig": fmt.Sprintf(`{"apiVersion": "v1", "kind": "Config", "current-context": "test",
			"clusters": [{"name": "test", "cluster": {"server": %q, "insecure-skip-tls-verify": true}}],
			"users": [{"name": "test", "user": {"token": %q}}],
			"contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}]}`, apiServer, k.api.token),
	} {
		must(t, os.WriteFile(filepath.Join(k.dir, name), []byte(content), 0o600))
	}

	k.start(t, "etcd --data-dir etcd --unsafe-no-fsync")
	await(t, func() error { return caller{}.get(t.Context(), etcd+"/health", nil) })
	k.startAPIServer(t)
	k.addMachines(t)
	k.start(t, "kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0")
	k.start(t, "kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --controllers "+
		"statefulset,endpointslice,disruption,serviceaccount,persistentvolume-binder,pvc-protection,garbagecollector,"+
		"deployment,replicaset,serviceaccount-token,root-ca-cert-publisher,endpointslicemirroring "+
		"--service-account-private-key-file accounts.key --root-ca-file certificates/apiserver.crt")
	return k
}

func (k *kubernetes) startAPIServer(t *testing.T) {
	t.Helper()
	k.server = k.start(t, "kube-apiserver --etcd-servers "+etcd+" --cert-dir certificates "+
		"--token-auth-file tokens.csv --authorization-mode RBAC --service-account-issuer test "+
		"--service-account-key-file accounts.key --service-account-signing-key-file accounts.key "+
		"--bind-address 127.0.0.1 --advertise-address "+apiServerForPods+" --endpoint-reconciler-type none "+
		"--service-cluster-ip-range 10.96.0.0/24,fd00:96::/112 --disable-admission-plugins TaintNodesByCondition")
	await(t, func() error { return k.api.get(t.Context(), apiServer+"/readyz", nil) })
}

func (k *kubernetes) addMachines(t *testing.T) {
	t.Helper()
	for name, zone := range zones {
		must(t, k.api.do(t.Context(), http.MethodPost, apiServer+"/api/v1/nodes", fmt.Sprintf(`{
			"metadata": {"name": %q, "labels": {"kubernetes.io/hostname": %[1]q, "topology.kubernetes.io/zone": %q}},
			"status": {"capacity": {"cpu": "64", "memory": "256Gi", "pods": "100"}}}`, name, zone), nil))
	}
	for i := range 30 {
		must(t, k.api.do(t.Context(), http.MethodPost, apiServer+"/api/v1/persistentvolumes", fmt.Sprintf(`{
			"metadata": {"name": "volume-%d"},
			"spec": {"capacity": {"storage": "10Gi"}, "accessModes": ["ReadWriteOnce"],
				"hostPath": {"path": "/unused"}}}`, i), nil))
	}
}

// get decodes an object or a list of the core API.
func (k *kubernetes) get(ctx context.Context, namespace, path string, into any) error {
	return k.api.get(ctx, apiServer+"/api/v1/namespaces/"+namespace+"/"+path, into)
}

// endpoints returns the sorted addresses to which a Service sends connections for one of its ports.
func (k *kubernetes) endpoints(ctx context.Context, namespace, service, portName string) (addresses []string) {
	var list struct {
		Items []struct {
			Ports []struct {
				Name string
				Port int
			}
			Endpoints []struct {
				Addresses  []string
				Conditions struct{ Ready bool }
			}
		}
	}
	// After an error there are no addresses, which fails the test unless it has ended.
	_ = k.api.get(ctx, apiServer+"/apis/discovery.k8s.io/v1/namespaces/"+namespace+
		"/endpointslices?labelSelector=kubernetes.io/service-name="+service, &list)
	for _, slice := range list.Items {
		for _, port := range slice.Ports {
			for _, e := range slice.Endpoints {
				if port.Name == portName && e.Conditions.Ready {
					addresses = append(addresses, fmt.Sprint(e.Addresses[0], ":", port.Port))
				}
			}
		}
	}
	slices.Sort(addresses)
	return addresses
}

// serveNames replaces CoreDNS for the headless Services. Its cache makes names resolve late, and to old addresses.
func (k *kubernetes) serveNames(t *testing.T, ip string) {
	t.Helper()
	serveNames(t, ip, 3*time.Second, func(name string) (addresses []string) {
		name, inCluster := strings.CutSuffix(name, ".svc.cluster.local")
		if service, namespace, ok := strings.Cut(name, "."); inCluster && ok {
			for _, endpoint := range k.endpoints(t.Context(), namespace, service, "api") {
				host, _, _ := net.SplitHostPort(endpoint)
				addresses = append(addresses, host)
			}
		}
		return addresses
	})
}

// serveAPI replaces kube-proxy for the Service of the API. It uses the endpoints round robin.
func (k *kubernetes) serveAPI(t *testing.T, namespace string) net.Listener {
	t.Helper()
	var connections atomic.Int64
	return portForward(t, "127.0.0.1:0", func() string {
		endpoints := k.endpoints(t.Context(), namespace, "muster", "api")
		if len(endpoints) == 0 {
			return ""
		}
		return endpoints[int(connections.Add(1))%len(endpoints)]
	})
}
