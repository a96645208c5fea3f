package deploy

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

const (
	podsURL     = apiServer + "/api/v1/namespaces/default/pods"
	servicesURL = apiServer + "/api/v1/namespaces/default/services"
	slicesURL   = apiServer + "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"

	httpPort = `"ports": [{"name": "http", "port": 80, "targetPort": "web"}]`

	ready    = "True"
	notReady = "False"
)

// application has Services and pods, from which the real controller makes EndpointSlices. No kubelet runs the pods.
type application struct {
	t    *testing.T
	api  caller
	name string
	port int // the port "web" of new pods
}

func (k *kubernetes) application(t *testing.T, name string) *application {
	t.Helper()
	await(t, func() error { return k.get(t.Context(), "default", "serviceaccounts/default", nil) })
	return &application{t: t, api: k.api, name: name, port: 8080}
}

func (a *application) send(method, url, body string) {
	a.t.Helper()
	must(a.t, a.api.do(a.t.Context(), method, url, body, nil))
}

// labels returns the labels with which a Service is copied.
func (a *application) labels() string { return fmt.Sprintf(`{"muster.service": %q}`, a.name) }

func (a *application) addService(name, labels, spec string) {
	a.t.Helper()
	a.send(http.MethodPost, servicesURL, fmt.Sprintf(
		`{"metadata": {"name": %q, "labels": %s}, "spec": {"selector": {"app": %q}, %s}}`, name, labels, a.name, spec))
}

func (a *application) patchService(patch string) {
	a.t.Helper()
	a.send(http.MethodPatch, servicesURL+"/"+a.name, patch)
}

func (a *application) podURL(suffix string) string { return podsURL + "/" + a.name + "-" + suffix }

// addPod adds a pod in zone b, whose name is that of the application, a hyphen and the suffix.
func (a *application) addPod(suffix, readiness string, addresses ...string) {
	a.t.Helper()
	a.send(http.MethodPost, podsURL, fmt.Sprintf(`{
		"metadata": {"name": "%s-%s", "labels": {"app": %[1]q}},
		"spec": {"nodeName": "m4", "containers": [
			{"name": "app", "image": "other", "ports": [{"name": "web", "containerPort": %[3]d}]}]}}`,
		a.name, suffix, a.port))
	var ips []string
	for _, address := range addresses {
		ips = append(ips, fmt.Sprintf(`{"ip": %q}`, address))
	}
	a.send(http.MethodPatch, a.podURL(suffix)+"/status", fmt.Sprintf(
		`{"status": {"phase": "Running", "podIP": %q, "podIPs": [%s]}}`, addresses[0], strings.Join(ips, ",")))
	a.setReadiness(suffix, readiness)
}

func (a *application) setReadiness(suffix, readiness string) {
	a.t.Helper()
	a.send(http.MethodPatch, a.podURL(suffix)+"/status",
		fmt.Sprintf(`{"status": {"conditions": [{"type": "Ready", "status": %q}]}}`, readiness))
}

func (a *application) removePod(suffix string) {
	a.t.Helper()
	a.send(http.MethodDelete, a.podURL(suffix), `{"gracePeriodSeconds": 0}`)
}

// awaitEndpoints waits until the slices with the application's label have a number of endpoints.
func (a *application) awaitEndpoints(want int) {
	a.t.Helper()
	await(a.t, func() error {
		var list struct{ Items []struct{ Endpoints []any } }
		if err := a.api.get(a.t.Context(), slicesURL+"?labelSelector=muster.service="+a.name, &list); err != nil {
			return err
		}
		got := 0
		for _, slice := range list.Items {
			got += len(slice.Endpoints)
		}
		if got != want {
			return fmt.Errorf("the slices of %s have %d endpoints, want %d", a.name, got, want)
		}
		return nil
	})
}
