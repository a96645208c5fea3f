package deploy

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func (r *release) testSync(t *testing.T) {
	const syncPods = "kubectl -n muster get pods -l app.kubernetes.io/name=muster-sync -o jsonpath={..metadata.name}"
	if got := r.run(t, syncPods); got != "" {
		t.Fatalf("got the pod %s, want no sync by default", got)
	}
	app := r.application(t, "payments")
	app.addService("payments", `{}`, httpPort)
	app.addPod("a", ready, "10.1.0.1")

	r.run(t, r.muster+guide(t, "Calling Kubernetes services from machines"))
	r.run(t, guide(t, "If Muster runs from the chart"))
	r.run(t, r.muster+guide(t, "Labeling a Service"))
	r.awaitOutput(t, r.muster+"muster discover payments", "10.1.0.1")

	name := r.run(t, syncPods)
	syncPod := r.pod(name)
	metrics := r.endpoints(t.Context(), "muster", "muster-sync", "metrics")
	if !slices.Equal(metrics, []string{syncPod.address("metrics")}) {
		t.Fatalf("the Service for the metrics has %v, want only the sync", metrics)
	}
	must(t, caller{}.get(t.Context(), "http://"+metrics[0]+"/metrics", nil))
	if got := slices.Sorted(maps.Keys(syncPod.secrets)); !slices.Equal(got, []string{"ca.crt", "token"}) {
		t.Errorf("the sync has the files %v, want no key of the nodes", got)
	}
	r.wantOnlyListAndWatch(t)
	r.wantNoSelectorOfNodesMatches(t, name)

	r.run(t, r.muster+guide(t, "Ending the sync"))
	if got := r.run(t, r.muster+"muster sync kubernetes prod --remove --dry-run"); strings.Contains(got, "payments") {
		t.Errorf("a copy is left: %s", got)
	}
	if syncPod.running() {
		t.Error("the sync still runs")
	}
}

func (r *release) wantOnlyListAndWatch(t *testing.T) {
	t.Helper()
	got := r.run(t, `rights() { kubectl auth can-i --list --as system:serviceaccount:muster:$1 | tr -s ' ' | sort; }
		comm -13 <(rights default) <(rights muster-sync)`)
	if want := "endpointslices.discovery.k8s.io [] [] [list watch]\nservices [] [] [list]\n"; got != want {
		t.Errorf("beyond the permissions of each account, the sync has %q, want %q", got, want)
	}
}

func (r *release) wantNoSelectorOfNodesMatches(t *testing.T, pod string) {
	t.Helper()
	got := r.run(t, `kubectl -n muster get service,pdb,statefulset -l app.kubernetes.io/name=muster -o json |
		jq -r '.. | objects | .matchLabels // (select(.clusterIP) | .selector) |
			to_entries | map(.key + "=" + .value) | join(",")' |
		sort -u | xargs -n 1 kubectl -n muster get pods -o name -l`)
	if !strings.Contains(got, "muster-0") || strings.Contains(got, pod) {
		t.Errorf("the selectors of the nodes match %q, want only nodes", got)
	}
}

// With --reuse-values, Helm takes the defaults of the old chart. The kubelet lacks the image, so nothing runs.
func (k *kubelet) testUpgradeToSync(t *testing.T) {
	k.run(t, `cp -r deploy/helm/muster old-chart
		rm old-chart/templates/sync.yaml
		sed -i '/^sync:/,/^$/d' old-chart/values.yaml
		helm install muster old-chart -n old --create-namespace --set insecure=true,voters=1,image.tag=other
		helm upgrade muster deploy/helm/muster -n old --reuse-values
		helm upgrade muster deploy/helm/muster -n old --reuse-values --set sync.enabled=true`)
	k.awaitOutput(t, "kubectl -n old get pods -o jsonpath={..args}",
		`["sync","kubernetes","local","--addr=http://muster.old.svc:7300",`)
}
