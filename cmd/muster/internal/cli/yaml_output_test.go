package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"runtime"
	"runtime/metrics"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/registry"
)

// anyJSON generates values with up to depth levels of collections.
func anyJSON(depth int) *rapid.Generator[any] {
	text := rapid.OneOf(
		rapid.String(),
		rapid.StringMatching(`[a-c][a \n:#'"-]{0,5}`),
		rapid.SampledFrom([]string{"no", "null", "<<", "---", strings.Repeat("a long key ", 20)}),
	)
	choices := []*rapid.Generator[any]{
		text.AsAny(), rapid.Float64().AsAny(), rapid.Uint64().AsAny(), rapid.Bool().AsAny(), rapid.Just[any](nil),
	}
	if depth > 0 {
		element := anyJSON(depth - 1)
		collections := []*rapid.Generator[any]{
			rapid.SliceOfN(element, 0, 4).AsAny(), rapid.MapOfN(text, element, 0, 4).AsAny(),
		}
		choices = append(collections, rapid.OneOf(choices...))
	}
	return rapid.OneOf(choices...)
}

func TestYAMLInPartsEqualsYAMLInOnePiece(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		text, _ := json.Marshal(anyJSON(4).Draw(t, "value"))
		convert := func(partLeaves int) string {
			var output strings.Builder
			if err := writeYAML(&output, bytes.NewReader(text), partLeaves); err != nil {
				t.Fatal(err)
			}
			return output.String()
		}
		if got, want := convert(rapid.IntRange(1, 5).Draw(t, "leaves")), convert(math.MaxInt); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
	})
}

// liveHeap returns the bytes that the last garbage collection has left.
func liveHeap() int {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(samples)
	return int(samples[0].Value.Uint64())
}

// heapWatcher discards the output, and notes the largest live heap.
type heapWatcher struct{ peak int }

func (w *heapWatcher) Write(text []byte) (int, error) {
	w.peak = max(w.peak, liveHeap())
	return len(text), nil
}

// heapForPrinting returns by how many bytes the live heap grows while a value is printed.
func heapForPrinting(t testing.TB, format string, value any) int {
	runtime.GC()
	runtime.GC() // The second one frees the buffers in pools.
	before := liveHeap()
	var w heapWatcher
	if err := Encode(&w, format, value); err != nil {
		t.Fatal(err)
	}
	runtime.KeepAlive(value)
	return w.peak - before
}

func discovery(instances int) (found api.DiscoverResponse) {
	for n := range instances {
		i := registry.Instance{
			Service: "web", Address: fmt.Sprintf("10.0.%d.%d", n/250, n%250), Port: 80,
			Tags: []string{"http", "blue"}, Metadata: map[string]string{"version": "1.2"},
			Checks: []registry.Check{{Type: registry.CheckTCP}},
		}
		found.Instances = append(found.Instances, new(i.Normalize()))
	}
	return found
}

// In one piece, the YAML library needs more than 20 KiB for each instance.
func TestYAMLOfManyInstancesNeedsLittleMemory(t *testing.T) {
	const instances = 2000
	if got := heapForPrinting(t, FormatYAML, discovery(instances)) / instances; got > 8<<10 {
		t.Errorf("got %d bytes for each instance, want at most 8 KiB", got)
	}
}

// BenchmarkEncode prints 10,000 instances.
func BenchmarkEncode(b *testing.B) {
	found := discovery(10_000)
	for _, format := range []string{FormatJSON, FormatYAML} {
		b.Run(format, func(b *testing.B) {
			for b.Loop() {
				if err := Encode(io.Discard, format, found); err != nil {
					b.Fatal(err)
				}
			}
			b.ReportMetric(float64(heapForPrinting(b, format, found))/(1<<20), "heap-MiB")
		})
	}
}
