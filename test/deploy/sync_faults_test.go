package deploy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registrar/remote"
)

func (s *syncTest) testWrongCA(t *testing.T) {
	s.wantError(t, s.command+" --dry-run --from-ca-file $MUSTER_CA_FILE", "unknown authority")
}

func (s *syncTest) testTokenRotation(t *testing.T) {
	app := s.copied(t, "pay-token")
	old := caller{transport: s.api.transport, token: s.run(t, "cat k8s.token")}
	s.run(t, `kubectl -n muster-sync create token sync >new.token
		mv new.token k8s.token
		kubectl -n muster-sync delete secret sync`)
	await(t, func() error {
		if got := fmt.Sprint(old.get(t.Context(), slicesURL, nil)); !strings.Contains(got, ": 401 ") {
			return fmt.Errorf("the old token: got %s, want 401", got)
		}
		return nil
	})
	app.removePod("a")
	s.awaitCopies(app)
}

// allow leaves the sync's role with some verbs for EndpointSlices, and waits until that has taken effect.
func (s *syncTest) allow(t *testing.T, verbs ...string) {
	t.Helper()
	patch := fmt.Sprintf(`{"rules": [{"apiGroups": ["discovery.k8s.io"], "resources": ["endpointslices"],
		"verbs": ["%s"]}]}`, strings.Join(verbs, `", "`))
	s.run(t, "kubectl patch clusterrole muster-sync --type merge -p '"+patch+"'")
	s.awaitOutput(t, "kubectl auth can-i --list --as system:serviceaccount:muster-sync:sync | grep endpointslices",
		fmt.Sprint(verbs))
}

func (s *syncTest) testMissingPermission(t *testing.T) {
	const advice = "list and watch endpointslices"
	app := s.copied(t, "pay-forbidden")
	s.allow(t, "watch")
	app.removePod("a")
	s.awaitLog(t, advice)
	s.wantCopiesFor(2*time.Second, app, "10.1.0.1:8080 healthy")

	s.allow(t, "get")
	s.restart()
	s.awaitLog(t, advice)
	s.wantCopiesFor(2*time.Second, app, "10.1.0.1:8080 healthy")

	s.allow(t, "list", "watch")
	s.awaitCopiesWithin(afterBackoff, app)
	s.awaitLog(t, "failed to list Services")
}

func (s *syncTest) testMissingWatch(t *testing.T) {
	s.allow(t, "list")
	defer s.allow(t, "list", "watch")
	s.restart() // An open watch outlasts its permission.
	s.awaitLog(t, "cannot watch resource")
	app := s.copied(t, "pay-unwatched")
	app.removePod("a")
	s.awaitCopies(app)
}

// Connections that hang without an error only delay a change (external-dns 1458).
func (s *syncTest) testFrozenConnections(t *testing.T) {
	s.restart()
	app := s.copied(t, "pay-frozen")
	s.proxy.freeze()
	app.addPod("b", ready, "10.1.0.2")
	s.wantCopiesFor(2*time.Second, app, "10.1.0.1:8080 healthy")
	limit := registrar.ListInterval + remote.RequestTimeout + promptly
	s.awaitCopiesWithin(limit, app, "10.1.0.1:8080 healthy", "10.1.0.2:8080 healthy")

	app.removePod("a") // The watch still hangs.
	s.awaitCopiesWithin(registrar.ListInterval+promptly, app, "10.1.0.2:8080 healthy")
}

func (s *syncTest) resourceVersion(t *testing.T) string {
	t.Helper()
	var list struct {
		Metadata struct{ ResourceVersion string }
	}
	must(t, s.api.get(t.Context(), slicesURL, &list))
	return list.Metadata.ResourceVersion
}

// While the sync is cut off, Kubernetes forgets the events that the sync has missed.
func (s *syncTest) testOldWatch(t *testing.T) {
	s.restart()
	app := s.copied(t, "pay-old")
	s.cutOff.Store(true)
	s.proxy.freeze()
	lastSeen := s.resourceVersion(t)
	app.addPod("b", ready, "10.1.0.2")
	app.awaitEndpoints(2)
	app.removePod("a")
	app.awaitEndpoints(1)

	compaction := fmt.Sprintf(`{"revision": %q}`, s.resourceVersion(t))
	must(t, caller{}.do(t.Context(), http.MethodPost, etcd+"/v3/kv/compaction", compaction, nil))
	s.server.kill()
	s.startAPIServer(s.parent)
	watch := slicesURL + "?watch=true&timeoutSeconds=1&resourceVersion=" + lastSeen
	s.awaitOutput(t, "kubectl get --raw '"+watch+"'", `"code":410`)
	must(t, s.checkCopies(app, "10.1.0.1:8080 healthy"))

	s.cutOff.Store(false)
	s.awaitCopiesWithin(afterBackoff, app, "10.1.0.2:8080 healthy")
}

func (s *syncTest) testOutage(t *testing.T) {
	staying := s.copied(t, "pay-staying")
	leaving := s.copied(t, "pay-leaving")
	s.server.kill()
	s.wantCopiesFor(35*time.Second, leaving, "10.1.0.1:8080 healthy")
	s.startAPIServer(s.parent)

	// The controller waits for up to a minute before it connects again. Until then, the slices keep the label.
	leaving.patchService(`{"metadata": {"labels": {"muster.service": null}}}`)
	began := time.Now()
	leaving.awaitEndpoints(0)
	t.Logf("the controller has updated the slices after %d ms", time.Since(began).Milliseconds())
	s.awaitCopiesWithin(afterBackoff, leaving)
	must(t, s.checkCopies(staying, "10.1.0.1:8080 healthy"))
	s.wantWrites(staying, 1)
}
