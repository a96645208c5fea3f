package codec_test

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/encoding/protowire"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

// full returns an instance with a value in every field.
func full() *registry.Instance {
	return &registry.Instance{
		Service: "payments", ID: "payments-1", Address: "10.0.0.7", Port: 8080, Zone: "eu-1a", Weight: 100,
		Tags:     []string{"v2", "canary"},
		Metadata: map[string]string{"version": "2.3.1", "team": "billing"},
		Lease: &registry.Lease{
			TTL: registry.Duration(15 * time.Second), DeregisterAfter: registry.Duration(10 * time.Minute),
		},
		Checks: []registry.Check{{
			Name: "http", Type: registry.CheckHTTP, Port: 8081,
			Interval: registry.Duration(10 * time.Second), Timeout: registry.Duration(2 * time.Second),
			Rise: 1, Fall: 3,
			Path: "/health", Method: "GET", Headers: map[string]string{"Accept": "text/plain"}, ExpectStatus: 200,
			ExpectBody:  "OK",
			GRPCService: "pay", TLS: true, TLSSkipVerify: true, Status: registry.Healthy, Output: "200 OK",
		}},
		Status:      registry.Healthy,
		Reported:    registry.Report{Status: registry.Healthy, Output: "warm"},
		Maintenance: registry.Maintenance{Enabled: true, Reason: "deploy"},
		CreateIndex: 12, ModifyIndex: 40, Incarnation: 39,
	}
}

func TestInstanceRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := anyInstance().Draw(t, "instance")
		prefix := rapid.SliceOf(rapid.Byte()).Draw(t, "prefix")

		b := codec.AppendInstance(bytes.Clone(prefix), want)
		if !bytes.HasPrefix(b, prefix) {
			t.Fatalf("Append changed what was there before: %x", b)
		}
		got, err := codec.DecodeInstance(b[len(prefix):])
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("decoded (-want +got):\n%s", diff)
		}
	})
}

func TestEqualInstancesHaveEqualBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		one := anyInstance().Draw(t, "instance")
		two := one.Clone()
		two.Metadata = reordered(t, two.Metadata)
		for n := range two.Checks {
			two.Checks[n].Headers = reordered(t, two.Checks[n].Headers)
		}
		if len(two.Tags) == 0 {
			two.Tags = []string{}
		}
		if a, b := codec.AppendInstance(nil, one), codec.AppendInstance(nil, two); !bytes.Equal(a, b) {
			t.Fatalf("equal instances, different bytes:\n%x\n%x", a, b)
		}
	})
}

func TestDifferentInstancesHaveDifferentBytes(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		one, two := anyInstance().Draw(t, "one"), anyInstance().Draw(t, "two")
		equal := cmp.Equal(one, two, cmpopts.EquateEmpty())
		if same := bytes.Equal(codec.AppendInstance(nil, one), codec.AppendInstance(nil, two)); same != equal {
			t.Fatalf("instances equal: %t, bytes equal: %t; want both the same", equal, same)
		}
	})
}

// reordered returns an equal map that was filled in another order.
func reordered(t *rapid.T, m map[string]string) map[string]string {
	if m == nil {
		return nil
	}
	keys := rapid.Permutation(slices.Sorted(maps.Keys(m))).Draw(t, "order")
	r := map[string]string{"removed": ""}
	for _, key := range keys {
		r[key] = m[key]
	}
	if _, ok := m["removed"]; !ok {
		delete(r, "removed")
	}
	return r
}

// The bytes are stored on disks. If this test fails, the format has changed.
func TestInstanceEncodingIsStable(t *testing.T) {
	const want = "" + // as a hexadecimal dump, in lines of 50 bytes
		"0a087061796d656e7473120a7061796d656e74732d311a0831302e302e302e3720903f2a0565752d316130643a0276323a06" +
		"63616e617279420f0a047465616d120762696c6c696e6742100a0776657273696f6e1205322e332e314a0d0880acc7f03710" +
		"80e0a596bb1152660a046874747012046874747018913f2080c8afa0252880a8d6b9073001380342072f6865616c74684a03" +
		"47455452140a06416363657074120a746578742f706c61696e58c80162024f4b6a03706179700178018201076865616c7468" +
		"798a0106323030204f4b5a076865616c746879620f0a076865616c74687912047761726d6a0a080112066465706c6f79700c" +
		"7828800127"
	got := hex.EncodeToString(codec.AppendInstance(nil, full()))
	if got != want {
		t.Errorf("the encoding has changed:\n got %s\nwant %s", got, want)
	}
}

func TestEmptyInstanceHasNoBytes(t *testing.T) {
	if b := codec.AppendInstance(nil, &registry.Instance{}); len(b) != 0 {
		t.Errorf("got %x, want nothing", b)
	}
}

func TestEmptyElementsAreKept(t *testing.T) {
	want := &registry.Instance{
		Tags: []string{"", ""}, Metadata: map[string]string{"": ""}, Lease: &registry.Lease{},
		Checks: []registry.Check{{}, {}},
	}
	got, err := codec.DecodeInstance(codec.AppendInstance(nil, want))
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("decoded (-want +got):\n%s", diff)
	}
}

// Later versions may add fields.
func TestUnknownFieldsAreSkipped(t *testing.T) {
	b := protowire.AppendTag(nil, 1000, protowire.VarintType)
	b = protowire.AppendVarint(b, 7)
	b = protowire.AppendTag(b, 1001, protowire.BytesType)
	b = protowire.AppendString(b, "from the future")
	b = protowire.AppendTag(b, 1002, protowire.Fixed32Type)
	b = protowire.AppendFixed32(b, 7)
	b = protowire.AppendTag(b, 1003, protowire.StartGroupType)
	b = protowire.AppendGroup(b, 1003, nil)
	b = codec.AppendInstance(b, full())
	b = protowire.AppendTag(b, 1004, protowire.Fixed64Type)
	b = protowire.AppendFixed64(b, 7)

	got, err := codec.DecodeInstance(b)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(full(), got); diff != "" {
		t.Errorf("decoded (-want +got):\n%s", diff)
	}
}

func TestDecodeInstanceErrorNamesField(t *testing.T) {
	check := func(fields ...byte) []byte { return append([]byte{10<<3 | 2, byte(len(fields))}, fields...) }
	for _, test := range []struct {
		name  string
		bytes []byte
		want  string
	}{
		{"a field that is cut off", []byte{1<<3 | 2, 5, 'a'}, "byte 1: value of field 1 is truncated"},
		{"a number that is cut off", []byte{4<<3 | 0, 0x80}, "byte 1: value of field 4 is truncated"},
		{"a number that is too long", append([]byte{4<<3 | 0}, bytes.Repeat([]byte{0xff}, 11)...),
			"byte 1: value of field 4 is malformed"},
		{"no field at all", []byte{0}, "byte 0: malformed field tag"},
		{
			"a number where a string belongs", []byte{1<<3 | 0, 5},
			"service: byte 1: got wire type 0, expected 2",
		},
		{
			"a string where a number belongs", []byte{1<<3 | 2, 0, 4<<3 | 2, 0},
			"port: byte 4: got wire type 2, expected 0",
		},
		{
			"a number where a message belongs", []byte{9<<3 | 0, 5},
			"lease: byte 1: got wire type 0, expected 2",
		},
		{
			"a string where a bool belongs, inside a check", append(check(), check(14<<3|2, 0)...),
			"field checks: field tls: byte 6: got wire type",
		},
		{
			"a pair that is cut off", []byte{8<<3 | 2, 3, 1<<3 | 2, 5, 'a'},
			"metadata: byte 3: value of field 1 is truncated",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			i, err := codec.DecodeInstance(test.bytes)
			if !errors.Is(err, codec.ErrCorrupt) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v and error %v, want an ErrCorrupt with %q", i, err, test.want)
			}
		})
	}
}

func TestOutlineLacksOnlyMapsAndListsOfStrings(t *testing.T) {
	got := full()
	rapid.Check(t, func(t *rapid.T) {
		record := codec.AppendInstance(nil, anyInstance().Draw(t, "instance"))
		want, err := codec.DecodeInstance(record)
		if err := errors.Join(err, codec.DecodeOutline(string(record), got)); err != nil {
			t.Fatal(err)
		}
		want.Tags, want.Metadata, want.Superseded = nil, nil, nil
		for n := range want.Checks {
			want.Checks[n].Headers = nil
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("(-want +got):\n%s", diff)
		}
	})
}

func FuzzDecodeInstance(f *testing.F) {
	f.Add([]byte{})
	f.Add(codec.AppendInstance(nil, full()))
	f.Add([]byte{1003>>5 | 0xff, 0x3b})
	f.Fuzz(func(t *testing.T, b []byte) {
		first, err := codec.DecodeInstance(b)
		if outlineErr := codec.DecodeOutline(string(b), new(registry.Instance)); (outlineErr == nil) != (err == nil) {
			t.Fatalf("the outline has the error %v, want %v", outlineErr, err)
		}
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) {
				t.Fatalf("not an ErrCorrupt: %v", err)
			}
			return
		}
		canonical := codec.AppendInstance(nil, first)
		second, err := codec.DecodeInstance(canonical)
		if err != nil {
			t.Fatalf("what was decoded from %x encodes to %x: %v", b, canonical, err)
		}
		if diff := cmp.Diff(first, second); diff != "" {
			t.Fatalf("decoded, encoded and decoded again (-first +second):\n%s", diff)
		}
		if again := codec.AppendInstance(nil, second); !bytes.Equal(canonical, again) {
			t.Fatalf("encoded twice:\n%x\n%x", canonical, again)
		}
	})
}

func BenchmarkAppendInstance(b *testing.B) {
	i, buf := full(), make([]byte, 0, 1024)
	b.ReportAllocs()
	for b.Loop() {
		buf = codec.AppendInstance(buf[:0], i)
	}
}

func BenchmarkDecodeInstance(b *testing.B) {
	encoded := codec.AppendInstance(nil, full())
	b.ReportAllocs()
	for b.Loop() {
		if _, err := codec.DecodeInstance(encoded); err != nil {
			b.Fatal(err)
		}
	}
}

// anyInstance draws instances with any values, also invalid ones.
func anyInstance() *rapid.Generator[*registry.Instance] {
	return rapid.Custom(func(t *rapid.T) *registry.Instance {
		return &registry.Instance{
			Service:  text().Draw(t, "service"),
			ID:       text().Draw(t, "id"),
			Address:  text().Draw(t, "address"),
			Port:     rapid.Int().Draw(t, "port"),
			Zone:     text().Draw(t, "zone"),
			Weight:   rapid.Int().Draw(t, "weight"),
			Tags:     rapid.SliceOfN(text(), 0, 4).Draw(t, "tags"),
			Metadata: pairs().Draw(t, "metadata"),
			Lease:    rapid.Ptr(anyLease(), true).Draw(t, "lease"),
			Checks:   rapid.SliceOfN(anyCheck(), 0, 3).Draw(t, "checks"),
			Status:   status().Draw(t, "status"),
			Reported: registry.Report{Status: status().Draw(t, "reported"), Output: text().Draw(t, "output")},
			Maintenance: registry.Maintenance{
				Enabled: rapid.Bool().Draw(t, "maintenance"), Reason: text().Draw(t, "reason"),
			},
			CreateIndex: rapid.Uint64().Draw(t, "create index"),
			ModifyIndex: rapid.Uint64().Draw(t, "modify index"),
			Incarnation: rapid.Uint64().Draw(t, "incarnation"),
		}
	})
}

func anyLease() *rapid.Generator[registry.Lease] {
	return rapid.Custom(func(t *rapid.T) registry.Lease {
		return registry.Lease{TTL: duration().Draw(t, "ttl"), DeregisterAfter: duration().Draw(t, "deregister after")}
	})
}

func anyCheck() *rapid.Generator[registry.Check] {
	return rapid.Custom(func(t *rapid.T) registry.Check {
		return registry.Check{
			Name: text().Draw(t, "name"),
			Type: rapid.Custom(func(t *rapid.T) registry.CheckType { return registry.CheckType(text().Draw(t, "")) }).
				Draw(t, "type"),
			Port:          rapid.Int().Draw(t, "port"),
			Interval:      duration().Draw(t, "interval"),
			Timeout:       duration().Draw(t, "timeout"),
			Rise:          rapid.Int().Draw(t, "rise"),
			Fall:          rapid.Int().Draw(t, "fall"),
			Path:          text().Draw(t, "path"),
			Method:        text().Draw(t, "method"),
			Headers:       pairs().Draw(t, "headers"),
			ExpectStatus:  rapid.Int().Draw(t, "expect status"),
			ExpectBody:    text().Draw(t, "expect body"),
			GRPCService:   text().Draw(t, "grpc service"),
			TLS:           rapid.Bool().Draw(t, "tls"),
			TLSSkipVerify: rapid.Bool().Draw(t, "tls skip verify"),
			Status:        status().Draw(t, "status"),
			Output:        text().Draw(t, "output"),
			Preserved:     rapid.Bool().Draw(t, "preserved"),
		}
	})
}

// text draws Unicode, any bytes, and empty strings.
func text() *rapid.Generator[string] {
	bytes := rapid.Map(rapid.SliceOfN(rapid.Byte(), 0, 200), func(b []byte) string { return string(b) })
	return rapid.OneOf(rapid.StringN(0, 8, -1), bytes)
}

func pairs() *rapid.Generator[map[string]string] { return rapid.MapOfN(text(), text(), 0, 6) }

func duration() *rapid.Generator[registry.Duration] {
	return rapid.Map(rapid.Int64(), func(n int64) registry.Duration { return registry.Duration(n) })
}

func status() *rapid.Generator[registry.Status] {
	return rapid.OneOf(
		rapid.SampledFrom([]registry.Status{
			"", registry.Healthy, registry.Unhealthy, registry.Unknown, registry.Warning,
		}),
		rapid.Map(text(), func(s string) registry.Status { return registry.Status(s) }),
	)
}

// settersOf yields, for every single value inside a value of type typ, its path and a function that sets it and nothing
// else, apart from what must be there for it to stand in.
func settersOf(t *testing.T, path string, typ reflect.Type) iter.Seq2[string, func(reflect.Value)] {
	return func(yield func(string, func(reflect.Value)) bool) {
		inner := func(path string, typ reflect.Type, place func(outer reflect.Value, set func(reflect.Value))) bool {
			for path, set := range settersOf(t, path, typ) {
				if !yield(path, func(v reflect.Value) { place(v, set) }) {
					return false
				}
			}
			return true
		}
		switch typ.Kind() {
		case reflect.String:
			yield(path, func(v reflect.Value) { v.SetString("x") })
		case reflect.Bool:
			yield(path, func(v reflect.Value) { v.SetBool(true) })
		case reflect.Int, reflect.Int64:
			yield(path, func(v reflect.Value) { v.SetInt(-7) })
		case reflect.Uint8: // an enumeration
			yield(path, func(v reflect.Value) { v.SetUint(1) })
		case reflect.Uint64:
			yield(path, func(v reflect.Value) { v.SetUint(7) })
		case reflect.Pointer:
			inner(path, typ.Elem(), func(v reflect.Value, set func(reflect.Value)) {
				v.Set(reflect.New(typ.Elem()))
				set(v.Elem())
			})
		case reflect.Slice:
			inner(path+"[]", typ.Elem(), func(v reflect.Value, set func(reflect.Value)) {
				v.Set(reflect.MakeSlice(typ, 1, 1))
				set(v.Index(0))
			})
		case reflect.Map:
			for _, part := range []string{"key", "value"} {
				inner(fmt.Sprintf("%s[%s]", path, part), typ.Elem(), func(v reflect.Value, set func(reflect.Value)) {
					key, value := reflect.New(typ.Key()).Elem(), reflect.New(typ.Elem()).Elem()
					set(map[string]reflect.Value{"key": key, "value": value}[part])
					v.Set(reflect.MakeMap(typ))
					v.SetMapIndex(key, value)
				})
			}
		case reflect.Struct:
			for n := range typ.NumField() {
				f := typ.Field(n)
				if !f.IsExported() {
					t.Fatalf("%s.%s is not exported: the encoding cannot carry it", typ, f.Name)
				}
				ok := inner(
					strings.TrimPrefix(path+"."+f.Name, "."),
					f.Type,
					func(v reflect.Value, set func(reflect.Value)) { set(v.Field(n)) },
				)
				if !ok {
					return
				}
			}
		default:
			t.Fatalf("%s is a %s: the encoding and this test know none so far", path, typ)
		}
	}
}
