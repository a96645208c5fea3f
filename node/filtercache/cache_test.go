package filtercache

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/registry"
)

func heapBytes() int {
	runtime.GC()
	runtime.GC() // The first only ages the contents of pools.
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestFiltersOfAnyShapeTakeAboutTheCapacity(t *testing.T) {
	instance := &registry.Instance{ID: "a", Tags: []string{"a"}}
	cases := map[string]string{
		"short":              "port == %d",
		"many terms":         strings.Repeat("port == 1 or ", 30) + "port == %d",
		"long value":         `id == "` + strings.Repeat("a", 900) + `%d"`,
		"short expressions":  strings.Repeat(`id matches "b" or `, 10) + "port == %d",
		"regular expression": `id matches "^[a-z]{200}%d"`,
	}
	for name, format := range testutil.ShortCases(t, cases, "regular expression") {
		var cache Cache[string, *registry.Filter]
		before := heapBytes()
		for n, added := 0, 0; added < capacity*9/8; n++ {
			filter, err := registry.CompileFilter(fmt.Sprintf(format, n))
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			filter.Match(instance) // Regular expressions are compiled at their first use.
			cache.add(filter.String(), filter)
			added += entryBytes + filter.Size()
		}
		used := heapBytes() - before
		t.Logf("%s: %d filters take %d KiB", name, len(cache.filters), used>>10)
		if cache.bytes > capacity {
			t.Errorf("%s: the cache keeps %d bytes, want at most %d", name, cache.bytes, capacity)
		}
		if used > 2*capacity || cache.bytes < capacity*9/10 {
			t.Errorf("%s: %d bytes are used and %d are counted, want about %d", name, used, cache.bytes, capacity)
		}
	}
}

func TestFilterIsCompiledOnce(t *testing.T) {
	var cache Cache[string, *registry.Filter]
	compiled := 0
	get := func(expression string) (*registry.Filter, error) {
		return cache.Get(expression, func() (*registry.Filter, error) {
			compiled++
			return registry.CompileFilter(expression)
		})
	}
	first, _ := get("port == 80")
	again, _ := get("port == 80")
	other, _ := get("port == 81")
	if again != first || other == first || compiled != 2 {
		t.Errorf("%d filters were compiled for two expressions", compiled)
	}
	for range 2 {
		if _, err := get("port =="); err == nil {
			t.Error("an invalid expression has no error")
		}
	}
}

func TestFilterOfConcurrentRequestsIsCountedOnce(t *testing.T) {
	var cache Cache[string, *registry.Filter]
	compile := func() (*registry.Filter, error) { return registry.CompileFilter("port == 80") }
	filter, _ := cache.Get("a", func() (*registry.Filter, error) {
		_, _ = cache.Get("a", compile) // The other request is quicker.
		return compile()
	})
	if cache.bytes != entryBytes+filter.Size() {
		t.Errorf("the cache has counted %d bytes, want those of one filter", cache.bytes)
	}
}
