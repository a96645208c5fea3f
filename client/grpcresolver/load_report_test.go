package grpcresolver

import (
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/musterhq/muster/lb"
)

func appendDouble(message []byte, field protowire.Number, value float64) []byte {
	return protowire.AppendFixed64(protowire.AppendTag(message, field, protowire.Fixed64Type), math.Float64bits(value))
}

func appendMetric(message []byte, name string, value float64) []byte {
	entry := appendDouble(protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), name), 2, value)
	return protowire.AppendBytes(protowire.AppendTag(message, 8, protowire.BytesType), entry)
}

func TestParseLoad(t *testing.T) {
	m := appendDouble(appendDouble(appendDouble(nil, 1, 0.5), 2, 0.25), 9, 0.75)
	m = protowire.AppendVarint(protowire.AppendTag(m, 3, protowire.VarintType), 7) // an unknown field
	m = appendMetric(appendMetric(appendMetric(m, "in_flight", 4), "latency", 0.02), "queue", 9)
	want := lb.Load{InFlight: 4, Latency: 20 * time.Millisecond, Utilization: 0.75, CPU: 0.5}
	if got, err := parseLoad(string(m)); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	for name, invalid := range map[string]string{
		"incomplete":   string(m[:len(m)-1]),
		"negative":     string(appendDouble(nil, 1, -1)),
		"not a number": string(appendDouble(nil, 1, math.NaN())),
		"no protobuf":  "\xff",
	} {
		if got, err := parseLoad(invalid); err == nil || got != (lb.Load{}) {
			t.Errorf("%s: got %+v, %v, want an error and no load", name, got, err)
		}
	}
}

func FuzzParseLoad(f *testing.F) {
	f.Add(string(appendMetric(appendDouble(nil, 1, 0.5), "latency", math.MaxFloat64)))
	f.Add("\x42\x00")
	f.Fuzz(func(t *testing.T, report string) {
		l, err := parseLoad(report)
		if err != nil && l != (lb.Load{}) {
			t.Errorf("got an error and %+v, want no load", l)
		}
		for _, n := range []float64{l.InFlight, l.Latency.Seconds(), l.Utilization, l.CPU} {
			if !(n >= 0) || math.IsInf(n, 0) {
				t.Errorf("%q is parsed as %+v, want finite numbers that are not negative", report, l)
			}
		}
	})
}
