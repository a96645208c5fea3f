package proxy

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/musterhq/muster/internal/api"
	"github.com/musterhq/muster/internal/testutil"
)

func TestCallsToSomeUnknownServicesAreReported(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for n := range maxUnknown + 5 {
		f.get(fmt.Sprintf("http://unknown-%d/", n))
	}
	testutil.Eventually(t, time.Minute, func() error {
		var list api.CallList
		must(t, json.Unmarshal([]byte(f.get(f.registry.URL+api.PathCalls).body), &list))
		if len(list.Services) != maxUnknown || list.Services[0].Results[api.ResultNoInstance] != 1 {
			return fmt.Errorf("got %+v, want %d services without an instance", list.Services, maxUnknown)
		}
		return nil
	})
}
