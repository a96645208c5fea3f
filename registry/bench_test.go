package registry_test

import (
	"fmt"
	"testing"

	"github.com/musterhq/muster/internal/testutil/sample"
	"github.com/musterhq/muster/registry"
)

func registered(n int) registry.Instance {
	return sample.Instance(func(i *registry.Instance) {
		i.ID, i.Tags = fmt.Sprintf("10.0.%d.%d:8080", n/256, n%256), []string{"v2"}
		i.Metadata = map[string]string{"version": "2.3.1"}
	})
}

func BenchmarkValidate(b *testing.B) {
	i := registered(1)
	b.ReportAllocs()
	for b.Loop() {
		if err := i.Validate(); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDiscover(b *testing.B) {
	reg := registry.New()
	for n := range 10 {
		if _, err := reg.Register(registered(n)); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportAllocs()
	for b.Loop() {
		if found, err := reg.Discover("payments"); err != nil || len(found) != 10 {
			b.Fatal(found, err)
		}
	}
}
