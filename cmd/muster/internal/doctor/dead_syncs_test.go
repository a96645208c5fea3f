package doctor

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registrar"
	"github.com/musterhq/muster/registry"
)

// connectToNode returns a client of a real node, for a test in virtual time.
func connectToNode(t *testing.T) *apiclient.Client {
	t.Helper()
	log, network := memlog.New("C1"), new(memnet.Network)
	t.Cleanup(log.Close)
	front, err := musterhttp.New(musterhttp.Config{Node: log.Join("n1", "").Node})
	if err != nil {
		t.Fatal(err)
	}
	server := network.NewServer(front.Handler())
	t.Cleanup(server.Close)
	client, err := apiclient.NewWith(apiclient.Options{
		Addresses: []string{server.URL}, Transport: &http.Transport{DialContext: network.DialContext},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

func TestDeadSyncsAreNamedWithTheirServices(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := healthySurvey()
		client := connectToNode(t)
		port := 0
		register := func(service, owner string, lease *registry.Lease) {
			port++
			i := registry.Instance{Service: service, Address: "127.0.0.1", Port: port, Lease: lease}
			if owner != "" {
				i.Metadata = map[string]string{registrar.OwnerKey: owner}
			}
			if _, err := apiclient.Do(t.Context(), client, apiclient.Register(i)); err != nil {
				t.Fatal(err)
			}
		}
		wantAfterExpiry := func(want ...string) {
			t.Helper()
			time.Sleep(time.Minute)
			s.deadSyncs, s.deadSyncsErr = findDeadSyncs(t.Context(), client)
			got := s.checkSyncs()
			if len(got) != len(want) {
				t.Fatalf("got %+v and the error %v, want %q", got, s.deadSyncsErr, want)
			}
			for n := range want {
				if !strings.Contains(got[n].Message, want[n]) {
					t.Errorf("got %q, want %q", got[n].Message, want[n])
				}
			}
		}

		register("app", "", registrar.Lease())
		register("web", "consul:alive", registrar.CopyLease())
		wantAfterExpiry("no stalled sync processes")

		// A sync with many services must not hide one whose service has other healthy instances.
		for n := range 30 {
			register(fmt.Sprintf("s%02d", n), "docker:a", registrar.Lease())
		}
		register("web", `docker:"b"`, registrar.Lease())
		wantAfterExpiry("s09, and 20 more", `docker:"b" stopped`)

		for n := range 20 {
			register("worker", fmt.Sprint("docker:host", n, "@192.0.2.1"), registrar.Lease())
		}
		wantAfterExpiry("docker:a", ": web", ": worker", ": worker", ": worker", "more than 5 sync processes")
	})
}
