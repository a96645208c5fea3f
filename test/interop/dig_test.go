package interop

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/musterhq/muster/test/testcluster"
)

func TestDigGetsAServiceOf500Instances(t *testing.T) {
	startDev(t)
	var operations []string
	want := map[string][]string{}
	for i := range 500 {
		address, port := fmt.Sprintf("127.1.%d.%d", i/250, i%250+1), 9000+i
		operations = append(operations,
			fmt.Sprintf(`{"register": {"service": "large", "address": %q, "port": %d}}`, address, port))
		want["A"] = append(want["A"], address)
		want["SRV"] = append(want["SRV"], fmt.Sprintf("%s:%d", address, port))
	}
	testcluster.Batch(t, devAPI, operations)
	testcluster.AwaitWrites(t, devAPI)

	for recordType, want := range want {
		for _, edns := range []string{"+edns", "+noedns"} {
			t.Run(recordType+edns, func(t *testing.T) {
				output, err := dig(t, "7303", edns, "large.service.muster", recordType)
				must(t, err)
				if !strings.Contains(output, "Truncated, retrying in TCP mode") {
					t.Errorf("want a truncated answer over UDP first, got:\n%s", output)
				}
				slices.Sort(want)
				if diff := cmp.Diff(want, endpoints(output, "large.service.muster.")); diff != "" {
					t.Errorf("instances (-want +got):\n%s", diff)
				}
			})
		}
	}
}

// endpoints returns the sorted addresses of a name in the output of dig. Those of SRV records are from the additional
// section, and have their ports.
func endpoints(output, name string) []string {
	addresses := map[string][]string{}
	var services [][]string
	for line := range strings.Lines(output) {
		switch f := strings.Fields(line); {
		case len(f) == 5 && f[3] == "A": // name, TTL, class, type, address
			addresses[f[0]] = append(addresses[f[0]], f[4])
		case len(f) == 8 && f[3] == "SRV" && f[0] == name: // name, TTL, class, type, priority, weight, port, target
			services = append(services, f)
		}
	}
	found := addresses[name]
	for _, f := range services {
		found = append(found, strings.Join(addresses[f[7]], ",")+":"+f[6])
	}
	slices.Sort(found)
	return found
}

// dig asks the server at a local port. -r makes it ignore the user's settings.
func dig(t *testing.T, port string, args ...string) (string, error) {
	output, err := command(t, "dig", append([]string{"-r", "@127.0.0.1", "-p", port}, args...)...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("dig: %w: %s", err, output)
	}
	return string(output), nil
}
