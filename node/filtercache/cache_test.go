package filtercache

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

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
	for name, format := range map[string]string{
		"short":              "port == %d",
		"many terms":         strings.Repeat("port == 1 or ", 30) + "port == %d",
		"long value":         `id == "` + strings.Repeat("a", 900) + `%d"`,
		"short expressions":  strings.Repeat(`id matches "b" or `, 10) + "port == %d",
		"regular expression": `id matches "^[a-z]{200}%d"`,
	} {
		var cache Cache[string, *registry.Filter]
		before := heapBytes()
		for n, added := 0, 0; added < Capacity*9/8; n++ {
			filter, err := registry.CompileFilter(fmt.Sprintf(format, n))
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
			filter.Match(instance) // Regular expressions are compiled at their first use.
			cache.Add(filter.String(), filter)
			added += entryBytes + filter.Size()
		}
		used := heapBytes() - before
		t.Logf("%s: %d filters take %d KiB", name, len(cache.filters), used>>10)
		if used > 2*Capacity || cache.bytes < Capacity*9/10 {
			t.Errorf("%s: %d bytes are used and %d are counted, want about %d", name, used, cache.bytes, Capacity)
		}
	}
}

func TestFilterIsCountedOnce(t *testing.T) {
	var cache Cache[string, *registry.Filter]
	first, _ := registry.CompileFilter("port == 80")
	second, _ := registry.CompileFilter("port == 80")
	cache.Add("a", first)
	cache.Add("a", second)
	if got, _ := cache.Get("a"); got != first || cache.bytes != entryBytes+first.Size() {
		t.Errorf("the cache has counted %d bytes, want those of the first filter", cache.bytes)
	}
	if _, found := cache.Get("b"); found {
		t.Error("another key has a filter")
	}
}
