package integration

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/test/testcluster"
)

// memorySizes is the table in docs/explanation/scaling.md. The watches are those of one node.
var memorySizes = []struct {
	instances, watches, mebibytes int
	tls                           bool
}{
	{1_000, 100, 64, false},
	{20_000, 10, 128, false},
	{20_000, 1_000, 192, false},
	{100_000, 1_000, 512, false},
	{100_000, 5_000, 768, false},
	{100_000, 5_000, 768, true},
}

// BenchmarkMemory measures how much memory a node needs if all instances are registered again several times, as by
// deployments. Ten clients watch everything on each node, and the others one service each. The nodes have the limit
// that they choose in a cgroup of the given size.
func BenchmarkMemory(b *testing.B) {
	for _, size := range memorySizes {
		name, flags := fmt.Sprintf("%d instances, %d watches", size.instances, size.watches), []string(nil)
		if size.tls {
			name, flags = name+" with TLS", []string{testcluster.Secure}
		}
		b.Run(name, func(b *testing.B) {
			b.Setenv("GOMEMLIMIT", fmt.Sprintf("%dKiB", size.mebibytes*1024*85/100))
			c := testcluster.StartProcesses(b, 3, flags...)
			deploy(b, c, size.instances, 0)
			watched := c.Nodes
			if size.watches > 1_000 {
				// The events of three nodes would overload a small machine.
				watched = []*testcluster.Process{c.Leader()}
			}
			for _, p := range watched {
				for n := range size.watches {
					if service, _ := nameOf(n); n < 10 {
						readWatch(b, p.HTTP+api.PathWatch+"?all=true")
					} else {
						readWatch(b, p.HTTP+api.PathWatch+"?service="+service)
					}
				}
			}
			var durations []time.Duration
			for n := 1; b.Loop(); n++ {
				start := time.Now()
				deploy(b, c, size.instances, n)
				durations = append(durations, time.Since(start))
			}
			reportDurations(b, "deployment", durations)
			most := 0
			for _, p := range c.Nodes {
				most = max(most, memoryOf(b, p, "VmHWM"))
			}
			refusals := 0.0
			for _, p := range c.Nodes {
				refusals += sumOfMetric(b, p, "muster_limit_exceeded_total")
			}
			b.ReportMetric(sumOfMetric(b, c.Leader(), "muster_elections_total")-1, "elections") // after the first
			b.ReportMetric(refusals, "refusals")
			b.ReportMetric(float64(size.mebibytes), "MiB-limit")
			b.ReportMetric(float64(most), "MiB-used")
		})
	}
}

// deploy registers all instances with another version, and uses the nodes round robin.
func deploy(b *testing.B, c *testcluster.Processes, instances, version int) {
	registerMany(b, c.Nodes[version%len(c.Nodes)].HTTP, instances, registry.Instance{
		Tags: []string{"v2", "prod"}, Metadata: map[string]string{"version": strconv.Itoa(version), "rack": "r12"},
		Lease: &registry.Lease{TTL: registry.Duration(10 * time.Minute)},
	})
}

// readWatch starts a watch and reads its events until the end of the benchmark.
func readWatch(b *testing.B, url string) {
	request, err := http.NewRequestWithContext(b.Context(), http.MethodGet, url, http.NoBody)
	if err != nil {
		b.Fatal(err)
	}
	response, err := testcluster.Transport{}.RoundTrip(request)
	if err != nil {
		b.Fatal(err)
	}
	if response.StatusCode != http.StatusOK {
		problem, _ := io.ReadAll(response.Body)
		b.Fatalf("watch: status %d, want 200: %s", response.StatusCode, problem)
	}
	var reading sync.WaitGroup
	reading.Go(func() {
		_, _ = io.Copy(io.Discard, response.Body)
		_ = response.Body.Close()
	})
	b.Cleanup(reading.Wait)
}

// memoryOf returns a field of a node's status in MiB. VmHWM is the most that it has used since its start. It includes
// pages of files, which the kernel can remove from memory.
func memoryOf(b *testing.B, p *testcluster.Process, field string) int {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
	match := regexp.MustCompile(field + `:\s*(\d+) kB`).FindSubmatch(status)
	if err != nil || match == nil {
		b.Fatalf("no %s in the status of %s: %v", field, p.Name, err)
	}
	kibibytes, _ := strconv.Atoi(string(match[1]))
	return kibibytes / 1024
}

// sumOfMetric adds the values of a metric with any labels.
func sumOfMetric(t testing.TB, p *testcluster.Process, name string) (sum float64) {
	response, err := testcluster.Get(t.Context(), p.HTTP+api.PathMetrics)
	if err != nil {
		t.Fatal(err)
	}
	matches := regexp.MustCompile(`(?m)^`+name+`(?:\{.*\})? (\S+)$`).FindAllStringSubmatch(string(response.Body), -1)
	if len(matches) == 0 {
		t.Fatalf("%s has no metric %s", p.Name, name)
	}
	for _, match := range matches {
		value, _ := strconv.ParseFloat(match[1], 64)
		sum += value
	}
	return sum
}
