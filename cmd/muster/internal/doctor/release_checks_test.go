package doctor

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/registry"
)

func TestOnlyServicesWithMixedVersionsAreRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := healthySurvey()
		s.client = connectToNode(t)
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		register := func(service, version string, port int) {
			i := registry.Instance{
				Service: service, ID: "m" + version, Address: "127.0.0.1", Port: port,
				Metadata: map[string]string{"version": version},
			}
			must(apiclient.Do(t.Context(), s.client, apiclient.Register(i)))
		}
		for n := range 20 {
			service := fmt.Sprint("s", n)
			register(service, "1", 100+n)
			policy := registry.Policy{Service: service, AutoRollout: new(registry.Duration(time.Hour))}
			must(apiclient.Do(t.Context(), s.client, apiclient.SetPolicy(policy, 0)))
		}
		register("s7", "2", 1)
		must(apiclient.Do(t.Context(), s.client, apiclient.ChangeRollout("s7", "2", api.RolloutAbort, 0)))
		register("manual", "1", 2)
		register("manual", "2", 3)

		s.readRegistry(t.Context())
		if len(s.instances) != 1 {
			t.Errorf("read the instances of %d services, want only those of s7", len(s.instances))
		}
		if f := s.checkSplits(); len(f) != 1 || !strings.HasSuffix(f[0].Message, "no traffic: m2 (version 2)") {
			t.Errorf("got %+v, want the rejected instance", f)
		}
	})
}
