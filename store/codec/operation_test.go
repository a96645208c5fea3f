package codec_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"pgregory.net/rapid"

	"github.com/musterhq/muster/internal/registry/operation"
	"github.com/musterhq/muster/registry"
	"github.com/musterhq/muster/store/codec"
)

func anyOperation() *rapid.Generator[operation.Operation] {
	return rapid.Custom(func(t *rapid.T) operation.Operation {
		service, id := text().Draw(t, "service"), text().Draw(t, "id")
		lease := operation.LeaseName{Service: service, ID: id, Index: rapid.Uint64().Draw(t, "lease index")}
		cause := operation.Cause{Period: duration().Draw(t, "period")}
		cause.Since = operation.PeriodStart(rapid.IntRange(0, int(operation.NumPeriodStarts)-1).Draw(t, "since"))
		for range rapid.IntRange(0, 2).Draw(t, "nodes") {
			cause.SeenBy = append(cause.SeenBy, text().Draw(t, "node"))
		}
		switch rapid.IntRange(1, 8).Draw(t, "kind") {
		case 1:
			return operation.Register{Instance: *anyInstance().Draw(t, "instance"), If: anyPrecondition().Draw(t, "if")}
		case 2:
			exits := []*registry.Exit{nil, {}, {Status: 255}, {Signal: "SIGKILL"}}
			exit := rapid.SampledFrom(exits).Draw(t, "exit")
			return operation.Deregister{Service: service, ID: id, If: anyPrecondition().Draw(t, "if"), Exit: exit}
		case 3:
			report := registry.Report{Status: status().Draw(t, "status"), Output: text().Draw(t, "output")}
			return operation.ReportHealth{Service: service, ID: id, Check: text().Draw(t, "check"), Report: report}
		case 4:
			return operation.ExpireLease{LeaseName: lease, Cause: cause}
		case 5:
			return operation.ReviveLease{LeaseName: lease, Cause: cause}
		case 6:
			return operation.DeregisterExpired{LeaseName: lease, Cause: cause}
		case 7:
			return operation.UpdateCheck{
				Service: service, ID: id, Incarnation: lease.Index, Check: text().Draw(t, "check"),
				Report:    registry.Report{Status: status().Draw(t, "status"), Output: text().Draw(t, "output")},
				Preserved: rapid.Bool().Draw(t, "preserved"), Cause: cause,
				Reason: registry.CheckReason(text().Draw(t, "reason")), HoldTime: duration().Draw(t, "hold time"),
			}
		default:
			maintenance := registry.Maintenance{
				Enabled: rapid.Bool().Draw(t, "enabled"), Reason: text().Draw(t, "reason"),
			}
			return operation.SetMaintenance{Service: service, ID: id, Maintenance: maintenance}
		}
	})
}

func anyPrecondition() *rapid.Generator[operation.Precondition] {
	return rapid.Custom(func(t *rapid.T) operation.Precondition {
		return operation.Precondition{Match: rapid.Uint64().Draw(t, "match"), Absent: rapid.Bool().Draw(t, "absent")}
	})
}

func TestOperationRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := anyOperation().Draw(t, "operation")
		got, err := decodeOperation(encodeOperation(want))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("decoded (-want +got):\n%s", diff)
		}
	})
}

func TestResultRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		want := operation.Result{
			Instance: anyInstance().Draw(t, "instance"),
			Created:  rapid.Bool().Draw(t, "created"), Changed: rapid.Bool().Draw(t, "changed"),
		}
		b := codec.Append(nil, func(c *codec.Coder) { codec.ResultFields(c, &want) })
		var got operation.Result
		if err := codec.Decode(b, func(c *codec.Coder) { codec.ResultFields(c, &got) }); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("decoded (-want +got):\n%s", diff)
		}
	})
}

func TestDecodeOperationRejectsUnknownKinds(t *testing.T) {
	for _, test := range []struct {
		name  string
		bytes []byte
		want  string
	}{
		{"nothing", nil, "missing operation"},
		{"a kind of a later version", []byte{15<<3 | 2, 0}, "byte 2: unknown operation kind 15"},
		{"two", []byte{2<<3 | 2, 0, 4<<3 | 2, 0}, "unexpected second operation"},
		{"two in the other order", []byte{4<<3 | 2, 0, 2<<3 | 2, 0}, "unexpected second operation"},
		{"one that is cut off", []byte{2<<3 | 2, 9, 1<<3 | 2}, "byte 1: value of field 2 is truncated"},
		{
			"one with a number for a name", []byte{2<<3 | 2, 2, 1 << 3, 1},
			"operation: field service: byte 3: got wire type 0",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			op, err := decodeOperation(test.bytes)
			if !errors.Is(err, codec.ErrCorrupt) || !strings.Contains(err.Error(), test.want) {
				t.Errorf("got %v and error %v, want an ErrCorrupt with %q", op, err, test.want)
			}
		})
	}
}

func FuzzDecodeOperation(f *testing.F) {
	f.Add(encodeOperation(operation.Register{Instance: *full(), If: operation.Precondition{Match: 7}}))
	f.Add(encodeOperation(operation.Deregister{Service: "a", ID: "1", If: operation.Precondition{Absent: true}}))
	f.Add(encodeOperation(operation.ReportHealth{Service: "a", ID: "1", Check: "http"}))
	f.Add(encodeOperation(operation.SetMaintenance{Service: "a", ID: "1"}))
	f.Add(
		encodeOperation(
			operation.ExpireLease{
				Service: "a", ID: "1", Index: 3,
				Cause: operation.Cause{SeenBy: []string{"n1"}},
			},
		),
	)
	f.Fuzz(func(t *testing.T, b []byte) {
		first, err := decodeOperation(b)
		if err != nil {
			if !errors.Is(err, codec.ErrCorrupt) {
				t.Fatalf("not an ErrCorrupt: %v", err)
			}
			return
		}
		second, err := decodeOperation(encodeOperation(first))
		if err != nil {
			t.Fatalf("what was decoded from %x: %v", b, err)
		}
		if diff := cmp.Diff(first, second); diff != "" {
			t.Fatalf("decoded, encoded and decoded again (-first +second):\n%s", diff)
		}
	})
}

// A new field of an operation must be encoded.
func TestEveryOperationFieldIsEncoded(t *testing.T) {
	for _, zero := range []operation.Operation{
		operation.Register{}, operation.Deregister{}, operation.ReportHealth{}, operation.SetMaintenance{},
		operation.ExpireLease{}, operation.ReviveLease{}, operation.DeregisterExpired{}, operation.UpdateCheck{},
	} {
		typ := reflect.TypeOf(zero)
		for path, set := range settersOf(t, typ.Name(), typ) {
			value := reflect.New(typ).Elem()
			set(value)
			want := value.Interface().(operation.Operation)
			got, err := decodeOperation(encodeOperation(want))
			if err != nil || !cmp.Equal(want, got, withoutDerivedFields) {
				t.Errorf("%s: got %+v, %v; want %+v", path, got, err, want)
			}
		}
	}
}

func encodeOperation(op operation.Operation) []byte {
	return codec.Append(nil, func(c *codec.Coder) { codec.OperationFields(c, &op) })
}

func decodeOperation(b []byte) (op operation.Operation, err error) {
	err = codec.Decode(b, func(c *codec.Coder) { codec.OperationFields(c, &op) })
	return op, err
}
